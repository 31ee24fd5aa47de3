"""`run` with more output than the engine's log keeps."""

import json

import pytest

from tests.compatibility.test_upgrade_anonymous import IMAGE
from tests.e2e.face import Face

pytestmark = [pytest.mark.lab, pytest.mark.slow]

INVENTORY = """\
version: 2
cluster: long-output
provider: local
managers: {count: 1}
hooks: {pre_join: [image.sh]}
stacks: {shop: compose.yml}
"""
SERVICE = {"image": "localhost:1/app:1", "command": ["sleep", "3600"], "deploy": {"endpoint_mode": "dnsrr"}}
PRINT = "n=0; while [ $n -lt {} ]; do printf '%9999d\\n' $n; n=$((n + 1)); done"  # lines of 10 kB


def test_the_output_is_complete_or_the_command_fails(tmp_path):
    face = Face(tmp_path / "cluster.yml")
    (tmp_path / "compose.yml").write_text(json.dumps({"services": {"app": SERVICE}}))
    (tmp_path / "image.sh").write_text(IMAGE)
    face.file.write_text(INVENTORY)

    def print_lines(count, code):
        return face.run("run", str(face.file), "shop_app", "--", "sh", "-c", PRINT.format(count), code=code)

    try:
        face.up()
        assert list(map(int, print_lines(2000, 0).stdout.split())) == list(range(2000))
        assert "a part of its output is missing" in print_lines(40_000, 1).stderr
    finally:
        face.run("down", str(face.file), "--yes", "--purge", code=None)
