from __future__ import annotations

import os
import signal
import stat
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from bootstrap.errors import BootstrapError
from bootstrap.lab import cgroups, host, lan, paths, power, records, state
from bootstrap.lab.host import HostRunner
from bootstrap.lab.records import HostRecord
from tests.lab.live import (
    OFF,
    TINY,
    Live,
    boot_id,
    booted,
    engine,
    greets,
    output_of,
    reaches,
    rebooted,
    settled,
    sh,
    until,
)

pytestmark = [pytest.mark.lab, pytest.mark.slow]

ENGINES = {"debian-13": "26.1", "debian-12": "20.10", "debian-sid": "2"}
IMAGES = ["debian-13", "debian-12", "debian-sid"]


@pytest.fixture(scope="module", params=IMAGES)
def live(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Live]:
    """Two hosts of each image. Each test leaves both on and connected."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("BOOTSTRAP_LOCAL_DIR", str(tmp_path_factory.mktemp("local")))
        live = Live("live", request.param)
        try:
            for slot in (1, 2):
                live.add(slot)
            for one in live.hosts:
                until(booted, one)
            yield live
        finally:
            live.down()


def test_a_host_boots_to_sshd_and_docker(live: Live) -> None:
    for one in live.hosts:
        until(settled, one)
        assert output_of(one, "systemctl list-units --failed --no-legend") == ""
        assert output_of(one, "cat /var/lib/runs") == "run"
        assert output_of(one, "docker version --format '{{.Server.Version}}'").startswith(ENGINES[live.image])
        assert output_of(one, "hostname") == one.hostname
        until(greets, one)


def test_a_host_gets_its_address_by_dhcp(live: Live) -> None:
    for one in live.hosts:
        until(lambda one=one: f"{one.address}/20" in sh(one, "ip -4 -o addr show dev eth0").stdout)
        assert "proto dhcp" in output_of(one, "ip route show default")
        assert output_of(one, "getent hosts $(hostname)").split()[0] == one.address


def test_hosts_reach_each_other_and_the_machine(live: Live) -> None:
    one, two = live.hosts

    until(reaches, one, two)
    until(reaches, one, live.lan.machine)
    assert lan.running(live.cluster)


def test_hosts_are_isolated(live: Live) -> None:
    one, two = live.hosts

    assert boot_id(one) != boot_id(two)
    assert output_of(one, "cat /etc/machine-id") != output_of(two, "cat /etc/machine-id")
    assert output_of(one, "cat /proc/1/comm") in {"systemd", "init"}
    assert sh(one, "echo 99 >/proc/sys/vm/swappiness").code != 0
    assert sh(one, "echo 1 >/proc/sys/net/ipv4/ip_forward").code == 0
    assert stat.S_IMODE(Path("/dev/null").stat().st_mode) == 0o666
    trees = [tree.path / "bootstrap" / one.cluster / one.hostname for tree in cgroups.hierarchies()]
    limits = [
        path for tree in trees for path in tree.glob("memory.*") if path.name in {"memory.limit_in_bytes", "memory.max"}
    ]
    assert [path.read_text().strip() for path in limits] == [str(one.memory)] * len(limits)


def test_a_command_runs_on_the_host(live: Live) -> None:
    runner = HostRunner(live.hosts[0])

    assert runner.run(["cat"], stdin="grüße\n").stdout == "grüße\n"
    result = runner.run(["sh", "-c", "echo out; echo err >&2; exit 7"])
    assert (result.code, result.stdout, result.stderr) == (7, "out\n", "err\n")
    assert runner.run(["printf", "%s", "a b'$c"]).stdout == "a b'$c"
    assert "PYTEST" not in runner.run(["env"]).stdout
    assert runner.run(["no-such-command"]).code == 127


def test_a_command_is_killed_after_its_timeout(live: Live) -> None:
    one = live.hosts[0]
    began = time.monotonic()

    with pytest.raises(BootstrapError, match="timed out after") as caught:
        sh(one, "sleep 4711; true", timeout=0.3)

    assert caught.value.code == "timeout"
    assert time.monotonic() - began < 300  # much less than 4711, even on a busy machine
    until(lambda: sh(one, "ps ax -o args= | grep -c '[s]leep 4711'").stdout.strip() == "0")


def test_a_reboot(live: Live) -> None:
    one = live.hosts[0]
    before = boot_id(one)
    output_of(one, "ip link add left type bridge")

    sh(one, "systemctl reboot")  # the host may go down before the command has returned
    until(rebooted, one, before)
    until(engine, one)

    assert output_of(one, "cat /var/lib/runs") == "run"
    assert sh(one, "ip link show left").code != 0
    until(greets, one)


def test_commands_do_not_block_a_reboot(live: Live) -> None:
    one = live.hosts[0]
    for _ in range(5):
        until(engine, one)
        before = boot_id(one)
        power.reboot(one)
        until(rebooted, one, before)  # a blocked host would never return
    until(engine, one)


def test_a_host_can_be_stopped_and_started(live: Live) -> None:
    one = live.hosts[0]

    power.off(one, OFF)
    assert not state.running(one)
    assert not (paths.NAMESPACES / paths.host_namespace(one.cluster, one.hostname)).exists()
    with pytest.raises(BootstrapError, match="is off"):
        sh(one, "true")

    power.boot(one)
    pid = state.init_pid(one)
    power.boot(one)
    assert state.init_pid(one) == pid
    until(engine, one)


def test_a_host_shuts_down_if_its_supervisor_gets_sigterm(live: Live) -> None:
    one = live.hosts[0]
    until(engine, one)

    os.kill(int((state.folder(one) / "supervisor.pid").read_text()), signal.SIGTERM)

    until(lambda: not state.group(one).pids(), timeout=OFF)
    assert (state.folder(one) / "ended").exists()
    power.boot(one)
    until(engine, one)


def test_a_host_can_be_paused_resumed_and_killed(live: Live) -> None:
    one = live.hosts[0]

    power.pause(one)
    assert state.running(one)
    with pytest.raises(BootstrapError, match="timed out"):
        sh(one, "docker info", timeout=1)
    power.resume(one)
    until(engine, one)

    power.pause(one)
    power.kill(one)
    assert not state.running(one)
    power.boot(one)
    until(engine, one)


def test_a_disconnected_host_stays_disconnected_after_a_reboot(live: Live) -> None:
    one, two = live.hosts
    reach = f"ping -c1 -W1 {one.address}"

    power.cut(one)
    assert sh(two, reach).code != 0
    before = boot_id(one)
    power.reboot(one)
    until(rebooted, one, before)
    assert sh(two, reach).code != 0

    power.heal(one)
    until(lambda: sh(two, reach).code == 0)
    until(engine, one)


def test_binds_are_mounted_on_the_host(live: Live, tmp_path: Path) -> None:
    """Also after a reboot."""
    one = live.hosts[0]
    for name in ("open", "shut"):
        (tmp_path / name).mkdir()
    power.off(one, OFF)

    power.boot(one, [(tmp_path / "open", "/srv/open", False), (str(tmp_path / "shut"), "/srv/shut", True)])
    before = boot_id(one)
    power.reboot(one)
    until(rebooted, one, before)

    output_of(one, "echo hello >/srv/open/file")
    assert (tmp_path / "open/file").read_text() == "hello\n"
    assert sh(one, "touch /srv/shut/file").code != 0
    power.off(one, OFF)
    assert (tmp_path / "open/file").exists()
    power.boot(one)
    until(engine, one)


def test_engines_form_a_swarm_that_survives_power_cuts(live: Live) -> None:
    one, two = live.hosts
    for each in live.hosts:
        until(engine, each)
        output_of(each, TINY)
    until(founds, one)
    token = output_of(one, "docker swarm join-token -q worker")
    until(joins, two, f"docker swarm join --token {token} {one.address}:2377")
    output_of(one, "docker network create -d overlay --attachable ov")
    command = "docker service create -d --name s --mode global --network ov --endpoint-mode dnsrr tiny:1 sleep 1000"
    output_of(one, command)
    until(lambda: sh(one, "docker service ps s --format '{{.CurrentState}}'").stdout.count("Running") == 2)
    inside = "docker exec $(docker ps -q)"
    until(lambda: len(sh(one, f"{inside} getent ahostsv4 tasks.s | cut -d' ' -f1 | sort -u").stdout.split()) == 2)
    for address in output_of(one, f"{inside} getent ahostsv4 tasks.s | cut -d' ' -f1 | sort -u").split():
        until(lambda address=address: sh(one, f"{inside} ping -c1 -W5 {address}").code == 0)  # gossip needs some time

    power.kill(two)
    assert not state.running(two)
    power.boot(two)
    nodes = "docker node ls --format '{{.Hostname}} {{.Status}}'"
    until(lambda: sh(one, nodes).stdout.count("Ready") == 2)
    until(lambda: membership(two) == "active")
    for each in live.hosts:
        until(leaves, each)


def membership(record: HostRecord) -> str:
    """Return the swarm state of the host's own node."""
    return sh(record, "docker info --format '{{.Swarm.LocalNodeState}}'").stdout.strip()


