"""Kernel settings from `os.sysctl`."""

from __future__ import annotations

from pathlib import Path

import pytest

from bootstrap.model.cluster import OperatingSystem
from bootstrap.userdata import agent_units
from tests.userdata.cases import pool, script
from tests.userdata.machine import Machine


@pytest.mark.linux
@pytest.mark.process
def test_a_sysctl_that_cannot_be_set_is_a_warning(tmp_path: Path):
    """In a container, most keys are read-only."""
    machine = Machine(tmp_path)
    machine.fails("sysctl", 'sysctl: setting key "vm.max_map_count": Read-only file system')
    group = pool("worker", "image", os=OperatingSystem(sysctl={"vm.max_map_count": "262144"}))

    done = machine.run(script("local", group))

    assert done.returncode == 0
    assert "warning: not every sysctl could be set" in done.stderr


def test_sysctls_are_set_at_every_boot():
    """In a container, systemd-sysctl does not run. `up` installs the same unit on all machines of a pool."""
    set_here = script("local", pool("worker", "image", os=OperatingSystem(sysctl={"net.core.somaxconn": "1"})))

    assert "ExecStartPre=-/bin/sh -c '[ ! -e /etc/sysctl.d/90-bootstrap.conf ] ||" in set_here
    assert agent_units(set_here) == agent_units(script("local", pool("worker", "image")))
