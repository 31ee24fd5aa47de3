"""The whole life of a local cluster from the example inventory. The order of the tests matters."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from bootstrap.lab import host, network, paths, power, state
from tests.e2e import overlay
from tests.e2e.face import GUARDED, MOMENT, Face, by_role, eventually, leader
from tests.e2e.machine import SECRETS, Sampler, left

pytestmark = pytest.mark.lab

SITE = """\
version: "3.8"
services:
  web:
    image: hello:e2e
    command: [/bin/busybox, httpd, -f, -p, "8080", -h, /etc]
    environment: {GREETING: "${GREETING}"}
    networks: [app]
    deploy: {mode: global, endpoint_mode: dnsrr}
networks:
  app: {external: true}
"""
MANAGERS = [f"e2e-managers-{zone}-1" for zone in "abc"]


def swarm_says(face: Face, node: str) -> list[dict[str, str]]:
    """Return the output of `docker node ls` on a node."""
    lines = face.output(node, "docker", "node", "ls", "--format", "{{json .}}").splitlines()
    return [json.loads(line) for line in lines]


def services(face: Face, node: str) -> list[str]:
    """Return the names of the swarm's services."""
    return face.output(node, "docker", "service", "ls", "--format", "{{.Name}}").split()


def remove(face: Face, node: str, kind: str, name: str) -> None:
    """Run `docker KIND rm NAME` until the object is gone."""

    def gone() -> bool:
        face.ssh(node, "docker", kind, "rm", name, code=None)
        return name not in face.ssh(node, "docker", kind, "ls", "--format", "{{.Name}}").split()

    eventually(f"{name} is gone", gone)


@pytest.fixture(scope="module", autouse=True)
def created(face: Face, sampler: Sampler) -> Any:
    """The status after the first `up`, which every selection of these tests needs."""
    return face.up()


def test_up_ends_healthy(created: Any) -> None:
    document = created

    assert document["healthy"] is True
    assert document["problems"] == []
    assert [node["state"] for node in document["nodes"]] == ["ready"] * 5
    assert sorted(node["hostname"] for node in by_role(document, "manager")) == MANAGERS
    assert {zone: count["managers"] for zone, count in document["zones"].items()} == {"a": 1, "b": 1, "c": 1}
    assert document["quorum"] == {"managers": 3, "reachable": 3, "needed": 2, "can_lose": 1}
    assert document["tokens"]["published_is_live"] is True
    assert document["unjoined"] == []
    assert document["epoch"] >= 1  # increased by each takeover of a claim, for example from a slow manager


@pytest.mark.slow
def test_docker_shows_the_same_nodes_as_status(face: Face) -> None:

    def agree() -> bool:
        document = face.status()
        statuses = {one["Hostname"]: one["ManagerStatus"] for one in swarm_says(face, leader(document))}
        assert sorted(statuses) == sorted(node["hostname"] for node in document["nodes"])
        assert sum(bool(status) for status in statuses.values()) == 3
        return [name for name, status in statuses.items() if status == "Leader"] == [leader(document)]

    eventually("both name the same leader", agree)  # it may change between the two calls


def test_a_second_up_is_an_empty_plan(face: Face) -> None:
    before = face.healthy()

    plan = face.plan("--detailed-exitcode")
    after = face.up()

    summary = plan.pop("summary")
    assert (summary["account"], summary["cost"]) == (None, None)
    assert plan == {
        "cluster": "e2e",
        "changes": [],
        "outdated": [],
        "agents": [],
        "migrations": [],
        "unknown": [],
        "only_cloud": False,
        "notes": [],
    }
    assert [node["id"] for node in after["nodes"]] == [node["id"] for node in before["nodes"]]


def test_nodes_have_their_labels(face: Face) -> None:

    def labels() -> bool:  # the leader sets them in its next round, and a manager is healthy before that
        for node in face.healthy()["nodes"]:
            assert node["labels"].get("bootstrap.pool") == node["pool"]
            assert node["labels"].get("bootstrap.zone") == node["zone"]
            assert node["labels"].get("bootstrap.instance") == node["instance"]
            assert node["labels"].get("tier") == ("web" if node["pool"] == "web" else None)
        return True

    eventually("all have them", labels)


@pytest.mark.slow
def test_hosts_are_real_machines(face: Face) -> None:
    node = MANAGERS[0]

    assert face.ssh(node, "cat", "/proc/1/comm").strip() == "systemd"
    assert face.output(node, "systemctl", "is-active", "ssh", "docker", "bootstrap-agent").split() == ["active"] * 3
    result = "/run/cloud-init/result.json"  # written at the end of cloud-init, after the node has joined
    eventually("cloud-init ends", lambda: json.loads(face.ssh(node, "cat", result))["v1"]["errors"] == [])
    assert face.ssh(node, "cat", "/var/lib/cloud/instance/user-data.txt").startswith("#!/bin/sh")


