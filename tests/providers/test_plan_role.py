"""`plan` with only the role of `iam --for plan`, on both simulated clouds without hosts, which enforce that role."""

import json
import re
import shlex
import urllib.error
import urllib.request
from contextlib import contextmanager
from copy import deepcopy
from types import SimpleNamespace
from urllib.parse import quote

import boto3
import botocore.session
import pytest
from botocore.exceptions import ClientError
from ruamel.yaml import YAML

from bootstrap.core.plan.review import _explain_no_quorum
from bootstrap.model.cluster import Role
from bootstrap.providers.base import Instance
from bootstrap.shared.protocol.control import FORMED, NO_CONTROL
from tests.fakes.clock import FakeClock
from tests.providers.aws.test_existing_account import create_existing
from tests.providers.test_first_contact import PLACES, User
from tests.providers.test_scheduled_jobs import log_in
from tests.simulators.aws.hostless import hostless as hostless_aws
from tests.simulators.aws.overlay import ONE_AT_A_TIME
from tests.simulators.aws.policies import Demand, allowed
from tests.simulators.gcp.hostless import hostless as hostless_gcp
from tests.simulators.gcp.roles import ROLES
from tests.support.pages import ROOT
from tests.support.ssh_keys import write_login_key

pytestmark = [pytest.mark.process, pytest.mark.long]
HTTPS = {"pool": "web", "load_balancer": True, "sites": {"a.example.com": {"redirect": "example.com"}}}
LARGER = {"aws": "m7i.large", "gcp": "e2-standard-2"}
REGISTRIES = {
    "aws": "123456789012.dkr.ecr.eu-central-1.amazonaws.com",
    "gcp": "europe-west3-docker.pkg.dev/demo-project/images",
}
# The calls with which `plan` finds out that it reaches no node.
ATTEMPTS = {
    "aws": {"ssm:SendCommand", "ec2:GetConsoleOutput"},
    "gcp": {"compute.instances.getGuestAttributes", "compute.instances.getSerialPortOutput"},
}
SECRET_OBJECTS = ("backup/1.tar.gz", "handed/manager/1", "handed/replies/1", "agent/1.sh", "managers/1.sh", "audit/1")


@contextmanager
def simulated(provider, folder):
    write_login_key(folder)
    with hostless_aws() if provider == "aws" else hostless_gcp(folder) as cloud:
        yield cloud


class Team:
    """A running cluster, its operator, and a job with the role. Both have the same inventory."""

    def __init__(self, provider, folder, cloud):
        self.provider = provider
        self.cloud = cloud
        self.operator = User(folder, provider, cloud.env)
        self.operator.inventory["upkeep"] = {"stable": "6s"}
        self.operator.inventory["pools"] = {
            "web": {"min": 1, "max": 3, "autoscale": {"tasks": True, "cpu": 60}, "warm": 1, "disk": {"size": "30GiB"}},
            "db": {"count": 1, "public": True, "data": {"size": "10GiB", "snapshots": {"every": "24h"}}},
        }
        self.operator.run("up", "--yes")
        self.job = log_in(self.operator, cloud, "plan")
        self.printed = json.loads(self.operator.stdout)["plan"]
        self.applied = deepcopy(self.operator.inventory)
        self.calls = cloud.calls if provider == "aws" else cloud.gcp.calls
        (self.swarm,) = (cloud.members.swarms if provider == "aws" else cloud.members._swarms).values()

    def put(self, key, body):
        with ONE_AT_A_TIME:
            self.swarm.bucket.put(f"prod/{key}", body)

    def list_denied(self):
        if self.provider == "aws":
            return {call.name for call in self.calls if re.search("Denied|Unauthorized", call.error)}
        return {call.id for call in self.calls if call.status == 403}


