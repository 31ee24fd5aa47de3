"""What a person sees before the first bill, and on the way to `down`, on both simulated clouds without hosts."""

import json
import os
import re
import socket
import subprocess
import sys

import pytest

from tests.simulators.aws.hostless import hostless as hostless_aws
from tests.simulators.gcp.hostless import hostless as hostless_gcp
from tests.support.pages import ROOT
from tests.support.ssh_keys import write_login_key

pytestmark = [pytest.mark.process, pytest.mark.long]
PLACES = {"aws": {"region": "eu-central-1"}, "gcp": {"project": "demo-project", "region": "europe-west3"}}
LOCATIONS = {
    "aws": "AWS account 123456789012, region eu-central-1",
    "gcp": "GCP project demo-project, region europe-west3",
}
NO_CREDENTIALS = {"AWS_EC2_METADATA_DISABLED": "true", "AWS_ENDPOINT_URL": "http://127.0.0.1:1", "NO_GCE_CHECK": "true"}


class User:
    """A person with an inventory in an empty home."""

    def __init__(self, folder, provider, env, file="prod.yml"):
        self.file = file
        self.folder = folder
        self.provider = provider
        self.env = {"PATH": os.environ["PATH"], **env, "HOME": str(folder), "PYTHONPATH": str(ROOT)}
        self.inventory = {
            "version": 2,
            "cluster": "prod",
            "provider": provider,
            provider: dict(PLACES.get(provider, {})),
            "managers": {"count": 3},
            "pools": {"web": {"min": 2, "max": 20, "autoscale": {"tasks": True}}},
        }

    def run(self, verb, *argv, code=0):
        """The whole output. `stdout` has the data."""
        (self.folder / self.file).write_text(json.dumps(self.inventory))
        command = [sys.executable, "-m", "bootstrap", verb, self.file, *argv]
        done = subprocess.run(
            command,
            cwd=self.folder,
            env=self.env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == code, done.stderr
        self.stdout = done.stdout
        return done.stderr + done.stdout


@pytest.fixture(params=PLACES)
def user(request, tmp_path):
    write_login_key(tmp_path)
    with hostless_aws() if request.param == "aws" else hostless_gcp(tmp_path) as cloud:
        yield User(tmp_path, request.param, cloud.env)


@pytest.mark.slow
def test_a_search_in_vain_names_where_it_looked(user):
    commands = [
        (["status"], 0),
        (["down", "--yes"], 0),
        (["events"], 0),
        (["rotate-tokens"], 1),
        (["scale", "web=3"], 1),
    ]
    commands.append((["reconcile", "off"], 1))

    for argv, code in commands:
        assert LOCATIONS[user.provider] in user.run(*argv, code=code), argv


@pytest.mark.slow
def test_the_screens_of_a_running_cluster(user):
    location = f"prod: {LOCATIONS[user.provider]}\n"
    created = user.run("up", "--yes")
    assert created.startswith(location)
    assert re.search(r"\$ the cluster then costs \d+ to [\d,]+ USD a month", created)
    assert "join tokens: not rotated yet; next rotation 20" in created
    assert "`pause` means that they get no new tasks" in created
    assert user.run("plan") == f"{location}\nprod: no changes\n"

    user.inventory["tokens"] = {"rotate_every": "6h"}
    changed = user.run("plan")
    assert "tokens.rotate_every: 24h -> 6h" in changed
    assert "USD" not in changed
    user.run("plan", "-o", "json")
    assert json.loads(user.stdout)["changes"][0]["fields"] == [{"name": "rotate_every", "old": 86400, "new": 21600}]

    user.inventory["pools"]["web"] |= {"max": 30, "disk": {"size": "40GiB"}, "autoscale": {"tasks": True, "idle": "1h"}}
    changed = user.run("plan")
    assert "pools.web.max: 20 -> 30" in changed
    assert "pools.web.autoscale.idle: 10m -> 1h" in changed
    assert re.search(r"pools.web.disk: .* -> 40GiB", changed)
    assert re.search(r"web +2 to 30 .*\n +cost", changed)

    user.inventory["pools"]["web"] = {"count": 1}
    assert "  deletes 1 of the 2 running machines of web\n" in user.run("plan")

    user.run("rotate-tokens")
    assert re.search(r"join tokens: last rotated 20.* UTC; next rotation 20.* UTC", user.run("status"))
    deleted = user.run("down", "--yes", "-o", "json")
    machines = json.loads(user.stdout)["machines"]
    assert "deletes 5 running machines" in deleted
    assert {pool: len(names) for pool, names in machines.items()} == {"managers": 3, "web": 2}
    assert ", ".join(machines["web"]) in deleted


def test_iam_needs_no_credentials(tmp_path):
    user = User(tmp_path, "aws", NO_CREDENTIALS)

    assert "set `aws.account`" in user.run("iam", "-o", "json")
    placeholder = user.stdout
    user.inventory["aws"]["account"] = "111122223333"

    assert "warning" not in user.run("iam", "-o", "json")
    assert placeholder.replace("YOUR-ACCOUNT", "111122223333") == user.stdout
    assert "demo-project" in User(tmp_path, "gcp", NO_CREDENTIALS).run("iam")


@pytest.mark.parametrize("provider", ["aws", "gcp", "ssh"])
def test_render_contacts_nothing_if_the_version_is_set(tmp_path, provider):
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        env = {
            "AWS_ACCESS_KEY_ID": "testing",
            "AWS_SECRET_ACCESS_KEY": "testing",
            "CLOUDSDK_AUTH_DISABLE_CREDENTIALS": "true",
        }
        env |= dict.fromkeys(["AWS_ENDPOINT_URL", "STORAGE_EMULATOR_HOST"], f"http://127.0.0.1:{port}")
        user = User(tmp_path, provider, {**NO_CREDENTIALS, **env})
        user.inventory["docker"] = {"packages": "docker-ce", "version": "28.5.1"}
        if provider == "ssh":
            managers = {"hosts": [{"address": "localhost", "advertise": "192.0.2.11"}]}
            user.inventory |= {"ssh": {"port": port}, "managers": managers, "pools": {}}

        assert user.run("render") == user.stdout
        assert "28.5.1" in user.stdout
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()[0].close()
