"""`up` builds images and copies them to hosts. The laptop's engine is a third host; the worker has containerd's store."""

import io
import subprocess
import tarfile

import pytest

from bootstrap.lab import state
from tests.e2e import overlay
from tests.e2e.backups.rig import install_from_conda
from tests.e2e.face import Face
from tests.e2e.ssh.bare import ROOT, Bare

pytestmark = [pytest.mark.lab, pytest.mark.slow, pytest.mark.timeout(900)]

CLUSTER = "building"
ARGUMENT = "${a} $${b} %{c}"  # buildx must not read it as a template
FILE = """\
version: 1
cluster: {cluster}
provider: ssh
docker: {{packages: image}}
ssh: {{user: root, key: id, known_hosts: known_hosts}}
managers: {{hosts: [{m1}], availability: active}}
pools: {{app: {{hosts: [{w1}], docker: {{daemon: {{features: {{containerd-snapshotter: true}}}}}}}}}}
stacks: {{shop: {{files: [compose.yml], compose: true}}}}
"""
PUSHING = """\
version: 1
cluster: {cluster}
provider: ssh
docker: {{packages: image}}
ssh: {{user: root, key: id, known_hosts: known_hosts}}
managers: {{hosts: [{m1}]}}
stacks: {{shop: {{files: [compose.yml], compose: true, registry: "localhost:5000/acme"}}}}
"""
COMPOSE = """\
services:
  web:
    build: {context: app, args: [WORD], secrets: [token]}
    command: [sh, -c, "trap 'sleep 1; exit' TERM; httpd -f -p 80 -h /www & wait"]
    healthcheck: {test: [CMD, wget, -qO-, "http://127.0.0.1/page"], interval: 1s}
    deploy: {endpoint_mode: dnsrr, update_config: {order: start-first, monitor: 1s}}
  client:
    build: {context: app, target: base}
    command: [sh, -c, "while sleep 0.1; do wget -qO- http://web/page || echo failed; done"]
    deploy: {endpoint_mode: dnsrr, placement: {constraints: [node.role == manager]}}
secrets: {token: {environment: TOKEN}}
"""
DOCKERFILE = """\
FROM scratch AS base
COPY bin/busybox /bin/busybox
RUN ["/bin/busybox", "--install", "-s", "/bin"]
FROM base
ARG WORD
RUN --mount=type=secret,id=token test -s /run/secrets/token && echo "$WORD" >/word
COPY page /www/page
RUN ! grep broken /www/page
"""


def write_application(folder):
    with tarfile.open(fileobj=io.BytesIO(overlay.image_tar(folder))) as tar:
        tar.extractall(folder / "app", filter="data")
    (folder / "app/Dockerfile").write_text(DOCKERFILE)
    (folder / "compose.yml").write_text(COMPOSE)


def start_registry(folder, host):
    subprocess.run(["apt-get", "download", "-q", "docker-registry"], cwd=folder, check=True, capture_output=True)
    root = f"/proc/{state.init_pid(host)}/root"
    subprocess.run(["dpkg-deb", "-x", next(folder.glob("docker-registry_*.deb")), f"{root}/opt/registry"], check=True)
    settings = "{version: 0.1, storage: {filesystem: {rootdirectory: /opt/images}}, http: {addr: 'localhost:5000'}}"
    overlay.on(host, "tee", "/opt/registry.yml", stdin=settings)
    overlay.on(host, "systemd-run", "/opt/registry/usr/bin/docker-registry", "serve", "/opt/registry.yml")


def write_project(folder, hosts):
    write_application(folder)
    (folder / "known_hosts").write_text(hosts.known_hosts())
    (folder / "cluster.yml").write_text(FILE.format(cluster=CLUSTER, m1=hosts.entry("m1"), w1=hosts.entry("w1")))


def prepare_laptop(folder, laptop):
    """Returns the variables for Docker's client."""
    plugins = folder / "docker/cli-plugins"
    plugins.mkdir(parents=True)
    (plugins / "docker-buildx").symlink_to(install_from_conda(folder, "buildx", "docker-buildx") / "bin/docker-buildx")
    overlay.on(laptop, "systemctl", "start", "docker")
    socket = f"unix:///proc/{state.init_pid(laptop)}/root/run/docker.sock"
    return {"DOCKER_HOST": socket, "DOCKER_CONFIG": str(plugins.parent)}


