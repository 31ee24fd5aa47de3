"""Convert a draft that has passed all checks to the `Cluster`, with the defaults and the texts of the files that the
inventory names.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from bootstrap.inventory.draft import Draft, Group, packages_of
from bootstrap.inventory.files import MOMENTS
from bootstrap.inventory.rules.backup import build_backup, build_data_backups
from bootstrap.inventory.rules.logs import build_logs, with_logs
from bootstrap.inventory.rules.schedule import build_schedule
from bootstrap.inventory.schema.document import AlertsBlock, SwarmBlock, TokensBlock, UpkeepBlock
from bootstrap.inventory.schema.groups import DataBlock, HostBlock, PoolBlock
from bootstrap.model import cluster as model


def build(draft: Draft, path: Path) -> model.Cluster:
    """Return the cluster for a draft without errors. `path` is that of the inventory."""
    file = draft.file
    groups = {name: _build_pool(draft, name, group) for name, _, group in draft.groups()}
    provider = draft.provider
    settings = draft.settings
    assert provider is not None  # noqa: S101 - the rules report an error if one of these three is missing
    assert settings is not None  # noqa: S101
    assert file.cluster is not None  # noqa: S101
    tokens = file.tokens or TokensBlock()
    upkeep = file.upkeep or UpkeepBlock()
    timers = {} if file.upkeep is None else upkeep.as_map(written=True)
    timers.pop("repair", None)
    cluster = model.Cluster(
        name=file.cluster,
        provider=provider.name,
        managers=groups.pop(model.MANAGERS),
        pools=tuple(groups.values()),
        zones=draft.zones,
        swarm=_build_swarm(file.swarm or SwarmBlock()),
        networks=tuple(model.Network(name, **block.as_map()) for name, block in (file.networks or {}).items()),
        encrypted=provider.read_encryption(settings),
        stacks=tuple(reading.stack for reading in draft.stacks),
        registries=_build_registries(draft),
        metrics=file.metrics,
        logs=build_logs(draft),
        alerts=_build_alerts(file.alerts) if file.alerts else None,
        rotate_every=tokens.rotate_every,
        upkeep=timers,
        repair=upkeep.repair,
        repairs_with_disks=provider.repairs_with_disks,
        has_own_roles=provider.has_own_roles(settings),
        backup=build_backup(file.backup),
        data_backups=build_data_backups(draft),
        protect=file.protect,
        settings=provider.settings(settings),
        path=path,
    )
    return _add_https(draft, cluster)


def _build_registries(draft: Draft) -> dict[str, Mapping[str, Any]]:
    """Return the logins by the registry's host. An empty one means that the nodes use their identity at the cloud.

    A stack's `registry` in the cluster's own cloud implies such a login.
    """
    file = draft.file
    provider = draft.provider
    logins: dict[str, Mapping[str, Any]] = {}
    for name, login in (file.registries or {}).items():
        logins[name] = login.as_map(written=True)
    if provider is None or not provider.registries:
        return logins
    for stack in (file.stacks or {}).values():
        if not stack.registry:
            continue
        host = stack.registry.partition("/")[0]
        if re.fullmatch(provider.registries, host):
            logins.setdefault(host, {})
    return logins


def _build_alerts(block: AlertsBlock) -> model.Alerts:
    to = tuple(reference.source for reference in block.to or ())
    return model.Alerts(to, block.heartbeat.source if block.heartbeat else None, block.after)


def _add_https(draft: Draft, cluster: model.Cluster) -> model.Cluster:
    """Return the cluster with its sites, and with the stack `https` that serves them."""
    if draft.file.https is None:
        return cluster
    from bootstrap.inventory.https import sites, stack  # noqa: PLC0415 - not always needed

    https = stack.add_sources(draft, draft.file.https, sites.build_https(draft, draft.file.https))
    written = stack.build_stack(https, cluster.pool(https.pool) or cluster.managers)
    return replace(cluster, https=https, stacks=(*cluster.stacks, written))


def _build_pool(draft: Draft, name: str, group: Group) -> model.Pool:
    """Return the model of a group. The managers are a `Pool` too."""
    role = model.Role.MANAGER if name == model.MANAGERS else model.Role.WORKER
    merged = draft.merged(group)
    provider = draft.provider
    image = merged.get("image") or (provider.default_image if provider else None)
    worker_settings = _worker_settings(draft, group) if isinstance(group, PoolBlock) else {}
    return model.Pool(
        name=name,
        role=role,
        size=_build_size(group),
        image=image,
        availability=_availability(draft, merged, role),
        machines=_machine_types(draft, group),
        hosts=tuple(_build_host(draft, group, host, role) for host in group.hosts or ()),
        labels=merged.get("labels", {}),
        tags=merged.get("tags", {}),
        security_groups=tuple(sorted(set(merged.get("security_groups", ())))),
        network_tags=tuple(sorted(set(merged.get("network_tags", ())))),
        public=bool(group.public),
        open=tuple(port.rule() for port in group.open or ()),
        target_groups=group.target_groups or (),
        spread=group.spread,
        identity=group.identity if provider and provider.identity else None,
        disk=model.Disk(**merged.get("disk", {})),
        **_build_shared_settings(draft, merged, image),
        **worker_settings,
    )


def _managers_run_tasks(draft: Draft) -> bool:
    """Return whether managers run tasks: without worker pools, or if the provider needs no protection for them."""
    return not draft.file.pools or (draft.provider is not None and draft.provider.managers_run_tasks)


def _machine_types(draft: Draft, group: Group) -> tuple[str, ...]:
    """Return the group's machine types in order of preference; empty if the provider has no such types."""
    if isinstance(group, PoolBlock) and group.machines:
        return tuple(group.machines)
    if group.machine:
        return (group.machine,)
    if draft.provider and draft.provider.default_machine:
        return (draft.provider.default_machine,)
    return ()


