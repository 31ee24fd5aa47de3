"""What the tests of `logs` on real hosts share: images, a service that writes numbered lines, and their check."""

from __future__ import annotations

import shutil
from collections import defaultdict
from pathlib import Path
from typing import Any

from tests.e2e.face import Face

EXAMPLES = Path(__file__).parents[2] / "inventories"
HOOK = "logs-images.sh"
# No registry is reachable, so each host makes the images from its own programs.
IMAGES = """\
#!/bin/sh
set -eu
image() {
  name=$1; shift
  libraries=$(ldd "$@" | sed '/:$/d' | grep -o '/[^ :]*lib[^ :]*[.]so[^ :]*')
  tar --hard-dereference -chf - $(printf '%s\\n' "$@" $libraries | sort -u) | docker import -c 'ENV PATH=/bin:/usr/sbin' - "$name"
}
image busybox:1.37 /bin/sh /bin/sleep /bin/hostname /bin/perl
[ ! -e /usr/sbin/rsyslogd ] ||
  image rsyslog/rsyslog-collector:2026-04 /bin/sh /bin/sleep /bin/cat /bin/sed /usr/sbin/rsyslogd /usr/lib/*/rsyslog/lm*.so /usr/lib/*/rsyslog/imtcp.so \\
    /lib/*/libgcc_s.so.1
"""
HOOKS = f"hooks: {{pre_join: [{HOOK}]}}"
RSYSLOG = "os: {packages: [rsyslog, rsyslog-openssl]}"
# Each task counts from 1, twenty times a second. When it is stopped, its last line is the last number with `end`.
COUNTER = """\
services:
  count:
    image: busybox:1.37
    command: [sh, -c, 'n=0; trap "echo end; exit" TERM; while :; do n=$$((n+1)); echo $$n; sleep 0.05; done']
    deploy:
      replicas: 2
      endpoint_mode: dnsrr
      placement: {constraints: [node.labels.bootstrap.pool == app]}
"""


def by_task(lines: list[dict[str, Any]]) -> dict[str, list[str]]:
    """The messages of each task of COUNTER, after a check that each number is there once and in order."""
    assert [one["time"] for one in lines] == sorted(one["time"] for one in lines)
    tasks = defaultdict(list)
    for one in lines:
        tasks[one["task"]].append(one["message"])
    for task, messages in tasks.items():
        numbers = messages[:-1] if messages[-1] == "end" else messages
        assert numbers == [str(number) for number in range(1, len(numbers) + 1)], task
    return dict(tasks)


def example(folder: Path, name: str) -> Face:
    """The command line with a copy of inventories/logs.yml under another name, whose hosts make their images."""
    shutil.copytree(EXAMPLES / "stacks" / "logs", folder / "stacks" / "logs")
    (folder / HOOK).write_text(IMAGES)
    text = (EXAMPLES / "logs.yml").read_text().replace("cluster: logs", f"cluster: {name}\n{HOOKS}")
    text = text.replace("logs-store-1", f"{name}-store-1").replace("10GiB}", f"2GiB, {RSYSLOG}}}")
    (folder / "logs.yml").write_text(text.replace("managers: {count: 3}", "managers: {count: 1}"))
    return Face(folder / "logs.yml")