def founds(record: HostRecord) -> bool:
    """Create a swarm, unless the host has created one. A slow engine can time out and leave the work half done."""
    wish = f"--advertise-addr {record.address} --default-addr-pool 10.200.0.0/16"
    succeeded = sh(record, f"docker swarm init {wish}").code == 0
    if not succeeded:
        leaves(record)
    return succeeded


def joins(record: HostRecord, command: str) -> bool:
    """Return whether the host is a member, or let it join.

    A slow engine times out after 20 s, but continues to join.
    """
    if membership(record) == "inactive":
        sh(record, command)
    return membership(record) == "active"


def leaves(record: HostRecord) -> bool:
    """Return whether the host is in no swarm, or let it leave. A slow engine can time out here too."""
    if membership(record) != "inactive":
        sh(record, "docker swarm leave --force")
    return membership(record) == "inactive"


def test_a_wiped_host_is_a_new_machine(live: Live) -> None:
    one = live.hosts[0]
    output_of(one, "touch /root/mine")
    with pytest.raises(BootstrapError, match="cannot wipe a host that is on"):
        host.wipe(one)

    power.kill(one)
    live.hosts[0] = fresh = host.wipe(one)
    assert fresh.instance != one.instance
    assert records.load_host(paths.cluster_dir(one.cluster), one.hostname) == fresh
    power.boot(fresh)
    until(booted, fresh)

    assert output_of(fresh, "cat /var/lib/runs") == "run"
    assert sh(fresh, "test -e /root/mine").code != 0
    until(greets, fresh)


