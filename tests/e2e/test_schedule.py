"""A schedule grows a pool, empties it and lets it return, while the node of a database stays."""

import re
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from tests.e2e.face import Face, eventually
from tests.e2e.test_autoscaling import IMAGE

pytestmark = [pytest.mark.lab, pytest.mark.slow, pytest.mark.timeout(1500)]

ZONE = "Europe/Berlin"
BOOT = r"requested [\d:]+ UTC, booted \+(\d+) s, engine running \+(\d+) s, joined \+(\d+) s, active \+(\d+) s"
INVENTORY = """\
version: 2
cluster: hours
provider: local
local: {memory: 512MiB}
upkeep: {settle: 5s}
hooks: {pre_join: [image.sh]}
managers: {count: 1, availability: drain}
pools:
  web: {min: 1, max: 2, schedule: [%(web)s]}
  db: {min: 1, max: 2, autoscale: {tasks: true}, schedule: [%(db)s]}
stacks: {app: app.yml}
"""
STACK = """\
services:
  web:
    image: debian:13-slim
    command: [sleep, "%d"]
    stop_grace_period: 1s
    deploy: {replicas: 2, endpoint_mode: dnsrr, placement: {constraints: [node.labels.bootstrap.pool == web]}}
  db:
    image: debian:13-slim
    command: [sleep, infinity]
    volumes: ["rows:/var/lib/rows"]
    deploy: {endpoint_mode: dnsrr, placement: {constraints: [node.labels.bootstrap.pool == db]}}
volumes: {rows: {}}
"""


def window(first, last, limits):
    """Return an entry from so many minutes after now until so many."""
    start, end = (datetime.now(ZoneInfo(ZONE)) + timedelta(minutes=minutes) for minutes in (first, last))
    return f'{{from: "{start:%H:%M}", until: "{end:%H:%M}", zone: {ZONE}, {limits}}}'


def nodes(status, pool):
    return [node["hostname"] for node in status["nodes"] if node["pool"] == pool]


def running(face):
    return {service["name"]: service["running"] for service in face.json("status", "--services", code=None)["services"]}


def test_a_pool_grows_stops_and_returns_while_a_database_stays(tmp_path):
    face = Face(tmp_path / "hours.yml")
    (tmp_path / "image.sh").write_text(IMAGE)
    (tmp_path / "app.yml").write_text(STACK % 9999)
    office = window(-60, 60, "min: 2")
    face.file.write_text(INVENTORY % {"web": office, "db": ""})

    def has_web_nodes(count):
        status = face.json("status", code=None)
        return status["healthy"] and len(nodes(status, "web")) == count and status

    try:
        face.up()
        database = nodes(eventually("the pool has grown", lambda: has_web_nodes(2), 300), "db")

        night = window(-60, 60, "max: 0")
        face.file.write_text(INVENTORY % {"web": f"{office}, {night}", "db": night})
        face.up()
        status = eventually("the pool is empty", lambda: has_web_nodes(0), 300)
        assert {"schedule", "schedule_stopped", "schedule_exceeded"} <= {note["code"] for note in status["notes"]}
        assert running(face) == {"app_web": 0, "app_db": 1}
        face.run("plan", str(face.file), "--detailed-exitcode")
        face.run("roll", str(face.file), "--yes")
        assert "at this time" in face.run("scale", str(face.file), "web=1", code=2).stderr

        # A release does not wait for the morning, which then comes without a command.
        (tmp_path / "app.yml").write_text(STACK % 8888)
        face.file.write_text(INVENTORY % {"web": window(-60, 2, "max: 0"), "db": night})
        done = face.run("up", str(face.file), "--yes")
        assert "has stopped tasks of app_web" in done.stdout
        status = eventually("the pool has returned", lambda: has_web_nodes(1), 400)
        eventually("its tasks run", lambda: running(face) == {"app_web": 2, "app_db": 1}, 120)
        assert nodes(status, "db") == database

        boots = [event for event in face.json("events")["events"] if event["what"] == "boot"]
        print(boots)  # noqa: T201
        assert {"hours-managers-a-1", "hours-web-2", *database} <= {event["node"] for event in boots}
        for event in boots:
            seconds = [int(number) for number in re.fullmatch(BOOT, event["detail"]).groups()]
            assert seconds == sorted(seconds)

        face.ssh("hours-managers-a-1", "rm", f"/usr/share/zoneinfo/{ZONE}")
        assert f"does not know the time zone {ZONE}" in face.run("up", str(face.file), "--yes", code=1).stderr
    finally:
        face.run("down", str(face.file), "--yes", "--purge", code=None)
