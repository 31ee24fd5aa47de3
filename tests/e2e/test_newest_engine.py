"""The life cycle of `local` with Debian's newest engine and containerd's image store, the default since Docker 29."""

from __future__ import annotations

import http.client
import json
import re
import subprocess
from contextlib import closing

import pytest

from bootstrap.lab import image, network, paths, records
from tests.e2e import images, overlay
from tests.e2e.face import GUARDED, Face, by_role, eventually
from tests.e2e.machine import left, snapshot

pytestmark = [pytest.mark.lab, pytest.mark.slow]

CLUSTER = "newest"
SUITES = ("stable", "testing", "sid")
FIRST_WORKER = f"{CLUSTER}-web-1"
SECOND_WORKER = f"{CLUSTER}-web-2"
REGISTRY = f"{FIRST_WORKER}:5000"
IMPORTED = "localhost/site:1"  # engines try to pull it too, and with this name they ask only their own host
PULLED = f"{REGISTRY}/site:1"
IMPORTED_PORT = 8080
PULLED_PORT = 8081
INVENTORY = f"""\
version: 2
cluster: {CLUSTER}
provider: local
image: debian-sid
docker:
  daemon:
    features: {{containerd-snapshotter: true}}
    insecure-registries: ["{REGISTRY}"]
upkeep: {{stable: 5s, settle: 5s}}
timeouts: {{healthy: 3m}}
managers: {{count: 3}}
pools:
  web: {{min: 1, max: 2}}
"""
WITH_STACK = INVENTORY + "stacks: {app: app.yml}\n"
WITH_LOGIN = (
    WITH_STACK + f"registries: {{'{REGISTRY}': {{username: {images.LOGIN[0]}, password: {{file: password}}}}}}\n"
)
STACK = f"""\
services:
  imported:
    image: {IMPORTED}
    command: &serve [/bin/busybox, httpd, -f, -p, "80", -h, /etc]
    hostname: imported
    stop_grace_period: 1s
    ports: [{{target: 80, published: {IMPORTED_PORT}, mode: host}}]
    deploy: {{endpoint_mode: dnsrr, placement: {{constraints: [node.hostname == {FIRST_WORKER}]}}}}
  pulled:
    image: {PULLED}
    command: *serve
    hostname: pulled
    stop_grace_period: 1s
    ports: [{{target: 80, published: {PULLED_PORT}, mode: host}}]
    deploy: {{mode: global, endpoint_mode: dnsrr, placement: {{constraints: [node.role == worker]}}}}
"""


@pytest.fixture
def version(tmp_path):
    return find_newest_engine(tmp_path / "apt")


@pytest.fixture
def face(tmp_path, version):
    """Each version has its own cache, because an image keeps the engine of the day on which it was built."""
    cache = paths.images() / CLUSTER / version
    for outdated in set(cache.parent.glob("*")) - {cache}:
        records.remove(outdated)
    face = Face(tmp_path / "cluster.yml", env={"BOOTSTRAP_CACHE_DIR": str(cache)})
    face.file.write_text(INVENTORY)
    try:
        yield face
    finally:
        face.run("down", str(face.file), "--yes", code=None)


def test_the_life_cycle_works_with_the_newest_engine_and_the_containerd_image_store(face, version, tmp_path):
    before = snapshot()

    created = face.up()
    assert created["healthy"]
    assert_engines(version, count=4)
    assert face.plan()["changes"] == []

    serve_image(tmp_path)
    deploy_stack(face, tmp_path)
    assert face.insist("rotate-tokens")["rotated"]
    add_worker(face)
    replace_leader(face)
    assert_engines(version, count=5)
    face.insist("scale", "web=1", "--yes")

    status = face.healthy()
    assert (status["swarm_id"], len(status["nodes"])) == (created["swarm_id"], 4)
    assert request(FIRST_WORKER, IMPORTED_PORT) == "imported"
    assert face.plan()["changes"] == []
    eventually("doctor finds no fault", lambda: face.run("doctor", str(face.file)))
    eventually("the check passes", lambda: face.run("status", str(face.file), "--check"))

    face.run("down", str(face.file), "--yes")
    ours = re.compile(rf"(bs-|bootstrap-|/){CLUSTER}(?![a-z0-9-])|{re.escape(network.cable(CLUSTER))}")
    assert left(before, lambda change: bool(ours.search(change))) == {}


