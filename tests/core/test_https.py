"""What `status` says about sites, from a manager's report."""

import time
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from bootstrap.apps.facts import InventoryFacts
from bootstrap.apps.https.exposure import describe_removal
from bootstrap.apps.https.health import check_https
from bootstrap.model.cluster import Host, Role
from bootstrap.model.https import Backend, Https, Site
from bootstrap.model.resource import Plan
from bootstrap.providers.base import Instance
from bootstrap.shared.health.https import HttpsSurvey
from bootstrap.shared.protocol.control import NO_CONTROL
from bootstrap.swarm.view import Silence, View
from tests.fakes.cluster import cluster, pool
from tests.fakes.report import report as agent_report

DAY = 86400
HTTPS = Https("edge", sites=(Site("a.com", backend=Backend("shop_web", 80)),))
VIEW = View(agent_report(swarm={"stacks": [{"name": "https", "waiting": []}]}), SimpleNamespace(where="m1"))
FACTS = InventoryFacts.of_plan(cluster(pool("edge", 1)), {}, VIEW, Plan("prod"))


def leaf(begins=-1, expires=89):
    """A certificate, with its times in days from now."""
    return {"begins": begins * DAY, "expires": expires * DAY, "sha256": f"{begins} {expires}"}


def survey(*served, stopped=(), entry=None, **site):
    """A site whose certificate service has the first certificate. `entry` changes the first of the entry nodes."""
    served = served or (leaf(),)
    entries = {
        f"e{number}": {"node": "", "error": "", "current": True, "unreached": [], "served": {"a.com": one}}
        for number, one in enumerate(served, 1)
    }
    entries["e1"] |= entry or {}
    sites = {"a.com": {"tls": "acme", "issued": served[0], "stored": -DAY, "failure": "", **site}}
    return HttpsSurvey(HTTPS.outline, ["192.0.2.1"], {"entries": entries, "sites": sites, "stopped": stopped, "now": 0})


def codes(found, facts=FACTS):
    return [one.code for one in found.problems(facts)], [one.code for one in found.notes(facts)]


@pytest.mark.parametrize(("served", "site", "state", "problems", "notes"), [
    (leaf(), {}, "valid", [], []), (None, {}, "pending", ["https_starting"], []),
    (None, {"failure": "no"}, "failed", [], ["certificate_failed"]),
    (leaf(-61, 29), {"failure": "no"}, "valid", [], ["certificate_failed"]),
    (leaf(), {"issued": None, "failure": "no"}, "valid", [], ["certificate_failed"]),
    (leaf(-80, 10), {}, "expiring", [], ["certificate_expiring"]), (leaf(-1, 5), {}, "valid", [], []),
    (leaf(-9, -1), {}, "expired", ["https_starting"], []), (leaf(-9, -1), {"tls": "own"}, "expired", ["certificate_expired"], []),
    (leaf(-9, -1), {"issued": None, "failure": "no"}, "expired", ["certificate_expired"], ["certificate_failed"]),
])  # fmt: skip
def test_the_states_of_a_certificate(served, site, state, problems, notes):
    assert survey(served, **site).document()["sites"][0]["certificate"] == state
    assert codes(survey(served, **site)) == (problems, notes)


def test_a_lapsed_site_keeps_no_run_waiting():
    lapsed = survey(leaf(-9, -1), failure="no")

    assert codes(lapsed, replace(FACTS, for_wait=True)) == ([], ["certificate_failed", "certificate_expired"])


def test_a_service_that_answers_502_keeps_no_run_waiting():
    failing = survey(entry={"failing": {"a.com": "shop_web:80"}})

    assert codes(failing, replace(FACTS, for_wait=True)) == ([], ["site_down"])


def test_the_status_has_the_worst_certificate_that_a_node_serves():
    found = survey(leaf(), leaf(-91, -1))
    (site,) = found.document()["sites"]
    (problem,) = found.problems(FACTS)

    assert (site["certificate"], site["expires"]) == ("expired", "1969-12-31T00:00:00Z")
    assert {node: one["expires"][:10] for node, one in site["served"].items()} == {
        "e1": "1970-03-31",
        "e2": "1969-12-31",
    }
    assert (problem.node, problem.message) == ("e2", "its proxy lacks the newest certificate of a.com")


def test_a_renewal_has_a_moment_to_reach_the_proxies():
    assert codes(survey(leaf(), leaf(-60, 30), stored=-3)) == ([], [])
    assert codes(survey(leaf(), leaf(-60, 30), stored=-60)) == (["https_starting"], [])
    assert codes(survey(leaf(-60, 30), leaf())) == ([], [])


def test_a_refusal_has_the_authoritys_reason_and_the_addresses():
    (note,) = survey(None, failure="no valid A records").notes(FACTS)

    assert note.message == "cannot obtain a certificate for a.com: no valid A records"
    assert "a.com points to 192.0.2.1" in note.fix


def test_entry_nodes_and_services_that_do_not_serve():
    unreached = {"unreached": ["shop_web:80"]}

    assert codes(survey(entry={"error": "timed out"})) == (["entry_down"], [])
    assert codes(survey(entry={"current": False})) == (["https_starting"], [])
    assert codes(survey(entry={"silent": ["a.com"]})) == (["site_down"], [])
    assert codes(survey(entry={"incomplete": True})) == (["unseen"], [])
    assert codes(survey(entry={"failing": {"a.com": "shop_web:80"}})) == (["site_down"], [])
    assert codes(survey(entry=unreached)) == (["site_down"], [])
    assert codes(survey(entry=unreached, stopped=["shop_web"])) == ([], ["site_stopped"])
    assert codes(HttpsSurvey(HTTPS.outline, [], {"entries": {}})) == (["entry_down"], [])
    on_another_port = {"entries": {"e1": {"node": "", "error": "", "current": False}}, "sites": {}}
    assert codes(HttpsSurvey(HTTPS.outline, [], on_another_port)) == (["https_starting"], [])
    assert (
        "answers other entry nodes, but not e1" in next(survey(leaf(), leaf(), entry=unreached).problems(FACTS)).message
    )


