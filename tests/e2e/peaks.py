"""Services with large images on a `local` cluster in which each host runs its own copy of registry.py."""

from __future__ import annotations

import json
from datetime import datetime
from pathlib import Path

from bootstrap.lab.records import HostRecord
from tests.e2e import overlay, registry
from tests.lab.live import output_of

REGISTRY = "127.0.0.1:5000"
# All hosts have the same files, so their images have the same digests. The registry knows one once it is asked for its tag.
_HOOK = """\
#!/bin/sh
set -eu
tar -chf /root/base.tar /usr/bin/sleep $(ldd /usr/bin/sleep | grep -o '/[^ :]*lib[^ ]*') 2>/dev/null
cat >/root/registry.py <<'END'
{source}END
systemd-run python3 /root/registry.py /root
for tag in {tags}; do
  curl -sSf --noproxy '*' --retry 30 --retry-delay 1 --retry-connrefused -o /dev/null "http://{registry}/v2/app/manifests/$tag"
done
"""


def write_registry_hook(*tags: str) -> str:
    """Return a `pre_join` hook that starts the registry with these tags of `app`, each VERSION-MEBIBYTES."""
    source = Path(registry.__file__).read_text(encoding="utf-8")
    return _HOOK.format(source=source, tags=" ".join(tags), registry=REGISTRY)


def list_workers(cluster: str, pool: str) -> list[HostRecord]:
    return [host for host in overlay.hosts(cluster) if host.pool == pool]


def create_service(manager: HostRecord, name: str, tag: str, *, pool: str, replicas: int, memory: str) -> None:
    options = f"--name {name} --replicas {replicas} --reserve-memory {memory} --stop-grace-period 1s"
    constraint = f"--constraint node.labels.bootstrap.pool=={pool}"
    output_of(manager, f"docker service create -d {options} {constraint} {REGISTRY}/app:{tag} /usr/bin/sleep inf")


def list_starts(manager: HostRecord, name: str) -> list[float]:
    """Return for each running task of a service how many seconds after the service's last change it has started."""
    (service,) = json.loads(output_of(manager, f"docker service inspect {name}"))
    tasks = json.loads(output_of(manager, f"docker inspect $(docker service ps -q -f desired-state=running {name})"))
    changed = datetime.fromisoformat(service["UpdatedAt"])
    running = (task["Status"]["Timestamp"] for task in tasks if task["Status"]["State"] == "running")
    return [(datetime.fromisoformat(stamp) - changed).total_seconds() for stamp in running]


def read_pull_log(worker: HostRecord) -> list[str]:
    """Return what the worker's agent has logged about its pulls in advance; [] before they have ended."""
    return output_of(
        worker, "! [ -e /var/lib/bootstrap/agent/prefetched ] || journalctl -o cat -g 'in advance' -q || true"
    ).splitlines()