def list_copies(host):
    return set(overlay.on(host, "docker", "images", "--format", "{{.Repository}}:{{.Tag}}").split())


def test_releases_and_replace_lose_no_request(tmp_path):
    hosts = Bare(CLUSTER, tmp_path, dict.fromkeys(("m1", "w1", "laptop"), ROOT))
    try:
        manager, worker, laptop = hosts.by_name.values()
        write_project(tmp_path, hosts)
        variables = {**prepare_laptop(tmp_path, laptop), "WORD": ARGUMENT, "TOKEN": "canary-of-a-build"}
        face = Face(tmp_path / "cluster.yml", env=variables)

        def release(page, *options, code=0):
            (tmp_path / "app/page").write_text(f"{page}\n")
            return face.run("up", str(face.file), "--yes", *options, code=code).stderr

        def answers():
            client = overlay.on(manager, "docker", "ps", "-q", "--filter", "name=shop_client")
            lines = overlay.on(manager, "docker", "logs", client).split()
            return lines[lines.index("one") :]

        assert "no image was built yet" in release("one", "--no-build", code=1)
        assert "digest" not in release("one")
        first = next(image for image in list_copies(manager) if "shop-web" in image)
        assert overlay.on(manager, "docker", "run", "--rm", "--network=none", first, "cat", "/word") == ARGUMENT
        assert "no changes" in release("one")

        release("two")
        assert answers()[-1] == "two"
        assert "grep broken" in release("broken", code=1)
        assert "no changes" in release("broken", "--no-build")
        plan = face.plan()
        assert plan["changes"] == []
        assert "build" in {note["code"] for note in plan["notes"]}

        release("one")
        assert answers()[-1] == "one"
        assert len(list_copies(manager)) == 3

        face.json("drain", "w1")
        overlay.on(worker, "docker", "system", "prune", "--all", "--force")
        face.json("replace", "w1", "--yes")
        assert list_copies(worker) == list_copies(manager)
        assert set(answers()) == {"one", "two"}
        assert "canary-of-a-build" not in "".join(face.printed)
    finally:
        hosts.down()


def test_an_image_is_pushed_and_deployed_by_digest(tmp_path):
    hosts = Bare(f"{CLUSTER}-pushed", tmp_path, {"m1": ROOT})
    try:
        host = hosts.by_name["m1"]  # it is also the laptop, and has the registry
        start_registry(tmp_path, host)
        write_application(tmp_path)
        (tmp_path / "app/page").write_text("one")
        (tmp_path / "known_hosts").write_text(hosts.known_hosts())
        face = Face(tmp_path / "cluster.yml", env={**prepare_laptop(tmp_path, host), "TOKEN": "canary-of-a-build"})
        face.file.write_text(PUSHING.format(cluster=hosts.cluster, m1=hosts.entry("m1")))

        face.up()

        images = overlay.on(host, "docker", "service", "inspect", "-f", "{{json .Spec}}", "shop_web")
        assert '"Image":"localhost:5000/acme/shop-web@sha256:' in images
        assert "no changes" in face.run("up", str(face.file), "--yes").stderr
    finally:
        hosts.down()


def test_a_new_local_machine_gets_the_images_from_another_node(tmp_path):
    hosts, face = Bare(f"{CLUSTER}-laptop", tmp_path, {"laptop": ROOT}), Face(tmp_path / "cluster.yml")
    name, stacks = f"{CLUSTER}-local", "stacks: {shop: {files: [compose.yml], compose: true}}"
    try:
        write_application(tmp_path)
        (tmp_path / "app/page").write_text("one")
        face.file.write_text(
            f"version: 1\ncluster: {name}\nprovider: local\nmanagers: {{count: 1}}\npools: {{app: {{count: 0}}}}\n{stacks}\n"
        )
        variables = {**prepare_laptop(tmp_path, hosts.by_name["laptop"]), "TOKEN": "canary-of-a-build"}
        face.run("up", str(face.file), "--yes", env=variables)

        face.json("scale", "app=1", "--write", "--yes")

        assert [len(list_copies(host)) for host in overlay.hosts(name)] == [2, 2]
    finally:
        hosts.down()
        face.run("down", str(face.file), "--yes", "--purge")
