"""A swarm on hosts that are reached in different ways. The order of the tests matters."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from bootstrap.lab import command, disk, network, paths, power
from tests.e2e.face import Face, by_role, eventually
from tests.e2e.machine import Sampler
from tests.e2e.ssh.bare import hostname_of
from tests.e2e.ssh.conftest import CLUSTER, ILL, MANAGERS, PASSWORD, WORKERS, Racks
from tests.lab.live import output_of, sh

pytestmark = pytest.mark.lab

SEEN = re.compile(rb"SWMTKN-1-[\w-]*|canary-5f2c")
LEFT = "grep -rlaE --exclude-dir cloud-init 'SWMTKN-1-|canary-5f2c' /etc /root /home /run /tmp /var/lib/bootstrap /var/log /usr/local 2>/dev/null"

OURS = "ls -d /etc/bootstrap /var/lib/bootstrap /usr/local/lib/bootstrap 2>/dev/null"
NEW_KEY = """\
rm /etc/ssh/ssh_host_ed25519_key; ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
systemctl restart ssh
"""
ROTATE = "while sleep 2; do python3 -I /usr/local/lib/bootstrap/agent.pyz rotate; done"


def test_doctor_finds_a_firewall_and_a_small_mtu(racks: Racks, face: Face) -> None:
    shut = racks.by_name["w2"]
    far = racks.by_name["w3"]
    wire = ["ip", "-n", paths.lan_namespace(CLUSTER), "link", "set", network.port(far.address), "mtu"]
    output_of(shut, "iptables -I INPUT -p udp --dport 4789 -j DROP")
    command.run([*wire, "1400"])
    checks = face.json("doctor", code=3)["checks"]
    output_of(shut, "iptables -D INPUT -p udp --dport 4789 -j DROP")
    command.run([*wire, "1500"])

    bad = {(one["id"], one["node"]): one["what"] for one in checks if one["result"] != "ok"}
    others = [name for name in (*MANAGERS, *WORKERS) if name != "w2"]
    assert bad.pop(("mtu", None)).startswith("packets as large as the MTU (1500) are lost: m1 to w3, m2 to w3")
    assert all(bad.pop(("data-path", name)).startswith("overlay networks drop") for name in ("w1", "w4"))
    assert bad == {("ports", name): "it cannot reach w2:4789/udp" for name in others}


def test_a_swarm_is_formed(racks: Racks, face: Face) -> None:
    """After a killed run, two runs start at the same time: one works and the other waits.

    No process shows a token or password.
    """
    with Sampler(SEEN, CLUSTER) as sampler, ThreadPoolExecutor() as threads:
        probe = partial(sh, racks.hosts[-1], "systemd-run --quiet --wait --setenv PROBE=SWMTKN-1-probe sleep 1")
        eventually("it sees what there is", lambda: (probe(), sampler.hits)[1])
        killed = "host.prepared:2=kill"
        assert face.run("up", str(face.file), "--yes", code=None, env={"BOOTSTRAP_CHECKPOINT": killed}).returncode == -9
        runs = [threads.submit(face.up, "--lock-timeout", "10m") for _ in range(2)]
        document, other = (run.result() for run in runs)

    assert sampler.hits - {b"SWMTKN-1-probe"} == set()
    assert document["swarm_id"] == other["swarm_id"]
    assert document["healthy"] is True
    assert [node["hostname"] for node in by_role(document, "manager")] == list(MANAGERS)
    assert [node["hostname"] for node in by_role(document, "worker")] == list(WORKERS)
    assert [node["labels"].get("bootstrap.disk") for node in document["nodes"]] == [None] * 3 + list(WORKERS)
    shown = {node["hostname"]: node["address"] for node in document["nodes"]}
    own = {name: racks.by_name[name].address for name in shown}
    assert {name for name in shown if shown[name] != own[name]} == {"w1", "w4"}  # in service nevertheless
    assert face.plan()["changes"] == []
    assert face.ssh("w4", "id", "-un") == "root\n"
    assert face.ssh("w1", "hostname") == f"{hostname_of('w1')}\n"


def test_no_secret_is_in_files_or_output(racks: Racks, face: Face) -> None:
    for record in racks.hosts:
        assert (record.hostname, sh(record, LEFT).stdout) == (record.hostname, "")

    printed = "".join(face.printed)
    assert "SWMTKN" not in printed
    assert PASSWORD not in printed


def test_all_failures_are_reported_together(racks: Racks, face: Face) -> None:
    """The next run completes the work, while the join tokens are rotated every other second."""
    changed, stuck, cut, full = (racks.by_name[name] for name in ILL)
    racks.write(*WORKERS, *ILL)
    output_of(changed, NEW_KEY)
    output_of(stuck, "systemctl kill -s STOP ssh")
    power.cut(cut)
    disk.fill(full)

    message = face.run("up", str(face.file), "--yes", code=1).stderr

    assert f"{changed.address}: the host key does not match the known one" in message
    assert f"{stuck.address}: cannot connect over ssh" in message
    assert f"{cut.address}: cannot connect over ssh" in message
    assert "full: " in message
    assert "No space left on device" in message
    assert [node["hostname"] for node in face.status()["nodes"]] == [*MANAGERS, *WORKERS]

    racks.know(*racks.by_name)
    output_of(stuck, "systemctl kill -s CONT ssh")
    power.heal(cut)
    power.heal(full)
    output_of(racks.by_name["m1"], f"systemd-run --quiet --unit rotate sh -c '{ROTATE}'")
    document = face.up()
    output_of(racks.by_name["m1"], "systemctl stop rotate")

    assert document["healthy"] is True
    assert len(by_role(document, "worker")) == 8


def test_a_wrong_password_is_reported_with_the_host(face: Face) -> None:
    done = face.run("up", str(face.file), "--yes", code=1, env={"SUDO_PASSWORD": "guess"})

    assert "w1" in done.stderr
    assert "cannot become root" in done.stderr
    assert "guess" not in done.stderr


@pytest.mark.parametrize("node", ["m1", "m2", "w1"])
def test_stdin_is_passed_to_a_host(face: Face, node: str) -> None:
    argv = [sys.executable, "-m", "bootstrap", "ssh", str(face.file), node, "--", "sh", "-c", "cat; id -u"]
    done = subprocess.run(
        argv, input="it says ", capture_output=True, text=True, env={**os.environ, **face.env}, check=True
    )

    assert done.stdout == "it says 0\n"


def test_a_node_that_was_removed_by_hand_joins_again(racks: Racks, face: Face) -> None:
    face.output("m1", "docker", "node", "rm", "--force", hostname_of("w2"))

    assert [change["name"] for change in face.plan()["changes"]] == ["w2"]
    assert "w2" in [node["hostname"] for node in by_role(face.up(), "worker")]


def test_up_starts_a_stopped_engine(racks: Racks, face: Face) -> None:
    output_of(racks.by_name["w3"], "systemctl stop docker.socket docker.service")
    racks.file.write_text(racks.file.read_text().replace("tier: web", "tier: front"))

    document = face.up()

    assert document["healthy"] is True
    labels = {node["hostname"]: node["labels"].get("tier") for node in by_role(document, "worker")}
    assert labels["w3"] == "front"
    assert output_of(racks.by_name["w3"], "systemctl is-active docker") == "active"


def test_a_host_without_an_entry_leaves_the_swarm(racks: Racks, face: Face) -> None:
    """Even if the first run was killed."""
    racks.write(*WORKERS)
    killed = "host.left:2=kill"
    assert face.run("up", str(face.file), "--yes", code=None, env={"BOOTSTRAP_CHECKPOINT": killed}).returncode == -9

    document = face.up()

    assert [node["hostname"] for node in document["nodes"]] == [*MANAGERS, *WORKERS]
    assert sh(racks.by_name["cut"], OURS).stdout == ""


def test_a_manager_is_replaced_by_another_host(racks: Racks, face: Face) -> None:
    """The new host joins before the old one leaves."""
    refused = face.run("replace", str(face.file), "m2", "--yes", code=1).stderr
    racks.write(*WORKERS, managers=("m1", "full", "m3"))

    document = face.up()

    assert "replace the host in " in refused
    assert document["healthy"] is True
    assert [node["hostname"] for node in by_role(document, "manager")] == ["full", "m1", "m3"]
    assert sh(racks.by_name["m2"], OURS).stdout == ""
    assert face.plan()["changes"] == []


def test_replace_creates_a_new_node_on_the_same_host(racks: Racks, face: Face) -> None:
    """The engine is not restarted."""
    before = output_of(racks.by_name["w2"], "systemctl show docker --property MainPID")
    old = next(node for node in face.status()["nodes"] if node["hostname"] == "w2")

    face.run("replace", str(face.file), "w2", "--yes")

    new = next(node for node in face.status()["nodes"] if node["hostname"] == "w2")
    assert (new["state"], new["availability"]) == ("ready", "active")
    assert (new["id"] != old["id"], new["instance"] == old["instance"]) == (True, True)
    assert output_of(racks.by_name["w2"], "systemctl show docker --property MainPID") == before


def test_down_keeps_engines_and_their_data(racks: Racks, face: Face) -> None:
    """With `--purge`, engines are removed from hosts that had none before."""
    kept, bare, off = (racks.by_name[name] for name in ("w2", "w1", "w3"))
    output_of(kept, "tar -c /usr/share/doc 2>/dev/null | docker import - kept:1 >/dev/null")
    output_of(bare, "touch /var/lib/bootstrap/without-engine")  # as on a host without an engine
    output_of(kept, "docker volume create stays")
    output_of(bare, "docker volume create goes")
    power.cut(off)

    message = face.run("down", str(face.file), "--yes", "--purge", code=1).stderr
    power.heal(off)
    refused = face.run("up", str(face.file), "--yes", code=1).stderr
    face.run("down", str(face.file), "--yes", "--purge")

    assert "w3: " in message
    said = dict(line.rpartition(": ")[::2] for line in message.splitlines())
    (deleted,) = (names.split(", ") for what, names in said.items() if what.endswith("with all their files"))
    (spared,) = (names.split(", ") for what, names in said.items() if what.endswith("older than the cluster"))
    assert ("goes" in deleted, "stays" in deleted, "w1" in spared, "w2" in spared) == (True, False, False, True)
    assert "bootstrap down" in refused
    assert output_of(kept, "docker images -q kept:1")
    assert sh(bare, "command -v dockerd").stdout == ""
    for record in (kept, bare, off, racks.by_name["m1"]):
        assert sh(record, OURS).stdout == ""
    assert "inactive" in output_of(off, "docker info --format '{{.Swarm.LocalNodeState}}'")
    assert face.json("plan")["changes"]
