"""The checks of `doctor`: this machine, the cluster, and every host that is or will become a node. Nothing is changed.

The hosts run probe.py. Each check has an ID that scripts can rely on.
"""

from __future__ import annotations

import json
import re
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from typing import Any

from bootstrap.agent.guard import may_stop
from bootstrap.core.doctor.name_check import Ask, check_names
from bootstrap.core.health.notes import incompatible_engines
from bootstrap.core.health.status import Survey
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Cluster, Role
from bootstrap.model.engines import NEWEST, flaws
from bootstrap.model.finding import Finding, Outcome, fail, find_duplicates, ok, warn
from bootstrap.model.status import Status
from bootstrap.providers.base import Expecting, Instance, Provider
from bootstrap.remote.agent import ask_dockerd, parse_answer, run_script
from bootstrap.remote.background import ask_all
from bootstrap.remote.runner import Result, Runner
from bootstrap.swarm.network import TRY_IPSEC

LISTEN = 12.0  # seconds for packets between the nodes; healthy nodes need less than two
DEADLINE = 60.0  # seconds for a probe, which starts on all nodes at once
BUSY, AT_ONCE = (
    30.0,
    8,
)  # seconds for an engine that was too slow for the first probe, and how many are asked again at once
RAFT, GOSSIP = 2377, 7946  # TCP: managers; every node
SKEW_WARN, SKEW_FAIL = 5.0, 30.0  # seconds; certificates are back-dated by an hour, logs are not
DISK_WARN, DISK_FAIL = 0.15, 0.05  # of the file system
OLDEST = (20, 10, 24)
PATCHED = {23: (23, 0, 3)}  # CVE-2023-28840, -28841, -28842: encrypted overlay networks accept unencrypted packets
_SETTLED = {
    "docker.service": {"active"},
    "bootstrap-agent.service": {"active"},
    "docker-swarm-join.service": {"active", "inactive"},
}  # fmt: skip - the join service ends when the node has joined


def examine(cluster: Cluster, provider: Provider, survey: Callable[[], Survey]) -> Iterator[Finding]:
    """Every finding. Checks that others depend on come first."""
    yield from provider.checks()
    document: Status | None
    try:
        document, instances, *_ = survey()
    except BootstrapError as error:
        yield fail("cluster", f"cannot determine the state of the cluster: {error}", error.fix)
        document, instances = None, []
    else:
        yield from _cluster(cluster, document, instances)
    running = [one for one in instances if one.state == "running" and not (one.fault and one.fault.silent)]
    coming = provider.expected() if isinstance(provider, Expecting) else {}

    def runner(one: Instance) -> Runner:
        return coming.get(one) or provider.runner(one)

    if together := [*running, *coming]:
        ask = partial(ask_again, together, runner)
        probes = _with_slow_engines(gather(together, runner, cluster.swarm.data_path_port), ask)
        nodes = Nodes(cluster, probes, _refusals(probes, runner), document)
        yield from findings(nodes)
        tasks = {name: answer.get("tasks") or [] for name, answer in nodes.members if name not in nodes.with_fault}
        yield from check_names(tasks, ask, nodes.advise_restart)


def ask_again(
    instances: Sequence[Instance], runner: Callable[[Instance], Runner], inputs: Mapping[str, Mapping[str, Any]]
) -> dict[str, Mapping[str, Any]]:
    """The probe's answers to further questions, by hostname. Nodes that do not answer are left out."""

    def ask(one: Instance) -> Mapping[str, Any] | None:
        try:
            return parse_answer(_run_probe(runner(one), inputs[one.hostname]))
        except BootstrapError:
            return None

    asked, found = [one for one in instances if one.hostname in inputs], {}
    for some in (asked[at : at + AT_ONCE] for at in range(0, len(asked), AT_ONCE)):
        found.update({one.hostname: answer for one, answer in zip(some, ask_all(ask, some), strict=True) if answer})
    return found


def _with_slow_engines(probes: Sequence[Probe], ask: Ask) -> list[Probe]:
    """The probes with a second answer of slow engines. The first probe itself is a load, since it runs everywhere."""
    slow = [one.instance.hostname for one in probes if one.answer and one.answer["engine"].get("slow")]
    later = ask({name: {"engine": BUSY} for name in slow})
    return [
        replace(one, answer={**one.answer, **later.get(one.instance.hostname, {})}) if one.answer else one
        for one in probes
    ]


