"""`make demo`, as a user with real-looking credentials runs it."""

import json
import os
import pty
import re
import select
import socket
import subprocess
import sys
import time

import pytest

from bootstrap import inventory
from tests.demo import rehearsal
from tests.demo.sandbox import Sandbox, build_environment
from tests.support.pages import LEFT_OUT, ROOT, blocks

pytestmark = pytest.mark.process
DEMO = [sys.executable, "-m", "tests.demo"]
MINE = """\
version: 2
cluster: mine
provider: aws
protect: true
aws:
  region: ${AWS_REGION}
  profile: company
  account: "111122223333"
  kms_key: alias/mine
  access: ssh
  network:
    vpc: vpc-0abc
    subnets: {a: subnet-01, b: subnet-02, c: subnet-03}
    public_subnets: {a: subnet-04, b: subnet-05, c: subnet-06}
os: {authorized_keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAICpdMq6DDvxYVRohfsOV4wKJKkrqy6yc1Ycmjq8FAmUm]}
managers: {count: 3}
pools:
  web: {count: 2, open: [{port: 22, from: [10.0.0.0/8]}, {port: 81, from: [sg-01]}]}
  db: {count: 1, data: {size: 100GiB}, identity: "arn:aws:iam::111122223333:role/db"}
stacks: {shop: {files: [missing.yml], env: {PASSWORD: "${PASSWORD}"}}}
https: {pool: web, load_balancer: true, sites: {shop.example.com: {service: "shop_web:80", certificate: a, key: b}}}
alerts: {to: {command: [touch, ran]}}
registries: {ghcr.io: {username: bot, password: {command: [touch, ran]}}}
backup: {to: "s3:s3.amazonaws.com/shop", password: {command: [touch, ran]}, data: {shop_db: {}}}
"""


@pytest.fixture
def outside():
    """A server that stands for everything that the demo must not reach."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"http://127.0.0.1:{server.getsockname()[1]}"
        assert not select.select([server], [], [], 0)[0]


@pytest.fixture
def env(tmp_path, outside):
    """A user whose every setting for a cloud leads outside. The demo must leave nothing in the home or in /tmp."""
    for name in ("home/.aws", "tmp"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "home/.aws/config").write_text(f"[profile company]\nendpoint_url = {outside}\n")
    endpoints = ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_EC2", "AWS_EC2_METADATA_SERVICE_ENDPOINT", "http_proxy"]
    endpoints += ["HTTPS_PROXY", "STORAGE_EMULATOR_HOST", "CLOUDSDK_API_ENDPOINT_OVERRIDES_COMPUTE"]
    yield {
        **dict.fromkeys(endpoints, outside),
        "PATH": os.environ["PATH"],
        "PYTHONPATH": str(ROOT),
        "HOME": str(tmp_path / "home"),
        "TMPDIR": str(tmp_path / "tmp"),
        "AWS_PROFILE": "company",
        "AWS_REGION": "us-west-2",
        "PASSWORD": "hunter2-hunter2",
        "NO_COLOR": "1",
    }
    assert [path.name for path in (tmp_path / "home").rglob("*")] == [".aws", "config"]
    assert list((tmp_path / "tmp").iterdir()) == []


def run(command, env, cwd=ROOT, code=0):
    done = subprocess.run(
        command,
        env=env,
        cwd=cwd,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    assert done.returncode == code, done.stdout
    return done.stdout


@pytest.mark.long
def test_the_demo_prints_what_the_readme_shows(env):
    (shown,) = (block.text for block in blocks(ROOT / "README.md", "text") if block.mark == "output: readme")

    printed = run(DEMO, env).splitlines()

    lines = iter(printed)  # so that the order counts
    assert [line for line in shown.splitlines() if LEFT_OUT not in line and line not in lines] == []
    assert "AWS is simulated" in printed[0]
    assert printed[:3] == printed[-3:]
    assert "prod: 34 resources deleted in AWS account 123456789012, region eu-central-1" in printed


@pytest.mark.slow
def test_the_demo_runs_on_gcp(env):
    printed = run([*DEMO, "--provider", "gcp"], env)

    assert re.search(r"(?s)web: scaling to 3.*\nprod-pool-web-\w+: active", printed)
    assert "prod: healthy: 3 managers, can lose 1; 3 workers" in printed
    assert "resources deleted in GCP project demo-project" in printed


@pytest.mark.slow
def test_a_shell_rehearses_the_users_inventory_without_what_is_real(env, tmp_path, outside):
    project = tmp_path / "project"
    project.mkdir()
    (project / "mine.yml").write_text(MINE)
    (project / "hosts.yml").write_text(inventory.starter("ssh"))
    typed = [
        "env | grep -c -e company -e hunter2",
        f"export AWS_PROFILE=company AWS_ENDPOINT_URL={outside} HOME={env['HOME']} HISTFILE=",
        "bootstrap ssh x; bootstrap up hosts.yml --yes; bootstrap scale web=3 --write",
        "sed 's/count: 2/count: 3/' mine.yml >../more.yml; bootstrap plan ../more.yml",
        "bootstrap down --confirm mine; exit",
    ]

    printed = run_on_terminal([*DEMO, "--file", str(project / "mine.yml")], env, "\n".join([*typed, ""]))

    assert "mine: healthy: 3 managers, can lose 1; 3 workers" in printed
    assert "x load balancer" in printed
    assert "NAT" not in printed
    assert printed.count("aws.profile, alerts, registries, backup.to, backup.data, backup.password") == 2
    assert printed.count("stacks, https.sites with their certificates, aws.access") == 2
    assert "\n0\n" in printed.replace("\x1b[?2004l\r", "")
    assert "the demo leaves out `ssh`" in printed
    assert "the demo simulates only aws and gcp" in printed
    assert "the demo does not change your inventory" in printed
    assert "pools.web.max: 2 -> 3" in printed
    assert "resources deleted in AWS account 123456789012, region us-west-2" in printed
    assert sorted(path.name for path in project.iterdir()) == ["hosts.yml", "mine.yml"]
    assert (project / "mine.yml").read_text() == MINE


def run_on_terminal(command, env, typed):
    """The output. `typed` is entered at the first prompt of the demo's shell."""
    ours, theirs = pty.openpty()
    printed = b""
    deadline = time.monotonic() + 240
    with subprocess.Popen(command, env=env, stdin=theirs, stdout=theirs, stderr=theirs, start_new_session=True) as demo:
        while demo.poll() is None or select.select([ours], [], [], 0)[0]:
            if time.monotonic() > deadline:
                demo.terminate()
            if select.select([ours], [], [], 0.2)[0]:
                printed += os.read(ours, 65536)
            if typed and b"demo$ " in printed:
                os.write(ours, typed.encode())
                typed = ""
    os.close(ours)
    os.close(theirs)
    assert demo.returncode == 0, printed.decode()
    return printed.decode().replace("\r\n", "\n")


