"""What `up` and `plan` find out about the account before the first change."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import boto3
import pytest
from click.testing import CliRunner, Result
from moto.core.models import DEFAULT_ACCOUNT_ID as ACCOUNT

from bootstrap import inventory
from bootstrap.agent.store import control
from bootstrap.cli.root import root
from bootstrap.cli.run import Run
from bootstrap.clouds.aws import Aws
from bootstrap.core.session import Session
from bootstrap.errors import BootstrapError
from bootstrap.providers.aws.operator_policy import operator_policy
from bootstrap.providers.aws.policies import Scope
from bootstrap.providers.aws.provider import AwsProvider
from tests.fakes.clock import FakeClock
from tests.providers.test_contract import up
from tests.simulators.aws.cloud import Allowance
from tests.simulators.aws.overlay import Cloud, Fault, install
from tests.simulators.aws.permissions import key_of
from tests.support.ssh_keys import write_key

REGION = "eu-central-1"
HEAD = "version: 2\ncluster: prod\nprovider: aws\n"
SMALL = (
    HEAD
    + """\
single_zone: true
aws: {region: eu-central-1, network: {egress: public, zones: [a]}}
managers: {count: 1}
"""
)
BY_SSH = SMALL.replace("aws: {", "aws: {access: ssh, ") + (
    "pools: {edge: {count: 1, machine: t3.small, open: [{port: 22, from: [203.0.113.0/24]}]}}\n"
)
DENIED = {"code": "AccessDeniedException", "status": 400, "message": "not authorized"}
Open = Callable[..., Session]
PAID_STARTER = inventory.starter("aws").replace("[m7i-flex.large]", "[m7i.large, m6i.large]")  # outside the Free plan


@pytest.fixture
def cloud() -> Iterator[Cloud]:
    clock = FakeClock()
    with install(Cloud(now=clock.now, sleep=clock.sleep, allowance=Allowance.of_new_account())) as cloud:
        yield cloud


@pytest.fixture
def session(cloud: Cloud, tmp_path: Path) -> Open:
    def opened(text: str, say: Callable[[str], None] = lambda _: None) -> Session:
        (file := tmp_path / "prod.yml").write_text(text)
        spec = inventory.load(file)
        return Session(spec, AwsProvider(spec, say, Aws(spec.settings.region), cloud.sleep), FakeClock(), say)

    return opened


def invoke(session: Session, command: str, *options: str) -> Result:
    run = Run(open_session=lambda *_, **__: session, terminal=False)
    return CliRunner().invoke(root, [command, str(session.cluster.path), "--yes", "-o", "json", *options], obj=run)


def error_of(result: Result) -> Any:
    assert result.exit_code == 1, result.output
    return json.loads(result.stdout)["error"]


def changes(cloud: Cloud) -> list[str]:
    """The calls that succeeded and do not only read."""
    reads = ("Describe", "Get", "Head", "List")
    return [call.name for call in cloud.calls if not call.error and not call.operation.startswith(reads)]


def refused(session: Session) -> dict[str, str]:
    return {error.where: f"{error.what}; {error.fix}" for error in session.account_refusals(with_access=True)}


def test_of_the_starters_only_the_trial_fits_a_new_account(session: Open) -> None:
    assert refused(session(inventory.starter("aws", trial=True))) == {}
    assert list(refused(session(inventory.starter("aws")))) == ["quota"]


def test_a_production_cluster_is_refused_in_a_new_account(cloud: Cloud, session: Open) -> None:
    """A19. Not even the bucket for the lock is created, and `plan` says the same."""
    error = error_of(invoke(session(PAID_STARTER), "up"))

    assert error["code"] == "account_unsuitable"
    assert "need 10 vCPUs (managers 6, web 4); the account may run 5" in error["what"]
    assert "Free plan, which cannot start m7i.large, m6i.large for 'web'" in error["what"]
    assert "--quota-code L-1216C47A --desired-value 12" in error["fix"]
    assert "m7i-flex.large" in error["fix"]
    assert "bootstrap init --provider aws --trial" in error["fix"]
    assert error_of(invoke(session(PAID_STARTER), "plan")) == error
    assert changes(cloud) == []


@pytest.mark.parametrize(("is_trial", "advised"), [(True, 6), (False, 12)])
def test_a_quota_of_one_gets_advice_that_works(cloud: Cloud, session: Open, is_trial: bool, advised: int) -> None:
    """A27. The trial's quota has room for its worker, and for the machine that `roll` adds."""
    cloud.allowance.vcpus = 1

    (text,) = refused(session(inventory.starter("aws", trial=is_trial))).values()

    assert f"--desired-value {advised}`" in text
    assert "another region" in text
    assert [advice for advice in ("--trial", "remove machines") if advice in text] == []


