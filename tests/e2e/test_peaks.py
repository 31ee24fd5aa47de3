"""A pool with `spare` on real engines."""

import json
import re
import time

import pytest

from bootstrap.lab import power
from tests.e2e import overlay, peaks
from tests.e2e.face import Face, eventually
from tests.e2e.https.rig import AWAIT_IMAGE, build_image, importing
from tests.e2e.manual import quick_start, typed
from tests.lab.live import output_of

pytestmark = [pytest.mark.lab, pytest.mark.slow]

LIMIT = 600.0  # seconds
VISIT = """\
address=$(bootstrap status -o json | jq -r '.https.addresses[0]')
bootstrap status -o json | jq -r .https.root_certificate >root.pem
curl -sSf --rate 5/s --cacert root.pem --connect-to "::$address:" --noproxy shop.test "https://shop.test/?[1-4000]" >answers 2>&1 &
trap "kill $!" EXIT
"""


def list_nodes(manager):
    """Return the node of each running task."""
    listed = output_of(
        manager, "docker service ps -f desired-state=running --format '{{.CurrentState}} {{.Node}}' shop_web"
    )
    return [line.split()[-1] for line in listed.splitlines() if line.startswith("Running")]


def test_the_peak_of_the_guide_a_roll_and_a_failed_worker_wait_for_no_boot(tmp_path):
    create, peak, _ = quick_start("spare")
    (tmp_path / "image.sh").write_text(AWAIT_IMAGE)
    create = create.replace("provider: local", "provider: local\nhooks: {pre_join: [image.sh]}")
    create = create.replace("stacks:", 'https: {pool: managers, sites: {shop.test: "shop_web:8080"}}\nstacks:')
    face = Face(tmp_path / "peak.yml")
    env = {"BOOTSTRAP_FILE": str(face.file)}
    try:
        with importing("peak", build_image(tmp_path)):
            typed(f"cd {tmp_path}\n{create}", {}, local=True)
            (manager,) = peaks.list_workers("peak", "managers")
            before = {host.hostname for host in peaks.list_workers("peak", "web")}
            printed = typed(f"cd {tmp_path}\n{VISIT}{peak}", env, local=True)
            assert (len(before), len(list_nodes(manager)), set(list_nodes(manager))) == (2, 6, before), printed
            assert re.search(r"scale web=3 .*`autoscale.spare`", " ".join(printed.split()))
            assert set((tmp_path / "answers").read_text().split()) == {"Hello"}

            (tmp_path / "image.sh").write_text(f"{AWAIT_IMAGE}# outdates the machines\n")
            old = {host.instance for host in peaks.list_workers("peak", "web")}
            typed(f"cd {tmp_path}\n{VISIT}bootstrap roll --pool web --yes\n", env, local=True, timeout=1500)
            assert old.isdisjoint(host.instance for host in peaks.list_workers("peak", "web"))
            assert set((tmp_path / "answers").read_text().split()) == {"Hello"}

            face.healthy(LIMIT)
            workers = {host.hostname: host for host in peaks.list_workers("peak", "web")}
            victim = workers.pop(list_nodes(manager)[0])
            power.kill(victim)
            eventually("the tasks run again", lambda: sum(map(workers.__contains__, list_nodes(manager))) == 6, LIMIT)
    finally:
        face.run("down", str(face.file), "--yes", code=None)


def test_a_new_worker_pulls_the_images_of_its_pool_until_the_registry_limits_it(tmp_path):
    """The image with the most tasks comes first. The new worker's registry answers 429 for the second one."""
    face = Face(tmp_path / "cluster.yml")
    hook = tmp_path / "registry.sh"
    hook.write_text(peaks.write_registry_hook("1-1", "2-1", "3-1") + "hostname | grep -q 1$ || touch /root/limited-2\n")
    inventory = {
        "version": 2, "cluster": "ahead", "provider": "local", "local": {"memory": "512MiB"},
        "hooks": {"pre_join": ["registry.sh"]}, "managers": {"count": 1},
        "pools": {"web": {"min": 1, "max": 2, "autoscale": {"tasks": True}}},
    }  # fmt: skip
    face.file.write_text(json.dumps(inventory))
    try:
        face.up()
        (manager,) = peaks.list_workers("ahead", "managers")
        (first,) = peaks.list_workers("ahead", "web")
        for version, replicas in ((1, 3), (2, 2), (3, 1)):
            peaks.create_service(manager, f"s{version}", f"{version}-1", pool="web", replicas=replicas, memory="50M")
        inventory["pools"]["web"]["autoscale"]["spare"] = 1
        face.file.write_text(json.dumps(inventory))
        face.up()

        def find_pulled():
            time.sleep(3)
            return [host for host in peaks.list_workers("ahead", "web") if host != first and peaks.read_pull_log(host)]

        (new,) = eventually("a new worker has ended its pulls", find_pulled, LIMIT)
        pulled, stopped = peaks.read_pull_log(new)
        assert f"pulled {peaks.REGISTRY}/app:1-1@sha256:" in pulled
        assert f"leave out {peaks.REGISTRY}: " in stopped
        assert overlay.on(new, "cat", "/root/pulls").split() == ["1"]
        assert not overlay.on(new, "docker", "ps", "--all", "--quiet").strip()
    finally:
        face.run("down", str(face.file), "--yes", code=None)
