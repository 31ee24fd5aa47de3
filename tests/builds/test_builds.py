"""`up` builds for the nodes' architecture. A script imitates Docker's client; e2e/ssh/test_builds.py has the real one."""

import json
import os
import re
import sys
from unittest.mock import patch

import pytest

from bootstrap import inventory
from bootstrap.apps.data.survey import DataSurvey
from bootstrap.apps.stacks.digests import stack_hash
from bootstrap.clouds.aws import Aws
from bootstrap.core.operations.builds import build_images
from bootstrap.core.operations.pushes import push_images
from bootstrap.core.plan.image_volumes import PathFinder
from bootstrap.core.session import Session, open_session
from bootstrap.errors import BootstrapError
from bootstrap.lab import preflight
from bootstrap.model.resource import Plan
from bootstrap.providers.aws.provider import AwsProvider
from tests.providers.gcp.runs import Project
from tests.simulators.aws.overlay import Cloud, install
from tests.simulators.gcp.project import FakeGcp

pytestmark = pytest.mark.process

# It keeps its images and its pushed targets in a file. An image has one layer: the file `source` of its context.
DOCKER = """
import io, json, pathlib, sys, tarfile, time
file, words = pathlib.Path(sys.argv[0]).with_name("engine.json"), sys.argv[1:]
state = json.loads(file.read_text())
images = state["images"]
if words[0] == "buildx" and not state["has_plugin"] or words != ["buildx", "version"] and not state["is_running"]:
    sys.exit("no")
if words[:2] == ["buildx", "bake"]:
    assert not pathlib.Path(".env").exists()  # buildx 0.13 to 0.25 parse it
    digests = {}
    for name, target in json.load(sys.stdin)["target"].items():
        if (source := pathlib.Path(target["context"], "source").read_text()) == "broken":
            sys.exit("ERROR: line 3 is broken")
        digests[name] = {"containerimage.digest": f"sha256:{source}"}
        if "--push" in words:
            state["pushed"].append(target)
        else:
            images[target["tags"][0]] = {"Id": time.time(), "Architecture": "amd64", "RootFS": {"Layers": [source]}, **target}
            if source.startswith("VOLUME "):
                images[target["tags"][0]]["Config"] = {"Volumes": {source.split()[1]: {}}}
    pathlib.Path(words[words.index("--metadata-file") + 1]).write_text(json.dumps(digests))
elif words[:2] == ["image", "inspect"]:
    print(json.dumps([images[name] for name in words[2:]]))
elif words[:2] == ["image", "rm"]:
    state["images"] = {name: image for name, image in images.items() if name not in words}
elif words[0] == "push":
    state["pushed"].append({**images[words[1]], "tags": words[1:]})
    print("digest: sha256:" + images[words[1]]["RootFS"]["Layers"][0])
elif words[0] == "save":
    content = images[words[1]]["RootFS"]["Layers"][0].encode()
    for member in map(tarfile.TarInfo, ("source", "layer")):
        member.size = len(content)
        with tarfile.open(fileobj=(archive := io.BytesIO()), mode="w") as tar:
            tar.addfile(member, io.BytesIO(content))
        content = archive.getvalue()
    sys.stdout.buffer.write(content)
elif words[0] == "tag":
    images[words[2]] = images[words[1]]
file.write_text(json.dumps(state))
"""
HEAD = "version: 2\ncluster: prod\nstacks: {shop: {files: [compose.yml], compose: true%s}}\n"
LOCAL = HEAD % "" + "provider: local\nmanagers: {count: 1}\n"
PUSHING = HEAD % ", registry: ghcr.io/acme"
LOCAL_PUSHING = PUSHING + "provider: local\nmanagers: {count: 1}\n"


class Laptop:
    def __init__(self, folder):
        self.folder = folder
        self.file = folder / "prod.yml"
        (folder / "docker").write_text(f"#!{sys.executable} -IS\n{DOCKER}")
        (folder / "docker").chmod(0o755)
        (folder / "compose.yml").write_text("services: {web: {build: .}, worker: {build: .}}")
        self.reset()

    def reset(self, **changes):
        state = {"images": {}, "pushed": [], "has_plugin": True, "is_running": True, **changes}
        (self.folder / "engine.json").write_text(json.dumps(state))

    def read(self, key):
        return json.loads((self.folder / "engine.json").read_text())[key]

    def build(self, source, text=LOCAL, open_provider=None, later_source=None, only=""):
        (self.folder / "source").write_text(source)
        self.file.write_text(text)
        if open_provider:
            session = Session(cluster := inventory.load(self.file), open_provider(cluster))
        else:
            session = open_session(self.file, say=print, only=only)
        session = build_images(session, print)
        assert self.read("pushed") == []
        self.session = session
        (self.folder / "source").write_text(later_source or source)
        return push_images(session, Plan("prod"), print)[0].cluster.stacks[0].built


