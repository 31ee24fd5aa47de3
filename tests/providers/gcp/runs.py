"""`plan`, `up` and `down` in a fake project, with the provider and the engine's own diff and apply."""

from __future__ import annotations

import copy
import json
from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from bootstrap import inventory
from bootstrap.apps.data.disk_plan import plan_disks
from bootstrap.clouds.gcp.api import Gcp
from bootstrap.core.plan.account import refuse_exposure
from bootstrap.core.plan.apply import apply
from bootstrap.core.plan.diff import diff
from bootstrap.model.cluster import Cluster
from bootstrap.model.resource import Plan
from bootstrap.providers.gcp.context import settings_of
from bootstrap.providers.gcp.provider import GcpProvider
from tests.simulators.gcp.project import FakeGcp

WEB = {"min": 1, "max": 4, "machine": "e2-small", "open": [{"port": 443, "from": ["0.0.0.0/0"]}]}


def gcp_cluster(name: str = "prod", pools: dict[str, Any] | None = None, **settings: Any) -> Cluster:
    """The cluster of an inventory with these settings of `gcp`, read as the program reads it."""
    document = {
        "version": 2,
        "cluster": name,
        "provider": "gcp",
        "gcp": {"project": "demo-project", "region": "europe-west3", **settings},
        "managers": {"count": 3, "machine": "e2-small"},
        "pools": {"web": WEB} if pools is None else pools,
    }
    with TemporaryDirectory() as folder:
        file = Path(folder, "prod.yml")
        file.write_text(json.dumps(document))
        return inventory.load(file, environ={})


@dataclass
class Project:
    """Commands in one fake project. Each opens a new provider, as each run of the program does."""

    gcp: FakeGcp
    said: list[str] = field(default_factory=list)

    def open(self, cluster: Cluster) -> GcpProvider:
        sleep = self.gcp.clock.sleep
        settings = settings_of(cluster)
        return GcpProvider(cluster, self.said.append, Gcp(settings.project, settings.region, sleep), sleep)

    def plan(self, cluster: Cluster) -> Plan:
        return _plan(self.open(cluster))

    def up(self, cluster: Cluster, *, parallel: int = 4) -> list[str]:
        """Apply the plan, and return it as lines."""
        provider = self.open(cluster)
        with provider.locked("up"):
            plan = _plan(provider)
            if plan.refusals:
                raise plan.refusals[0]
            list(apply(plan, parallel=parallel))
        return shown(plan)

    def down(self, cluster: Cluster, *, parallel: int = 4, purge: bool = False) -> list[str]:
        provider = self.open(cluster)
        with provider.locked("down"):
            with provider.one_pass():
                plan = diff(cluster.name, [], provider.existing(purge=purge))
            provider.retire()
            list(apply(replace(plan, is_teardown=True), parallel=parallel))
        return shown(plan)

    def content(self) -> dict[str, Any]:
        """Everything in the project by its name, without operations. Changes that have begun are completed first."""
        gcp = self.gcp
        gcp.settle(120)
        named = {"projects/demo-project": gcp.policies.get("projects/demo-project")}
        stores = {"bucket": gcp.storage.buckets, "secret": gcp.secrets.secrets, "account": gcp.accounts.accounts}
        for kind, found in stores.items():
            named |= {f"{kind}/{name}": copy.deepcopy(one) for name, one in found.items()}
        return named | {key: gcp.resources.read(key) for key in gcp.resources if "/operations/" not in key}


def _plan(provider: GcpProvider) -> Plan:
    cluster = provider.cluster
    with provider.one_pass():
        desired = provider.desired(None)
        existing = provider.existing()
        disks = plan_disks(cluster, provider, provider.control(), provider.instances())
        exposures = refuse_exposure(provider)
    plan = diff(cluster.name, [*desired, *disks.desired], [*existing, *disks.existing])
    return replace(plan, refusals=(*disks.refusals, *exposures))


def shown(plan: Plan) -> list[str]:
    """A plan as lines: `update instance-group/prod-pool-web maximum: 4 -> 6`."""
    return [
        " ".join(
            [change.action, change.resource.key, *(f"{one.name}: {one.old} -> {one.new}" for one in change.fields)]
            if change.action == "update"
            else [change.action, change.resource.key]
        )
        for change in plan.changes
    ]