@pytest.mark.slow
def test_render_prints_the_hosts_user_data(face: Face) -> None:
    booted = face.ssh("e2e-web-1", "cat", "/var/lib/cloud/instance/user-data.txt")

    assert face.run("render", str(face.file), "--pool", "web").stdout == booted


def test_a_service_is_reachable_between_all_nodes(face: Face, tmp_path: Path) -> None:
    overlay.load_everywhere("e2e", overlay.image_tar(tmp_path))
    hosts = overlay.hosts("e2e")
    leads = face.leader()
    manager = next(one for one in hosts if one.hostname == leads)
    eventually("the service exists", lambda: overlay.create_service(manager, "app"))
    eventually("five tasks run", lambda: [one[1] for one in overlay.tasks(manager)] == ["running"] * 5)

    # After a task has started, it takes a moment until its server listens and the other nodes know its address.
    def answer(ask: Callable[[], str]) -> str:
        return str(eventually("the service answers", ask))

    answers = {(a.hostname, b.hostname): answer(partial(overlay.over_host_port, a, b)) for a in hosts for b in hosts}
    assert len(answers) == 25
    assert len(set(answers.values())) == 5, "each node answers with its own task"

    addresses = [one[2].strip("[]").split("/")[0] for one in eventually("all", lambda: overlay.tasks(manager))]
    across = {(a.hostname, one): answer(partial(overlay.over_network, a, one)) for a in hosts for one in addresses}
    assert set(across.values()) == set(answers.values())
    eventually("it is removed", lambda: overlay.remove_service(manager))


def test_a_stack_is_deployed_repaired_and_removed(face: Face) -> None:
    plain = face.file.read_text()
    (face.file.parent / "site.yml").write_text(SITE)
    face.file.write_text(plain + "stacks: {site: {files: [site.yml], env: {GREETING: hello}}}\n")
    node = face.leader()

    assert face.up()["healthy"] is True
    assert face.plan()["changes"] == []
    assert "hello" in face.output(node, "docker", "service", "inspect", "site_web")

    remove(face, node, "service", "site_web")
    eventually("the drift is reported", lambda: [one["code"] for one in face.status()["problems"]] == ["drift"])
    assert face.up()["healthy"] is True
    assert "site_web" in services(face, node)

    face.file.write_text(plain)
    assert [(one["action"], one["kind"]) for one in face.plan()["changes"]] == [("delete", "stack")]
    assert face.up()["healthy"] is True
    eventually("the service is gone", lambda: services(face, node) == [])


@pytest.mark.slow
def test_a_network_that_was_removed_by_hand_is_created_again(face: Face) -> None:
    remove(face, face.leader(), "network", "app")  # after the service's tasks have ended

    eventually("the drift is reported", lambda: [one["code"] for one in face.status()["problems"]] == ["drift"])
    plan = face.plan()
    assert [(one["action"], one["kind"], one["name"]) for one in plan["changes"]] == [("create", "network", "app")]
    assert face.up()["healthy"] is True


def test_scale_out_and_in(face: Face) -> None:
    face.insist("scale", "web=3", "--yes")

    assert sum(node["pool"] == "web" for node in face.healthy()["nodes"]) == 3
    assert face.plan()["changes"] == [], "the size is not undone by `up`"

    face.insist("scale", "web=1", "--yes")

    back = face.healthy()
    assert sum(node["pool"] == "web" for node in back["nodes"]) == 1
    eventually("all are ready", lambda: {one["Status"] for one in swarm_says(face, leader(back))} == {"Ready"})
    assert len(swarm_says(face, leader(back))) == 5


def test_rotated_tokens_are_published(face: Face) -> None:
    before = face.status()["tokens"]

    assert set(face.insist("rotate-tokens")["rotated"]) == {"worker", "manager"}

    eventually("they are published", lambda: face.status()["tokens"]["published_is_live"])
    assert face.status()["tokens"] != before


@pytest.mark.slow
def test_a_manual_drain_is_kept(face: Face) -> None:
    node = face.leader()
    face.output(node, "docker", "node", "update", "--availability", "drain", "e2e-jobs-1")

    def held() -> bool:
        return any(one["hold"] for one in face.status()["nodes"])

    eventually("the leader holds it", held)
    document = face.up()
    drained = next(one for one in document["nodes"] if one["hostname"] == "e2e-jobs-1")
    assert (document["healthy"], drained["availability"], drained["hold"]) == (True, "drain", True)
    assert face.plan()["changes"] == []

    face.output(
        node, "docker", "node", "update", "--label-rm", "bootstrap.hold", "--availability", "active", "e2e-jobs-1"
    )
    assert face.up()["healthy"] is True


