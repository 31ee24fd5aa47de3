"""Ask a manager for the state of the sites, and the provider for the targets of their DNS records."""

from __future__ import annotations

from bootstrap.apps.facts import FeatureHealth, InventoryFacts
from bootstrap.apps.https.resource import read_report
from bootstrap.providers.base import Provider
from bootstrap.providers.entry import HasDnsTargets
from bootstrap.shared.health.https import HttpsSurvey, name_entries
from bootstrap.shared.protocol.answers import HttpsState
from bootstrap.swarm.view import View


def check_https(facts: InventoryFacts, provider: Provider) -> FeatureHealth | None:
    """Return the problems, notes and document of the sites; None without `https`, or before the first `up`."""
    cluster = facts.cluster
    view = facts.view
    if cluster.https is None or not facts.control:
        return None
    report = name_entries(facts, read_report(view)) if isinstance(view, View) else {}
    if cluster.only and facts.for_wait and "sites" in report:  # the certificates of other stacks delay no release
        wanted = {site.name for site in cluster.https.sites}
        report = {**report, "sites": {name: site for name, site in report["sites"].items() if name in wanted}}
    survey = HttpsSurvey(cluster.https.outline, _find_addresses(facts, provider, cluster.https.pool, report), report)
    return FeatureHealth(survey.problems(facts), survey.notes(facts), survey.document())


def _find_addresses(facts: InventoryFacts, provider: Provider, pool: str, report: HttpsState) -> list[str]:
    """Return the targets for DNS: the load balancer, or else the entry nodes whose proxies answer.

    If none is known to answer, all that run are returned. Proxies also serve while the managers cannot check them, and a
    script that copies an empty list into DNS would take every site down.
    """
    answering = {name for name, entry in report.get("entries", {}).items() if not entry["error"]}
    ids = {node["instance"] for node in facts.nodes if node["hostname"] in answering}
    running = [machine for machine in facts.instances if machine.state == "running"]
    serving = [machine for machine in running if machine.id in ids] or running
    names = {machine.hostname for machine in serving}
    if isinstance(provider, HasDnsTargets):
        return list(provider.dns_targets({machine.hostname for machine in facts.instances} - names))
    if facts.cluster.by_hosts:  # a host's address in the swarm can be a private one
        entry_pool = facts.cluster.pool(pool)
        hosts = entry_pool.hosts if entry_pool else ()
        return [host.address for host in hosts if (host.name or host.address) in names]
    return [machine.address for machine in serving if machine.pool == pool]
