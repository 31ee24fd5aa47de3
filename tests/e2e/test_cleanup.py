"""A worker's disk does not fill up with old images, with both image stores."""

from __future__ import annotations

import base64
import json
import time
from pathlib import Path

import pytest

from tests.e2e import images, overlay
from tests.e2e.face import Face, eventually

pytestmark = [pytest.mark.lab, pytest.mark.slow]

CLUSTER = "tidy"
MANAGER = f"{CLUSTER}-managers-a-1"
WORKER = f"{CLUSTER}-app-1"
REGISTRY = f"{MANAGER}:5000"
PRIVATE = f"{MANAGER}:5001"
INVENTORY = """\
version: 2
cluster: {cluster}
provider: local
image: {image}
docker:
  daemon:
    features: {{containerd-snapshotter: {containerd}}}
    insecure-registries: ["{manager}:5000", "{manager}:5001"]
managers: {{count: 1}}
pools:
  app: {{count: 1, disk: {{size: 8GiB}}}}
"""
MEBIBYTES_PER_PERCENT = 78  # of the worker's disk
OVERLAY2 = ("debian-13", "false")
CONTAINERD = ("debian-13", "true")
NEWEST = ("debian-sid", "true")
# 100 deployments take almost half an hour on slow cores, beside other tests.
LONG_RUN = [pytest.mark.prerelease, pytest.mark.timeout(3600)]


class Shop:
    """A cluster with a registry on its manager."""

    def __init__(self, face, folder):
        self.face = face
        self.hosts = {host.hostname: host for host in overlay.hosts(CLUSTER)}
        base = base64.b64encode(overlay.image_tar(folder)).decode()
        self.manager("mkdir /srv/registry && base64 -d >/srv/registry/base.tar", stdin=base)
        program = Path(__file__).with_name("registry.py").read_text()
        self.manager("cat >/srv/registry.py && systemd-run python3 /srv/registry.py /srv/registry", stdin=program)
        auth = base64.b64encode(":".join(images.LOGIN).encode()).decode()
        self.manager(
            "mkdir -p ~/.docker && cat >~/.docker/config.json", stdin=json.dumps({"auths": {PRIVATE: {"auth": auth}}})
        )
        eventually("the registry responds", lambda: self.manager("curl -sI localhost:5000/v2/"))

    def manager(self, script, stdin=""):
        return overlay.on(self.hosts[MANAGER], "sh", "-c", script, stdin=stdin, timeout=180)

    def worker(self, script):
        return overlay.on(self.hosts[WORKER], "sh", "-c", script, timeout=180)

    def deploy(self, service, image, options=""):
        """Return when a task runs the image, which must be the first attempt."""
        image = f"{PRIVATE if image.startswith('private') else REGISTRY}/{image}"
        before = set(self.tasks(service))
        shared = f"--detach --with-registry-auth {options}"
        if before:  # Docker refuses an update if swarm records the end of the previous one at that moment
            update = f"docker service update {shared} --image {image} {service}"
            eventually("swarm accepts the update", lambda: self.manager(update))
        else:
            shared += " --constraint node.role==worker --stop-grace-period 0s --restart-delay 1s"
            self.manager(f"docker service create {shared} --name {service} {image} /bin/busybox sleep 9999")

        def find_new():
            new = [state for task, state in self.tasks(service).items() if task not in before]
            return new if any(state.startswith(("Running", "Rejected", "Failed")) for state in new) else None

        states = [state.split()[0] for state in eventually(f"{image} runs", find_new)]
        assert states == ["Running"], self.explain(service)

    def explain(self, service):
        """The errors of the tasks, and what the worker did before them."""
        log = "df -h /var/lib/docker; journalctl -u bootstrap-agent -u docker -o short-precise -n 40"
        return f"{self.manager(f'docker service ps --no-trunc {service}')}\n{self.worker(log)}"

    def tasks(self, service):
        listed = self.manager(f"docker service ps --format '{{{{.ID}}}} {{{{.CurrentState}}}}' {service} || true")
        return dict(line.split(" ", 1) for line in listed.splitlines())

    def image_of(self, service):
        return self.worker(f"docker inspect -f '{{{{.Image}}}}' $(docker ps -q -f name=^{service}[.])")

    def images(self):
        return set(self.worker("docker images -aq --no-trunc").split())

    def percent(self):
        size, free = map(int, self.worker("df --output=size,avail /var/lib/docker | tail -1").split())
        return 100 * (size - free) / size

    def fill(self, percent):
        self.worker("rm -f /var/lib/docker/filler")
        self.worker(f"fallocate -l {int((percent - self.percent()) * MEBIBYTES_PER_PERCENT)}M /var/lib/docker/filler")

    def pulls(self):
        return self.manager("cat /srv/registry/pulls").split()