@pytest.fixture
def laptop(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("BOOTSTRAP_LOCAL_DIR", str(tmp_path / "clusters"))
    monkeypatch.setattr(preflight, "check_root", lambda: None)
    monkeypatch.chdir(tmp_path)
    (tmp_path / ".env").touch()
    return Laptop(tmp_path)


@pytest.mark.linux
def test_the_tag_of_a_copied_image_follows_its_content(laptop):
    first, second, again = map(laptop.build, ("one", "two", "one"))

    assert first["web"] == first["worker"] == again["web"] != second["web"]
    assert laptop.read("images").keys() == {first["web"], second["web"]}


@pytest.mark.linux
def test_a_built_image_gives_its_services_their_volumes_without_any_node(laptop):
    built = laptop.build("VOLUME /files")
    cluster = laptop.session.cluster
    finder = PathFinder(DataSurvey.of(cluster, None, None, None, ()), print, pulls=False)

    stack = finder.add_volumes(cluster.stacks[0], {}, {}, cluster.stacks[0].keeping)

    assert stack.mounts["worker"] == {"shop_anonymous.worker.files": "/files"}
    assert (stack.built, stack.texts[0].count(built["web"])) == (built, 2)
    assert stack_hash(stack) == stack_hash(cluster.stacks[0])


@pytest.mark.linux
@pytest.mark.parametrize(
    ("state", "code", "words"),
    [
        ({}, "build_failed", "line 3 is broken"),
        ({"has_plugin": False}, "no_builder", "buildx plugin is not installed"),
        ({"is_running": False}, "no_builder", "engine does not respond"),
    ],
)
def test_a_failure_names_its_cause(laptop, state, code, words):
    laptop.reset(**state)

    with pytest.raises(BootstrapError, match=words) as raised:
        laptop.build("broken")

    assert raised.value.code == code
    assert "--no-build" in raised.value.fix


@pytest.mark.linux
def test_an_image_with_the_env_file_is_refused(laptop):
    (laptop.folder / ".env").write_text("KEY=value")

    with pytest.raises(BootstrapError, match=r"contains the env file \.env as /source"):
        laptop.build("KEY=value", LOCAL_PUSHING)

    assert laptop.read("pushed") == []


@pytest.mark.linux
@pytest.mark.parametrize("file", ["compose.yml", "absent.yml"])
def test_one_stack_does_not_push_the_env_file_of_another(laptop, file):
    (laptop.folder / ".env.live").write_text("KEY=value")
    other = f"stacks: {{live: {{files: [{file}], compose: true, env_file: .env.live}}, "
    text = LOCAL_PUSHING.replace("stacks: {", other)

    with pytest.raises(BootstrapError, match=r"contains the env file \.env\.live"):
        laptop.build("KEY=value", text, only="shop")


@pytest.mark.linux
def test_a_file_that_changes_after_the_plan_is_not_pushed(laptop):
    assert laptop.build("one", LOCAL_PUSHING, later_source="two")["web"].endswith("@sha256:one")

    laptop.reset()
    (laptop.folder / "compose.yml").write_text("services: {web: {build: {context: ., cache_to: [type=gha]}}}")
    with pytest.raises(BootstrapError, match="has changed since the plan"):
        laptop.build("one", LOCAL_PUSHING, later_source="two")
    assert laptop.read("pushed") == []
    assert not any("type=gha" in image["cache-to"] for image in laptop.read("images").values())


def test_on_aws_the_image_is_for_the_pools_that_accept_tasks(laptop):
    text = (
        "provider: aws\naws: {region: eu-central-1}\nmanagers: {count: 3}\npools: {a: {count: 1, machine: t4g.small}}"
    )
    with install(Cloud()):
        built = laptop.build("one", PUSHING + text, lambda cluster: AwsProvider(cluster, print, Aws("eu-central-1")))

    (target,) = laptop.read("pushed")
    assert built["worker"] == "ghcr.io/acme/shop-web@sha256:one"
    assert target["platforms"] == ["linux/arm64"]
    assert re.fullmatch(r"ghcr.io/acme/shop-web:prod-\d{8}-\d{6}", *target["tags"])


def test_on_gcp_mixed_pools_get_an_image_for_both(laptop):
    text = "provider: gcp\ngcp: {project: demo-project, region: europe-west3}\nmanagers: {count: 3}\n"
    pools = "pools: {a: {count: 1, machine: t2a-standard-1}, b: {count: 1, machine: e2-small}}"
    with FakeGcp() as gcp, patch.dict(os.environ, gcp.env):
        laptop.build("one", PUSHING + text + pools, Project(gcp).open)

    assert laptop.read("pushed")[0]["platforms"] == ["linux/amd64", "linux/arm64"]