def _run_probe(runner: Runner, given: Mapping[str, Any]) -> Result:
    return run_script(runner, "core/doctor/probe.py", json.dumps(given), timeout=DEADLINE)


def _refusals(probes: Sequence[Probe], runner: Callable[[Instance], Runner]) -> dict[str, str]:
    """Why dockerd refuses its configuration, by hostname, for members whose engine does not respond."""
    silent = [
        one.instance
        for one in probes
        if one.answer is not None and not one.answer["engine"]["version"] and one.instance.state != "pending"
    ]

    def why(one: Instance) -> str:
        try:
            return str(ask_dockerd(runner(one), "why").get("why") or "")
        except BootstrapError:
            return ""

    return {one.hostname: reason for one, reason in zip(silent, ask_all(why, silent), strict=True) if reason}


def _cluster(cluster: Cluster, document: Status, instances: Sequence[Instance]) -> Iterator[Finding]:
    """The state of the machines, and the problems of the cluster."""
    up = f"bootstrap up {cluster.file}"
    if not instances and document["swarm_id"] is None:
        yield ok("cluster", "the cluster does not exist yet")
        return
    faulty = {one.hostname for one in instances if one.state == "stopped" or one.fault is not None}
    for one in instances:
        if one.state == "stopped":
            yield fail("machine", "its machine is off", up, one.hostname)
        elif one.fault is not None:
            yield fail("machine", one.fault.what, one.fault.fix, one.hostname)
    if document["healthy"]:
        yield ok("cluster", "the cluster is healthy")
    else:
        yield _unhealthy(document, faulty, f"bootstrap status {cluster.file}")
    yield from _token(document, up)


def _unhealthy(document: Status, machines: set[str], look: str) -> Finding:
    """The problems of the cluster, without those of `machines`, which are already listed."""
    others = [one for one in document["problems"] if one["node"] not in machines]
    problems = "; ".join(f"{one['node']}: {one['message']}" if one["node"] else one["message"] for one in others)
    if problems or not machines:
        return warn("cluster", f"the cluster is not healthy: {problems}", f"run `{look}`")
    return warn(
        "cluster", "the cluster is not healthy because of its machines, see above", f"repair them, then run `{look}`"
    )


def _token(document: Status, up: str) -> Iterator[Finding]:
    """Whether the join token is valid. This is not reported if the quorum is lost, which is the cause."""
    live = document["tokens"]["published_is_live"]
    if live is False:
        yield fail(
            "token",
            "no machine can join, because the published join token is not the swarm's",
            f"run `{up}`; if the problem remains, see the leader's log",
        )
    elif live is None and not any(one["code"] == "no_quorum" for one in document["problems"]):
        yield warn("token", "it is unknown whether the published join token is valid", "repair the managers")
    elif live:
        yield ok("token", "the published join token is valid")


@dataclass(frozen=True)
class Probe:
    """The answer of one node, or `why` there is none. `skew` is how many seconds its clock is ahead of ours."""

    instance: Instance
    answer: Mapping[str, Any] | None
    why: str = ""
    skew: float = 0.0


def gather(
    instances: Sequence[Instance], runner: Callable[[Instance], Runner], port: int, now: Callable[[], float] = time.time
) -> list[Probe]:
    """The answers of all machines, in the same order. `port` is the swarm's data path port."""
    probes: dict[str, Probe] = {}

    def ask(one: Instance) -> None:
        try:
            began = now()
            result = _run_probe(runner(one), probe_input(one, instances, port))
            probes[one.id] = _parsed(one, result.stdout, result.stderr, began, now())
        except BootstrapError as error:
            probes[one.id] = Probe(one, None, error.what)

    threads = [threading.Thread(target=ask, args=(one,), daemon=True) for one in instances]
    for thread in threads:
        thread.start()
    end = time.monotonic() + DEADLINE + 5
    for thread in threads:
        thread.join(max(0.0, end - time.monotonic()))
    return [probes.get(one.id) or Probe(one, None, f"no response within {DEADLINE:.0f} s") for one in instances]


