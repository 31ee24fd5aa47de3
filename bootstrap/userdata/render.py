"""Renders the script for a machine's first boot.

The second half converts settings to the content of configuration files, and rejects values that could inject others.
"""

from __future__ import annotations

import base64
import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Any
from urllib.parse import quote

from bootstrap.agent.protocol.config import AgentConfig
from bootstrap.agent.protocol.names import HOOKS_FOLDER
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Cluster, Hook, Hooks, OperatingSystem, Pool, Proxy, Role
from bootstrap.model.logs import LOG_FILE_LIMITS
from bootstrap.model.naming import fit
from bootstrap.userdata.agent_zip import agent_zipapp, fetching_program
from bootstrap.userdata.template import Shell, render_template

DOCKER_REPOSITORY = "https://download.docker.com"
DOCKER_KEYS = {
    "key_deb": "9DC858229FC7DD38854AE2D88D81803C0EBFCD88",
    "key_rpm": "060A61C51B558A7F742B77AAC52FEB6B621E9F35",
}
NEVER_BY_PROXY = ("localhost", "127.0.0.1", "::1", "169.254.169.254")

MAX_HOOK_NAME_LENGTH = 120  # for the file of a hook; file systems allow 255 bytes, and the agent appends suffixes

_FIX = "correct it in the inventory"
_PACKAGE = re.compile(r"[A-Za-z0-9]([A-Za-z0-9.+_:~=-]*[A-Za-z0-9+])?")  # not "name-", with which apt removes a package
_WORD = re.compile(r"[A-Za-z0-9][A-Za-z0-9.+_:~-]*")
_SYSCTL = re.compile(r"[a-z0-9][A-Za-z0-9._/-]*")
_URL_SAFE = ":/?#[]@!$&'()*+,;=%"  # by RFC 3986; other characters are percent-encoded


@dataclass(frozen=True)
class Download:
    """How a machine downloads the agent from the cluster's bucket, with its own identity."""

    folder: str  # in bootstrap/agent; the boot script has its `fetch.py`
    place: str  # the argument with which that program finds the bucket
    steps: Mapping[str, str] = field(default_factory=dict)  # definitions of shell functions to run afterwards, by name


@dataclass(frozen=True)
class NodeTarget:
    """The provider's settings for its nodes: the store and the metadata service, in the format of agent.json."""

    store: Mapping[str, Any]
    metadata: Mapping[str, Any]
    download: Download | None = None  # None: the script contains the agent
    sysctl: Mapping[str, str] = field(default_factory=dict)  # for the provider's images; the inventory has priority
    mtu: int | None = None  # of the network between the nodes; default: that of each node's interface
    keeps_routes: bool = False  # whether a guest agent adds routes for load balancers: see routes.sh.j2


def render(
    cluster: Cluster,
    pool: Pool,
    node: NodeTarget,
    *,
    agent: bytes | None = None,
    docker: Mapping[str, str] | None = None,
) -> str:
    """The script that turns a machine into a node of `pool`. `agent` is the agent's zip file; default: the current one.

    `docker` overrides `repository`, `key_deb` and `key_rpm`, for a mirror of Docker's packages.
    Raises BootstrapError E077 for a value that a script cannot contain, such as one with a NUL byte.
    """
    context = {
        **_engine(cluster, pool),
        **system_settings(pool, node.sysctl),
        "repository": DOCKER_REPOSITORY,
        **DOCKER_KEYS,
        **(docker or {}),
        "hooks": hook_files(pool.hooks),
        "agent_json": as_json({**agent_config(cluster, pool, node), **_log_limits(cluster)}),
        "place": f' "cluster": "{cluster.name}",\n "pool": "{pool.name}",',  # these lines of it
        "manager": pool.role is Role.MANAGER,
        "invited": node.store.get("kind") == "swarm",
        "keeps_routes": node.keeps_routes,
        "download": node.download and _fetch_context(cluster, node.download),
        **_agent(agent),
    }
    return render_template("node.sh.j2", context)