def test_doctor_shows_each_refusal_once(session: Open) -> None:
    failed = [finding.id for finding in session(PAID_STARTER).examine() if finding.result == "fail"]

    assert failed == ["quota", "free-plan"]


def test_checks_without_their_permission_refuse_nothing(cloud: Cloud, session: Open) -> None:
    for calls in ("service-quotas:*", "freetier:*"):
        cloud.faults.add(Fault("error", calls, **DENIED))

    assert refused(session(PAID_STARTER)) == {}


@pytest.mark.long
def test_an_unknown_plan_is_only_a_warning(cloud: Cloud, session: Open) -> None:
    """AWS has no plan for older accounts, and for members of an organization."""
    cloud.faults.add(Fault("error", "freetier:*", code="ResourceNotFoundException", status=400))

    result = invoke(session(SMALL + "pools: {web: {count: 1, machine: m7i.large}}", (said := []).append), "plan")

    assert result.exit_code == 0
    assert ["Free plan cannot start m7i.large" in line for line in said] == [True]


@pytest.mark.long
def test_a_paid_plan_is_not_mentioned(cloud: Cloud, session: Open) -> None:
    cloud.allowance.free_plan = False

    result = invoke(session(SMALL + "pools: {web: {count: 1, machine: m7i.large}}", (said := []).append), "plan")

    assert (result.exit_code, said) == (0, [])


@pytest.mark.parametrize(
    "pool",
    ["{count: 1, machines: [m7i.2xlarge, t3.small]}", "{min: 0, max: 9, machine: m7i.large}"],
    ids=["another type fits", "no machine yet"],
)
def test_a_pool_that_may_work_is_only_a_warning(session: Open, pool: str) -> None:
    result = invoke(session(f"{SMALL}pools: {{web: {pool}}}", (said := []).append), "plan")

    assert result.exit_code == 0
    assert any("Free plan" in line for line in said)


@pytest.mark.long
def test_a_running_cluster_is_not_refused(cloud: Cloud, session: Open) -> None:
    up(session(SMALL).provider)

    assert refused(session(SMALL + "pools: {web: {count: 9, machine: m7i.large}}")) == {}


@pytest.mark.long
def test_the_trial_gets_no_gateways_for_managers_that_cannot_start(cloud: Cloud, session: Open) -> None:
    trial = inventory.starter("aws", trial=True)
    up(session(trial).provider)
    cloud.calls.clear()

    error = error_of(
        invoke(session(trial.replace("count: 1", "count: 3").replace("egress: public", "egress: nat")), "up")
    )

    assert (error["where"], changes(cloud)) == ("quota", [])
    assert refused(session(trial)) == {}


def test_a_region_that_the_organization_denies_is_refused(cloud: Cloud, session: Open) -> None:
    """A17."""
    cloud.allowance = Allowance.of_new_account("eu-north-1")

    error = error_of(invoke(session(SMALL), "up"))

    assert f" in {REGION}" in error["what"]
    assert "set `aws.region`" in error["fix"]
    assert "bootstrap iam" not in error["fix"]
    assert changes(cloud) == []


def test_a_region_that_is_not_enabled_is_refused(cloud: Cloud, session: Open) -> None:
    """Its endpoints only say that the credentials are invalid."""
    cloud.allowance.disabled = ("af-south-1",)

    error = error_of(invoke(session(SMALL.replace(REGION, "af-south-1")), "up"))

    assert "has not enabled the region af-south-1" in error["what"]
    assert "aws account enable-region --region-name af-south-1" in error["fix"]
    assert changes(cloud) == []


@pytest.fixture
def operator(cloud: Cloud, session: Open, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], None]:
    """Log in with the policy that `iam` prints, but without one action."""

    def log_in(missing: str) -> None:
        policy = json.dumps(operator_policy(Scope.of(session(SMALL).cluster, ACCOUNT)))
        reduced = json.loads(policy.replace(f'"{missing}"', '"ssm:Nothing"'))
        for name, value in key_of(lambda service: boto3.client(service, REGION), "anna", reduced).items():
            monkeypatch.setenv(name, value)
        cloud.checked = True
        cloud.calls.clear()

    return log_in


def test_the_printed_policy_allows_all_checks(cloud: Cloud, session: Open, operator: Callable[[str], None]) -> None:
    operator("")

    assert set(refused(session(SMALL + "pools: {web: {count: 2, machine: m7i.large}}"))) == {"quota", "free-plan"}
    assert [call.name for call in cloud.calls if "Denied" in call.error or "Unauthorized" in call.error] == []