def find_newest_engine(folder):
    """The highest version of docker.io in Debian's suites, as its engine reports it, such as `28.5.2+dfsg4`."""
    (folder / "lists/partial").mkdir(parents=True)
    lines = [line for suite in SUITES for line in image.apt_lines(suite, image.apt_sources(), updates=False)]
    (folder / "debian.list").write_text("\n".join(lines))
    settings = {
        "Dir::Etc::SourceList": folder / "debian.list",
        "Dir::Etc::SourceParts": "-",
        "Dir::State::Lists": folder / "lists",
        "Dir::State::status": "/dev/null",
        "Dir::Cache": folder,
        "Acquire::Languages": "none",
        "Acquire::Check-Valid-Until": "false",
    }
    options = [f"--option={name}={value}" for name, value in settings.items()]
    subprocess.run(["apt-get", *options, "-qq", "--error-on=any", "update"], check=True)
    listed = subprocess.check_output(["apt-cache", *options, "show", "--no-all-versions", "docker.io"], text=True)
    (version,) = re.findall(r"^Version: (?:\d+:)?(\S+)-[^-\s]+$", listed, re.MULTILINE)
    return version


def assert_engines(version, count):
    """Each host's Engine API reports this version and containerd's image store."""
    hosts = overlay.hosts(CLUSTER)
    assert len(hosts) == count
    for host in hosts:
        info = json.loads(overlay.on(host, "curl", "-sf", "--unix-socket", "/run/docker.sock", "http://localhost/info"))
        assert info["ServerVersion"] == version
        assert dict(info["DriverStatus"])["driver-type"] == "io.containerd.snapshotter.v1"


def serve_image(folder):
    """The first worker imports an image from a tar, and serves it to the others from a registry with a login."""
    worker = find_host(FIRST_WORKER)
    images.load([worker], overlay.image_tar(folder), IMPORTED)
    save = f"mkdir /srv/site && docker save {IMPORTED} | tar -x -C /srv/site && cat >/srv/site/login"
    overlay.on(worker, "sh", "-c", save, stdin=":".join(images.LOGIN))
    serve = "cat >/srv/registry.py && systemd-run python3 /srv/registry.py /srv/site"
    overlay.on(worker, "sh", "-c", serve, stdin=images.REGISTRY)


def deploy_stack(face, folder):
    """First without the login, because this store describes a refused pull with other words than the classic one."""
    (folder / "password").write_text(images.LOGIN[1])
    (folder / "app.yml").write_text(STACK)
    face.file.write_text(WITH_STACK)
    assert face.json("up", "--yes", code=1)["error"]["code"] == "no_such_image"
    manager = face.leader()
    options = ("--detach", "--no-resolve-image", "--endpoint-mode=dnsrr", "--constraint=node.role==worker")
    face.ssh(manager, "docker", "service", "create", "--name=refused", *options, PULLED)
    eventually("the hint", lambda: "`registries`" in face.run("status", str(face.file), "--services").stdout)
    face.ssh(manager, "docker", "service", "rm", "refused")

    face.file.write_text(WITH_LOGIN)
    assert face.up()["healthy"]
    assert request(FIRST_WORKER, IMPORTED_PORT) == "imported"
    assert face.plan()["changes"] == []


def add_worker(face):
    """It joins with the rotated token, pulls the image, and reaches the first worker over the stack's network."""
    face.insist("scale", "web=2", "--yes")

    assert eventually("the new worker responds", lambda: request(SECOND_WORKER, PULLED_PORT)) == "pulled"
    worker = find_host(SECOND_WORKER)
    container = overlay.on(worker, "docker", "ps", "--quiet")
    fetch = ("docker", "exec", container, "/bin/busybox", "wget", "-qO-", "http://imported/hostname")
    assert eventually("the other task responds", lambda: overlay.on(worker, *fetch)) == "imported"


def replace_leader(face):
    leader = face.leader()
    instance = find_host(leader).instance

    face.insist("replace", leader, "--yes", later=GUARDED)

    managers = {node["instance"] for node in by_role(face.healthy(), "manager")}
    assert len(managers - {instance}) == len(managers) == 3


def find_host(hostname):
    return next(host for host in overlay.hosts(CLUSTER) if host.hostname == hostname)


def request(hostname, port):
    """The hostname of the container that serves this port of a host; "" if the port is closed."""
    with closing(http.client.HTTPConnection(find_host(hostname).address, port, timeout=10)) as connection:
        try:
            connection.request("GET", "/hostname")
        except ConnectionRefusedError:
            return ""
        return connection.getresponse().read().decode().strip()