def _build_size(group: Group) -> model.Size:
    if group.hosts is not None:
        return model.Size.of(len(group.hosts))
    if isinstance(group, PoolBlock) and group.min is not None and group.max is not None:
        schedule = build_schedule(group)
        windows = schedule["windows"] if schedule else []
        least = min([group.min, *(window["min"] for window in windows)])
        most = max([group.max, *(window["max"] for window in windows)])
        return model.Size(least, most, group.min if group.desired is None else group.desired)
    return model.Size.of(group.count or 0)


def _build_shared_settings(draft: Draft, merged: Mapping[str, Any], image: str | None) -> dict[str, Any]:
    """Return the arguments that `Pool` and `Host` both have: engine, operating system, hooks and timeouts."""
    hooks = {moment: _build_hooks(draft, merged, moment) for moment in MOMENTS}
    return {
        "docker": _build_docker(draft, merged["docker"], image),
        "os": model.OperatingSystem(**merged.get("os", {})),
        "hooks": model.Hooks(**hooks),
        "timeouts": model.Timeouts(**merged.get("timeouts", {})),
    }


def _build_docker(draft: Draft, docker: Mapping[str, Any], image: str | None) -> model.Docker:
    """Return the engine's settings. `daemon` also has what `metrics`, `cleanup` and `logs` need on each node."""
    packages = packages_of(draft.provider, docker.get("packages"), image)
    daemon: dict[str, Any] = {}
    if draft.file.metrics:
        daemon["metrics-addr"] = model.METRICS_ADDRESS
    if draft.file.cleanup:
        daemon.update(draft.file.cleanup.for_nodes())
    daemon.update(with_logs(draft, docker.get("daemon", {})))
    # Only docker-ce has versions to choose from. For None, see `Cluster.engine_for`.
    version = docker.get("version") if packages is model.Packages.DOCKER_CE else None
    return model.Docker(packages=packages, version=version, daemon=daemon, proxy=model.Proxy(**docker.get("proxy", {})))


def _build_hooks(draft: Draft, merged: Mapping[str, Any], moment: str) -> tuple[model.Hook, ...]:
    """Return the scripts for one moment in a node's life, such as `pre_join`."""
    paths = merged.get("hooks", {}).get(moment) or ()
    return tuple(model.Hook(Path(path).name, _with_interpreter(draft.texts[path])) for path in paths)


def _with_interpreter(text: str) -> str:
    """Return the script with `#!/bin/sh` if it has no such line, because the kernel needs one."""
    return text if text.startswith("#!") else f"#!/bin/sh\n{text}"


def _worker_settings(draft: Draft, pool: PoolBlock) -> dict[str, Any]:
    """Return the arguments of `Pool` that only workers have."""
    settings = {
        "data": _build_data(draft, pool.data) if pool.data else None,
        "spot": pool.spot.as_map() if pool.spot and pool.spot.percent else None,
        "autoscale": pool.autoscale.rule() if pool.autoscale else None,
        "spare": pool.autoscale.kept_room if pool.autoscale else "",
        "schedule": build_schedule(pool),
        "warm": pool.warm or 0,
    }
    if pool.max_unavailable:
        return {**settings, "max_unavailable": pool.max_unavailable}
    return settings


def _build_data(draft: Draft, data: DataBlock) -> model.Data:
    """Return the settings of a pool's data disks, with only the keys that have an effect on the provider."""
    keys = draft.provider.data_keys if draft.provider else frozenset()
    snapshots = None
    if data.snapshots and "snapshots" in keys:
        snapshots = model.Snapshots(**data.snapshots.as_map())
    return model.Data(
        size=data.size if data.size and "size" in keys else 0,
        type=data.type if "type" in keys else None,
        snapshots=snapshots,
        sources=data.from_ if data.from_ and "from" in keys else {},
    )


def _build_host(draft: Draft, group: Group, host: HostBlock, role: model.Role) -> model.Host:
    """Return the model of a listed host. Of the shared settings, it has only those that its own entry changes."""
    merged = draft.merged(group, host)
    shared = _build_shared_settings(draft, merged, image=None)
    overrides = {key: value for key, value in shared.items() if getattr(host, key) is not None}
    return model.Host(
        address=host.address,
        name=host.name,
        zone=host.zone,
        advertise=host.advertise,
        host_key=host.host_key,
        user=host.user,
        port=host.port,
        labels=merged.get("labels", {}),
        availability=_availability(draft, merged, role),
        **overrides,
    )


def _build_swarm(block: SwarmBlock) -> model.SwarmSettings:
    return model.SwarmSettings(**block.as_map(), chosen=frozenset(block.written))


def _availability(draft: Draft, merged: Mapping[str, Any], role: model.Role) -> model.Availability:
    """Return whether nodes accept tasks. By default, managers do so only without worker pools, or on `local`."""
    written: model.Availability | None = merged.get("availability")
    if written:
        return written
    if role is model.Role.MANAGER and not _managers_run_tasks(draft):
        return model.Availability.PAUSE
    return model.Availability.ACTIVE
