"""Check the inventory's block `logs`, and derive the engine's settings from it."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from bootstrap.inventory.diagnostics import Flaw
from bootstrap.inventory.draft import Draft, InventoryProvider
from bootstrap.inventory.files import read_file
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.schema.logs import LogsBlock
from bootstrap.model.logs import LOG_FILE_LIMITS, SETTING, SWARM_CA, Logs

MAX_CA = 6 << 10  # bytes: the certificates are in the user-data and in a label of each engine
_LOSING_OPTIONS = {"compress": "true", "max-file": "1"}  # `log-opts` with which lines can get lost
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----([A-Za-z0-9+/=\s]+)-----END CERTIFICATE-----")


def check_logs(draft: Draft) -> Iterator[Flaw]:
    logs = draft.file.logs
    if not logs or draft.provider is None:
        return
    if logs.to:
        yield from _check_server(draft, logs)
    else:
        yield from _check_own_store(draft.provider, logs)
    for loc, layer in draft.layers():  # each block that can have `docker`: the top level, pools and hosts
        daemon = layer.settings().get("docker", {}).get("daemon", {})
        place = (*loc, "docker", "daemon")
        if daemon.get("log-driver", "json-file") not in ("json-file", "local"):
            what = "'logs' needs the engine's default log driver, json-file, or the driver local"
            yield Flaw("E142", (*place, "log-driver"), what, "remove log-driver and its log-opts")
        elif isinstance(options := daemon.get("log-opts"), Mapping):
            for key, value in _LOSING_OPTIONS.items():
                if options.get(key) == value:
                    what = "with this value, the engine can delete lines before they are sent"
                    yield Flaw("E142", (*place, "log-opts", key), what, "remove it")


def _check_own_store(provider: InventoryProvider, logs: LogsBlock) -> Iterator[Flaw]:
    """Check the keys for logs that go to the cloud's own log service."""
    if not provider.log_days:
        hint = "write logs: {to: syslog+tls://HOST:PORT}; inventories/logs.yml runs a server in the swarm"
        yield Flaw("E141", ("logs",), f"{provider.name} has no destination for logs, so 'to' is required", hint)
        return
    for key in sorted(logs.written & {"ca", "client_cert", "volume"}):
        yield Flaw("E141", ("logs", key), f"'{key}' is only possible with 'to'", "remove it, or add 'to'")
    if logs.keep / 86400 not in provider.log_days:
        hint = f"use {', '.join(f'{days}d' for days in provider.log_days)}"
        yield Flaw("E058", ("logs", "keep"), f"{provider.name} cannot keep logs for this time", hint)


def _check_server(draft: Draft, logs: LogsBlock) -> Iterator[Flaw]:
    """Check the keys for logs that go to the server in `to`."""
    if "keep" in logs.written and not logs.volume:
        what = "'keep' has no effect without 'volume'"
        yield Flaw("W097", ("logs", "keep"), what, "remove it, and set the retention on the server")
    if logs.volume and str(logs.to).startswith("gelf"):
        what = "only the files of a syslog server can be read"
        yield Flaw("E141", ("logs", "volume"), what, "remove it, or use syslog+tls")
    if logs.ca == SWARM_CA and logs.client_cert:
        what = "with `ca: swarm`, each node uses its own certificate"
        yield Flaw("E141", ("logs", "client_cert"), what, "remove it")
    if logs.ca == SWARM_CA and draft.file.swarm and draft.file.swarm.autolock:
        what = "autolock encrypts the keys of managers, so they send their logs without a client certificate"
        yield Flaw(
            "W098",
            ("logs", "ca"),
            what,
            "run no tasks on managers, or let the server accept such clients",
            is_remark=True,
        )
    if logs.ca and logs.ca != SWARM_CA:
        yield from _check_ca(draft, logs.ca)


def _check_ca(draft: Draft, path: str) -> Iterator[Flaw]:
    """Check that the file has valid certificates. It is read into `draft.texts`, where `build_logs` needs it."""
    import base64  # noqa: PLC0415 - most inventories do not need these
    import ssl  # noqa: PLC0415

    yield from read_file(draft, ("logs", "ca"), path, MAX_CA)
    if path not in draft.texts:
        return
    try:
        content = b"".join(map(base64.b64decode, _find_certificates(draft.texts[path])))
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=content)
    except (ValueError, ssl.SSLError):
        hint = "use a PEM file with the certificate of the server's CA"
        yield Flaw("E143", ("logs", "ca"), f"{quoted(path)} has no valid certificate", hint)


def _find_certificates(text: str) -> tuple[str, ...]:
    """Return the base64 of each certificate in a PEM file.

    A key in the same file is left out, so that it is never sent.
    """
    return tuple("".join(body.split()) for body in _CERTIFICATE.findall(text))


def build_logs(draft: Draft) -> Logs | None:
    """Return the `logs` of a valid draft; None if they are off."""
    logs = draft.file.logs
    if not logs:
        return None
    is_file = logs.ca != SWARM_CA
    ca = _find_certificates(draft.texts[logs.ca]) if logs.ca and is_file else logs.ca
    return Logs(
        to=logs.to,
        ca=ca,
        client_cert=logs.client_cert,
        volume=logs.volume,
        keep=logs.keep,
        buffer=logs.buffer,
        multiline=logs.multiline,
    )


def with_logs(draft: Draft, daemon: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return an engine's settings with those for `logs`. The inventory's own `log-opts` have priority."""
    logs = build_logs(draft)
    if logs is None:
        return daemon
    driver = daemon.get("log-driver", "json-file")
    uncompressed = {"compress": "false"} if driver == "local" else {}  # that driver compresses by default
    options = {**LOG_FILE_LIMITS, **uncompressed, **(daemon.get("log-opts") or {})}
    # The key SETTING is for the node's agent, which does not pass it on to the engine.
    return {**daemon, "log-driver": driver, "log-opts": options, SETTING: logs.for_nodes()}
