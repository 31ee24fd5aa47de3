"""Render the scripts for a machine's first boot and for the upgrade of its engine, from templates/userdata.

The boot script installs Docker and the agent. It contains no join token.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Mapping
from dataclasses import replace
from functools import cache
from typing import Any

from bootstrap.model.cluster import Cluster, OperatingSystem, Pool, Role
from bootstrap.model.engines import containerd_for
from bootstrap.userdata.agent_zip import agent_zipapp, fetching_program
from bootstrap.userdata.hashes import machine_hash
from bootstrap.userdata.inputs import Download, NodeTarget, as_json, collect_settings, engine_settings, system_settings
from bootstrap.userdata.template import Shell, render_template

DOCKER_REPOSITORY = {
    "repository": "https://download.docker.com",
    "key_deb": "9DC858229FC7DD38854AE2D88D81803C0EBFCD88",
    "key_rpm": "060A61C51B558A7F742B77AAC52FEB6B621E9F35",
}


def render(
    cluster: Cluster,
    pool: Pool,
    node: NodeTarget,
    *,
    agent: bytes | None = None,
    docker: Mapping[str, str] | None = None,
) -> str:
    """Return the script that turns a machine into a node of `pool`.

    `node` has what the provider contributes, such as the way in which the machine gets the agent.
    `agent` is the agent's zip file; default: the current one.
    `docker` overrides `repository`, `key_deb` and `key_rpm`, for a mirror of Docker's packages.
    Raises BootstrapError E077 for a value that a script cannot contain, such as one with a NUL byte.
    """
    settings = collect_settings(cluster, pool, node)
    context = {
        **_settings_context(settings),
        # The rest does not come from the inventory, and is not in the hash by which outdated machines are recognized.
        **DOCKER_REPOSITORY,
        **(docker or {}),
        "detachable": bool(
            node.download and (settings["system"]["authorized_keys"] or any(settings["hooks"].values()))
        ),
        "keeps_routes": node.keeps_routes,
        "instance_command": Shell(node.instance_command),
        "download": _fetch_context(node.download) if node.download else None,
        **_agent(agent),
    }
    return render_template("node.sh.j2", context)


def render_upgrade(cluster: Cluster, pool: Pool, docker: Mapping[str, str] | None = None) -> str:
    """Return the script that upgrades the engine of a running machine of `pool`. `docker` is as for `render`."""
    without_os = replace(pool, os=OperatingSystem(), data=None)  # of the system's settings, only the proxies apply
    context = {
        **_engine_context(engine_settings(cluster, pool)),
        **system_settings(without_os, {}),
        **DOCKER_REPOSITORY,
        **(docker or {}),
    }
    return render_template("upgrade.sh.j2", context)


def _settings_context(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the templates' variables for the result of `collect_settings`."""
    agent = settings["agent"]
    return {
        **_engine_context(settings),
        **settings["system"],
        "hooks": settings["hooks"],
        "agent_json": as_json(agent),
        "cluster": agent["cluster"],
        "manager": agent["role"] == Role.MANAGER,
        "invited": agent["store"].get("kind") == "swarm",  # on ssh, `up` brings the token to the host
        "machine_hash": machine_hash(settings),
    }


def _engine_context(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the templates' variables for the result of `engine_settings`."""
    docker = settings["docker"]
    return {
        "source": docker["packages"],
        "version": docker["version"],
        "pinned": settings["pinned"],
        "containerd": containerd_for(docker["version"] or ""),  # in no hash, so that it makes no machine outdated
    }


@cache  # all hosts of a cluster have the same agent
def _agent(zipapp: bytes | None) -> Mapping[str, Any]:
    """Return the templates' variables with the hash and content of the agent's zip file; None is the current one."""
    if zipapp is None:
        zipapp = agent_zipapp()
    text = base64.b64encode(zipapp).decode()
    lines = [text[start : start + 120] for start in range(0, len(text), 120)]
    agent = Shell("\n".join(lines))  # base64 needs no quotes
    return {"agent_sha256": hashlib.sha256(zipapp).hexdigest(), "agent_base64": agent}


def _fetch_context(download: Download) -> dict[str, Any]:
    """Return the templates' variables for a machine that downloads the agent from the cluster's bucket.

    `program` is the downloader, `place` the argument with which it finds the bucket, and `steps` has the shell
    functions that run afterwards. `Shell` marks a text that the template inserts without quoting.
    """
    return {
        "program": fetching_program(download.folder),
        "place": download.place,
        "steps": {name: Shell(text) for name, text in download.steps.items()},
    }