@pytest.mark.long
@pytest.mark.parametrize("missing", ["ssm:SendCommand", "ssm:GetCommand*"])
def test_an_operator_without_run_command_is_refused(
    cloud: Cloud, session: Open, operator: Callable[[str], None], missing: str
) -> None:
    """G15. `plan` does not check it, since it only reads, and `up` may run with other credentials."""
    operator(missing)

    error = error_of(invoke(session(SMALL), "up"))
    assert (error["code"], changes(cloud)) == ("no_node_access", [])
    cloud.calls.clear()
    planned = invoke(session(SMALL), "plan")

    assert missing.rstrip("*") in error["what"]
    assert "bootstrap iam" in error["fix"]
    assert (planned.exit_code, [call for call in cloud.calls if call.operation == "SendCommand"]) == (0, [])


@pytest.mark.slow
def test_without_waiting_no_access_is_needed(session: Open, operator: Callable[[str], None]) -> None:
    operator("ssm:SendCommand")

    assert invoke(session(SMALL), "up", "--no-wait").exit_code == 0


def test_a_denial_for_other_machines_is_no_refusal(cloud: Cloud, session: Open) -> None:
    """A policy may allow only machines with the cluster's tag, and there are none yet."""
    message = f"not authorized to perform: ssm:SendCommand on resource: arn:aws:ec2:{REGION}:{ACCOUNT}:instance/*"
    cloud.faults.add(Fault("error", "ssm:SendCommand", **{**DENIED, "message": message}))

    assert refused(session(SMALL)) == {}


@pytest.fixture
def denied(cloud: Cloud, session: Open) -> Session:
    """A cluster whose swarm has formed, for a user who may not send commands."""
    new = session(SMALL)
    up(new.provider)
    (manager,) = new.provider.instances()
    member = {"instance": manager.id, "node_id": "n1", "address": manager.address}
    swarm = {"swarm_id": "s1", "ca_digest": "sha256:0", "secrets": {}}
    new.provider.change_control(lambda now: control.claim(now, manager.id, "boot"))
    new.provider.change_control(lambda now: control.publish(now, member, swarm, now["epoch"]))
    cloud.faults.add(Fault("error", "ssm:SendCommand", **DENIED))
    return new


@pytest.mark.long
def test_plan_and_status_say_that_access_is_denied(denied: Session) -> None:
    planned = invoke(denied, "plan", "--detailed-exitcode")
    plan = json.loads(planned.stdout)
    status = json.loads(invoke(denied, "status").stdout)

    (note,) = (note for note in plan["notes"] if note["code"] == "no_node_access")
    assert (planned.exit_code, plan["changes"], invoke(denied, "plan").exit_code) == (3, [], 0)
    assert status["problems"] == [{**note, "needs_action": True}]
    assert [advice for advice in ("--wait", "recover") if advice in json.dumps(status["notes"])] == []
    assert re.search(r"access to the managers is denied.*not authorized", note["message"])
    assert "attach the policy that `bootstrap iam" in note["fix"]


@pytest.mark.long
def test_a_denial_for_the_new_managers_ends_the_wait(denied: Session) -> None:
    """G15, if the check could not know it."""
    new = denied
    began = new.clock.now()

    with pytest.raises(BootstrapError, match="not authorized") as caught:
        list(new.wait_formed(900))

    assert (caught.value.code, "bootstrap iam" in caught.value.fix) == ("no_node_access", True)
    assert new.clock.now() - began < 60


def in_own_vpc(zones: str, *, net: str = "10.30", managers: int = 3) -> tuple[str, list[str]]:
    """An inventory for a new VPC whose subnets `a`, `b` and `c` are in these zones, and the subnets."""
    ec2 = boto3.client("ec2", REGION)
    vpc = ec2.create_vpc(CidrBlock=f"{net}.0.0/16")["Vpc"]["VpcId"]
    ids = [
        ec2.create_subnet(VpcId=vpc, CidrBlock=f"{net}.{number}.0/24", AvailabilityZone=REGION + zone)["Subnet"][
            "SubnetId"
        ]
        for number, zone in enumerate(zones)
    ]
    settings = {"region": REGION, "network": {"vpc": vpc, "subnets": dict(zip("abc", ids, strict=True))}}
    return f"{HEAD}aws: {json.dumps(settings)}\nmanagers: {{count: {managers}}}\n", ids


@pytest.fixture
def company(cloud: Cloud) -> Cloud:
    """An account without limits."""
    cloud.allowance = Allowance()
    return cloud


