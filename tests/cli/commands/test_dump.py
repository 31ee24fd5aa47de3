from __future__ import annotations

import json
import tarfile
from pathlib import Path

import pytest

from bootstrap import inventory
from bootstrap.core.dump_hooks import drop_hook_failure
from bootstrap.core.dump_secrets import hide_node_secrets, inventory_text, private_values, redactor
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Stack
from bootstrap.model.substituted import mark_substituted
from bootstrap.remote.runner import Result
from bootstrap.shared.protocol.redaction import Secrets
from tests.cli.conftest import Invoke, document
from tests.cli.world import World
from tests.fakes.cluster import cluster

TOKEN = "SWMTKN-1-3pu6hszjas19xyp7ghgosyx9k8atbfcr8p2is99znpy26u2lkl-1awxwuwd3z9j1z3puu7rcgdbx"
INVENTORY = """\
version: 2
cluster: prod   # the password is hunter2-comment
provider: local
managers: {count: 3}
docker: {proxy: {http: "http://bob:pr0xy-secret@proxy:3128"}, daemon: {log-opts: {splunk-token: "5p1unk-t0ken"}}}
registries: {ghcr.io: {username: bot, password: {env: CI_TOKEN_NAME}}}
stacks: {site: {files: [site.yml], env: {DB: "hunter2-value", PORT: "80"}}}
"""
CANARIES = ("hunter2-comment", "hunter2-value", "hunter2-filled", "pr0xy-secret", "5p1unk-t0ken", TOKEN, "KEYBYTES",
            "ghp_" + "a" * 36)  # fmt: skip


def unpacked(path: Path) -> dict[str, str]:
    """Each file's text by its path below the archive's own folder."""
    with tarfile.open(path) as archive:
        files = [(one.name.split("/", 1)[1], archive.extractfile(one)) for one in archive]
        return {name: file.read().decode() for name, file in files if file is not None}


def test_the_archive_has_all_parts_and_no_secret(invoke: Invoke, running: World, file: Path, tmp_path: Path) -> None:
    """The archive has all parts and the logs of every node, but no secret, and only its owner can read it."""
    running.trail = [{"time": "2026-01-01T00:00:00Z", "what": "up", "detail": TOKEN}]
    running.answers = {"journalctl": Result(0, f"join with {TOKEN}\n")}
    to = tmp_path / "x.tar.gz"
    result = invoke("dump", file, "--to", to, "-o", "json")

    assert result.exit_code == 0, result.stderr
    assert document(result)["unreachable"] == document(result)["missing"] == []
    parts = unpacked(to)
    assert {
        "inventory.yml",
        "status.json",
        "plan.json",
        "control.json",
        "events.json",
        "versions.json",
        "doctor.json",
    } <= set(parts)
    assert {name.split("/")[1] for name in parts if name.startswith("nodes/")} == {
        *(f"prod-managers-{zone}-1" for zone in "abc"), "prod-web-1", "prod-dmz-1", "prod-dmz-2",
    }  # fmt: skip
    assert "join with <redacted>" in parts["nodes/prod-web-1/engine.txt"]
    assert not [name for name, text in parts.items() if "SWMTKN" in text]
    assert to.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("hooks", ["", "/etc/bootstrap/hooks/pre-join/01-ca.sh\n"])
def test_logs_are_selected_by_their_writer_if_there_are_hooks(invoke, running, file, tmp_path, hooks):
    running.answers = {"sh": Result(0, hooks), "tail": Result(0, "bootstrap: walrus\n")}
    invoke("dump", file, "--to", tmp_path / "x.tar.gz")

    journals = [line for line in running.log if "--unit=bootstrap-boot.service" in line]
    assert {"_PID=1" in line for line in journals} == {bool(hooks)}
    assert ("walrus" in unpacked(tmp_path / "x.tar.gz")["nodes/prod-web-1/user-data.txt"]) == (not hooks)


