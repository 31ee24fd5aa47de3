"""Start and delete the hosts of a local cluster for groups.py: `python -m bootstrap.lab.launch CLUSTER JOB…`.

It needs no inventory. It is safe to repeat a job, or to run it while a command does the same.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from bootstrap.errors import BootstrapError
from bootstrap.lab import host, paths, power, records, sysctl

PARALLEL_JOBS = 8  # hosts


def main(arguments: Sequence[str]) -> int:
    """Run all jobs in parallel. Return 1 if one failed."""
    cluster, *jobs = arguments
    with ThreadPoolExecutor(PARALLEL_JOBS) as threads:
        runs = [threads.submit(_run, cluster, job) for job in jobs]
    return 0 if all(run.result() for run in runs) else 1


def _run(cluster: str, job: str) -> bool:
    """Run one job, and return whether it has succeeded.

    A job is `start:GROUP:NUMBER`, `delete:HOSTNAME:INSTANCE`, or both as `replace:HOSTNAME:INSTANCE:GROUP:NUMBER:DISK`,
    where the ID of the data disk can be empty. A host is only deleted if it still has that instance ID.
    """
    verb, name, number_or_instance, *successor = job.split(":")
    try:
        if verb == "start":
            start(cluster, name, int(number_or_instance))
        else:
            record = records.load_host(paths.cluster_dir(cluster), name)
            if record and record.instance == number_or_instance:
                host.discard(cluster, name, record.address)
        if successor:
            group, number, data = successor
            start(cluster, group, int(number), data)
    except (BootstrapError, OSError) as error:
        _log(f"{job}: {error}")
        return False
    return True


def start(cluster: str, name: str, number: int, data: str = "") -> None:
    """Create and boot the host with this number in the group `name`. `data` is the ID of its data disk.

    Does nothing if the group is gone, is no longer changed by the leader, or no longer has a host with this number.
    """
    folder = paths.cluster_dir(cluster)
    group = records.load_group(folder, name)
    if group is None or not group.scaling or number not in group.slots:
        return
    scaling = group.scaling
    zone = scaling["zones"][(number - 1) % len(scaling["zones"])]
    record = host.claim(  # records the host with a free address, unless it is recorded already
        cluster,
        group.hostname(cluster, number),
        group=name,
        slot=number,
        role=group.role,
        pool=group.pool,
        zone=zone,
        image=scaling["image"],
        memory=scaling["memory"],
        disk=scaling["disk"],
        data=data,
    )
    sysctl.raise_limits(paths.hosts(), _log)
    binds = [(source, target, read_only) for source, target, read_only in scaling["binds"]]
    power.boot(host.create(record), binds)


def _log(text: str) -> None:
    sys.stderr.write(f"groups: {text}\n")
    sys.stderr.flush()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
