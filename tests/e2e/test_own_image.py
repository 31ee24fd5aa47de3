"""The guide's recipe for an image with Docker, on a host without an engine, which then joins with `packages: image`."""

import pytest

from tests.e2e.face import Face
from tests.support.pages import ROOT, blocks

pytestmark = [pytest.mark.lab, pytest.mark.slow]

INVENTORY = """\
version: 2
cluster: baked
provider: local
docker: {packages: image}
hooks: {pre_docker: [bake.sh]}
managers: {count: 1}
"""
BAKE = """\
#!/bin/sh
set -eu
apt-get purge -y docker.io docker-cli containerd runc
began=$(date +%%s)
%s
echo $(($(date +%%s) - began)) $(systemctl is-enabled docker.service) $(systemctl is-active docker.service) >/root/baked
"""


def test_a_machine_joins_with_the_engine_of_the_recipe(tmp_path):
    (recipe,) = (block.text for block in blocks(ROOT / "docs/guides/machines.md", "sh") if block.mark == "test: image")
    (tmp_path / "bake.sh").write_text(BAKE % recipe)
    face = Face(tmp_path / "baked.yml")
    face.file.write_text(INVENTORY)
    try:
        assert face.up()["healthy"]

        seconds, *states = face.output("baked-managers-a-1", "cat", "/root/baked").split()
        print(f"the installation has taken {seconds} s")  # noqa: T201
        assert states == ["disabled", "inactive"]
        assert "restarting the engine" not in face.run("logs", str(face.file), "baked-managers-a-1", "--boot").stdout
    finally:
        face.run("down", str(face.file), "--yes", code=None)