@pytest.fixture(scope="module", params=PLACES)
def running(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("team")
    with simulated(request.param, folder) as cloud:
        yield Team(request.param, folder, cloud)


@pytest.fixture
def team(running):
    running.operator.inventory = running.job.inventory = deepcopy(running.applied)
    running.calls.clear()
    return running


def plan(user, code=3):
    user.run("plan", "--detailed-exitcode", "-o", "json", code=code)
    return json.loads(user.stdout)


def list_in_cloud(document):
    changes = [change for change in document["changes"] if change["kind"] not in {"node", "stack"}]
    return sorted(changes, key=lambda change: (change["kind"], change["name"]))


def test_an_unchanged_cloud_gives_0(team):
    said = team.job.run("plan", "--detailed-exitcode")

    assert "prod: no changes in the cloud\n" in said
    assert "the inside of the swarm was not compared" in said
    assert not re.search("warning|bootstrap iam", said)
    assert team.list_denied() == ATTEMPTS[team.provider]


def test_it_finds_the_changes_that_an_operator_finds_also_of_new_features(team):
    inventory = team.job.inventory
    inventory |= {"managers": {"count": 1}, "https": HTTPS, "logs": True}
    inventory["pools"]["web"] = {"count": 1, "machine": LARGER[team.provider]}
    inventory["pools"]["cache"] = {"count": 1, "data": {"size": "20GiB"}}
    inventory[team.provider]["tags"] = {"team": "shop"}

    reviewed = plan(team.job)
    denied = team.list_denied()
    whole = plan(team.operator)

    assert denied == ATTEMPTS[team.provider]
    assert (reviewed["only_cloud"], whole["only_cloud"]) == (True, False)
    assert list_in_cloud(reviewed) == list_in_cloud(whole)
    assert [change["kind"] for change in reviewed["changes"]].count("host") == 2
    assert (reviewed["summary"], reviewed["outdated"]) == (whole["summary"], whole["outdated"])


@pytest.mark.slow
def test_a_plan_shows_the_cost_before_and_after(team):
    inventory = team.job.inventory
    inventory["tokens"] = {"rotate_every": "6h"}
    unchanged = plan(team.job)["summary"]
    inventory["managers"] = {"count": 5}
    inventory["pools"]["jobs"] = {"count": 2, "machine": LARGER[team.provider], "public": True}
    inventory["pools"]["db"]["data"]["size"] = "500GiB"
    del inventory["pools"]["web"]
    changed = plan(team.job)["summary"]

    assert unchanged["former_cost"] is None
    assert changed["former_cost"]["monthly"] == unchanged["cost"]["monthly"] != changed["cost"]["monthly"]
    (before,), (after,) = unchanged["cost"]["monthly"], changed["cost"]["monthly"]
    line = f"{after['min']:.0f} USD a month; before: {before['min']:.0f} to {before['max']:.0f} USD\n"
    assert team.job.run("plan").count(line) == 2


def test_a_plan_shows_the_cost_of_new_spare_room(team):
    autoscale = team.job.inventory["pools"]["web"]["autoscale"]
    autoscale["spare"] = 1
    added = plan(team.job)["summary"]
    del autoscale["spare"]
    unchanged = plan(team.job, code=0)["summary"]

    assert added["former_cost"]["monthly"] == unchanged["cost"]["monthly"] != added["cost"]["monthly"]


@pytest.mark.slow
def test_it_needs_no_secret_of_a_stack(team):
    folder = team.job.folder
    service = {"image": "shop:1", "env_file": ["web.env"], "secrets": ["key", "token"], "environment": ["A=${A:?}"]}
    secrets = {"key": {"file": "key.txt"}, "token": {"environment": "TOKEN"}}
    (folder / "shop.yml").write_text(json.dumps({"services": {"web": service}, "secrets": secrets}))
    team.job.inventory["stacks"] = {
        "shop": {"files": ["shop.yml"], "compose": True, "env_file": ".env.production"},
        "blog": {"files": ["shop.yml"], "env": {"PASSWORD": "${PASSWORD}"}},
    }

    assert "no changes in the cloud" in team.job.run("plan")
    stored = {"ssm": "/ci/password"} if team.provider == "aws" else {"gsm": "password"}
    team.job.inventory["registries"] = {"registry.example.com": {"username": "ci", "password": stored}}
    team.job.inventory["alerts"] = {"to": stored}
    assert "reaches no node: alerts, node, stack, swarm" in team.job.run("plan")
    assert team.list_denied() == ATTEMPTS[team.provider]
    assert "error[E001]" in team.operator.run("plan", code=2)
    team.job.inventory["stacks"]["blog"]["files"] = ["mistyped.yml"]
    assert "error[E001]: stacks.blog.files[0]" in team.job.run("plan", code=2)


@pytest.mark.slow
def test_a_stack_without_its_secrets_keeps_its_changes_of_the_cloud(team):
    networks = {"default": {"driver_opts": {"encrypted": "true"}}}
    compose = {"services": {"web": {"image": "shop:1"}}, "networks": networks}
    (team.job.folder / "shop.yml").write_text(json.dumps(compose))
    stack = {"files": ["shop.yml"], "compose": True, "registry": REGISTRIES[team.provider], "env": {"A": "a"}}
    team.job.inventory["stacks"] = {"shop": stack}
    with_secrets = plan(team.job)["changes"]

    stack |= {"env": {"A": "${PASSWORD}"}, "env_file": ".env.production"}

    assert plan(team.job)["changes"] == with_secrets != []


@pytest.mark.slow
@pytest.mark.parametrize(
    "argv",
    [
        ["up", "--yes"],
        ["down", "--yes"],
        ["rotate-tokens"],
        ["docker", "--", "swarm", "join-token", "worker"],
    ],
    ids=lambda argv: argv[0],
)
def test_other_commands_are_denied(team, argv):
    team.job.inventory["pools"]["web"]["max"] = 4

    said = team.job.run(*argv, code=1)

    assert re.search("not authorized|Required '|does not have|denied", said)


def test_the_cloud_denies_each_secret_and_each_change(team):
    for key in SECRET_OBJECTS:
        team.put(key, b"secret")
    attempts = _list_aws_attempts(team) if team.provider == "aws" else _list_gcp_attempts(team)

    assert [name for name, is_denied in attempts if not is_denied] == ["read control/cluster.json"]


def _list_aws_attempts(team):
    keys = {name.lower(): team.job.env[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")}
    session = boto3.Session(region_name=team.cloud.name, **keys)
    bucket = team.swarm.bucket.name
    machine = min(team.swarm.world.machines)
    names = [entry["Name"] for entry in team.cloud.client("ssm").describe_parameters()["Parameters"]]
    parameters = [name for name in names if name.startswith("/bootstrap")]
    command = {"DocumentName": "AWS-RunShellScript", "Parameters": {"commands": ["id"]}}
    assert len(parameters) >= 3

    def is_denied(service, operation, **arguments):
        try:
            getattr(session.client(service, endpoint_url=team.cloud.url), operation)(**arguments)
        except ClientError as error:
            return bool(re.search("Denied|Unauthorized", error.response["Error"]["Code"]))
        return False

    for key in ("control/cluster.json", *SECRET_OBJECTS):
        yield f"read {key}", is_denied("s3", "get_object", Bucket=bucket, Key=f"prod/{key}")
    for key in ("control/cluster.json", "lock/1", "health/1.json", "handed/manager/rotate.json"):
        yield f"write {key}", is_denied("s3", "put_object", Bucket=bucket, Key=f"prod/{key}", Body=b"")
    for name in parameters:
        yield name, is_denied("ssm", "get_parameter", Name=name)
        yield name, is_denied("ssm", "get_parameter_history", Name=name)
    yield "console", is_denied("ec2", "get_console_output", InstanceId=machine)
    yield "command", is_denied("ssm", "send_command", InstanceIds=[machine], **command)
    yield "history", is_denied("ssm", "list_commands")
    yield "output", is_denied("ssm", "get_command_invocation", CommandId="0" * 36, InstanceId=machine)
    yield "terminate", is_denied("ec2", "terminate_instances", InstanceIds=[machine])


def _list_gcp_attempts(team):
    gcp = team.cloud.gcp
    bucket = team.swarm.bucket.name
    machine = f"compute/v1/projects/{gcp.project}/zones/{min(gcp.machines()).partition('zones/')[2]}"

    def is_denied(method, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        url = f"{team.job.env['STORAGE_EMULATOR_HOST'].rstrip('/')}/{path}"
        request = urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method)
        try:
            urllib.request.urlopen(request, timeout=30).close()
        except urllib.error.HTTPError as error:
            error.close()
            return error.code == 403
        return False

    for key in ("control/cluster.json", *SECRET_OBJECTS):
        yield f"read {key}", is_denied("GET", f"storage/v1/b/{bucket}/o/{quote(f'prod/{key}', safe='')}?alt=media")
    for key in ("control/cluster.json", "lock/1", "health/1.json", "handed/manager/rotate.json"):
        upload = f"upload/storage/v1/b/{bucket}/o?uploadType=media&name=prod/{key}"
        yield f"write {key}", is_denied("POST", upload, {})
    secrets = json.loads(gcp.answer("GET", f"/v1/projects/{gcp.project}/secrets", {}, b"")[2])["secrets"]
    assert len(secrets) >= 3
    for name in (secret["name"].rpartition("/")[2] for secret in secrets):
        yield name, is_denied("GET", f"v1/projects/{gcp.project}/secrets/{name}/versions/latest:access")
    yield "console", is_denied("GET", f"{machine}/serialPort")
    yield "login", is_denied("POST", f"{machine}/setMetadata", {"items": []})
    yield "tunnel", is_denied("GET", "lab/tunnel/any/22")
    yield "delete", is_denied("DELETE", machine)


def test_the_role_has_only_actions_that_read_settings(team):
    if team.provider == "gcp":
        granted = list(team.printed["role"]["includedPermissions"])
        for binding in team.printed["bindings"][1:]:
            granted += ROLES[binding["role"]]
        reads = r"get|list|getIamPolicy|getFromFamily|get(Region)?EffectiveFirewalls|listTagBindings"
        assert [name for name in granted if not re.search(rf"\.({reads})$", name)] == ["serviceusage.services.use"]
        return
    patterns = [statement["Action"] for statement in team.printed["Statement"]]
    actions = [action for pattern in patterns for action in ([pattern] if isinstance(pattern, str) else pattern)]
    assert [action for action in actions if not re.match(r"\w+:(Describe|Get|List)", action)] == []
    for service in ("ec2", "ssm", "autoscaling", "logs", "kms"):
        model = botocore.session.get_session().get_service_model(service)
        for name in model.operation_names:
            if allowed([team.printed], Demand(f"{service}:{name}", "*")):
                assert not re.search("Vpn|Console|Password|Command|Session|InstanceAttribute|Spot|Events", name)


@contextmanager
def reporting(team, beat):
    """Let the managers report this instead, or nothing."""
    with ONE_AT_A_TIME:
        usual, team.swarm.beat = team.swarm.beat, beat
    try:
        yield
    finally:
        team.swarm.beat = usual


@pytest.mark.slow
def test_managers_that_do_not_respond_give_3(team):
    assert plan(team.job, code=0)["only_cloud"]

    with reporting(team, {"led": ""}):
        assert "no manager responds with a quorum" in team.job.run("plan", "--detailed-exitcode", code=3)
    with reporting(team, None):
        team.put("health/1.json", json.dumps({"n": 0, "led": "node"}).encode())  # its machine hangs
        silent = plan(team.job)
    assert (silent["only_cloud"], silent["changes"], silent["notes"][-1]["code"]) == (False, [], "no_quorum")


@pytest.fixture
def region():
    with hostless_aws() as cloud:
        yield cloud


def create_small(region, folder, managers=1, **settings):
    """The operator of a new cluster on AWS. `up` does not wait, so it logs in to no machine."""
    operator = User(folder, "aws", region.env)
    operator.inventory |= {"managers": {"count": managers}, "pools": {}, "upkeep": {"stable": "6s"}}
    operator.inventory["aws"] |= {"network": {"egress": "public"}, **settings}
    if settings.get("access") == "ssh":
        operator.inventory["managers"]["open"] = [{"port": 22, "from": ["203.0.113.0/24"]}]
    operator.run("up", "--yes", "--no-wait")
    return operator


@pytest.mark.slow
def test_an_operator_without_consoles_gets_no_review(region, tmp_path):
    owner = create_small(region, tmp_path)
    owner.run("iam", "-o", "json")
    policy = json.loads(owner.stdout)["operator"]
    policy["Statement"].append({"Effect": "Deny", "Action": "ec2:GetConsoleOutput", "Resource": "*"})
    operator = User(tmp_path, "aws", region.person("operator", policy))
    operator.inventory = owner.inventory
    (tmp_path / "shop.yml").write_text(json.dumps({"services": {"web": {"image": "127.0.0.1:1/shop:1"}}}))

    operator.inventory["stacks"] = {"shop": {"files": ["shop.yml"], "env": {"PASSWORD": "${PASSWORD}"}}}
    assert "error[E060]" in operator.run("plan", code=2)

    del operator.inventory["stacks"]
    region.members.answer = lambda _instance, _script: (1, "", "no space left on device")
    silent = plan(operator)
    assert (silent["only_cloud"], silent["changes"]) == (False, [])


@pytest.mark.slow
def test_with_access_by_ssh(region, tmp_path):
    """No host key is saved, and the role may not read one from a console, so there is no connection."""
    job = log_in(create_small(region, tmp_path, access="ssh"), region, "plan")

    assert plan(job, code=0)["only_cloud"]


@pytest.mark.slow
def test_with_an_existing_vpc_and_bucket(region, tmp_path):
    ids = create_existing(region)
    network = {"vpc": ids["vpc-0123"], "subnets": {zone: ids[f"subnet-0{zone * 3}"] for zone in "abc"}}
    s3 = region.client("s3")
    s3.create_bucket(Bucket="theirs", CreateBucketConfiguration={"LocationConstraint": region.name})
    backups = {"Action": ["s3:GetObject", "s3:GetObjectVersion"], "Resource": "arn:aws:s3:::theirs/prod/backup/*"}
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Deny", "Principal": "*", **backups}]}
    s3.put_bucket_policy(Bucket="theirs", Policy=json.dumps(policy))
    job = log_in(create_small(region, tmp_path, network=network, bucket="theirs"), region, "plan")
    region.calls.clear()

    assert plan(job, code=0)["only_cloud"]
    assert {call.name for call in region.calls if re.search("Denied|Unauthorized", call.error)} == ATTEMPTS["aws"]


@pytest.mark.parametrize(
    ("count", "cause"),
    [(1, "1 of 3 managers run"), (3, "none has reported a leader for 60 s")],
    ids=["too few run", "none has a report"],
)
def test_no_quorum_is_assumed(count, cause):
    machines = [Instance(f"i-{n}", f"m{n}", Role.MANAGER, "managers", "a", "", "running", 1.0) for n in range(3)]
    control = {**NO_CONTROL, "phase": FORMED, "managers": [{"instance": machine.id} for machine in machines]}
    provider = SimpleNamespace(read_beats=dict)

    assert _explain_no_quorum(provider, machines[:count], control, FakeClock()) == cause


def read_workflow():
    return YAML(typ="safe").load(ROOT / "docs/workflows/clusters.yml")["jobs"]


def test_the_manual_names_the_subject_of_each_job():
    page = (ROOT / "docs/guides/operate.md").read_text()

    for job in read_workflow().values():
        end = f"environment:{job['environment']}" if "environment" in job else "pull_request"
        assert f"`PREFIX:{end}`" in page


@pytest.mark.slow
@pytest.mark.parametrize("provider", PLACES)
def test_the_manuals_workflow(provider, tmp_path):
    """Each job has only its printed role, and a checkout without env files. The first pull request adds the clusters."""
    jobs = read_workflow()
    with simulated(provider, tmp_path) as cloud:
        people = {}
        for name in ("staging", "prod"):
            owner = User(tmp_path, provider, cloud.env, file=f"{name}.yml")
            owner.inventory |= {"cluster": name, "managers": {"count": 1}, "pools": {"web": {"count": 1}}}
            if provider == "aws":
                owner.inventory["aws"] |= {"account": "123456789012", "network": {"egress": "public"}}
            owner.run("iam", "-o", "json")
            env = cloud.person(f"{name}-up", json.loads(owner.stdout)["operator"])
            operator = User(tmp_path, provider, env, file=owner.file)
            operator.inventory = owner.inventory
            owner.run("iam", "--for", "plan", "-o", "json")
            people[name] = (owner, operator, json.loads(owner.stdout)["plan"])

        def run_step(user, job, **matrix):
            line = jobs[job]["steps"][-1]["run"].replace("${{ matrix.file }}", matrix.get("file", ""))
            _, verb, file, *argv = shlex.split(line)
            assert file == user.file
            return user.run(verb, *argv)

        def review():
            said = []
            for matrix in jobs["plan"]["strategy"]["matrix"]["include"]:
                name = matrix["role"].removesuffix("_PLAN_ROLE").lower()
                owner, _, printed = people[name]
                job = User(tmp_path, provider, cloud.person(f"{name}-plan-{next(logins)}", printed), file=owner.file)
                job.inventory = owner.inventory
                said.append(run_step(job, "plan", **matrix))
            return said

        def merge():
            assert jobs["prod"]["needs"] == "staging"
            for name, (_, operator, _) in people.items():
                run_step(operator, name)

        logins = iter(range(100))
        assert [" to create" in said and "before" not in said for said in review()] == [True, True]
        merge()
        for owner, _, _ in people.values():
            owner.inventory["pools"]["web"] = {"count": 2}
        assert ["USD a month; before: " in said for said in review()] == [True, True]
        merge()
        assert ["no changes in the cloud" in said for said in review()] == [True, True]

        owner.inventory |= {"cluster": "new", "alerts": {"to": {"ssm" if provider == "aws" else "gsm": "chat"}}}
        owner.run("iam", "--for", "plan", "-o", "json")
        job = User(tmp_path, provider, cloud.person("new-plan", json.loads(owner.stdout)["plan"]))
        job.inventory = owner.inventory
        assert "warning: `up` refuses this plan in this shell" in job.run("plan")

        if provider == "aws":
            owner.inventory["aws"]["profile"] = "company"
            assert "as in CI, replace `aws.profile` with `aws.account`" in operator.run("plan", code=1)
