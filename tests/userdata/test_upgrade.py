"""The steps of an upgrade on fake machines of Red Hat's family. Debian's are tested on real ones."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from bootstrap.core.operations.host_packages import EXIT_BUSY
from bootstrap.remote.agent import UPGRADE_SCRIPT
from tests.userdata.cases import upgrades
from tests.userdata.machine import AL2023, DEBIAN, FEDORA, ROCKY, Machine

pytestmark = [pytest.mark.linux, pytest.mark.process]

# Runs a unit, and then its ExecStopPost, however the unit ended.
SYSTEMD_RUN = """\
#!/bin/sh
while [ "${1#--}" != "$1" ]; do
  case $1 in --property=ExecStopPost=*) last=${1##*/} ;; esac
  shift
done
"$@"
code=$?
$last
exit $code
"""
UPDATES = "\ndocker.x86_64    25.0.14-1.amzn2023.0.2    amazonlinux\n"


def step(machine: Machine, source: str, name: str) -> subprocess.CompletedProcess[str]:
    """Run a step of the upgrade, which must succeed."""
    (machine.path / "calls").write_text("")
    script = machine.path / "upgrade.sh"
    script.write_text(upgrades()[source])
    done = machine.start(str(shutil.which("sh")), str(script), name)
    assert done.returncode == 0, done.stderr
    return done


def running(path: Path, system: str, *packages: str) -> Machine:
    """A machine with these packages and a running engine."""
    machine = Machine(path, system, engine="25.0.8", running=True)
    for name in ("df", "find"):
        (machine.bin / name).symlink_to(str(shutil.which(name)))
    for folder in ("usr", "run/bootstrap"):
        machine.file(folder).mkdir(parents=True, exist_ok=True)
    (machine.path / "active/bootstrap-boot.service").touch()
    machine.file("run/docker.pid").write_text("17")
    machine.says(updates=UPDATES)
    for name in packages:
        (machine.path / "installed" / name).touch()
    return machine


def test_amazon_s_engine_is_downloaded_before_it_is_stopped(tmp_path: Path) -> None:
    machine = running(tmp_path, AL2023, "docker", "containerd", "runc")

    seen = step(machine, "distro", "look").stdout
    assert seen.splitlines()[0].startswith("Docker version 25.0.8")
    assert UPDATES.strip() in seen

    step(machine, "distro", "fetch")
    (download,) = machine.called("dnf")
    assert download.endswith("upgrade docker containerd runc --downloadonly --allowerasing")
    assert machine.called("systemctl") == []

    step(machine, "distro", "install")
    calls = [one for one in machine.calls if one.startswith(("systemctl st", "dnf -q -y"))]
    assert calls == [
        "systemctl stop docker.socket",
        "systemctl stop docker.service",
        "dnf -q -y --setopt=*.skip_if_unavailable=1 upgrade docker containerd runc --allowerasing --downloadonly",
        "dnf -q -y --setopt=*.skip_if_unavailable=1 -C upgrade docker containerd runc --allowerasing",
        "systemctl start docker.service",
    ]
    assert machine.file("run/bootstrap/engine-restarted").read_text() == "17"


@pytest.mark.parametrize(("source", "package"), [("distro", "moby-engine"), ("docker-ce", "docker-ce")])
def test_the_engine_is_upgraded_with_dnf5(tmp_path: Path, source: str, package: str) -> None:
    """It refuses `--`, and options of a subcommand before the subcommand."""
    machine = running(tmp_path, FEDORA, package)

    step(machine, source, "look")
    step(machine, source, "fetch")
    assert [one for one in machine.called("dnf") if package in one and "--downloadonly" in one]
    step(machine, source, "install")
    assert [one for one in machine.called("dnf") if package in one and "--allowerasing" in one]


def test_without_a_package_of_the_engine_nothing_is_upgraded(tmp_path: Path) -> None:
    """For example if only a reboot is wanted. Without a name, dnf would upgrade the whole system."""
    machine = running(tmp_path, AL2023)

    step(machine, "distro", "fetch")
    assert machine.called("dnf") == []
    step(machine, "distro", "install")
    assert machine.called("dnf", "systemctl stop") == []


def test_docker_s_packages_are_unlocked_for_the_upgrade_and_locked_again(tmp_path: Path) -> None:
    machine = running(tmp_path, ROCKY, "docker-ce", "docker-ce-cli", "containerd.io")

    step(machine, "docker-ce", "fetch")
    assert machine.called("dnf -q --disablerepo=* versionlock delete")
    step(machine, "docker-ce", "install")

    locked = ["docker-ce", "docker-ce-cli", "containerd.io"]
    assert (machine.path / "versionlock").read_text().split() == locked

    machine.says(engine="Docker version 29.1.3, build deadbee\n")
    step(machine, "docker-ce", "fetch")  # again, because the client was killed, or for a reboot
    step(machine, "docker-ce", "install")
    assert machine.called("systemctl stop") == []
    assert (machine.path / "versionlock").read_text().split() == locked


def test_the_engine_runs_until_no_other_program_installs_packages(tmp_path: Path) -> None:
    """`apt-get check` waits for the lock."""
    machine = running(tmp_path, DEBIAN, "docker-ce")
    machine.file("run/bootstrap/engine-packages").write_text("docker-ce=5:29.1.3\n")

    step(machine, "docker-ce", "install")

    order = [one.split()[-1] for one in machine.called("apt-get", "systemctl stop")]
    assert order == ["check", "docker.socket", "docker.service", *["docker-ce=5:29.1.3"] * 2]

    machine.fails("apt-get check", "E: Unable to acquire the dpkg frontend lock, is another process using it?")
    (machine.path / "calls").write_text("")
    done = machine.start(str(shutil.which("sh")), str(machine.path / "upgrade.sh"), "install")
    assert "another program is installing packages" in done.stderr
    assert (done.returncode, machine.called("systemctl stop")) == (EXIT_BUSY, [])


@pytest.mark.parametrize("starts", [True, False])
def test_an_engine_that_a_killed_run_has_stopped_does_not_wait_for_other_programs(tmp_path: Path, starts: bool) -> None:
    machine = running(tmp_path, DEBIAN, "docker-ce")
    (machine.path / "active/docker.service").unlink()
    machine.fails("apt-get check", "E: Unable to acquire the dpkg frontend lock, is another process using it?")
    if not starts:
        machine.fails("systemctl docker.service", "Job for docker.service failed.", times=1000)
    (machine.path / "upgrade.sh").write_text(upgrades()["docker-ce"])

    done = machine.start(str(shutil.which("sh")), str(machine.path / "upgrade.sh"), "install")

    assert (done.returncode, (machine.path / "active/docker.service").exists()) == (EXIT_BUSY, starts)


def test_newer_packages_are_not_missed_while_another_program_updates_the_indexes(tmp_path: Path) -> None:
    machine = running(tmp_path, DEBIAN, "docker.io")
    machine.fails("apt-get update", "E: Could not get lock /var/lib/apt/lists/lock. It is held by process 17", times=2)

    seen = step(machine, "distro", "look")

    assert (len(machine.called("apt-get")), len(machine.called("sleep")), seen.stderr) == (3, 2, "")


@pytest.mark.parametrize(
    ("state", "package", "again"), [("half-configured", "linux-image-amd64", False), ("unpacked", "docker-ce", True)]
)
def test_only_an_incomplete_engine_is_installed_again(tmp_path: Path, state: str, package: str, again: bool) -> None:
    """Another package can stay incomplete, for example if /boot is full. It must not stop an engine that is current."""
    machine = running(tmp_path, DEBIAN, "docker-ce")
    machine.says(
        engine="Docker version 29.1.3, build deadbee\n",
        packages=f"installed bash\n{state} {package}\nconfig-files vim\n",
    )
    machine.file("run/bootstrap/engine-packages").write_text("docker-ce=5:29.1.3\n")

    assert ("interrupted" in step(machine, "docker-ce", "look").stdout.split()) == again
    step(machine, "docker-ce", "install")

    assert bool(machine.called("systemctl stop")) == again


def test_a_failed_installation_starts_the_engine_again(tmp_path: Path) -> None:
    machine = running(tmp_path, AL2023, "docker")
    step(machine, "distro", "fetch")
    machine.fails("dnf --allowerasing", "Error: Transaction test error: At least 20MB more space needed")

    done = machine.start(str(shutil.which("sh")), str(machine.path / "upgrade.sh"), "install")

    assert done.returncode != 0
    assert "more space needed" in done.stdout + done.stderr
    assert machine.called("systemctl start docker.service")


def test_systemd_starts_the_engine_if_the_installation_is_killed(tmp_path: Path) -> None:
    """No trap runs then, and the next run of the client can be days away."""
    machine = running(tmp_path, DEBIAN, "docker-ce")
    (machine.bin / "systemd-run").write_text(SYSTEMD_RUN)
    (machine.bin / "systemd-run").chmod(0o755)
    push = UPGRADE_SCRIPT.replace("/run/bootstrap", str(machine.file("run/bootstrap")))
    script = 'rm "$MACHINE/active/docker.service"\nkill -9 $PPID $$\n'

    done = machine.start(str(shutil.which("sh")), "-c", push, "sh", "install", stdin=script)

    assert (done.returncode, (machine.path / "active/docker.service").exists()) == (128 + 9, True)


@pytest.mark.parametrize(("installed", "added"), [("2.1.5", ["containerd.io-2.4.2"]), ("2.10.0", [])])
def test_an_upgrade_installs_the_engine_s_containerd_but_keeps_a_newer_one(tmp_path: Path, installed, added) -> None:
    machine = running(tmp_path, ROCKY, "docker-ce", "docker-ce-cli", "containerd.io")
    machine.says(containerds="2.4.2\n2.10.0\n2.10.1\n", containerd=installed)

    step(machine, "docker-ce", "fetch")

    chosen = machine.file("/run/bootstrap/engine-packages").read_text().split()
    assert [word for word in chosen if word.startswith("containerd")] == added
