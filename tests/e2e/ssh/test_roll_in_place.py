"""`roll` on running hosts: Debian 13 with the engine of Debian 12, while a probe calls a service every second."""

from __future__ import annotations

import hashlib
import random
import shutil
import subprocess
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from bootstrap.lab import image, state
from bootstrap.lab.host import HostRunner
from bootstrap.lab.records import HostRecord
from bootstrap.remote.agent import UPGRADE_SCRIPT
from tests.chaos.replace import Quorum
from tests.e2e.face import DEADLINE, Face
from tests.e2e.machine import Watcher
from tests.e2e.manual import typed
from tests.e2e.ssh.bare import ROOT as LOGIN
from tests.e2e.ssh.bare import Bare
from tests.e2e.test_roll import IMAGE, Probe, serve, turns
from tests.lab.live import Live, boot_id, output_of, sh, until
from tests.support.pages import ROOT, blocks
from tests.support.samples import SEED

pytestmark = [pytest.mark.lab, pytest.mark.slow]

OLD = "20.10.24"
NEW = "26.1.5"
MANAGERS = ("m1", "m2", "m3")
FILE = """\
version: 2
cluster: {cluster}
provider: ssh
ssh: {{key: {key}}}
docker: {{packages: distro}}
managers: {{availability: active, hosts: [{managers}]}}
pools: {{web: {{hosts: [{workers}]}}}}
upkeep: {{stable: 10s, settle: 10s}}
"""
# The client of Debian 13 is a package of its own, which conflicts with the old one. The only package source is a folder on
# the host with Debian 13's packages, because the indexes of a whole release cost much CPU time.
INSTALL_OLD = """\
dpkg --remove docker-cli && dpkg --force-unsafe-io --install /srv/debian/bookworm/*.deb || exit 1
rm -r /srv/debian/bookworm /etc/apt/sources.list
echo 'deb [trusted=yes] file:/srv/debian/trixie ./' >/etc/apt/sources.list.d/next.list
systemctl enable --quiet --now docker.service
"""
PACKAGES = {"bookworm": ("docker.io", "dmsetup", "libdevmapper1.02.1"), "trixie": ("docker.io", "docker-cli")}
ELECTION = 120.0  # seconds without a commit: the leader's engine stops once, and this machine may be busy
STEPS = ("upgrade.fetched", "upgrade.suspended", "upgrade.installed", "upgrade.ready")
# Each run begins with the unfinished host and a worker, then continues with a manager. So these runs are killed at the
# first worker, at each of the three managers, and at the last worker.
RUN = "docker run --detach --name={} hello:roll perl -e 'sleep 9999'"
KILLS = ("upgrade.fetched", "upgrade.suspended:2", "upgrade.installed:3", "upgrade.rebooted:3", "upgrade.ready:2")


def download(folder: Path, suite: str) -> None:
    """Download a release's packages of the engine, whatever this machine's own release is, and write their index."""
    (folder / "lists" / "partial").mkdir(parents=True)
    (folder / "sources.list").write_text("\n".join(image.apt_lines(suite, image.apt_sources(), updates=False)))
    options = [f"Dir::Etc::sourcelist={folder}/sources.list", "Dir::Etc::sourceparts=-"]
    options += [f"Dir::State::Lists={folder}/lists", f"Dir::Cache::pkgcache={folder}/cache", "Dir::Cache::srcpkgcache="]
    apt = ["apt-get", "-q", *(f"-o{one}" for one in options)]
    target = folder.parent / "debian" / suite
    target.mkdir(parents=True)
    subprocess.run([*apt, "update"], check=True, capture_output=True, timeout=600)
    subprocess.run([*apt, "download", *PACKAGES[suite]], cwd=target, check=True, capture_output=True, timeout=600)
    (target / "Packages").write_text("\n".join(map(described, target.glob("*.deb"))))


def described(package: Path) -> str:
    """Return the package's entry in the index of a package source."""
    control = subprocess.run(["dpkg-deb", "--field", str(package)], check=True, capture_output=True, text=True).stdout
    digest = hashlib.sha256(package.read_bytes()).hexdigest()
    return f"{control}Filename: ./{package.name}\nSize: {package.stat().st_size}\nSHA256: {digest}\n"


class Racks:
    """Hosts with the old engine, and their inventory. The first three are managers."""

    def __init__(self, cluster: str, folder: Path, workers: Sequence[str]) -> None:
        self.bare = Bare(cluster, folder, dict.fromkeys((*MANAGERS, *workers), LOGIN))
        self.face = Face(folder / f"{cluster}.yml")
        for suite in PACKAGES:
            download(folder / suite, suite)

        def prepare(record: HostRecord) -> None:
            shutil.copytree(folder / "debian", f"/proc/{state.init_pid(record)}/root/srv/debian")
            output_of(record, INSTALL_OLD, 600)
            output_of(record, IMAGE)

        with ThreadPoolExecutor(2) as threads:
            list(threads.map(prepare, self.bare.hosts))
        entries = {
            name: self.bare.entry(name, host_key=self.bare.host_key(name), zone=zone)
            for name, zone in zip(self.bare.by_name, ("a", "b", "c", *"a" * len(workers)), strict=True)
        }
        managers, others = (", ".join(entries[name] for name in names) for names in (MANAGERS, workers))
        self.face.file.write_text(FILE.format(cluster=cluster, key=self.bare.key, managers=managers, workers=others))

    def form(self) -> Any:
        """Create the swarm and the service, and return the status."""
        document = self.face.up()
        assert {node["engine"] for node in document["nodes"]} == {OLD}
        serve(self.face, self.face.file.stem)
        return document


