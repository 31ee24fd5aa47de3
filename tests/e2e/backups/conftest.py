import pytest

from tests.e2e.backups import rig


@pytest.fixture(scope="module")
def outside(tmp_path_factory):
    with rig.outside(tmp_path_factory.mktemp("outside")) as servers:
        yield servers