@pytest.fixture
def shop(request, tmp_path):
    image, containerd = request.param
    face = Face(tmp_path / "cluster.yml")
    face.file.write_text(INVENTORY.format(cluster=CLUSTER, image=image, containerd=containerd, manager=MANAGER))
    try:
        face.up()
        yield Shop(face, tmp_path)
    finally:
        face.run("down", str(face.file), "--yes", code=None)


@pytest.mark.parametrize(
    ("shop", "count", "mebibytes", "filled"),
    [
        pytest.param(OVERLAY2, 18, 200, 60, id="short"),
        pytest.param(NEWEST, 18, 500, 0, id="short-newest"),
        pytest.param(OVERLAY2, 100, 200, 0, marks=LONG_RUN, id="overlay2"),
        pytest.param(NEWEST, 100, 200, 0, marks=LONG_RUN, id="newest"),
    ],
    indirect=["shop"],
)
def test_all_deployments_succeed_and_the_previous_version_needs_no_pull(shop, count, mebibytes, filled):
    """The images need more than the free space. A file takes `filled` percent, because large images cost much time."""
    if filled:
        shop.fill(filled)
    for image in ("shop:1001-10", "shop:1002-10"):
        shop.deploy("rare", image)
    assert shop.percent() + count * mebibytes / MEBIBYTES_PER_PERCENT > 100
    fullest = 0
    begun = time.monotonic()

    for version in range(count):
        shop.deploy("web", f"shop:{version}-{mebibytes}")
        fullest = max(fullest, shop.percent())
    print(f"{count} deployments in {time.monotonic() - begun:.0f} s, at most {fullest:.0f} % of the disk")  # noqa: T201
    pulls = shop.pulls()
    shop.deploy("web", f"shop:{count - 2}-{mebibytes}")
    shop.deploy("rare", "shop:1001-10")

    assert shop.pulls() == pulls
    assert len(pulls) == count + 2
    assert shop.face.healthy()


@pytest.mark.parametrize("shop", [CONTAINERD, OVERLAY2], ids=["containerd", "overlay2"], indirect=True)
def test_of_the_copied_images_only_those_before_the_previous_one_are_removed(shop):
    """The fourth one is about to be deployed."""
    name = "localhost:1/bootstrap/shop-web"
    base = shop.manager("base64 /srv/registry/base.tar")
    overlay.on(shop.hosts[WORKER], "sh", "-c", "base64 -d >/root/base.tar", stdin=base)
    shop.worker(f'for n in 1 2 3 4; do docker import -c "ENV N=$n" /root/base.tar {name}:$n; sleep 1; done')
    deploy = {"endpoint_mode": "dnsrr", "placement": {"constraints": ["node.role == worker"]}}
    web = {"command": ["/bin/busybox", "sleep", "9999"], "stop_grace_period": "0s", "deploy": deploy}
    for tag in (1, 2, 3):
        stack = json.dumps({"services": {"web": {**web, "image": f"{name}:{tag}"}}})
        shop.manager(
            "docker stack deploy --detach=false -c - shop || ! docker stack ps --no-trunc shop >&2", stdin=stack
        )

    def list_tags():
        return sorted(shop.worker(f"docker images --format '{{{{.Tag}}}}' {name}").split())

    shop.fill(92)

    eventually("the first one is removed", lambda: "1" not in list_tags(), 180)
    eventually("the cleanup has given up", lambda: "disk_filling" in json.dumps(shop.face.status()), 180)
    assert list_tags() == ["2", "3", "4"]