def render_upgrade(cluster: Cluster, pool: Pool, docker: Mapping[str, str] | None = None) -> str:
    """The script that upgrades the engine of a running machine of `pool`. `docker` is explained at `render`."""
    context = {
        **_engine(cluster, pool),
        **system_settings(replace(pool, os=OperatingSystem(), data=None), {}),
        "repository": DOCKER_REPOSITORY,
        **DOCKER_KEYS,
        **(docker or {}),
    }
    return render_template("upgrade.sh.j2", context)


def agent_config(cluster: Cluster, pool: Pool, node: NodeTarget) -> AgentConfig:
    swarm = cluster.swarm
    config: AgentConfig = {
        "cluster": cluster.name,
        "role": str(pool.role),
        "pool": pool.name,
        "availability": str(pool.availability),
        "store": {**node.store, **_key_commands(cluster, pool, node)},
        "metadata": node.metadata,
        "swarm": {
            "address_pool": swarm.address_pool,
            "subnet_size": swarm.subnet_size,
            "data_path_port": swarm.data_path_port,
            "autolock": swarm.autolock,
            "cert_expiry": swarm.cert_expiry,
        },
        "daemon": pool.docker.daemon,
    }
    if node.mtu:
        config["mtu"] = node.mtu
    if _has_disk(pool):
        config["data"] = True
    return config


def _log_limits(cluster: Cluster) -> dict[str, Any]:
    """They are in neither hash: a cluster that is restored from a backup gets them, and keeps its hosts."""
    return {"log_limits": LOG_FILE_LIMITS} if cluster.limits_logs() else {}


def _has_disk(pool: Pool) -> bool:
    return bool(pool.data and pool.data.size)


def _key_commands(cluster: Cluster, pool: Pool, node: NodeTarget) -> dict[str, Any]:
    """The commands that store and load the unlock key, for managers that have no other store for it."""
    commands = cluster.swarm.unlock_key
    if pool.role is not Role.MANAGER or node.store.get("kind") != "swarm" or commands is None:
        return {}
    return {"unlock_key": {name: list(words) for name, words in commands.items()}}


def settings_hash(cluster: Cluster, pool: Pool, node: NodeTarget) -> str:
    """16 hex digits that change if the inventory's settings for machines of `pool` change.

    Unlike `template_hash`, they do not change if a new version of bootstrap renders another script.
    """
    docker = {"packages": str(pool.docker.packages), "version": cluster.engine_for(pool.docker)}
    settings = {"docker": docker, "hooks": hook_files(pool.hooks), "agent": agent_config(cluster, pool, node)}
    text = as_json({**settings, "system": system_settings(pool, node.sysctl)})
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def _engine(cluster: Cluster, pool: Pool) -> dict[str, Any]:
    """The source and version of the engine. `pinned` is true if the inventory sets the version."""
    version = check_word(cluster.engine_for(pool.docker) or "none", "docker.version")
    return {"source": str(pool.docker.packages), "version": version, "pinned": pool.docker.version is not None}


@cache  # all hosts of a cluster have the same agent
def _agent(zipapp: bytes | None) -> Mapping[str, Any]:
    """The agent's hash and its content in base64."""
    if zipapp is None:
        zipapp = agent_zipapp()
    text = base64.b64encode(zipapp).decode()
    lines = [text[start : start + 120] for start in range(0, len(text), 120)]
    agent = Shell("\n".join(lines))  # base64 needs no quotes
    return {"agent_sha256": hashlib.sha256(zipapp).hexdigest(), "agent_base64": agent}


def _fetch_context(cluster: Cluster, download: Download) -> dict[str, Any]:
    """The program that downloads the agent, its arguments, and the steps after it."""
    return {
        "program": fetching_program(download.folder),
        "cluster": cluster.name,
        "place": download.place,
        "steps": {name: Shell(text) for name, text in download.steps.items()},
    }


def as_json(value: Mapping[str, Any]) -> str:
    """ASCII JSON with sorted keys, so that equal values have equal texts."""
    return json.dumps(value, indent=1, sort_keys=True, allow_nan=False, default=_plain) + "\n"


