"""Which mirrors the scripts wait for, and for how long."""

from __future__ import annotations

import shutil

import pytest

from tests.userdata.cases import pool, script
from tests.userdata.machine import AL2023, DEBIAN, FEDORA, ROCKY, UBUNTU, Machine

pytestmark = [pytest.mark.linux, pytest.mark.process]

# It records the limit and the command. While the file `slow` has lines, a download of packages times out.
TIMEOUT = """#!/bin/sh
shift 3
printf '%s\\n' "timeout $*" >>"$MACHINE/calls"
shift
case $* in *--download*)
  if [ -s "$MACHINE/slow" ]; then
    /bin/sed -i 1d "$MACHINE/slow"
    exec REAL -v 0.01 /bin/sleep 9
  fi
esac
exec "$@"
""".replace("REAL", str(shutil.which("timeout")))
OFFLINE = ("Methods::https=false", "apt-get -s ", " -C ", "cacheonly=metadata", "--disablerepo=*", "--version")
SYSTEMS = {"debian": DEBIAN, "rocky": ROCKY, "fedora": FEDORA, "amazon": AL2023}


def create_machine(path, system):
    """It has no engine, but what the script needs to install one."""
    machine = Machine(path, system, engine=None)
    for name in ("ca-certificates", "gpg"):
        (machine.path / "installed" / name).touch()
    (machine.bin / "timeout").unlink()
    (machine.bin / "timeout").write_text(TIMEOUT)
    (machine.bin / "timeout").chmod(0o755)
    return machine


@pytest.mark.parametrize(("system", "only"), [(UBUNTU, "sourceparts=-"), (ROCKY, "--repo=bootstrap-docker")])
@pytest.mark.parametrize("is_needed", [False, True])
def test_other_mirrors_than_docker_s_are_used_only_for_a_missing_dependency(tmp_path, system, only, is_needed):
    machine = create_machine(tmp_path, system)
    if is_needed:
        machine.says(**{"needs-mirror": ""})

    done = machine.run(script("local", pool("worker", "docker-ce")))

    assert done.returncode == 0, done.stderr
    others = [call for call in machine.called("timeout") if only not in call and "curl" not in call]
    assert bool(others) is is_needed


@pytest.mark.parametrize(
    ("system", "source"),
    [
        ("debian", "docker-ce"),
        ("debian", "distro"),
        ("rocky", "docker-ce"),
        ("fedora", "docker-ce"),
        ("amazon", "distro"),
    ],
)
def test_a_command_either_has_a_time_limit_or_cannot_use_the_network(tmp_path, system, source):
    machine = create_machine(tmp_path, SYSTEMS[system])
    machine.says(**{"needs-mirror": ""})

    done = machine.run(script("local", pool("worker", source)))

    assert done.returncode == 0, done.stderr
    limited = [call.removeprefix("timeout 120 ") for call in machine.called("timeout")]
    for call in machine.called("apt-get", "dnf", "curl"):
        assert (call in limited) != any(word in call for word in OFFLINE), call
    assert machine.installations
    assert not set(machine.installations) & set(limited)
    assert [call for call in limited if f"waiting up to 120 s for: {call}\n" not in done.stderr] == []


@pytest.mark.parametrize("system", ["debian", "amazon"])
def test_a_download_that_times_out_is_retried_with_more_time(tmp_path, system):
    machine = create_machine(tmp_path, SYSTEMS[system])
    machine.says(slow="\n\n")

    done = machine.run(script("local", pool("worker", "distro")))

    assert done.returncode == 0, done.stderr
    assert [call.split()[1] for call in machine.called("timeout") if "--download" in call] == ["120", "180", "240"]
    assert len(machine.installations) == 1


def test_the_script_fails_if_each_download_times_out(tmp_path):
    machine = create_machine(tmp_path, DEBIAN)
    machine.says(slow="\n" * 20)

    done = machine.run(script("local", pool("worker", "distro")))

    assert done.returncode == 1
    assert "still failing after 11 tries" in done.stderr
    assert machine.installations == []