@pytest.mark.long
def test_a_command_can_connect_only_to_the_simulation(tmp_path, outside):
    """Even if its own variables name another endpoint for a service."""
    (tmp_path / "bin").mkdir()
    (tmp_path / "prod.yml").write_text(inventory.starter("aws"))
    cloud = {"AWS_ENDPOINT_URL": "http://127.0.0.1:1", "AWS_ENDPOINT_URL_STS": outside, "AWS_MAX_ATTEMPTS": "1"}
    env = build_environment(tmp_path, {**cloud, "AWS_ACCESS_KEY_ID": "testing", "AWS_SECRET_ACCESS_KEY": "testing"})
    Sandbox("aws", "eu-central-1", env, {}, []).install(tmp_path)

    assert "the account is unknown" in run(["bootstrap", "iam", "prod.yml"], env, tmp_path)


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        (["--file", "inventories/local.yml"], "only aws and gcp"),
        (["--file", "inventories/ssh-lab.yml"], "only aws and gcp"),
        (["--file", "inventories/aws-prod.yml", "--hosts", "real"], "runs only the example"),
        (["--provider", "azure"], "must be aws or gcp"),
    ],
)
def test_what_cannot_be_simulated_is_refused(env, arguments, problem):
    assert problem in run([*DEMO, *arguments], env, code=2)


def test_each_key_with_a_secret_is_left_out():
    """So a new key cannot make the demo run a command of the user, or read a secret."""
    schema = inventory.json_schema()

    def refers_to_secret(node):
        text = json.dumps(node)
        names = [name for name in schema["$defs"] if f'"#/$defs/{name}"' in text and name != "JsonValue"]
        return "SecretReference" in names or any(refers_to_secret(schema["$defs"][name]) for name in names)

    keys = {name for name, node in schema["properties"].items() if refers_to_secret(node)} - {"ssh", "backup"}
    backup = schema["$defs"]["BackupBlock"]["properties"]
    keys |= {f"backup.{name}" for name, node in backup.items() if refers_to_secret(node)}

    assert "alerts" in keys
    assert keys <= set(" ".join(rehearsal.LEFT_OUT.values()).split())


@pytest.mark.lab
@pytest.mark.slow
@pytest.mark.parametrize("provider", ["aws", "gcp"])
def test_real_hosts_boot_the_real_user_data(provider):
    printed = run(["make", "demo", "HOSTS=real", f"PROVIDER={provider}"], os.environ)

    assert "The machines are real" in printed
    assert "prod: healthy: 3 managers, can lose 1; 3 workers" in printed
    assert "resources deleted" in printed
