"""What the tests of replicas share: the stack of the manual, and a record of how a cluster follows a wave of requests."""

from __future__ import annotations

import re
import ssl
import time
from contextlib import contextmanager, suppress
from itertools import pairwise
from typing import NamedTuple

from bootstrap.errors import BootstrapError
from tests.e2e import overlay
from tests.e2e.background import repeating
from tests.e2e.face import eventually
from tests.e2e.https.rig import AWAIT_IMAGE, ask, connect
from tests.e2e.manual import quick_start

LEAST = 2
MAX_SECONDS = 1800
SITE = "shop.test"
KEYS = f"""\
hooks: {{pre_join: [image.sh]}}
stacks: {{shop: shop.yml}}
https: {{pool: edge, tls: internal, sites: {{{SITE}: "shop_web:8080"}}}}
"""


def write_files(folder, idle):
    """Write the files of KEYS. The stack runs in the pool `web`."""
    block = "".join(quick_start("autoscaling"))
    stack = re.search(r"cat >shop.yml <<'END'\n(.*?)^END", block, re.DOTALL | re.MULTILINE)[1]
    stack = stack.replace("node.role == worker", "node.labels.bootstrap.pool == web")
    (folder / "shop.yml").write_text(stack.replace("idle: 1m", f"idle: {idle}"))
    (folder / "image.sh").write_text(AWAIT_IMAGE)


class Sample(NamedTuple):
    time: float
    requests: int  # so far
    replicas: int
    running: int
    machines: int


@contextmanager
def recording(cluster, count_requests, others):
    """Yields the growing list of samples; there are none before the service exists. `others` machines are not for it."""
    samples = []
    answering = set()

    def look(host):
        shown = overlay.on(host, "docker", "service", "ls", "-f", "name=shop_web", "--format", "{{.Replicas}}")
        running, replicas = map(int, shown.split("/"))
        return Sample(time.time(), count_requests(), replicas, running, len(overlay.hosts(cluster)) - others)

    def record():
        for host in sorted(overlay.hosts(cluster), key=lambda host: host.hostname not in answering):
            with suppress(AssertionError, BootstrapError, OSError, ValueError):  # as on a worker
                samples.append(look(host))
                answering.add(host.hostname)
                return

    with repeating(record, 2, MAX_SECONDS):
        yield samples


def list_rates(samples):
    """The requests per second before each sample but the first."""
    return [(later.requests - earlier.requests) / (later.time - earlier.time) for earlier, later in pairwise(samples)]


def check_wave(samples, base_rate):
    """Replicas grow within 30 s, machines start for them, and both shrink again."""
    first = next(number for number, rate in enumerate(list_rates(samples)) if rate > 3 * base_rate)
    before = samples[first]
    grown = next(sample for sample in samples[first:] if sample.replicas > before.replicas)
    assert grown.time - before.time <= 30
    assert max(sample.running for sample in samples) >= 2 * LEAST
    assert max(sample.machines for sample in samples) > before.machines == 1
    # Two tasks are enough if requests take at most 13 ms of CPU time throughout `idle`. Slow cores need about that much.
    assert samples[-1].replicas in (LEAST, LEAST + 1), samples[-1]
    assert samples[-1].machines == 1, samples[-1]
    return grown.time - before.time


def await_site(face):
    """The arguments of `traffic` for the site, once it is served.

    Requests go to the node's own address: the public one that a simulated cloud makes up is not on this machine.
    """
    status = face.healthy(300)
    (address,) = (node["address"] for node in status["nodes"] if node["pool"] == "edge")
    site = address, SITE, ssl.create_default_context(cadata=status["https"]["root_certificate"])

    def serves():
        with suppress(OSError):
            return ask(connect(*site), SITE).status == 200

    eventually("the site", serves)
    return site


def list_changes(face):
    return [one for one in face.json("events")["events"] if one["what"].startswith("scale service ")]