@pytest.mark.parametrize(
    "shop",
    [CONTAINERD, OVERLAY2, pytest.param(NEWEST, marks=pytest.mark.prerelease)],
    ids=["containerd", "overlay2", "newest"],
    indirect=True,
)
def test_a_disk_that_stays_full_loses_only_what_tasks_can_pull_again(shop):
    face = shop.face
    inventory = shop.face.file.read_text()
    engine = shop.worker("cat /run/docker.pid")
    face.file.write_text(inventory + "cleanup: false\n")
    assert {change["disruption"] for change in face.plan()["changes"]} == {"none"}
    face.up()
    disposable = leave_images_of_tasks(shop)
    leave_other_things(shop)
    before = shop.images()
    volumes = shop.worker("docker volume ls -q")
    shop.worker("systemctl restart bootstrap-agent")
    shop.fill(85)
    note = eventually("a note", lambda: [note for note in face.status()["notes"] if note["code"] == "disk_filling"])[0]
    assert "GiB files outside of Docker" in note["message"]
    assert shop.images() == before

    face.file.write_text(inventory)
    face.up()

    def is_clean():
        assert shop.images() == before - disposable, shop.worker("journalctl -u bootstrap-agent -o cat -n 30")
        return True

    eventually("the cleanup", is_clean, 60)
    assert shop.worker("docker volume ls -q") == volumes
    assert shop.worker("docker ps -aq -f name=plain")
    assert shop.worker("cat /run/docker.pid") == engine
    assert (face.plan()["changes"], face.plan()["outdated"], face.healthy()["healthy"]) == ([], [], True)
    assert (
        json.loads(shop.worker("docker inspect -f '{{json .HostConfig.LogConfig.Config}}' plain"))["max-size"] == "20m"
    )
    shop.deploy("web", "shop:1-5")


def leave_images_of_tasks(shop):
    """Return the IDs of those that may be removed."""
    disposable = set()
    for image in ("shop:1-5", "multi:2-5", "private:3-5"):
        shop.deploy("web", image)
        disposable.add(shop.image_of("web"))
    for image in ("shop:4-5", "other:4-5", "multi:5-5"):  # the first two are one image
        shop.deploy("tagged", image, "--no-resolve-image")
        disposable.add(shop.image_of("tagged"))
    shop.deploy("tagged", "shop:6-5")
    shop.manager("touch /srv/registry/gone-6")
    shop.deploy("tagged", "shop:7-5")
    shop.worker(f"docker tag {shop.image_of('tagged')} mine:1")
    shop.deploy("tagged", "shop:8-5")
    shop.worker(f"docker run --name plain {shop.image_of('tagged')} /bin/busybox true")
    shop.deploy("data", "shop:9-5", "--mount type=volume,target=/anonymous --mount source=named,target=/named")
    for service in ("web", "tagged", "data"):
        shop.deploy(service, "shop:10-5")
    return disposable


def leave_other_things(shop):
    """Images that a user has pulled, and one that a task has used but that was never in a registry."""
    shop.worker(f"docker pull {REGISTRY}/shop:11-5")
    digest = shop.manager("curl -sI localhost:5000/v2/shop/manifests/12-5 | grep -io 'sha256:[0-9a-f]*'")
    shop.worker(f"docker pull {REGISTRY}/shop@{digest}")
    shop.worker(f"docker export plain | docker import - {PRIVATE}/private:13-5")
    shop.manager("touch /srv/registry/gone-13")
    shop.deploy("web", "private:13-5", "--no-resolve-image")
    shop.deploy("web", "shop:9-5")  # so that it is not one of the two newest
    shop.deploy("web", "shop:10-5")