class Engines(Watcher):
    """Watches the engines of the managers. `least` is the smallest number that ran at the same time."""

    pause = 0.2

    def __init__(self, racks: Racks) -> None:
        super().__init__()
        self._managers = [racks.bare.by_name[name] for name in MANAGERS]
        self.least = len(self._managers)

    def look(self) -> None:
        files = [Path(f"/proc/{state.init_pid(one)}/root/run/docker.pid") for one in self._managers]
        self.least = min(self.least, sum(file.exists() for file in files))


def type_for_racks(text: str, inventory: Path) -> str:
    """Return the output of commands of the manual, which use the file `racks.yml`."""
    shutil.copy(inventory, inventory.with_name("racks.yml"))
    return typed(f"cd {inventory.parent}\n{text}", {"BOOTSTRAP_LOCK_TIMEOUT": "5m"}, timeout=DEADLINE)


def judge_service(
    probe: Probe, quorum: Quorum, engines: Engines, record_property: Callable[[str, object], None]
) -> None:
    """Check that no call failed and that the managers kept their quorum."""
    record_property("calls", len(probe.calls))
    record_property("failed calls", probe.calls.count(False))
    record_property("fewest managers", engines.least)
    record_property("longest time without a commit", round(quorum.longest, 1))
    assert probe.calls.count(False) == 0, probe.calls
    assert (engines.least >= 2, quorum.longest < ELECTION) == (True, True)


def judge(before: Any, after: Any, output: str) -> None:
    """Check the result: the same nodes with new engines, all in service.

    A worker was first, and only the last manager led. If another one was elected meanwhile, none did.
    """
    assert {node["engine"] for node in after["nodes"]} == {NEW}
    assert {(node["availability"], node["hold"]) for node in after["nodes"]} == {("active", False)}
    assert [node["id"] for node in after["nodes"]] == [node["id"] for node in before["nodes"]]
    order = turns(output, "upgrading")
    assert set(order) == {node["hostname"] for node in before["nodes"]}
    assert next(iter(order)) not in MANAGERS
    assert not any([leads for name, leads in order.items() if name in MANAGERS][:-1]), order


def test_an_engine_runs_again_after_its_installation_was_killed() -> None:
    """By the kernel for lack of memory, or by systemd."""
    live = Live("inkilled")
    try:
        host = live.add(1)
        until(lambda: sh(host, "test -e /run/done").code == 0)
        for signal in ("KILL", "TERM"):
            script = f"systemctl stop docker.socket docker.service\nkill -{signal} $PPID $$\n"
            assert (
                HostRunner(host).run(["sh", "-c", UPGRADE_SCRIPT, "sh", "install"], stdin=script, timeout=DEADLINE).code
                != 0
            )
            until(lambda: sh(host, "docker info").code == 0)
    finally:
        live.down()


def test_running_hosts_get_the_next_engine(tmp_path: Path, record_property: Callable[[str, object], None]) -> None:
    """The run is killed at one of its steps, and continues. No call fails, and the quorum is kept."""
    racks = Racks("inplace", tmp_path, ["w1"])
    face = racks.face
    try:
        before = racks.form()
        worker = racks.bare.by_name["w1"]
        output_of(worker, f"{RUN.format('legacy')} && {RUN.format('brief --rm')}")
        assert "`--rm`: brief" in face.run("roll", str(face.file), "--in-place", "--yes", code=None).stderr
        output_of(worker, "docker stop --time=0 brief")
        killed = {"BOOTSTRAP_CHECKPOINT": f"{random.Random(SEED).choice(STEPS)}:2=kill"}
        (manual,) = (
            block.text for block in blocks(ROOT / "docs/guides/machines.md", "sh") if block.mark == "test: roll"
        )
        with Probe("inplace") as probe, Quorum(face, MANAGERS) as quorum, Engines(racks) as engines:
            first = face.run("roll", str(face.file), "--in-place", "--yes", code=-9, env=killed).stderr
            second = type_for_racks(manual, face.file)
        after = face.healthy()
        assert "legacy" in output_of(worker, "docker ps --format {{.Names}}").split()
    finally:
        racks.bare.down()

    judge_service(probe, quorum, engines, record_property)
    judge(before, after, first + second)


def test_seven_hosts_are_upgraded_and_rebooted(tmp_path: Path, record_property: Callable[[str, object], None]) -> None:
    """The run is killed at each of its steps."""
    racks = Racks("inplaces", tmp_path, ["w1", "w2", "w3", "w4"])
    face = racks.face
    output = ""
    try:
        before = racks.form()
        boots = [boot_id(one) for one in racks.bare.hosts]
        for one in racks.bare.hosts:
            output_of(one, RUN.format("legacy"))
        roll = ("roll", str(face.file), "--in-place", "--reboot", "--yes", "--lock-timeout", "5m")
        with Probe("inplaces") as probe, Quorum(face, MANAGERS) as quorum, Engines(racks) as engines:
            for step in KILLS:
                output += face.run(*roll, code=-9, env={"BOOTSTRAP_CHECKPOINT": f"{step}=kill"}).stderr
            output += face.run(*roll).stderr
        after = face.healthy()
        rebooted = [boot_id(one) != old for one, old in zip(racks.bare.hosts, boots, strict=True)]
        assert all("legacy" in output_of(one, "docker ps --format {{.Names}}").split() for one in racks.bare.hosts)
    finally:
        racks.bare.down()

    judge_service(probe, quorum, engines, record_property)
    assert rebooted == [True] * 7
    judge(before, after, output)