@pytest.mark.parametrize("unreached", [[], ["shop_web:80"]])
@pytest.mark.parametrize("for_wait", [False, True])
def test_a_service_that_expects_tls_is_one_problem_with_its_key(unreached, for_wait):
    found = survey(leaf(), leaf(), entry={"unreached": unreached, "expects_tls": {"shop_web:80": True}})

    facts = replace(FACTS, for_wait=for_wait)
    problems = list(found.problems(facts))
    notes = list(found.notes(facts))

    ((problem,), others) = (notes, problems) if for_wait else (problems, notes)  # a note does not block `roll`
    assert (problem.code, problem.passing, others) == ("site_expects_tls", None, [])
    assert (
        problem.message == "site a.com: service shop_web expects TLS on port 80, but the site lacks `protocol: https`"
    )
    assert "accept the name" not in problem.fix


def test_the_key_is_not_enough_for_a_service_that_refuses_the_name_of_its_site():
    (problem,) = survey(entry={"expects_tls": {"shop_web:80": False}}).problems(FACTS)

    assert "let the service accept the name a.com" in problem.fix


def test_a_backend_that_the_inventory_no_longer_has_is_not_reported():
    assert codes(survey(entry={"expects_tls": {"shop_web:443": True}})) == ([], [])


@pytest.mark.parametrize(("stack", "updating", "age", "code"), [
    ("shop", [], 3, "site_down"), ("https", [], 3, "site_down"), ("shop", [], 30, "site_expects_tls"),
    ("shop", ["shop_web"], 30, "site_down"), ("https", ["https_certs"], 30, "site_down"),
    ("shop", ["shop_db"], 30, "site_expects_tls"), ("blog", [], 3, "site_expects_tls"),
    ("shop", ["shop_web"], DAY, "site_expects_tls"),
])  # fmt: skip
def test_an_update_has_time_to_change_the_protocol(stack, updating, age, code):
    changed_at = datetime.fromtimestamp(time.time() - age, UTC).isoformat()
    stacks = [{"name": stack, "updating": updating, "changed_at": changed_at}]
    facts = replace(FACTS, view=View(agent_report(swarm={"stacks": stacks}), SimpleNamespace(where="m1")))

    assert codes(survey(entry={"expects_tls": {"shop_web:80": True}}), facts) == ([code], [])


def list_dns_targets(monkeypatch, report, view=VIEW):
    """The addresses on `local`, on a cloud and on `ssh`. Of the entry nodes e1 to e4, the last is off; e5 is in another pool."""
    machines = [Instance(f"i{n}", f"e{n}", Role.WORKER, "edge", "a", f"10.0.0.{n}", "running", 9) for n in range(1, 6)]
    machines[3:] = [replace(machines[3], state="stopped"), replace(machines[4], pool="db")]
    nodes = [{"id": machine.id, "hostname": machine.hostname, "instance": machine.id} for machine in machines]
    facts = replace(FACTS, cluster=replace(FACTS.cluster, https=HTTPS), document={"nodes": nodes}, control=NO_CONTROL)
    facts = replace(facts, instances=machines, view=view)
    monkeypatch.setattr("bootstrap.apps.https.health.read_report", lambda _: report)
    entries = ("e1", "e2", "e3", "e4")
    cloud = SimpleNamespace(dns_targets=lambda without: [name for name in entries if name not in without])
    edge = replace(pool("edge", 4), hosts=tuple(Host(f"{name}.example", name=name) for name in entries))
    managers = replace(facts.cluster.managers, hosts=(Host("m1.example"),))
    on_ssh = replace(facts, cluster=replace(facts.cluster, managers=managers, pools=(edge,)))
    return [check_https(*asked).document["addresses"] for asked in ((facts, None), (facts, cloud), (on_ssh, None))]


def test_only_nodes_that_serve_are_listed_for_dns(monkeypatch):
    report = survey(leaf(), leaf(), entry={"error": "no"}).report

    assert list_dns_targets(monkeypatch, report) == [["10.0.0.2"], ["e2"], ["e2.example"]]


@pytest.mark.parametrize(("report", "view"), [
    pytest.param({}, Silence(), id="no manager responds"),
    pytest.param({"error": "timed out"}, VIEW, id="the manager's check fails"),
    pytest.param(survey(entry={"error": "timed out"}).report, VIEW, id="the manager reaches no proxy"),
])  # fmt: skip
def test_all_running_entry_nodes_are_listed_for_dns_if_none_is_known_to_serve(monkeypatch, report, view):
    assert list_dns_targets(monkeypatch, report, view) == [
        ["10.0.0.1", "10.0.0.2", "10.0.0.3"],
        ["e1", "e2", "e3"],
        ["e1.example", "e2.example", "e3.example"],
    ]


def test_a_plan_names_the_removed_sites_and_their_certificates():
    deployed = {"a.com": "acme", "b.com": "own", "c.com": "internal"}

    (some,) = describe_removal(replace(FACTS.cluster, https=HTTPS), deployed)
    (every,) = describe_removal(FACTS.cluster, deployed)

    assert some.message == "these sites are no longer served: b.com, c.com"
    assert some.fix.startswith(
        "the cluster's copies of the certificates of b.com are deleted; the certificates of c.com are kept"
    )
    assert every.fix == "all certificates, the ACME account and the cluster's own root certificate are deleted"
    assert list(describe_removal(replace(FACTS.cluster, https=HTTPS), {"a.com": "acme"})) == []
