"""Schedules, own images and renamed pools through the command line, on the simulated clouds without hosts."""

import json

import pytest

from tests.providers.test_first_contact import PLACES, User
from tests.providers.test_scheduled_jobs import log_in
from tests.simulators.aws.ec2 import publish_images
from tests.simulators.aws.hostless import hostless as hostless_aws
from tests.simulators.aws.overlay import ONE_AT_A_TIME
from tests.simulators.gcp.hostless import hostless as hostless_gcp
from tests.support.ssh_keys import write_login_key

pytestmark = [pytest.mark.process, pytest.mark.slow, pytest.mark.timeout(900)]

UBUNTU = "/aws/service/canonical/ubuntu/server/24.04/stable/current/amd64/hvm/ebs-gp3/ami-id"


def create_user(folder, provider, cloud, **pools):
    user = User(folder, provider, cloud.env)
    user.inventory.update(managers={"count": 1}, pools=pools)
    return user


@pytest.mark.parametrize("provider", PLACES)
def test_a_schedule_is_no_drift_and_only_its_pool_may_be_resized(provider, tmp_path):
    write_login_key(tmp_path)
    with hostless_aws() if provider == "aws" else hostless_gcp(tmp_path) as cloud:
        web = {"min": 1, "max": 1, "schedule": [{"min": 0, "max": 3}]}
        user = create_user(tmp_path, provider, cloud, web=web, db={"count": 1})
        user.inventory["upkeep"] = {"repair": "off"}
        user.run("up", "--yes")

        for size in (3, 0):  # both are outside the pool's own limits
            user.run("scale", f"web={size}", "--yes")
            assert "prod: no changes\n" in user.run("plan")
        assert "range of 0 to 3 at this time" in user.run("scale", "web=4", code=2)
        user.run("roll", "--new-image", "--yes")
        if provider == "aws":
            policies = user.run("iam", "-o", "json")
            assert "autoScalingGroupName/prod-pool-web" in policies
            assert "autoScalingGroupName/prod-pool-db" not in policies

        del web["schedule"]
        user.run("up", "--yes")
        assert "prod: no changes\n" in user.run("plan")


@pytest.mark.parametrize("provider", PLACES)
def test_roll_replaces_machines_at_the_maximum_of_a_window(provider, tmp_path):
    write_login_key(tmp_path)
    with hostless_aws() if provider == "aws" else hostless_gcp(tmp_path) as cloud:
        user = create_user(tmp_path, provider, cloud, web={"min": 1, "max": 1, "schedule": [{"min": 2, "max": 2}]})
        user.run("up", "--yes")
        user.run("scale", "web=2", "--yes")
        with ONE_AT_A_TIME:
            publish_images() if provider == "aws" else cloud.gcp.catalog.publish()

        assert user.run("roll", "--new-image", "--pool", "web", "--yes").count(" was replaced by ") == 2

        assert "prod: no changes\n" in user.run("plan")
        user.run("status", "-o", "json")
        assert json.loads(user.stdout)["pools"]["web"] == {"size": 2, "min": 2, "max": 2, "follows_tasks": False}


def test_a_job_follows_the_image_in_a_parameter(tmp_path):
    write_login_key(tmp_path)
    with hostless_aws() as cloud:
        ssm = cloud.client("ssm")

        def store(value):
            ssm.put_parameter(Name="/images/swarm", Type="String", Value=value, Overwrite=True)
            return value

        user = create_user(tmp_path, "aws", cloud, web={"count": 1})
        user.inventory["image"] = "ssm:/images/swarm"
        assert "has no parameter /images/swarm" in user.run("plan", code=1)
        store("hunter2")
        assert "hunter2" not in user.run("plan", code=1)
        first = store(ssm.get_parameter(Name=UBUNTU)["Parameter"]["Value"])
        user.run("up", "--yes")

        with ONE_AT_A_TIME:
            publish_images(withdraw=False)
        second = store(ssm.get_parameter(Name=UBUNTU)["Parameter"]["Value"])
        assert first != second
        assert "prod: no changes\n" in user.run("plan")
        assert log_in(user, cloud, "patch").run("roll", "--new-image", "--yes").count(" was replaced by ") == 2

        user.inventory["image"] = second
        assert "nothing can be patched" in user.run("roll", "--new-image", "--yes", code=2)


def test_a_plan_explains_a_scheduled_action_and_a_new_name(tmp_path):
    write_login_key(tmp_path)
    with hostless_aws() as cloud:
        user = create_user(tmp_path, "aws", cloud, web={"min": 1, "max": 5, "desired": 3})
        user.run("up", "--yes")
        groups = cloud.client("autoscaling")
        named = {"AutoScalingGroupName": "prod-pool-web", "MinSize": 3}
        groups.put_scheduled_update_group_action(ScheduledActionName="morning", Recurrence="0 7 * * *", **named)
        groups.update_auto_scaling_group(**named)

        for printed in (user.run("plan"), user.run("roll", "--new-image", "--yes", code=1)):
            assert "the scheduled action morning changes the limits of pool web" in printed
            assert "`schedule`" in printed

        user.inventory["pools"] = {"app": {"min": 1, "max": 5}}
        user.run("plan", "-o", "json")
        (note,) = (note for note in json.loads(user.stdout)["notes"] if note["code"] == "pool_replaced")
        assert note["message"].endswith("(3 of pool web) are replaced by 1 of the new pool app")
