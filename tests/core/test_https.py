"""What `status` says about sites, from a manager's report."""

from types import SimpleNamespace

import pytest

from bootstrap.core.health import Facts
from bootstrap.core.health.https import HttpsSurvey
from bootstrap.model.https import Backend, Https, Site
from bootstrap.model.resource import Plan
from bootstrap.swarm.view import View
from tests.fakes.cluster import cluster, pool
from tests.fakes.report import report as agent_report

DAY = 86400
HTTPS = Https("edge", sites=(Site("a.com", backend=Backend("shop_web", 80)),))
VIEW = View(agent_report(swarm={"stacks": [{"name": "https", "waiting": []}]}), SimpleNamespace(where="m1"))
FACTS = Facts(cluster(pool("edge", 1)), {"nodes": []}, {}, {}, VIEW, Plan("prod"))


def survey(site=None, entry=None, backend="answers"):
    report = {
        "entries": {"e1": {"error": "", "current": True, **(entry or {})}}, "backends": {"shop_web:80": backend}, "now": 0,
        "sites": {"a.com": {"tls": "acme", "begins": -DAY, "expires": 89 * DAY, "failure": "", **(site or {})}},
    }  # fmt: skip
    return HttpsSurvey(HTTPS, ["192.0.2.1"], report)


def codes(found):
    return [one.code for one in found.problems(FACTS)], [one.code for one in found.notes(FACTS)]


@pytest.mark.parametrize(("site", "state", "problems", "notes"), [
    ({}, "valid", [], []), ({"expires": None}, "pending", ["https_starting"], []),
    ({"expires": None, "failure": "no"}, "failed", [], ["certificate_failed"]),
    ({"begins": -61 * DAY, "expires": 29 * DAY, "failure": "no"}, "valid", [], ["certificate_failed"]),
    ({"begins": -80 * DAY, "expires": 10 * DAY}, "expiring", [], ["certificate_expiring"]),
    ({"expires": 5 * DAY}, "valid", [], []), ({"expires": -1}, "expired", ["https_starting"], []),
    ({"expires": -1, "tls": "own"}, "expired", ["certificate_expired"], []),
])  # fmt: skip
def test_the_states_of_a_certificate(site, state, problems, notes):
    assert survey(site).document()["sites"][0]["certificate"] == state
    assert codes(survey(site)) == (problems, notes)


def test_a_refusal_has_the_authoritys_reason_and_the_addresses():
    (note,) = survey({"expires": None, "failure": "no valid A records"}).notes(FACTS)

    assert note.message == "cannot obtain a certificate for a.com: no valid A records"
    assert "a.com points to 192.0.2.1" in note.fix


def test_entry_nodes_and_services_that_do_not_serve():
    assert codes(survey(entry={"error": "timed out"})) == (["entry_down"], [])
    assert codes(survey(entry={"current": False})) == (["https_starting"], [])
    assert codes(survey(backend="silent")) == (["site_down"], [])
    assert codes(survey(backend="stopped")) == ([], ["site_stopped"])
    assert codes(HttpsSurvey(HTTPS, [], {"entries": {}})) == (["entry_down"], [])
