"""`make e2e` runs this on Python 3.9, so it also covers the modules whose tests need a newer one."""

import importlib
from pathlib import Path

from bootstrap import agent

FOLDER = Path(agent.__file__).parent


def test_every_module_can_be_imported():
    paths = (path.relative_to(FOLDER).with_suffix("") for path in FOLDER.rglob("*.py"))
    names = {".".join((agent.__name__, *path.parts)).removesuffix(".__init__") for path in paths}

    assert {importlib.import_module(name).__name__ for name in names} == names
    assert "bootstrap.agent.aws.stores" in names