def test_a_wiped_manager_joins_the_same_swarm(face: Face) -> None:
    before = face.healthy()
    victim = next(name for name in MANAGERS if name != leader(before))
    record = next(one for one in overlay.hosts("e2e") if one.hostname == victim)

    power.kill(record)
    host.wipe(record)
    face.up()
    after = face.healthy(2 * MOMENT)

    assert after["swarm_id"] == before["swarm_id"]
    assert after["epoch"] == before["epoch"]
    old, new = (next(n["id"] for n in d["nodes"] if n["hostname"] == victim) for d in (before, after))
    assert new != old
    assert sorted(one["Hostname"] for one in swarm_says(face, leader(after))) == sorted(
        node["hostname"] for node in before["nodes"]
    )


@pytest.mark.slow
def test_managers_from_three_to_five_and_back(face: Face) -> None:
    face.insist("scale", "managers=5", "--write", "--yes")

    grown = face.healthy()
    assert sorted(count["managers"] for count in grown["zones"].values()) == [1, 2, 2]
    assert grown["quorum"] == {"managers": 5, "reachable": 5, "needed": 3, "can_lose": 2}
    assert "count: 5" in face.file.read_text()

    # The guard refuses this while a manager that was slow does not count as stable.
    face.insist("scale", "managers=3", "--write", "--yes", later=GUARDED)

    back = face.healthy()
    assert back["swarm_id"] == grown["swarm_id"]
    assert len(swarm_says(face, leader(back))) == 5
    assert sorted(node["hostname"] for node in by_role(back, "manager")) == MANAGERS


@pytest.mark.slow
def test_exec_and_boot_logs(face: Face) -> None:
    shown = face.run("exec", str(face.file), "--role", "manager", "--", "hostname").stdout

    assert all(name in shown for name in MANAGERS)
    assert "docker" in face.run("logs", str(face.file), "e2e-web-1", "--boot").stdout.lower()
    assert face.run("exec", str(face.file), "--", "false", code=1).returncode == 1
    assert face.run("ssh", str(face.file), "e2e-web-1", "--", "sh", "-c", "exit 7", code=7).returncode == 7


def test_a_docker_context_works_over_ssh(face: Face, tmp_path: Path) -> None:
    if not shutil.which("docker"):
        pytest.skip("witness absent: docker's client is not installed here")
    config = {"DOCKER_CONFIG": str(tmp_path)}
    argv = ["docker", "--context", "e2e", "node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"]

    def context() -> Any:
        return json.loads(face.run("context", str(face.file), "-o", "json", env=config).stdout)

    def listed() -> subprocess.CompletedProcess[str]:
        environment = {**os.environ, **config}
        return subprocess.run(argv, env=environment, capture_output=True, text=True, timeout=MOMENT, check=False)

    def follow() -> Any:
        docker_context = context()
        done = listed()
        assert done.returncode == 0, done.stderr
        assert len(done.stdout.splitlines()) == len(face.healthy()["nodes"])
        return docker_context if f"{docker_context['node']} Leader" in done.stdout.splitlines() else None

    docker_context = eventually("it goes to the leader", follow)  # which may change between the two calls
    assert (docker_context["context"], docker_context["host"]) == ("e2e", f"ssh://root@{docker_context['node']}")
    eventually("a second one changes nothing", lambda: context()["changed"] is False)
    known = Path(docker_context["ssh_config"]).with_name("known_hosts")
    known.write_text(
        re.sub(r"AAAA\S+", "AAAAC3NzaC1lZDI1NTE5AAAAILuC6eaKfi0hPvmJDhjC6QgCxphpJkOa/pFhCO/56Ia+", known.read_text())
    )
    refused = listed()
    assert refused.returncode != 0, "another host key is refused"
    assert "ost key verification failed" in refused.stderr or "IDENTIFICATION HAS CHANGED" in refused.stderr


