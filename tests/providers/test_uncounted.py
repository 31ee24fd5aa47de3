"""A person takes a worker out of its group, or another group starts one with the cluster's tags. Whole commands."""

import json
import os
import subprocess
import sys
import time

import pytest

from tests.simulators.aws import hostless as aws
from tests.simulators.gcp import hostless as gcp
from tests.support.pages import ROOT
from tests.support.ssh_keys import write_login_key

pytestmark = [pytest.mark.process, pytest.mark.slow, pytest.mark.timeout(1500)]
GROUP = "prod-pool-web"
GROUPS = "/compute/v1/projects/demo-project/regions/europe-west3/instanceGroupManagers"


class Account:
    def __init__(self, cloud, folder, provider, settings):
        self.cloud = cloud
        self.folder = folder
        self.inventory = {
            "version": 2,
            "cluster": "prod",
            "provider": provider,
            provider: settings,
            "managers": {"count": 1},
            "pools": {"web": {"min": 1, "max": 5, "desired": 3}},
            "timeouts": {"boot": "120s", "healthy": "60s"},
        }

    def run(self, verb, *argv, code=0):
        (self.folder / "prod.yml").write_text(json.dumps(self.inventory))
        env = {**os.environ, "PYTHONPATH": str(ROOT), "HOME": str(self.folder / "home"), **self.cloud.env}
        command = [sys.executable, "-m", "bootstrap", verb, "prod.yml", *argv]
        done = subprocess.run(
            command, cwd=self.folder, env=env, text=True, capture_output=True, timeout=600, check=False
        )
        assert done.returncode == code, done.stderr + done.stdout
        return done.stdout or done.stderr

    def status(self):
        return json.loads(self.run("status", "-o", "json"))

    def list_workers(self):
        return sorted(one["hostname"] for one in self.status()["nodes"] if one["pool"] == "web")

    def find_uncounted(self, count):
        """Return the notes' messages by machine, once there are so many."""
        for _ in range(20):
            notes = {
                one["node"]: one["message"] for one in self.status()["notes"] if one["code"] == "machine_uncounted"
            }
            if len(notes) == count:
                return notes
            time.sleep(1)
        raise AssertionError(notes)


class Aws(Account):
    def take_out(self, name, how):
        groups = self.cloud.client("autoscaling")
        getattr(groups, how)(AutoScalingGroupName=GROUP, InstanceIds=[name], ShouldDecrementDesiredCapacity=True)

    def start_other_group(self):
        groups = self.cloud.client("autoscaling")
        (ours,) = groups.describe_auto_scaling_groups(AutoScalingGroupNames=[GROUP])["AutoScalingGroups"]
        groups.create_auto_scaling_group(
            AutoScalingGroupName="theirs",
            MinSize=1,
            MaxSize=1,
            LaunchTemplate={"LaunchTemplateName": GROUP, "Version": "$Latest"},
            VPCZoneIdentifier=ours["VPCZoneIdentifier"],
        )

    def delete_other_group(self):
        self.cloud.client("autoscaling").delete_auto_scaling_group(AutoScalingGroupName="theirs", ForceDelete=True)

    def list_machines(self):
        running = [{"Name": "instance-state-name", "Values": ["running"]}]
        listed = self.cloud.client("ec2").describe_instances(Filters=running)["Reservations"]
        return {one["InstanceId"] for some in listed for one in some["Instances"]}


class Gcp(Account):
    def _ask(self, *request):
        status, answer = self.cloud.gcp.request(*request)
        assert status == 200, answer
        return answer

    def take_out(self, name, how):
        (path,) = [key for key in self.cloud.gcp.machines() if key.endswith(f"/{name}")]
        self._ask("POST", f"{GROUPS}/{GROUP}/{how}", {"instances": [path]})
        time.sleep(1)

    def start_other_group(self):
        template = self._ask("GET", f"{GROUPS}/{GROUP}")["instanceTemplate"]
        self._ask(
            "POST",
            GROUPS,
            {"name": "theirs", "baseInstanceName": "theirs", "instanceTemplate": template, "targetSize": 1},
        )

    def delete_other_group(self):
        self._ask("DELETE", f"{GROUPS}/theirs")

    def list_machines(self):
        return {one["name"] for one in self.cloud.gcp.machines().values() if one["status"] == "RUNNING"}


@pytest.fixture(params=["enter_standby", "detach_instances", "abandonInstances"])
def case(request, tmp_path):
    """An account, and its call that takes a machine out of its group."""
    (tmp_path / "home").mkdir()
    write_login_key(tmp_path / "home")
    if request.param == "abandonInstances":
        with gcp.hostless(tmp_path) as project:
            yield Gcp(project, tmp_path, "gcp", {"project": "demo-project", "region": "europe-west3"}), request.param
    else:
        with aws.hostless() as region:
            yield Aws(region, tmp_path, "aws", {"region": "eu-central-1"}), request.param


def test_uncounted_machines_are_named_block_nothing_and_are_deleted(case):
    account, how = case
    account.run("up", "--yes")
    removed, kept, counted = account.list_workers()
    account.take_out(removed, how)
    account.take_out(kept, how)
    account.start_other_group()

    notes = account.find_uncounted(3)
    (foreign,) = notes.keys() - {removed, kept}
    assert "belongs to the group theirs" in notes[foreign]
    assert ("standby" if how == "enter_standby" else "in no group") in notes[kept]
    account.run("status", "--check")

    account.inventory["pools"]["web"]["disk"] = {"size": "30GiB"}  # all workers are outdated now
    account.run("up", "--yes")
    account.run("roll", "--yes")
    assert {removed, kept, foreign} <= account.list_machines()
    assert account.status()["outdated"] == []
    assert how == "abandonInstances" or counted not in account.list_workers()  # Google keeps the name

    assert "bootstrap remove" in account.run("replace", removed, "--yes", code=1)
    assert "through that group" in account.run("remove", foreign, "--yes", code=1)
    account.run("remove", removed, "--yes")
    assert account.find_uncounted(2).keys() == {kept, foreign}
    assert account.status()["pools"]["web"]["size"] == 1

    account.delete_other_group()
    account.run("down", "--yes")
    assert account.list_machines() == set()
