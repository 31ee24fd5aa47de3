"""Services that a schedule has stopped are no problem."""

import time

import pytest

from bootstrap.agent.alerts.concerns import find_all
from bootstrap.agent.protocol.schedule import DAYS
from bootstrap.core.wait.judged_services import JudgedServices
from tests.core.test_advice import HOUR, NOW, ON_DISK, SCALING, SPEC, Scene

IN_POOL = ["node.labels.bootstrap.pool == web"]


def night(*, until, most=0, zone="UTC", rules=IN_POOL):
    """Return a cluster whose pool has been empty for ten hours. The window ends so many seconds from now."""
    start, end = (time.strftime("%H:%M", time.gmtime(NOW + offset)) for offset in (-10 * HOUR, until))
    window = {"days": list(DAYS), "from": start, "until": end, "zone": zone, "min": 0, "max": most}
    scene = Scene()
    schedule = {"min": 1, "max": 3, "windows": [window]}
    scene.control["pools"] = {**SCALING, "web": {**SCALING["web"], "schedule": schedule}}
    scene.control["stuck"] = {"app_db": "pool web already has its maximum of 0 machines"}
    for key in [key for key, machine in scene.machines.items() if machine.pool == "web"]:
        del scene.nodes[key], scene.machines[key]
    scene.sizes["web"] = 0
    scene.lack(10 * HOUR, rules=rules)
    scene.last("service app_db", 10 * HOUR)
    return scene


def list_alerts(scene):
    concerns = find_all(scene.survey().facts(SPEC), scene.services, {})
    return {entry["code"] for concern in concerns.by_subject.values() for entry in concern.entries}


def test_stopped_services_are_healthy_and_cause_no_alert():
    scene = night(until=HOUR)

    status = scene.status()
    notes = {note["code"]: note["message"] for note in status["notes"]}

    assert (status["problems"], list_alerts(scene)) == ([], set())
    assert notes["schedule"] == "the schedule of pool web allows 0 machines now, and 1 to 3 machines from Sun 02:46 UTC"
    assert notes["schedule_stopped"] == "the schedule of pool web has stopped tasks of app_db"
    assert (status["pools"]["web"]["max"], status["services"][0]["needs_action"]) == (0, False)


def test_up_does_not_wait_for_the_update_of_a_stopped_service():
    scene = night(until=HOUR)
    scene.services[0]["rollout"] = {"old": 1}
    facts = scene.survey().facts(SPEC)

    judged = JudgedServices.of(facts, scene.services)

    assert (judged.problems, judged.busy, list(judged.note_open_work(facts))) == ({}, [], [])


@pytest.mark.parametrize("rules", [[ON_DISK], ["node.labels.tier == typo"]])
def test_a_service_that_the_pool_could_not_run_still_causes_an_alert(rules):
    assert "stack_failing" in list_alerts(night(until=HOUR, rules=rules))


@pytest.mark.parametrize(("ago", "has_alert"), [(120, False), (HOUR, True)])
def test_tasks_get_the_time_of_a_boot_after_the_window(ago, has_alert):
    scene = night(until=-ago)
    scene.control["stuck"] = {}

    assert bool(list_alerts(scene)) == has_alert


def test_a_zone_that_the_leader_lacks_causes_an_alert():
    assert "scaling_failed" in list_alerts(night(until=HOUR, zone="Mars/Olympus"))