def probe_input(one: Instance, instances: Sequence[Instance], port: int) -> dict[str, Any]:
    """The input of the probe on machine `one`."""
    peers = {
        peer.hostname: {
            "address": peer.address,
            "tcp": [RAFT, GOSSIP] if peer.role is Role.MANAGER else [GOSSIP],
            "udp": udp_ports(peer, port),
        }
        for peer in instances
        if peer.id != one.id
    }
    listen = [RAFT, GOSSIP] if one.state == "pending" else []
    named = {"me": one.hostname, "address": one.address, "udp": udp_ports(one, port)}
    return {**named, "listen": listen, "peers": peers, "seconds": LISTEN, "ipsec": TRY_IPSEC}


def udp_ports(peer: Instance, port: int) -> list[int]:
    """The UDP ports to test. Not the gossip port of members: swarm tests it itself, and the engine would log our
    packets.
    """
    return [port, GOSSIP] if peer.state == "pending" else [port]


def _parsed(one: Instance, output: str, errors: str, began: float, ended: float) -> Probe:
    try:
        answer = json.loads(output)
        # The clock is ahead by at least `end - ended` and by at most `start - began`.
        least, most = answer["end"] - ended, answer["start"] - began
    except (ValueError, KeyError, TypeError):
        last = (errors.strip().splitlines() or ["no output"])[-1]
        return Probe(one, None, f"the probe failed: {last}")
    skew = 0.0 if least <= 0 <= most else (least + most) / 2
    return Probe(one, answer, skew=skew)


@dataclass(frozen=True)
class Nodes:
    """The inventory, and the probe of each running machine."""

    cluster: Cluster
    probes: Sequence[Probe]
    refusals: Mapping[str, str] = field(default_factory=dict)  # why an engine does not start, by hostname
    status: Status | None = None

    def advise_restart(self, name: str) -> str:
        """How to restart a node's engine, unless the quorum may need it. An engine can vote without answering."""
        command = f"`bootstrap ssh {self.cluster.file} {name} -- systemctl restart docker`"
        voters = (
            {node["hostname"] for node in self.status["nodes"] if node["reachability"] == "reachable"}
            if self.status
            else ()
        )
        if self.status is None or name not in voters:
            return f"restart its engine: {command}"
        quorum = self.status["quorum"]
        if may_stop(quorum["managers"], quorum["reachable"]) or quorum["managers"] == 1:
            return f"restart its engine, but only one manager at a time: {command}"
        return f"repair the other managers before you restart its engine, because the quorum needs it: {command}"

    @property
    def responses(self) -> list[tuple[str, Mapping[str, Any]]]:
        """(hostname, answer) of the machines that responded."""
        return [(one.instance.hostname, one.answer) for one in self.probes if one.answer is not None]

    @property
    def members(self) -> list[tuple[str, Mapping[str, Any]]]:
        """The same, only for machines of the cluster. `up` installs what the others lack."""
        ours = (one for one in self.probes if one.instance.state != "pending")
        return [(one.instance.hostname, one.answer) for one in ours if one.answer is not None]

    @cached_property
    def with_fault(self) -> set[str]:
        """Hostnames of machines with an injected fault, which explains their other problems."""
        return {one.instance.hostname for one in self.probes if one.instance.fault is not None}


def findings(nodes: Nodes) -> Iterator[Finding]:
    """The findings of every check. Failures of machines with an injected fault are left out, because they follow from
    it.
    """
    for check in CHECKS:
        yield from (one for one in check(nodes) if one.node not in nodes.with_fault or one.result is not Outcome.FAIL)


def _reach(nodes: Nodes) -> Iterator[Finding]:
    """Each machine runs a command."""
    for one in nodes.probes:
        name = one.instance.hostname
        if one.answer is None and one.instance.state == "pending":
            what = f"cannot check its clock and its connections: {one.why}"
            lacks = "install python3 on it (`up` does this too), and " if "python3" in one.why else ""
            yield warn("reach", what, f"{lacks}run `bootstrap doctor` again", name)
        elif one.answer is None:
            yield fail(
                "reach", f"it cannot run commands: {one.why}", f"run `bootstrap status {nodes.cluster.file}`", name
            )
        else:
            yield ok("reach", "it runs commands", name)


