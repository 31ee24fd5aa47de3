from tests.e2e.backups.conftest import outside  # noqa: F401 - a fixture