def test_graph_doctor_events_and_dump(face: Face, tmp_path: Path) -> None:
    document = face.healthy()

    def drawn() -> bool:
        cards = face.json("graph", "--to", str(tmp_path / "x.svg"))["cards"]
        assert sorted(f"e2e-{card['name']}" for card in cards) == sorted(node["hostname"] for node in document["nodes"])
        return "can lose 1" in (tmp_path / "x.svg").read_text()

    def checks() -> Any:
        found = face.json("doctor")["checks"]
        assert [one for one in found if one["result"] == "fail"] == []
        return found

    eventually("every node is drawn", drawn)
    ports = [one for one in eventually("all is fine", checks) if one["id"] == "ports"]
    assert sorted(one["node"] for one in ports) == sorted(node["hostname"] for node in document["nodes"])

    outcomes = {
        (one["who"].split(":")[0].split("@")[0] == "agent", one["outcome"]) for one in face.json("events")["events"]
    }
    assert (True, "done") in outcomes
    assert (False, "done") in outcomes

    def has_every_node() -> bool:
        packed = face.json("dump", "--to", str(tmp_path / "x.tar.gz"))
        return (packed["unreachable"], packed["missing"]) == ([], [])

    eventually("every node is in the archive", has_every_node)
    with tarfile.open(tmp_path / "x.tar.gz") as archive:
        texts = {one.name: one_file.read() for one in archive if (one_file := archive.extractfile(one))}
    assert [name for name, text in texts.items() if SECRETS.search(text)] == []
    assert sum(name.endswith("/joining.txt") for name in texts) == len(document["nodes"])


def test_no_secret_anywhere(face: Face, sampler: Sampler) -> None:
    """Output, files, user-data, processes, journals and console logs contain no secret."""
    known = len(face.printed)
    token = face.output(face.leader(), "docker", "swarm", "join-token", "-q", "worker").strip()
    del face.printed[known:]  # this test has requested this output
    assert SECRETS.search(token.encode()), "the pattern knows what a token looks like"
    assert token.encode() in own_tokens()

    assert sampler.rounds > 100
    assert {hit for hit in sampler.hits if hit in own_tokens() or not hit.startswith(b"SWMTKN")} == set()
    assert [text for text in face.printed if SECRETS.search(text.encode())] == []
    assert secret_files(paths.cluster_dir("e2e")) == []
    for one in overlay.hosts("e2e"):
        root = Path(f"/proc/{state.init_pid(one)}/root")
        assert [secret_files(root / part) for part in ("etc", "run", "tmp", "root", "var", "usr/local")] == [[]] * 6
        journal = overlay.on(one, "journalctl", "--no-pager", "-o", "cat", timeout=300)
        assert not SECRETS.search(journal.encode()), one.hostname


def own_tokens() -> set[bytes]:
    """Return all join tokens of the cluster. Other swarms on this machine are ignored."""
    store = paths.cluster_dir("e2e") / "store"
    return {path.read_bytes().strip() for role in ("worker", "manager") for path in (store / role).iterdir()}


def secret_files(folder: Path) -> list[str]:
    """Return files that contain a token or key, except in the store, the engine's state and ssh keys."""
    own = (
        "/store/worker/",
        "/store/manager/",
        "/lib/docker/",
        "/lib/containerd/",
        "/ssh/id_ed25519",
        "/etc/ssh/ssh_host_",
    )
    found = []
    for path in folder.rglob("*"):
        name = str(path)
        if any(part in name for part in own) or path.name == paths.DISK or not path.is_file() or path.is_symlink():
            continue
        with suppress(OSError):  # deleted in the meantime, or a file of the kernel
            if SECRETS.search(path.read_bytes()):
                found.append(name)
    return found


@pytest.mark.slow
def test_interrupted_commands_can_be_repeated(face: Face) -> None:
    face.run("down", str(face.file), "--yes")
    running = subprocess.Popen(
        [sys.executable, "-m", "bootstrap", "up", str(face.file), "--yes"],
        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, stdin=subprocess.DEVNULL,
    )  # fmt: skip
    eventually("the first hosts are made", lambda: len(overlay.hosts("e2e")) >= 2)

    running.send_signal(2)
    _, message = running.communicate(timeout=2 * MOMENT)

    assert running.returncode == 130, message
    assert "bootstrap up" in message
    assert face.up()["healthy"] is True


def test_down_leaves_nothing(face: Face, before: dict[str, list[str]]) -> None:
    face.run("down", str(face.file), "--yes")

    assert face.json("context", "--remove")["removed"] is False, "`down` has removed the docker context"
    # As a whole word, since the ID of another cluster's container can contain these letters.
    ours = re.compile(rf"(?<![a-z0-9])e2e(?![a-z0-9])|{re.escape(network.cable('e2e'))}")
    assert left(before, ours=lambda one: bool(ours.search(one))) == {}
    assert face.status()["swarm_id"] is None
    assert face.run("down", str(face.file), "--yes").returncode == 0, "a second `down` has nothing to do"