def system_settings(pool: Pool, sysctl: Mapping[str, str]) -> dict[str, Any]:
    """The settings of `os` and of the proxies for the templates. Empty text if a setting is missing.

    `sysctl` has defaults for `os.sysctl`.
    """
    wanted, tools = pool.os, ("e2fsprogs",) if _has_disk(pool) else ()
    ntp = [check_word(server, "os.ntp") for server in wanted.ntp]
    return {
        "packages": [_match(_PACKAGE, name, "os.packages") for name in (*wanted.packages, *tools)],
        "sysctl_conf": _lines(
            f"{_match(_SYSCTL, key, 'os.sysctl')} = {check_line(value, f'os.sysctl.{key}')}"
            for key, value in sorted({**sysctl, **wanted.sysctl}.items())
        ),
        "ntp_servers": ntp,
        "timesyncd_conf": _lines(["[Time]", f"NTP={' '.join(ntp)}"]),
        "chrony_sources": _lines(f"server {server} iburst" for server in ntp),
        "authorized_keys": [check_line(key, "os.authorized_keys") for key in wanted.authorized_keys],
        **proxy_settings(pool.docker.proxy),
    }


def proxy_settings(wanted: Proxy) -> dict[str, Any]:
    """The proxies as environment variables, and as settings for apt and the engine."""
    urls = {name: quote(url, safe=_URL_SAFE) for name, url in (("http", wanted.http), ("https", wanted.https)) if url}
    direct = ",".join([*NEVER_BY_PROXY, *(check_line(host, "docker.proxy.no_proxy") for host in wanted.no_proxy)])
    variables = {**{f"{name}_proxy": url for name, url in urls.items()}, "no_proxy": direct}
    return {
        "proxied": bool(urls),
        "proxy_environment": variables,
        "apt_conf": _lines(f'Acquire::{name}::Proxy "{url}";' for name, url in urls.items()),
        "docker_conf": _lines(["[Service]", *(_systemd(name.upper(), value) for name, value in variables.items())]),
    }


def hook_files(wanted: Hooks) -> dict[str, list[dict[str, str]]]:
    """The hooks' files on the node, in the order in which they run, by the time when they run."""
    moments = {name.replace("_", "-"): scripts for name, scripts in vars(wanted).items()}
    return {moment: _hook_files(moment, scripts) for moment, scripts in moments.items()}


def check_line(text: str, where: str) -> str:
    """The text; BootstrapError E077 if it has a line break or a control character."""
    if any(ord(char) < 32 or ord(char) == 127 for char in text):
        what = "this value cannot contain a line break or a control character"
        raise BootstrapError(what, where=where, fix=_FIX, code="E077")
    return text


def check_word(text: str, where: str) -> str:
    """The text; BootstrapError E077 if it is not a single word, such as a version or a host name."""
    return _match(_WORD, text, where)


def _match(pattern: re.Pattern[str], text: str, where: str) -> str:
    if not pattern.fullmatch(text):
        raise BootstrapError(f"invalid value {text!r}", where=where, fix=_FIX, code="E077")
    return text


def _hook_files(moment: str, scripts: tuple[Hook, ...]) -> list[dict[str, str]]:
    """The hooks' files. Their names start with a number, because hooks run in the order of their names."""
    width = max(2, len(str(len(scripts))))
    plain = [re.sub(r"[^A-Za-z0-9._-]", "_", hook.name) for hook in scripts]
    names = [fit(f"{number:0{width}d}-{name}", MAX_HOOK_NAME_LENGTH) for number, name in enumerate(plain, 1)]
    return [
        {"name": name, "path": f"{HOOKS_FOLDER}/{moment}/{name}", "text": hook.text}
        for name, hook in zip(names, scripts, strict=True)
    ]


def _systemd(name: str, value: str) -> str:
    """An Environment= line, escaped because systemd interprets backslashes and percent signs."""
    escaped = value.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return f'Environment="{name}={escaped}"'


def _lines(lines: Iterable[str]) -> str:
    return "".join(f"{line}\n" for line in lines)


def _plain(value: object) -> object:
    if isinstance(value, Mapping):
        return dict(value)
    message = f"{type(value).__name__} cannot be converted to JSON"
    raise TypeError(message)
