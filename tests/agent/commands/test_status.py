"""The agent's status document."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest

from bootstrap.agent.commands.status import report
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.member import steps
from bootstrap.agent.swarm.watch import Watch, time_without_quorum
from tests.agent.fake_service import with_service
from tests.agent.fakes import Cluster, formed_cluster


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return formed_cluster(tmp_path, managers=3, workers=1)


def test_status_on_the_leader(cluster: Cluster) -> None:
    document = json.loads(json.dumps(report(cluster.leader.context, "abc")))
    assert (document["agent"], document["state"], document["leader"]) == ("abc", "active", True)
    assert (document["published_is_live"], document["problems"]) == (True, [])
    assert document["control"]["phase"] == "FORMED"
    assert document["swarm"]["id"] == cluster.control["swarm_id"]
    node = next(one for one in document["swarm"]["nodes"] if one["instance"] == "i-04")
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", node.pop("joined_at"))
    assert node == {
        "id": cluster.hosts["i-04"].engine.node_id, "hostname": "prod-4", "role": "worker", "state": "ready",
        "availability": "active", "address": "10.91.0.4", "leader": False, "reachability": None, "engine": "26.1.5",
        "arch": "x86_64", "instance": "i-04",
        "labels": {"bootstrap.name": "prod-4", "bootstrap.pool": "web", "bootstrap.zone": "a", "bootstrap.instance": "i-04", "tier": "web",
                   "bootstrap.pool-labels": "tier", "bootstrap.availability": "active"},
        "daemon": None, "docker_hostname": "i-04", "described_as": None, "agents": [], "emptying": "", "leaving": False, "changed_at": None,
    }  # fmt: skip
    assert sum(one["leader"] for one in document["swarm"]["nodes"]) == 1
    assert document["disk"]["total_bytes"] >= document["disk"]["free_bytes"] > 0


def test_status_on_a_worker(cluster: Cluster) -> None:
    document = report(cluster.hosts["i-04"].context, "abc")
    assert (document["swarm"], document["published_is_live"]) == (None, None)
    assert (document["state"], document["control_available"], document["role"]) == ("active", False, "worker")


def test_status_without_a_quorum(cluster: Cluster) -> None:
    cluster.hosts["i-02"].engine.up = cluster.hosts["i-03"].engine.up = False
    document = report(cluster.hosts["i-01"].context, "abc")
    assert (document["swarm"], document["published_is_live"]) == (None, None)
    assert [one["code"] for one in document["problems"]] == ["engine_no_quorum"]


def test_an_unpublished_token_is_reported(cluster: Cluster) -> None:
    cluster.world.swarms[cluster.control["swarm_id"]].tokens["Worker"] = cluster.world.token()
    assert report(cluster.leader.context, "abc")["published_is_live"] is False


def test_status_if_nothing_responds(cluster: Cluster) -> None:
    host = cluster.hosts["i-01"]
    host.engine.up = False
    host.metadata.down = True
    cluster.store.down = True
    document = report(host.context, "abc")
    assert (document["state"], document["control"], document["instance"]) == ("error", None, "i-01")
    assert len(document["problems"]) == 3


def test_without_the_engine_s_answer_there_is_no_reason_why_it_has_not_joined(cluster: Cluster) -> None:
    host = cluster.hosts["i-01"]
    host.engine.up = False
    assert [one["code"] for one in report(host.context, "abc")["problems"]] == ["engine_down"]


@pytest.mark.parametrize(("failed", "code"), [("", "engine_slow"), ("a wrong setting", "engine_down")])
def test_an_engine_that_never_starts_is_down(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, failed: str, code: str
) -> None:
    """systemd keeps its socket open and starts it again and again, so requests time out. A slow engine is not down."""

    def request(*_: Any, **__: Any) -> Any:
        raise EngineError("no answer from the engine within 2 s", kind="down", code="engine_slow")

    with_service(cluster.leader).failed = failed
    monkeypatch.setattr(cluster.leader.engine, "request", request)

    assert [one["code"] for one in report(cluster.leader.context, "abc")["problems"]] == [code]


def delay_answers(monkeypatch: pytest.MonkeyPatch, engine: Any, seconds: float) -> list[float]:
    """Let each answer take this long. Returns the list of the deadlines that are missed."""
    real = engine.request
    missed = []

    def request(method: str, path: str, body: Any = None, **query: Any) -> Any:
        if engine.deadline < seconds:
            missed.append(engine.deadline)
            raise EngineError("no answer from the engine", kind="down", code="engine_slow")
        return real(method, path, body, **query)

    monkeypatch.setattr(engine, "request", request)
    return missed


def test_a_manager_that_needs_seconds_for_each_answer_reports_its_swarm(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    delay_answers(monkeypatch, cluster.leader.engine, 8)
    document = report(cluster.leader.context, "abc")
    assert (document["leader"], document["problems"]) == (True, [])


@pytest.mark.parametrize(("instance", "deadlines"), [("i-01", [2, 10]), ("i-04", [2])])
def test_only_a_manager_waits_longer_for_a_frozen_engine(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, instance: str, deadlines: list[int]
) -> None:
    missed = delay_answers(monkeypatch, cluster.hosts[instance].engine, 1000)
    assert [one["code"] for one in report(cluster.hosts[instance].context, "abc")["problems"]] == ["engine_slow"]
    assert missed == deadlines


def test_local_status_asks_neither_store_nor_managers(cluster: Cluster) -> None:
    cluster.store.down = True
    document = report(cluster.leader.context, "abc", local_only=True)
    assert (document["control"], document["swarm"], document["problems"]) == (None, None, [])
    assert document["state"] == "active"


def test_a_machine_that_has_not_joined_reports_the_reason(cluster: Cluster) -> None:
    extra = cluster.boot("manager")
    problems = report(extra.context, "abc")["problems"]
    assert problems == [
        {
            "code": "not_joined",
            "what": "wait: all 3 manager seats are taken",
            "where": "prod-5",
            "fix": steps._ALL_LOST,
            "reason": "all 3 manager seats are taken",
        }
    ]


def test_a_manager_knows_since_when_it_has_seen_no_quorum(cluster: Cluster) -> None:
    context = cluster.leader.context
    Watch(context, cluster.control).save()
    context.clock.sleep(40)

    assert time_without_quorum(context) == 40
    assert report(context, "abc")["quorum_lost_s"] is None
    assert time_without_quorum(cluster.hosts["i-04"].context) is None


def test_a_manager_reports_the_time_zones_that_it_lacks(cluster: Cluster) -> None:
    windows = [{"zone": "UTC"}, {"zone": "Mars/Olympus"}]
    cluster.control["pools"]["web"]["schedule"] = {"min": 1, "max": 2, "windows": windows}
    assert report(cluster.leader.context, "abc")["swarm"]["unknown_zones"] == ["Mars/Olympus"]
