"""A machine that lost its power during its first boot: the next boot completes it, without cloud-init."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from bootstrap.model.cluster import Hook, Hooks
from bootstrap.userdata import agent_units
from tests.userdata.cases import pool, script
from tests.userdata.machine import SHELLS, Machine

pytestmark = [pytest.mark.linux, pytest.mark.process]

SCRIPT = script("local", pool("worker", "image"))
COPY = "/var/lib/bootstrap/node.sh"
PREPARED = "/var/lib/bootstrap/prepared"
UNIT = "/etc/systemd/system/bootstrap-prepare.service"


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    """A Debian with an engine."""
    return Machine(tmp_path)


def cut_at(machine: Machine, step: str, shell: str = "sh") -> None:
    """Run the script and cut the power at that step of `main`."""
    assert SCRIPT.count(f"  {step}\n") == 1
    machine.run(SCRIPT.replace(f"  {step}\n", "  kill -9 $$\n"), shell)


def boot(machine: Machine, shell: str = "sh") -> str:
    """Run the copy, as the unit does at the next boot. Returns its output."""
    (machine.path / "calls").write_text("")
    done = machine.start(str(shutil.which(shell)), str(machine.file(COPY)))
    assert done.returncode == 0, done.stderr
    return done.stderr


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize(
    "step",
    ["run_boot_unit", "bring_up_engine", "start_unit docker-swarm-join.service", "start_unit bootstrap-agent.service"],
)
def test_an_interrupted_script_is_saved_completely(machine: Machine, step: str, shell: str):
    cut_at(machine, step, shell)

    assert machine.file(COPY).read_bytes() == (machine.path / "script").read_bytes()
    assert machine.file(COPY).stat().st_mode & 0o777 == 0o700
    assert (machine.path / "enabled/bootstrap-prepare.service").exists()
    assert not machine.file(PREPARED).exists()


@pytest.mark.parametrize("shell", SHELLS)
def test_the_copy_completes_the_boot_and_is_deleted(machine: Machine, shell: str):
    cut_at(machine, "run_boot_unit")
    machine.file(COPY).write_text(SCRIPT)  # the power came back: nothing kills it any more

    boot(machine, shell)

    assert machine.file(PREPARED).exists()
    assert not list(machine.file(COPY).parent.glob("node.sh*"))
    complete = Machine(machine.path / "whole")
    complete.run(SCRIPT)
    files, expected = ({name: file[:2] for name, file in one.files().items()} for one in (machine, complete))
    assert files == expected
    assert {path.name for path in (machine.path / "active").iterdir()} == {
        path.name for path in (complete.path / "active").iterdir()
    }


def test_the_script_is_saved_before_any_other_step(machine: Machine):
    machine.run(SCRIPT)

    kept = machine.calls.index("systemctl enable --quiet --no-reload bootstrap-prepare.service")
    assert [call.split()[0] for call in machine.calls[:kept]] == ["sync"]


def test_the_copy_is_synced_before_it_is_renamed(machine: Machine):
    """An empty copy would be a script that succeeds."""
    machine.fails("sync", "sync: error syncing: Input/output error")

    done = machine.run(SCRIPT)

    assert done.returncode != 0
    assert not machine.file(COPY).exists()
    assert not (machine.path / "enabled/bootstrap-prepare.service").exists()


def test_the_unit_runs_only_until_the_machine_is_prepared(machine: Machine):
    machine.run(SCRIPT)

    lines = machine.file(UNIT).read_text().splitlines()
    assert f"ConditionPathExists={COPY}" in lines
    assert f"ConditionPathExists=!{PREPARED}" in lines
    assert f"ExecStart=/bin/sh {COPY}" in lines
    assert machine.called("systemctl start bootstrap-prepare", "systemctl restart bootstrap-prepare") == []


def test_a_prepared_machine_saves_no_copy(machine: Machine):
    machine.run(SCRIPT)

    machine.run(SCRIPT)

    assert not machine.file(COPY).exists()
    assert machine.called("sync", "systemctl enable") == []


def test_a_newer_script_replaces_the_copy(machine: Machine):
    cut_at(machine, "run_boot_unit")
    cut_at(machine, "start_unit docker-swarm-join.service")

    assert "  run_boot_unit\n" in machine.file(COPY).read_text()


RETRY = "systemctl start --no-block bootstrap-prepare.service"


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize("fault", ["die 'the mirror is out of order'", "false"])
def test_systemd_repeats_a_script_that_fails(machine: Machine, fault: str, shell: str):
    """cloud-init would not run it again."""
    done = machine.run(SCRIPT.replace("  run_boot_unit\n", f"  {fault}\n"), shell)

    assert done.returncode == 1
    assert machine.calls[-1] == RETRY
    lines = machine.file(UNIT).read_text().splitlines()
    assert {"Restart=on-failure", "RestartPreventExitStatus=78"} <= set(lines)


@pytest.mark.parametrize("shell", SHELLS)
def test_a_refusal_is_final(machine: Machine, shell: str):
    done = machine.run(SCRIPT.replace("  run_boot_unit\n", "  refuse 'another key'\n"), shell)

    assert done.returncode == 78
    assert RETRY not in machine.calls


def test_a_script_pushed_over_ssh_is_not_repeated_by_systemd(machine: Machine):
    """The operator sees the error and runs `up` again."""
    pushed = script("ssh", pool("worker", "image"))

    done = machine.run(pushed.replace("  keeps_engine || run_boot_unit\n", "  die x\n"))

    assert done.returncode == 1
    assert RETRY not in machine.calls


def test_a_failed_script_runs_again_at_the_next_boot(machine: Machine):
    hook = Hook("disk.sh", f"#!/bin/sh\n[ -e {machine.path}/disk ]\n")
    failed = machine.run(script("local", pool("worker", "image", hooks=Hooks(pre_docker=(hook,)))))
    (machine.path / "disk").touch()

    boot(machine)

    assert failed.returncode == 1
    assert machine.file(PREPARED).exists()


@pytest.mark.parametrize("shell", SHELLS)
def test_a_script_from_a_pipe_runs_with_a_warning(machine: Machine, shell: str):
    (machine.path / "cwd" / str(shutil.which(shell)).rpartition("/")[2]).write_text("something else\n")

    done = machine.start(str(shutil.which(shell)), stdin=SCRIPT)

    assert done.returncode == 0, done.stderr
    assert "push it again" in done.stderr
    assert machine.file(PREPARED).exists()
    assert not machine.file(COPY).exists()


def test_a_script_with_an_unusual_name_is_saved(machine: Machine):
    (machine.path / "cwd/-n x").write_text(SCRIPT.replace("  run_boot_unit\n", "  kill -9 $$\n"))

    machine.start("sh", "./-n x")

    assert machine.file(COPY).read_text().endswith('main "$@"\n')


def test_agent_and_units_are_on_disk_before_they_count_as_installed(machine: Machine):
    """After a power failure, an empty unit would count as masked, and the engine needs one of them."""
    machine.run(SCRIPT)
    synced = set(" ".join(machine.called("sync")).split())
    assert {str(machine.file(one)) for one in (*agent_units(SCRIPT), "/usr/local/lib/bootstrap/agent.pyz")} <= synced


def test_the_unit_is_synced_with_the_copy(machine: Machine):
    machine.run(SCRIPT)
    assert str(machine.file(UNIT)) in machine.called("sync")[0].split()