@pytest.mark.parametrize(("zones", "managers"), [("aab", 3), ("bca", 5), ("bca", 3)], ids=["twice", "uneven", "even"])
def test_subnets_in_other_zones_are_refused(company: Cloud, session: Open, zones, managers) -> None:
    text, ids = in_own_vpc(zones, managers=managers)
    company.calls.clear()

    error = error_of(invoke(session(text), "up"))

    assert f"{ids[2]} is in {REGION}{zones[2]}, not in zone c" in error["what"]
    assert (error["where"], changes(company)) == ("existing-network", [])
    if cure := re.search(r"`subnets: (.*?)`", error["fix"]):
        assert refused(session(re.sub(r'(?<="subnets": )\{.*?\}', cure[1], text))) == {}
    assert bool(cure) == (zones == "bca")


def test_ranges_that_overlap_the_vpc_are_refused(company: Cloud, session: Open) -> None:
    text, _ = in_own_vpc("abc", net="10.200")
    vpc = re.findall(r"vpc-\w+", text)[0]
    boto3.client("ec2", REGION).associate_vpc_cidr_block(VpcId=vpc, CidrBlock="10.201.0.0/16")

    assert (
        "set `swarm.address_pool` to a free range, such as 10.202.0.0/16" in refused(session(text))["existing-network"]
    )
    text += "swarm: {address_pool: 10.202.0.0/16}\n"
    assert refused(session(text)) == {}
    text += "networks: {edge: {subnet: 10.201.7.0/24}}\n"
    assert f"(networks.edge.subnet) overlaps 10.201.0.0/16 of {vpc}" in refused(session(text))["existing-network"]


def test_a_subnet_of_another_vpc_is_refused(company: Cloud, session: Open) -> None:
    (text, ids) = in_own_vpc("abc")
    (_, others) = in_own_vpc("abc")

    assert f"has no subnet {others[1]}" in refused(session(text.replace(ids[1], others[1])))["existing-network"]


@pytest.mark.long
def test_a_running_cluster_is_not_refused_for_its_vpc(company: Cloud, session: Open) -> None:
    text, _ = in_own_vpc("bca", net="10.200")
    up(session(text).provider)

    assert refused(session(text)) == {}
    assert [one.result for one in session(text).provider.checks() if one.id == "existing-network"] == ["fail"]


def test_a_vpc_that_cannot_be_read_is_not_refused(company: Cloud, session: Open) -> None:
    text, _ = in_own_vpc("aab", net="10.200")
    for calls in ("ec2:DescribeVpcs", "ec2:DescribeSubnets"):
        company.faults.add(Fault("error", calls, code="UnauthorizedOperation", status=403))

    assert refused(session(text)) == {}


@pytest.mark.parametrize(
    ("file", "passphrase", "more", "is_refused"),
    [
        ("id_ed25519", b"", "", False),
        ("id_ed25519", b"secret", "", True),
        ("work", b"", "", True),
        ("work", b"", "hooks: {post_join: [keys.sh]}", False),
    ],
    ids=["usable", "passphrase", "another key", "a hook may add keys"],
)
def test_access_by_ssh_needs_an_authorized_key(
    session: Open, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, file: str, passphrase: bytes, more: str,
    is_refused: bool,
) -> None:  # fmt: skip
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    (tmp_path / "keys.sh").write_text("#!/bin/sh\ntrue\n")
    public = write_key(tmp_path / ".ssh" / file, passphrase)
    if file == "work":
        write_key(tmp_path / ".ssh/id_ed25519")

    found = refused(session(f"{BY_SSH}os: {{authorized_keys: ['{public} me']}}\n{more}"))

    assert ["ssh-add" in text for text in found.values()] == [True] * is_refused


@pytest.mark.long
def test_a_key_is_removed_without_new_machines_unless_it_is_the_present_login(
    company: Cloud, session: Open, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    own = f"{write_key(tmp_path / '.ssh/id_ed25519')} me"
    other = f"{write_key(tmp_path / '.ssh/ann')} ann"

    def with_keys(*keys: str) -> Any:
        return session(f"{BY_SSH}os: {{authorized_keys: {list(keys)}}}\n").provider

    up(with_keys(own, other))
    assert [error.code for error in with_keys(other).refuse_lockout()] == ["own_key", "own_key"]
    assert list(with_keys(own).refuse_lockout()) == []

    up(with_keys(own))
    assert with_keys(own).control()["authorized_keys"] == {"managers": [own], "edge": [own]}
    assert list(with_keys(own).outdated()) == []

    up(with_keys(other))  # as `replace` leaves the templates of a cluster that is not migrated
    unmigrated = {"migrated": 5, "authorized_keys": {}, "unmarked_keys": {"edge": [own]}}
    with_keys(other).change_control(lambda control: {**control, **unmigrated})
    assert [error.code for error in with_keys(other).refuse_lockout()] == ["own_key"]