def test_a_failed_hook_is_named_without_its_lines():
    texts = {"failed step": "bootstrap-boot: pre-join.01-ca.sh failed since 1\nwalrus\n"}
    kept = drop_hook_failure({**texts, "hooks": "01-ca.sh\n"})["failed step"]

    assert ("01-ca.sh" in kept, "walrus" in kept) == (True, False)
    assert drop_hook_failure({**texts, "hooks": ""}) == {**texts, "hooks": ""}


def test_unreachable_nodes_are_listed(invoke: Invoke, running: World, file: Path, tmp_path: Path) -> None:
    """A machine that is off does not stop the dump. It is listed on stderr, in the JSON and in the archive."""
    running.fails = frozenset({"run prod-web-1 ['true']"})
    to = tmp_path / "x.tar.gz"
    result = invoke("dump", file, "--to", to, "-o", "json")

    assert result.exit_code == 0
    assert [one["node"] for one in document(result)["unreachable"]] == ["prod-web-1"]
    assert "cannot reach: prod-web-1" in result.stderr
    parts = unpacked(to)
    assert not [name for name in parts if name.startswith("nodes/prod-web-1/")]
    assert "prod-web-1" in parts["dump.json"]


def test_a_part_that_cannot_be_read_is_listed_with_the_reason(
    invoke: Invoke, running: World, file: Path, tmp_path: Path
) -> None:
    def broken() -> None:
        raise BootstrapError("no answer")

    running.on = {"look": broken}
    to = tmp_path / "x.tar.gz"
    result = invoke("dump", file, "--to", to, "-o", "json")

    assert result.exit_code == 0
    assert {"status.json", "plan.json", "nodes"} <= {one["part"] for one in document(result)["missing"]}
    assert "versions.json" in unpacked(to)


def test_a_bug_in_one_part_does_not_stop_the_dump(invoke: Invoke, running: World, file: Path, tmp_path: Path) -> None:
    """A bug in one part is listed, because it may be the bug that is being reported."""

    def bug() -> None:
        raise KeyError("gone")

    running.on = {"look": bug}
    to = tmp_path / "x.tar.gz"
    result = invoke("dump", file, "--to", to, "-o", "json")

    assert result.exit_code == 0
    assert "KeyError: 'gone'" in {one["why"] for one in document(result)["missing"]}
    assert "versions.json" in unpacked(to)


@pytest.mark.long
def test_only_the_end_of_a_large_log_is_kept(invoke: Invoke, running: World, file: Path, tmp_path: Path) -> None:
    running.answers = {"journalctl": Result(0, "x" * 400_000 + "the end")}
    to = tmp_path / "x.tar.gz"
    invoke("dump", file, "--to", to)
    text = unpacked(to)["nodes/prod-web-1/engine.txt"]

    assert len(text) < 300_000
    assert text.endswith("the end")


def test_an_existing_file_is_not_overwritten(invoke: Invoke, running: World, file: Path, tmp_path: Path) -> None:
    to = tmp_path / "x.tar.gz"
    to.write_text("mine")

    assert invoke("dump", file, "--to", to).exit_code == 2
    assert to.read_text() == "mine"


def test_a_directory_that_does_not_exist_is_reported_before_logs_are_read(
    invoke: Invoke, running: World, file: Path, tmp_path: Path
) -> None:
    result = invoke("dump", file, "--to", tmp_path / "gone" / "x.tar.gz", "-o", "json")

    assert result.exit_code == 1
    assert document(result)["error"]["code"] == "cannot_write"
    assert running.log == []


def test_secrets_are_redacted(tmp_path: Path) -> None:
    """Neither values that look like secrets nor secret values of the inventory remain."""
    file = tmp_path / "prod.yml"
    file.write_text(INVENTORY)
    spec = cluster(stacks=(Stack("site", (), {"DB": "hunter2-filled"}),))
    redact = redactor(spec, file)
    key = "-----BEGIN OPENSSH PRIVATE KEY-----\nKEYBYTES\n-----END OPENSSH PRIVATE KEY-----"
    log = f"joining with {TOKEN}\n{key}\nDB=hunter2-filled 5p1unk-t0ken {CANARIES[-1]} http://bob:pr0xy-secret@proxy:3128\nthe end"

    text = inventory_text(file) + redact(inventory_text(file)) + redact(log) + redact("DB=hunter2-value")

    assert not [one for one in CANARIES if one in text]
    assert text.count("the end") == 1, "what follows a key stays"


