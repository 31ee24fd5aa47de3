"""The first step of `up`: build the images of all stacks. Neither the cluster nor its lock is touched."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache

from bootstrap.agent.protocol.names import COPIED_IMAGES
from bootstrap.core.session import Session
from bootstrap.errors import BootstrapError
from bootstrap.model.builds import Build
from bootstrap.model.cluster import Availability, Pool, Stack
from bootstrap.providers.base import KnowsArchitectures
from bootstrap.swarm.buildx import Builder, Target
from bootstrap.swarm.images import with_built

_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm/v7"}  # names of the kernel and of images


def build_images(session: Session, show: Callable[[str], None]) -> Session:
    """The session whose stacks name the new images. `show` gets each line of the builds' output."""
    if not session.cluster.has_builds:
        return session
    find_platforms = cache(lambda: _find_platforms(session))
    targets = [
        [_choose_target(stack, build, build.platforms or find_platforms()) for build in stack.builds]
        for stack in session.cluster.stacks
    ]
    pairs = zip(session.cluster.stacks, targets, strict=True)
    stacks = tuple(_build_stack(session, stack, own, show) if own else stack for stack, own in pairs)
    return replace(session, cluster=replace(session.cluster, stacks=stacks))


def _find_platforms(session: Session) -> list[str]:
    """Those of the pools that accept tasks."""
    groups, provider = session.cluster.groups, session.provider
    pools = [pool for pool in groups if _accepts_tasks(pool)] or groups
    names = provider.architectures(pools) if isinstance(provider, KnowsArchitectures) else set()
    if not names:
        fix = "run `bootstrap status` to see why, or set `platform` for the services that have `build`"
        what = "cannot build for the nodes' architecture, because none of those that accept tasks responds"
        raise BootstrapError(what, where=session.cluster.name, fix=fix, code="unreachable")
    return sorted({f"linux/{_ARCHITECTURES.get(name.lower(), name.lower())}" for name in names})


def _accepts_tasks(pool: Pool) -> bool:
    settings = [host.availability or pool.availability for host in pool.hosts] or [pool.availability]
    return Availability.ACTIVE in settings and pool.size.maximum > 0


def _choose_target(stack: Stack, build: Build, platforms: Sequence[str]) -> Target:
    if len(platforms) > 1 and not stack.registry:
        what = f"service {build.services[0]} needs an image for {' and '.join(platforms)}, but only one can be copied"
        fix = "set `registry` for the stack; or set the service's `platform`, and constrain it to such nodes"
        raise BootstrapError(what, where=f"stack {stack.name}", fix=fix, code="mixed_architectures")
    service = min(build.services, key=lambda service: service in stack.jobs)
    name = re.sub(r"[^a-z0-9]+", "-", f"{stack.name}-{service}".lower()).strip("-")
    return Target(
        f"{stack.name}_{service}",
        build,
        f"{stack.registry}/{name}" if stack.registry else COPIED_IMAGES + name,
        platforms,
    )


def _build_stack(session: Session, stack: Stack, targets: Sequence[Target], show: Callable[[str], None]) -> Stack:
    builder = Builder(f"stack {stack.name}", show)
    for target in targets:
        services, platforms = ", ".join(target.build.services), " and ".join(target.platforms)
        session.say(f"stack {stack.name}: building the image of {services} for {platforms}")
    # With a tag that moves, the running image would become untagged, and many registries delete those.
    tag = f"{session.cluster.name}-{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}"
    images = builder.push(targets, tag) if stack.registry else builder.load(targets)
    built = zip(stack.builds, images, strict=True)
    return with_built(stack, {service: image for build, image in built for service in build.services})