def _agent(nodes: Nodes) -> Iterator[Finding]:
    """The agent is installed and its units are active."""
    for name, answer in nodes.members:
        look = f"bootstrap logs {nodes.cluster.file} {name}"
        bad = {unit: state for unit, state in answer["units"].items() if state not in _SETTLED[unit]}
        if not answer["units"]:
            yield fail("agent", "systemd does not report the states of the units", f"run `{look}`", name)
        elif not answer["agent"]:
            yield fail(
                "agent",
                "the agent is not installed, because the first boot did not finish",
                f"run `{look} --boot`",
                name,
            )
        elif bad:
            states = ", ".join(f"{unit} is {state}" for unit, state in bad.items())
            yield fail("agent", states, f"run `{look}`", name)
        else:
            yield ok("agent", "the agent is installed and its units are active", name)


def _engine(nodes: Nodes) -> Iterator[Finding]:
    """Each engine responds and has no version with known flaws."""
    encrypted = any(one.encrypted for one in nodes.cluster.networks)
    for name, answer in nodes.members:
        version = answer["engine"]["version"]
        if why := nodes.refusals.get(name):
            fix = f"correct `docker.daemon` in {nodes.cluster.file}, or its /etc/docker/daemon.json; then `bootstrap up {nodes.cluster.file}`"
            yield fail("engine", f"the engine does not start with its configuration: {why}", fix, name)
        elif not version:
            wait = "if the node is busy, run `bootstrap doctor` again later; otherwise " * bool(
                answer["engine"].get("slow")
            )
            fix = wait + nodes.advise_restart(name)
            yield fail("engine", f"the engine does not respond: {answer['engine']['error']}", fix, name)
        elif flaw := bad_engine(version, encrypted=encrypted):
            fix = f"choose {NEWEST} with `docker.version` or a newer image, then run `bootstrap roll`"
            yield warn("engine", f"engine {version}: {flaw}", fix, name)
        else:
            yield ok("engine", f"engine {version}", name)
    engines = {name: answer["engine"]["version"] for name, answer in nodes.responses if answer["engine"]["version"]}
    versions = sorted(set(engines.values()))
    for one in incompatible_engines(engines):
        yield warn("engine-mix", one.message, one.fix)
    if len(versions) > 1:
        message = f"the engines have different versions: {', '.join(versions)}"
        yield warn("engine-mix", message, "finish the update: install the same version everywhere, managers first")
    elif versions:
        yield ok("engine-mix", f"every engine has version {versions[0]}")


def bad_engine(version: str, *, encrypted: bool) -> str:
    """Why this engine version should not be used, or ""."""
    found = tuple(int(part) for part in re.findall(r"\d+", version)[:3])
    if len(found) < 3:
        return "cannot read its version"
    if found < OLDEST:
        return "older than 20.10.24, the oldest tested version"
    if encrypted and found < PATCHED.get(found[0], (0, 0, 0)):
        return "its encrypted networks accept unencrypted packets (CVE-2023-28840)"
    return "; ".join(flaws(version))


def _clock(nodes: Nodes) -> Iterator[Finding]:
    """Each clock agrees with this machine's clock."""
    fix = "start chrony or systemd-timesyncd on it; `os.ntp` in the inventory sets the servers"
    for one in nodes.probes:
        name = one.instance.hostname
        if one.answer is None:
            continue
        ahead = "ahead" if one.skew > 0 else "behind"
        if abs(one.skew) >= SKEW_FAIL:
            yield fail("clock", f"its clock is {abs(one.skew):.0f} s {ahead}", fix, name)
        elif abs(one.skew) >= SKEW_WARN:
            yield warn("clock", f"its clock is {abs(one.skew):.0f} s {ahead}", fix, name)
        else:
            yield ok("clock", "its clock is correct", name)


def _ports(nodes: Nodes) -> Iterator[Finding]:
    """Every node reaches every other one: 2377 on managers, 7946, and the data path over UDP."""
    port = nodes.cluster.swarm.data_path_port
    answers = {name: answer for name, answer in nodes.responses if name not in nodes.with_fault}
    listeners = {one.instance.hostname: udp_ports(one.instance, port) for one in nodes.probes}
    for name, answer in answers.items():
        peers = {peer: ports for peer, ports in answer["tcp"].items() if peer not in nodes.with_fault}
        closed = [f"{peer}:{one} ({why})" for peer, ports in peers.items() for one, why in ports.items() if why]
        unheard = [
            f"{peer}:{one}/udp"
            for peer, other in answers.items()
            for one in listeners[peer]
            if peer != name and other["udp"] is not None and f"{name}:{one}" not in other["udp"]
        ]
        if closed or unheard:
            message = f"it cannot reach {', '.join([*closed, *unheard][:8])}"
            fix = f"open 2377/tcp, 7946/tcp+udp and {port}/udp between the nodes, and start engines that are stopped"
            yield fail("ports", message, fix, name)
        else:
            yield ok("ports", f"it reaches {len(peers)} others on 2377, 7946 and {port}/udp", name)


