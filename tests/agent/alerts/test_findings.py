"""The subjects by which alerts tell the problems of `status` apart."""

from dataclasses import replace

from bootstrap.agent.alerts.findings import find_all
from bootstrap.agent.health import Facts
from bootstrap.agent.health.observed import SwarmView
from bootstrap.agent.health.status import describe_cluster
from bootstrap.agent.protocol.control import parse_control
from tests.core.documents import FORMED, MACHINES, MADE, node
from tests.fakes.report import report

FAILING = {"name": "site_db", "running": 2, "desired": 3, "error": "exit 1"}
ON_WEB = {"since": None, "constraints": ["node.role == worker"], "is_global": False, "makes_room": False}


def causes(machines=MACHINES, control=FORMED, **stack):
    """The cause of each subject that needs a person."""
    stacks = [{"name": "site", "ours": True, "hash": "h", "live": True, **stack}]
    view = SwarmView(report({"nodes": [node(one) for one in MACHINES], "stacks": stacks}))
    known = (machines, {"managers": 3, "web": 1}, parse_control(control), view)
    facts = Facts(MADE.outline, describe_cluster(MADE.outline, *known, reserve={}), *known[1:], machines)
    return {
        subject: found.cause or found.milder
        for subject, found in find_all(facts, [], {}).by_subject.items()
        if found.entries
    }


def test_a_rollback_or_a_failing_replica_does_not_hide_that_the_service_stops():
    assert causes(rolled_back={"site_db": "exit 1", "site_web": ""}) == {"rollback site_db": ""}
    assert causes(waiting=[FAILING]) == {"service site_db": ""}
    assert causes(waiting=[{**FAILING, "running": 0}]) == {
        "service site_db": "",
        "service site_db (grave)": "service site_db",
    }


def test_a_service_keeps_its_subject_when_it_waits_for_a_lost_node():
    machines = [*MACHINES[:3], replace(MACHINES[3], state="stopped")]

    assert causes(machines, waiting=[{**FAILING, "unplaced": ON_WEB}]) == {
        "node prod-web-1": "",
        "service site_db": "node prod-web-1",
    }


def test_the_urgent_notes_are_found():
    pools = {"web": {"scale": {"min": 1, "max": 1}}}
    control = {
        **FORMED,
        "pools": pools,
        "stuck": {"other": "pool web is at its max"},
        "rotated_at": "2020-01-01T00:00:00Z",
    }

    assert causes(control=control).keys() == {"service other", "rotation_late "}