def test_names_sizes_and_keys_of_the_inventory_are_kept(tmp_path: Path) -> None:
    file = tmp_path / "prod.yml"
    file.write_text(INVENTORY)
    text = inventory_text(file)

    assert "cluster: prod" in text
    assert "count: 3" in text
    assert "PORT" in text


def test_short_secret_values_are_not_replaced_in_other_text(tmp_path: Path) -> None:
    file = tmp_path / "prod.yml"
    file.write_text(INVENTORY)

    assert redactor(cluster(), file)("port 8080") == "port 8080"


def test_an_invalid_inventory_is_left_out(tmp_path: Path) -> None:
    file = tmp_path / "prod.yml"
    file.write_text("a: [hunter2")

    assert inventory_text(file) == "the inventory is not valid YAML\n"


def test_the_commands_of_a_dump_are_private_but_a_pool_with_their_name_is_not():
    raw = {"pools": {"load": {"type": "t3.small"}}, "backup": {"data": {"a": {"dump": "out", "load": "in"}}}}
    assert list(private_values(raw)) == ["out", "in"]


def test_a_value_from_a_variable_is_shown_as_it_is_written(tmp_path: Path) -> None:
    file = tmp_path / "prod.yml"
    head = "version: 2\ncluster: prod\nprovider: local\nmanagers: {count: 1}\n"
    file.write_text(head + 'docker: {daemon: {log-opts: {splunk-token: "${SPLUNK}", a-token: "${B:-canary-b}"}}}')
    redact = redactor(inventory.load(file, environ={"SPLUNK": 'can"ary'}), file)

    assert redact(json.dumps(json.dumps(['can"ary', "canary-b"]))) == json.dumps('["${SPLUNK}", "<redacted>"]')
    assert "${SPLUNK}" in redact(inventory_text(file))
    assert "canary" not in inventory_text(file)


def test_secrets_that_only_a_node_still_has_are_redacted() -> None:
    daemon = {"log-opts": {"splunk-token": "canary-1", "tenant": "canary-2", "max-size": "100000k"}}
    sources = {
        "agent-config": json.dumps({"daemon": daemon}),
        "docker-info": f"bootstrap.daemon={json.dumps(daemon)}",
        "engine": 'error="exec: \\"cache --requirepass canary-3\\": not found"',
    }

    text = json.dumps(hide_node_secrets(sources, {"log-opts": {"tenant": mark_substituted("new", "${TENANT}")}}))

    assert "canary" not in text
    assert text.count("100000k") == 2
    assert "not found" in text


def test_the_errors_of_tasks_in_an_engines_log_are_left_out() -> None:
    """Their stack may be gone, and with it all knowledge of its secrets. The lines are those of 26.1."""
    fatal = 'msg="fatal task error" error="exec: \\"redis-cli -a canary-1 ping\\": not found" node.id=n1 task.id=t1'
    other = 'msg="agent: session failed" error="connection refused" module=node/agent'
    kernel = "[12.5] cifs: Unknown parameter 'canary-2'"

    texts = hide_node_secrets({"engine": f"{fatal}\n{other}", "kernel": kernel}, {})

    assert "canary" not in json.dumps(texts)
    assert texts["engine"].split("\n") == ['msg="fatal task error" error=<redacted> node.id=n1 task.id=t1', other]


def test_the_parts_into_which_a_shell_cuts_a_secret_are_hidden() -> None:
    secrets = Secrets()
    secrets.add_file("Kavu7&Wopt9\n")

    assert (
        secrets.hide("line 1: Wopt9: not found; Kavu7: not found")
        == "line 1: <redacted>: not found; <redacted>: not found"
    )
