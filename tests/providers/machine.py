"""A simulated machine for tests of the local provider without root."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

import pytest

from bootstrap.errors import BootstrapError
from bootstrap.lab import fabric, host, image, paths, power, preflight, records, state, sysctl
from bootstrap.lab.records import FabricRecord, HostRecord
from bootstrap.providers.local import fabric as local_fabric


@dataclass
class Machine:
    """The hosts that are on, and the calls that the provider made."""

    on: set[str] = field(default_factory=set)
    fabrics: set[str] = field(default_factory=set)
    old: set[str] = field(default_factory=set)  # fabrics whose services are of the first release
    binds: dict[str, list[tuple[str, str, bool]]] = field(default_factory=dict)
    no_boot: set[str] = field(default_factory=set)
    rooms: list[int] = field(default_factory=list)  # number of hosts at each call of raise_limits

    def create_fabric(self, name: str, uid: str, avoid: tuple[str, ...]) -> FabricRecord:
        record = FabricRecord(name, uid, "10.91.0.0/20", "10.91.0.1", "10.91.0.2", records.now())
        records.save_fabric(paths.cluster_dir(name), record)
        self.fabrics.add(name)
        return record

    def start_fabric(self, name: str, *, scales: bool = False) -> None:
        self.fabrics.add(name)
        if scales:
            self.old.discard(name)

    def has_fabric(self, name: str, *, scales: bool = False) -> bool:
        return name in self.fabrics and not (scales and name in self.old)

    def create(self, record: HostRecord) -> HostRecord:
        mark = paths.host_dir(record.cluster, record.hostname) / host.IMAGE
        if not mark.exists():
            record = host.with_user_data(record)
        records.save_host(paths.cluster_dir(record.cluster), record)
        records.write_text(mark, "/nowhere")
        return record

    def boot(self, record: HostRecord, binds: list[tuple[str, str, bool]]) -> None:
        if record.hostname in self.no_boot:
            raise BootstrapError("the host does not start", where=record.hostname)
        self.on.add(record.hostname)
        self.binds[record.hostname] = binds

    def discard(self, name: str, hostname: str, address: str | None = None) -> None:
        self.on.discard(hostname)
        records.remove(paths.host_dir(name, hostname))


def simulate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    """Replace the functions that change this machine."""
    one = Machine()
    monkeypatch.setenv("BOOTSTRAP_LOCAL_DIR", str(tmp_path / "local"))
    monkeypatch.setattr(paths, "NAMESPACES", tmp_path / "netns")
    monkeypatch.setattr(fabric, "create", one.create_fabric)
    monkeypatch.setattr(fabric, "start", one.start_fabric)
    monkeypatch.setattr(fabric, "running", one.has_fabric)
    monkeypatch.setattr(fabric, "connects", one.has_fabric)
    monkeypatch.setattr(fabric, "power_off_with_machine", lambda cluster: None)
    monkeypatch.setattr(fabric, "destroy", one.fabrics.discard)
    monkeypatch.setattr(host, "create", one.create)
    monkeypatch.setattr(power, "boot", one.boot)
    monkeypatch.setattr(host, "discard", one.discard)
    monkeypatch.setattr(state, "running", lambda record: record.hostname in one.on)
    monkeypatch.setattr(sysctl, "raise_limits", lambda hosts, say: one.rooms.append(hosts))
    monkeypatch.setattr(image, "ensure", lambda name, say: Path("/nowhere"))
    monkeypatch.setattr(preflight, "check", lambda hosts, images: None)
    monkeypatch.setattr(preflight, "check_root", lambda: None)
    monkeypatch.setattr(local_fabric, "make_key", lambda folder: None)
    return one
