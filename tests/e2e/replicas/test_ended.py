"""Swarm counts a replica that it does not restart, and may keep it instead of one that runs."""

import time

import pytest

from tests.e2e import overlay
from tests.e2e.face import Face, eventually

pytestmark = [pytest.mark.lab, pytest.mark.slow]

INVENTORY = "version: 2\ncluster: ended\nprovider: local\nmanagers: {count: 1, availability: active}\npools: {web: {count: 2}}\n"
LABELS = [f"--label-add=bootstrap.autoscale.{label}" for label in ("min=2", "max=9", "idle=10s")]
SCRIPT = "trap 'exit 0' TERM; /bin/busybox sleep 3600 & wait"


@pytest.fixture
def hosts(tmp_path):
    """The manager, and then the workers."""
    face = Face(tmp_path / "cluster.yml")
    face.file.write_text(INVENTORY)
    try:
        face.up()
        overlay.load_everywhere("ended", overlay.image_tar(tmp_path))
        yield sorted(overlay.hosts("ended"), key=lambda host: host.hostname)
    finally:
        face.run("down", str(face.file), "--yes", "--purge")


def test_an_idle_service_shrinks_to_its_minimum_of_running_tasks(hosts):
    def list_running(*on):
        return {one for host in on for one in overlay.on(host, "docker", "ps", "-qf", "name=web").split()}

    options = ("--name=web", "--restart-condition=on-failure", "--replicas=9", "--reserve-cpu=0.1")
    command = ("--no-resolve-image", "hello:e2e", "/bin/busybox", "sh", "-c", SCRIPT)
    overlay.on(hosts[0], "docker", "service", "create", "--quiet", *options, *command)
    overlay.on(hosts[2], "docker", "kill", "--signal=TERM", *list_running(hosts[2]))
    overlay.on(hosts[0], "docker", "service", "update", "--detach", *LABELS, "web")
    first = list_running(*hosts[:2])
    assert len(first) == 6

    eventually("fewer tasks", lambda: len(list_running(*hosts)) <= 2)
    time.sleep(30)
    assert len(list_running(*hosts)) == len(list_running(*hosts) & first) == 2
