"""The cluster's log in Cloud Logging: the agent's calls, reading, and the roles."""

from __future__ import annotations

from dataclasses import replace

import pytest

from bootstrap.agent.gcp.fetch import GcpError
from bootstrap.agent.gcp.logs import CloudLogging
from bootstrap.agent.log_entry import Entry, Source
from bootstrap.model.logs import Logs, Query
from bootstrap.providers.gcp import logs
from bootstrap.providers.gcp.identity import policies
from tests.gcp.roles import grants
from tests.providers.gcp.runs import gcp_cluster

pytestmark = pytest.mark.process

CLUSTER = replace(gcp_cluster(), logs=Logs())


class Node:
    """The agent's way to the fake project."""

    def __init__(self, project):
        self.gcp = project.gcp

    def call(self, host, ask):
        headers = {key.lower(): value for key, value in ask.headers.items()}
        if (status := self.gcp.answer(ask.method, ask.path, headers, ask.body)[0]) >= 400:
            raise GcpError("refused", status)


def test_lines_are_read_in_pages_and_only_the_cluster_s_log_is_deleted(project, monkeypatch):
    monkeypatch.setattr(logs, "PAGE", 2)
    provider, source = project.open(CLUSTER), Source("prod", "shop", "web", "t", "n")
    for name, start in (("prod", 0), ("prod-eu", 10)):
        entries = [Entry(one * 500_000, f"a-{one}", "stdout", str(one)) for one in range(start, start + 5)]
        assert CloudLogging(Node(project), "demo-project", name).send([(source, entries)]) == 0

    lines = [one for page in provider.read_logs(Query("web", "1970-01-01T00:00:01.000000Z")) for one in page]
    assert [one.message for one in lines] == ["2", "3", "4"]
    assert lines[0] == ("1970-01-01T00:00:01.000000Z", "a-2", "shop", "web", "t", "n", "stdout", "2")
    assert project.down(CLUSTER) == []
    assert project.down(CLUSTER, purge=True) == ["delete logs/projects/demo-project/logs/bootstrap-prod"]
    assert len(project.gcp.logs.entries) == 5


def test_invalid_entries_are_given_up_and_other_errors_are_raised(project):
    sink = CloudLogging(Node(project), "demo-project", "prod")
    batch = [(Source("prod", "", "web", "t", "n"), [Entry(1, "a", "stdout", "x" * 300_000)])]

    assert sink.send(batch) == 1
    project.gcp.fault("error", "logging.*")
    with pytest.raises(GcpError):
        sink.send(batch)


def test_nodes_may_write_logs_but_not_read_them():
    def may(cluster, whose):
        roles = [one["role"] for one in policies(cluster)[1][whose]["bindings"]]
        return [any(grants(role, f"logging.logEntries.{verb}") for role in roles) for verb in ("create", "list")]

    assert [may(CLUSTER, one) for one in ("worker", "manager", "operator")] == [[True, False]] * 2 + [[True, True]]
    assert may(gcp_cluster(), "worker") == [False, False]