def _ipsec(nodes: Nodes) -> Iterator[Finding]:
    """If the cluster has encrypted networks, each kernel has IPsec. Without it, their tasks run but reach no other node."""
    used = any(answer["engine"].get("encrypts") for _, answer in nodes.responses)
    wanted = len(nodes.probes) > 1 and (used or any(one.encrypted for one in nodes.cluster.networks))
    for name, answer in nodes.responses if wanted else ():
        if answer.get("ipsec") is False:
            fix = "use a kernel with IPsec (the modules esp4 and gcm), or networks without `encrypted`"
            yield warn(
                "ipsec", "its kernel has no IPsec, so encrypted networks carry no packets to other nodes", fix, name
            )
        elif answer.get("ipsec"):
            yield ok("ipsec", "its kernel has IPsec for encrypted networks", name)


def _mtu(nodes: Nodes) -> Iterator[Finding]:
    """All machines have the same MTU, and the network between them carries the packets of machines and containers."""
    sizes = {name: answer["mtu"] for name, answer in nodes.responses if answer["mtu"]}
    if len(set(sizes.values())) > 1:
        shown = ", ".join(f"{name} {size}" for name, size in sorted(sizes.items()))
        yield warn("mtu", f"the machines have different MTUs: {shown}", "set the same MTU on their interfaces")
    elif narrow := sorted(_narrow(nodes, sizes)):
        message = f"packets as large as the MTU ({next(iter(sizes.values()))}) are lost: {', '.join(narrow[:8])}"
        yield warn("mtu", message, "set the interfaces to the MTU of the network between the machines")
    elif large := [name for name, answer in nodes.members if 0 < answer["mtu"] < answer["ingress_mtu"]]:
        message = (
            f"overlay networks lose large packets, because they ignore the MTU of the machines: {', '.join(large)}"
        )
        restart = f"`bootstrap ssh {nodes.cluster.file} {large[0]} -- systemctl restart docker`"
        fix = f"restart their engines, one after the other: {restart}; update engines older than 24.0 before"
        yield warn("mtu", message, fix)
    elif sizes:
        yield ok("mtu", f"every machine has the MTU {next(iter(sizes.values()))}")


def _narrow(nodes: Nodes, sizes: Mapping[str, int]) -> Iterator[str]:
    """The connections on which a small packet arrives and one of full size does not."""
    port = nodes.cluster.swarm.data_path_port
    for name, answer in nodes.responses:
        for peer, size in sizes.items():
            if 0 < (answer["udp"] or {}).get(f"{peer}:{port}", 0) < size:
                yield f"{peer} to {name}"


def _duplicates(nodes: Nodes) -> Iterator[Finding]:
    """No machine ID or hostname occurs twice. Swarm would take clones of an image for one node."""
    if nodes.members:  # the provider has already checked hosts that are not in a swarm yet
        yield from find_duplicates((name, answer["machine_id"], answer["hostname"]) for name, answer in nodes.responses)


def _disk(nodes: Nodes) -> Iterator[Finding]:
    """Free disk space for images, and on managers for the raft log."""
    for name, answer in nodes.members:
        free, total = answer["disk"]["free"], answer["disk"]["total"]
        share, message = free / max(total, 1), f"{free >> 20} of {total >> 20} MiB are free"
        fix = f"bootstrap ssh {nodes.cluster.file} {name} -- docker system prune"
        if share < DISK_FAIL:
            yield fail("disk", message, fix, name)
        elif share < DISK_WARN:
            yield warn("disk", message, fix, name)
        else:
            yield ok("disk", message, name)


CHECKS: tuple[Callable[[Nodes], Iterator[Finding]], ...] = (
    _reach,
    _agent,
    _engine,
    _clock,
    _ports,
    _ipsec,
    _mtu,
    _duplicates,
    _disk,
)
