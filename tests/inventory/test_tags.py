"""Tags stay the text that the inventory has."""

import pytest

from bootstrap import inventory
from bootstrap.errors import BootstrapError

VALUES = "{a: 4711, b: 0471, c: true, d: no, e: 1e3, größe: 0x1f}"
EXPECTED = {"a": "4711", "b": "0471", "c": "true", "d": "no", "e": "1e3", "größe": "0x1f"}
PLACES = {"aws": "region: eu-central-1", "gcp": "project: demo-project, region: europe-west3"}


def load(folder, provider, tags, more=""):
    file = folder / "prod.yml"
    head = f"version: 2\ncluster: prod\nprovider: {provider}\nmanagers: {{count: 1}}\n"
    file.write_text(f"{head}{provider}: {{{PLACES[provider]}, tags: {tags}}}\n{more}", encoding="utf-8")
    return inventory.load(file, environ={})


@pytest.mark.parametrize("provider", PLACES)
def test_values_are_kept_as_written(tmp_path, provider):
    cluster = load(tmp_path, provider, VALUES, "tags: {f: 010}\npools: {tags: {count: 1, tags: {g: 2}}}\n")

    assert cluster.settings.tags == EXPECTED
    assert cluster.pools[0].tags == {"f": "010", "g": "2"}


@pytest.mark.parametrize(
    ("provider", "name"), [("aws", "' a'"), ("aws", "a*"), ("gcp", "Ärger"), ("gcp", "1a"), ("gcp", "部" * 43)]
)
def test_a_name_that_the_cloud_refuses_is_an_error(tmp_path, provider, name):
    with pytest.raises(BootstrapError, match="is not a valid tag name"):
        load(tmp_path, provider, f"{{{name}: x}}")
