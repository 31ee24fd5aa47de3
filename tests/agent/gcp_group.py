"""A regional group of a fake Google Cloud project, as the tests of the leader's decisions use it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from bootstrap.agent.providers.gcp import fetch
from bootstrap.agent.providers.gcp.fetch import Google
from bootstrap.agent.providers.gcp.instances import mark_of
from bootstrap.agent.providers.gcp.metadata import GcpMetadata
from bootstrap.agent.providers.metadata import Machine
from bootstrap.agent.providers.web import Answer, Request
from tests.simulators.gcp.project import FakeGcp
from tests.simulators.gcp.timeline import Clock

PROJECT = "/compute/v1/projects/demo-project"
REGION = f"{PROJECT}/regions/europe-west3"
NAME = "prod-pool-web"
MACHINE = {
    "machineType": "e2-small",
    "disks": [
        {"boot": True, "initializeParams": {"sourceImage": "projects/debian-cloud/global/images/family/debian-13"}}
    ],
    "networkInterfaces": [{"subnetwork": "projects/demo-project/regions/europe-west3/subnetworks/prod"}],
    "scheduling": {"gracefulShutdown": {"enabled": True, "maxDuration": {"seconds": 3600}}},
}
MANAGER = {"zone": "projects/1/zones/europe-west3-a", "id": "1", "name": "m", "network-interfaces/0/ip": "10.0.0.1"}
OURS = {"cluster": "prod", "uid": "uid-1", "role": "manager", "pool": "managers"}


class OneClock(Clock):
    """The clock of the simulated cluster. Requests take no time."""

    def __init__(self, now: Callable[[], float]) -> None:
        super().__init__()
        self.time = now  # type: ignore[method-assign]

    def request(self) -> None:
        pass


class Manager(Google):
    """The connection of a manager that may do everything."""

    def metadata(self, path: str) -> str | None:
        return MANAGER.get(path) or OURS.get(path.removeprefix("attributes/bootstrap-"))

    def token(self) -> str:
        return ""


class GcpGroup:
    """Its machines boot after `boot` seconds. `known` has the instances that the cluster has as machines."""

    def __init__(self, now: Callable[[], float], boot: float, first: str, patched: pytest.MonkeyPatch) -> None:
        self.gcp = FakeGcp(clock=OneClock(now))
        self.known = dict[str, str]()
        self.gcp.resources.pace = self.gcp.instances.boots = 0.0
        patched.setattr(fetch, "exchange", self._exchange)
        self.leader = GcpMetadata(Manager(), "demo-project", "state")
        self._create_group()
        (self.known[first],) = self.gcp.machines()
        self.gcp.instances.boots = boot

    def _exchange(self, url: str, ask: Request, timeout: float = 5.0) -> Answer:
        del url, timeout
        status, about, body = self.gcp.answer(ask.method, f"{ask.path}?{ask.query}", {}, ask.body)
        return Answer(status, body, {key.lower(): value for key, value in about.items()})

    def _create(self, path: str, body: dict[str, Any]) -> None:
        status, answer = self.gcp.request("POST", path, body)
        assert status == 200, answer
        self.gcp.settle()

    def _create_group(self) -> None:
        mark = {"description": mark_of("prod", "uid-1")}
        group = f"{REGION}/instanceGroupManagers"
        self._create(f"{PROJECT}/global/networks", {"name": "prod", "autoCreateSubnetworks": False})
        subnetwork = {"name": "prod", "network": "global/networks/prod", "ipCidrRange": "10.0.0.0/24"}
        self._create(f"{REGION}/subnetworks", subnetwork)
        self._create(f"{PROJECT}/global/instanceTemplates", {"name": "web", "properties": MACHINE})
        update = {"instanceRedistributionType": "NONE"}
        self._create(group, {"name": NAME, "instanceTemplate": "global/instanceTemplates/web", "targetSize": 1,
                             "updatePolicy": update, "distributionPolicy": {"targetShape": "BALANCED"}, **mark})  # fmt: skip
        policy = {"minNumReplicas": 1, "maxNumReplicas": 6, "mode": "OFF", "cpuUtilization": {"utilizationTarget": 0.6}}
        target = f"{group}/{NAME}".removeprefix("/compute/v1/")
        self._create(f"{REGION}/autoscalers", {"name": NAME, "target": target, "autoscalingPolicy": policy, **mark})

    @property
    def size(self) -> int:
        (size,) = self.leader.sizes().values()
        return size

    def terminate(self, machine: Machine) -> None:
        self.leader.terminate(self._rename(machine))

    def replace(self, machine: Machine) -> None:
        self.leader.replace(self._rename(machine))
        del self.known[machine.instance]  # its successor has the same name

    def _rename(self, machine: Machine) -> Machine:
        """The cluster's own names are simpler than those of the project."""
        _, _, _, zone, _, name = self.known[machine.instance].split("/")
        return machine._replace(zone=zone[-1], hostname=name)

    def pass_time(self, stockout: bool) -> None:
        """Let the project do what is due."""
        self.gcp.faults.clear()
        if stockout:
            self.gcp.fault("exhausted")
        self.gcp.settle()

    def booted(self) -> list[str]:
        """The running instances that the cluster does not have yet."""
        known = set(self.known.values())
        return [key for key, one in self.gcp.machines().items() if one["status"] == "RUNNING" and key not in known]

    def leaving(self) -> list[str]:
        """The machines that the group deletes as soon as they are drained."""
        machines = self.gcp.machines()
        return [one for one, key in self.known.items() if machines.get(key, {}).get("status") == "PENDING_STOP"]

    def power_off(self, machine: str) -> None:
        """The machine has left the swarm."""
        self.gcp.power_off(self.known.pop(machine))