def test_hosts_do_not_depend_on_the_process_that_started_them(live: Live) -> None:
    pids = {pid for one in live.hosts for pid in state.group(one).pids(cgroups.OUTSIDE)}
    pids |= cgroups.Group(live.cluster, lan.SERVICES).pids()
    assert len(pids) >= 5

    for pid in pids:
        assert os.getsid(pid) != os.getsid(0)
        assert not [name for name in _open(pid) if name.startswith(("/dev/pts", "/dev/tty"))]
        assert str(Path(f"/proc/{pid}/cwd").readlink()) in {"/", *(str(state.folder(one)) for one in live.hosts)}


def _open(pid: int) -> Iterator[str]:
    """Return the open files of a process. Some may be closed in the meantime."""
    for fd in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            yield str(fd.readlink())


def test_a_host_cannot_change_the_machines_clock_or_kernel(live: Live) -> None:
    one = live.hosts[0]
    forbidden = 1 << 25 | 1 << 16 | 1 << 34
    bounds = "for pid in 1 $(pidof dockerd) self; do grep CapBnd /proc/$pid/status; done"

    until(engine, one)
    assert [int(line.split()[1], 16) & forbidden for line in output_of(one, bounds).splitlines()] == [0, 0, 0]
    assert sh(one, "date -s @$(date +%s)").code != 0
