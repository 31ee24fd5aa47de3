"""A fake provider. Its machines join a fake swarm when they are started."""

from __future__ import annotations

import json
import threading
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar, Self

from bootstrap.agent.leader import duties
from bootstrap.agent.swarm.options import read_options, with_options
from bootstrap.errors import BootstrapError, LockedError
from bootstrap.lab.records import GroupRecord
from bootstrap.model.cluster import Cluster, Role
from bootstrap.model.finding import Finding, ok
from bootstrap.model.resource import Outdated, Resource
from bootstrap.providers.base import Instance, LockInfo, SshTarget
from bootstrap.providers.local.group import Slot, all_slots, at_places, refilled, wanted_groups
from bootstrap.remote.runner import Result, Terminal
from bootstrap.shared import guard
from bootstrap.shared.protocol.answers import DOWN
from bootstrap.shared.protocol.control import LAST_MIGRATION, WITH_HOMES, Change, Control, parse_control, stored_form
from bootstrap.shared.protocol.verbs import ROLES, VERBS
from bootstrap.swarm.containers import LIST_COMMAND
from bootstrap.userdata.agent_zip import agent_version
from tests.fakes.agent import (
    NO_WORKLOAD,
    OTHER_VERSION,
    is_sent,
    read_words,
    real_backup,
    real_backup_record,
    real_network,
    real_stack,
    real_status,
    real_user,
    with_values,
)
from tests.fakes.declared import check_answer, check_request
from tests.fakes.report import report

ONE_AT_A_TIME = threading.RLock()  # for changes of a world, because the steps of a plan run in parallel
NO_PREVIEW = {
    "services": [],
    "missing": {},
    "refused": {},
    "fixed": [],
    "volumes": {},
    "relabelled": [],
}


@dataclass
class World:
    """The machines, the swarm's networks and stacks, and a list of calls to the agent."""

    machines: dict[str, Instance] = field(default_factory=dict)
    control: dict[str, Any] | None = None
    networks: dict[str, dict[str, Any]] = field(default_factory=dict)
    addresses: list[dict[str, Any]] = field(default_factory=list)
    stacks: dict[str, dict[str, Any]] = field(default_factory=dict)
    nodes: dict[str, dict[str, Any]] = field(default_factory=dict)
    spec: dict[str, Any] = field(
        default_factory=lambda: with_options({}, real_status()["swarm"]["options"])
    )  # of the swarm
    fixed: dict[str, Any] = field(default_factory=lambda: real_status()["swarm"]["fixed"])
    services: list[dict[str, Any]] = field(default_factory=list)  # those with ports or networks
    volumes: dict[str, dict[str, list[str]]] = field(default_factory=dict)  # by hostname and service
    tasks: dict[str, int] = field(default_factory=dict)  # by hostname; they move to any other node
    interrupted: dict[str, str] = field(default_factory=dict)  # the services on nodes with tasks that cannot move
    ipsec: bool = True
    calls: list[tuple[str, ...]] = field(default_factory=list)
    blank: bool = False  # its machines have new disks: their engines are in no swarm
    quorum: bool = True
    electing: bool = False  # managers respond, but there is no leader
    refuse: str = ""  # an agent verb that fails
    domain: str = ""  # that the image adds to each hostname, such as `.ec2.internal`
    mute: set[str] = field(default_factory=set)  # hostnames whose agent does not report its status
    emptied: bool = True  # whether drained tasks end in time
    # By the hostname of a node without reports: what each `docker ps` prints there, or None if it hangs. The last stays.
    silent: dict[str, list[str | None]] = field(default_factory=dict)
    grace: int = 60  # seconds in which the tasks of a node that is down stop
    trail: list[dict[str, Any]] = field(default_factory=list)
    store: bool = True  # whether the audit trail can be stored
    lock: LockInfo | None = None  # the lock of another run
    leaving: set[str] = field(default_factory=set)  # hostnames
    halves: set[str] = field(default_factory=set)  # hostnames of partly created or deleted machines
    no_boot: set[str] = field(default_factory=set)  # hostnames of machines that do not start
    target: int = 0  # number of managers that the guard expects
    lacking: dict[str, str] = field(default_factory=dict)  # the cloud's reasons for missing machines, by pool
    created: int = 0  # number of machines created so far
    script: str = "1"  # with which new machines boot
    booted: dict[str, str] = field(default_factory=dict)  # the script of each machine, by instance ID
    backups: dict[str, bytes] = field(default_factory=dict)
    unreachable: set[str] = field(default_factory=set)  # hostnames of machines that the command line cannot reach
    unmanaged: dict[str, Any] = field(default_factory=dict)  # the answer to `list-unmanaged`, by instance
    forgotten: set[str] = field(default_factory=set)  # the hostnames whose last report no manager remembers
    reports: dict[str, Any] = field(default_factory=dict)  # of the nodes to the managers, by hostname
    loops: dict[str, Any] = field(default_factory=dict)  # those that are stalled, by hostname
    # The versions of each node's agent by hostname, the present one first. Without an entry, it has this version.
    agents: dict[str, list[str]] = field(default_factory=dict)
    workload: Callable[[], Any] = lambda: json.loads(NO_WORKLOAD)
    now: Callable[[], float | None] = lambda: None  # the managers' time

    def list_agents(self, hostname: str) -> list[str]:
        return self.agents.get(hostname, [agent_version()])

    def has_this_agent(self, hostname: str) -> bool:
        return self.list_agents(hostname)[:1] == [agent_version()]

    @property
    def options(self) -> dict[str, Any]:
        return read_options(self.spec)

    @options.setter
    def options(self, wanted: Mapping[str, Any]) -> None:
        self.spec = with_options(self.spec, wanted)

    def switch_on(self, slot: Slot) -> None:
        """Boot the machine, which then joins."""
        if slot.hostname in self.no_boot:
            raise BootstrapError("the machine does not start", where=slot.hostname)
        self.created += 1
        self.halves.discard(slot.hostname)
        before = self.machines.get(slot.hostname)
        instance = Instance(
            before.id if before else f"i-{self.created}-{slot.hostname}", slot.hostname, slot.pool.role, slot.pool.name, slot.zone,
            f"10.91.0.{self.created + 11}", "running", 5.0, "joined",
        )  # fmt: skip
        self.machines[slot.hostname] = instance
        self.booted.setdefault(instance.id, self.script)
        self.nodes[slot.hostname] = {**node(instance), **self.set_by_hand(instance)}
        self.control = {**(self.control or {}), "phase": "FORMED", "swarm_id": "s1", "epoch": 1, "rotated_at": None}
        self.control["limits_logs"] = True
        self.control.setdefault("inventory_version", WITH_HOMES)
        self.control.setdefault("migrated", LAST_MIGRATION)

    def set_by_hand(self, new: Instance) -> dict[str, Any]:
        """The availability and labels of a new machine that replaces one whose availability an operator has set."""
        labels = [{"bootstrap.instance": one["instance"], **one["labels"]} for one in self.nodes.values()]
        awaited = duties.awaited_successors(parse_control(self.control), labels)
        old = duties.predecessor(awaited, new.hostname, new.pool)
        held = {"bootstrap.pool": new.pool, "bootstrap.hold": f"by-hand:{old}"}
        return {"availability": awaited[old]["availability"], "labels": held} if old else {}

    def managers(self) -> tuple[frozenset[str], frozenset[str]]:
        """IDs of all managers of the swarm, and of those whose machine is on."""
        known = {one["id"]: one["instance"] for one in self.nodes.values() if one["role"] == "manager"}
        on = {one.id for one in self.machines.values() if one.state != "stopped"}
        return frozenset(known), frozenset(key for key, instance in known.items() if instance in on)

    def guarded(self, node_id: str) -> str | None:
        """The reason why the agent's guard refuses a removal, or None."""
        known, well = self.managers()
        if node_id not in known:
            return None
        return guard.refuse_removal(
            guard.Managers(known, well, known - well, self.target, single=self.target == 1), node_id
        )

    def mark(self, node_id: str, availability: str, labels: dict[str, str]) -> dict[str, Any]:
        """Set a node's availability and its hold label."""
        one = next(one for one in self.nodes.values() if one["id"] == node_id)
        kept = {key: value for key, value in one["labels"].items() if key != "bootstrap.hold"}
        one |= {"availability": availability, "labels": kept | labels}
        return {}

    def _wished(self, node: dict[str, Any]) -> dict[str, str]:
        """The labels of its pool, which the fake leader sets immediately."""
        pools = (self.control or {}).get("pools") or {}
        return dict(pools.get(node["labels"].get("bootstrap.pool"), {}).get("labels") or {})

    def status(self, hostname: str) -> dict[str, Any]:
        """The status that the machine's agent reports."""
        me = self.machines[hostname]
        known, well = self.managers()
        leads = next((one["id"] for one in self.nodes.values() if one["id"] in well), None)
        swarm = {
            "id": "s1",
            "nodes": [
                {
                    **one,
                    "hostname": one["hostname"] + self.domain,
                    "leader": one["id"] == leads and not self.electing,
                    "labels": {**self._wished(one), **one["labels"]},
                    "agents": self.list_agents(one["hostname"]),
                }
                for one in self.nodes.values()
            ],
            "options": dict(self.options),
            "networks": list(self.networks.values()),
            "addresses": self.addresses,
            "stacks": list(self.stacks.values()),
            "services": self.services,
            "fixed": self.fixed,
            "machines": {self.nodes[name]["id"]: state for name, state in self.reports.items() if name in self.nodes},
            "last_unmanaged": {
                one["id"]: self.unmanaged.get(one["instance"], {})
                for name, one in self.nodes.items()
                if name not in self.forgotten
            },
            "loops": {self.nodes[name]["id"]: loops for name, loops in self.loops.items()},
            "counts": dict.fromkeys(("services", "replicated"), int(bool(self.tasks))),
        }
        if not self.has_this_agent(hostname):  # a sent agent has no reports
            swarm |= {"machines": {}, "last_unmanaged": {}, "loops": {}}
        self.quorum = self.quorum and 2 * len(well) > len(known)
        able = self.quorum and me.role is Role.MANAGER
        disk = {"free_bytes": 50, "total_bytes": 100}
        return report(
            swarm if able else None,
            hostname=hostname + self.domain,
            instance=me.id,
            state="inactive" if self.blank else "pending",
            disk=disk,
            ipsec=self.ipsec,
            now=self.now(),
            health={one["instance"]: {} for one in self.nodes.values() if one["role"] == "manager"},
            node_id=self.nodes.get(hostname, {}).get("id"),
        )


def node(instance: Instance, **changed: Any) -> dict[str, Any]:
    """A node as the agent reports it."""
    manager = instance.role is Role.MANAGER
    return {
        "id": f"n-{instance.hostname}", "hostname": instance.hostname, "role": str(instance.role), "state": "ready",
        "availability": "active", "address": instance.address, "leader": False,
        "reachability": "reachable" if manager else None, "engine": "26.1.5", "arch": "x86_64",
        "labels": {"bootstrap.pool": instance.pool}, "instance": instance.id, **changed,
    }  # fmt: skip


@dataclass(frozen=True)
class FakeRunner:
    """Runs the agent's commands on the fake world."""

    world: World
    hostname: str

    def run(self, argv: Sequence[str], *, stdin: str = "", timeout: float = 60.0) -> Result:
        if tuple(argv) == LIST_COMMAND:
            return self._list_containers()
        if tuple(argv) == ("true",):
            return Result(0, "")
        if not is_sent(argv) and not self.world.has_this_agent(self.hostname):
            return OTHER_VERSION
        given = json.loads(stdin or "{}")
        sent = "agent" in given  # with the command
        verb, *rest = read_words(argv) if sent or not is_sent(argv) else argv[3:]
        request = json.loads((given["stdin"] if sent else stdin) or "null")
        is_script = verb not in VERBS
        if not is_script:
            check_request([verb, *rest], request)
        self.world.calls.append((verb, *rest))
        if self._find_machine().state == "stopped":
            raise BootstrapError("the host is off", where=self.hostname)
        if self.hostname in self.world.unreachable or (verb == "status" and self.hostname in self.world.mute):
            raise BootstrapError("no answer", where=self.hostname)
        if refusal := self._refuse(verb, rest):
            return Result(1, json.dumps({"error": refusal}))
        if is_script:
            return Result(0, "{}")
        if verb == "stop-tasks":
            return self.answer([verb, *rest], self._stop_tasks(request, float(rest[-1])))
        with ONE_AT_A_TIME:
            self._find_machine()
            return self.answer([verb, *rest], self._do(verb, rest, request or {}))

    def _find_machine(self):
        """Return the machine, or fail as a call to a deleted one does: a parallel step may have deleted it."""
        machine = self.world.machines.get(self.hostname)
        if machine is None:
            raise BootstrapError("no answer", where=self.hostname)
        return machine

    def answer(self, words: Sequence[str], document: Mapping[str, Any]) -> Result:
        """The result of a verb. The test fails unless the document has the declared type."""
        text = json.dumps(document)
        check_answer(words, json.loads(text))
        return Result(0, text)

    def _refuse(self, verb: str, rest: list[str]) -> dict[str, str] | None:
        if rest[:1] == [f"n-{self.hostname}"] and verb == "remove":
            return {"code": "self", "what": "a node cannot remove itself", "where": rest[0], "fix": ""}
        if verb == self.world.refuse:
            return {"code": "guard", "what": "quorum could be lost", "where": self.hostname, "fix": "wait"}
        if verb == "remove" and (why := self.world.guarded(rest[0])) is not None:
            return {"code": "guard", "what": why, "where": rest[0], "fix": ""}
        return None

    def _stop_tasks(self, periods, timeout):
        if is_stopped := periods["t1"] <= timeout:
            self.world.silent[self.hostname] = [""]
        return {"stopped": is_stopped}

    def _list_containers(self) -> Result:
        if self.hostname in self.world.unreachable:
            raise BootstrapError("no answer", where=self.hostname, code="unreachable")
        outputs = self.world.silent.get(self.hostname, [""])
        output = outputs.pop(0) if len(outputs) > 1 else outputs[0]
        if isinstance(output, BootstrapError):
            raise output
        return Result(1) if output is None else Result(0, output)

    def _do(self, verb: str, rest: list[str], document: dict[str, Any]) -> dict[str, Any]:
        world = self.world
        if verb == "status":
            return world.status(self.hostname)
        if verb == "workload":
            return world.workload()
        if verb == "configure-swarm":
            world.options = document
            return world.options
        if verb == "containers":
            return {"done": True}
        if verb == "list-unmanaged":
            return {"places": world.unmanaged.get(world.machines[self.hostname].id, {})}
        if verb in {"mounted", "reported-volumes", "list-anonymous", "list-copies", "read-states"}:
            return self._describe_data(verb, document)
        if verb in {"interruptions", "await-tasks", "spread", "failed-tasks", "grace-periods"}:
            return self._describe_tasks(verb, document)
        if verb == "backup":
            return self._back_up(rest, document)
        if verb.startswith("stack-"):
            return self._run_stack_verb(verb, rest, document)
        is_kept = rest[-2:] == ["--if-silent", "return"] and rest[0][2:] in world.silent
        return (
            self._mark(verb, rest) if verb in {"drain", "activate"} or is_kept else self._change(verb, rest, document)
        )

    def _describe_data(self, verb, document):
        """Each volume that a service has on a node has files, and there are no anonymous ones."""
        present = {name for names in self.world.volumes.get(self.hostname, {}).values() for name in names}
        if verb == "mounted":
            return describe_mounted(self.world.volumes)
        if verb == "list-copies":
            copy = {"kind": "local", "state": "filled", "created": 0, "is_held": False}
            return {"volumes": dict.fromkeys(present, copy)}
        if verb == "read-states":
            return {"states": ["filled" if source in present else "empty" for source, _ in document["locations"]]}
        return {"services": {}, "empty": {}} if verb == "list-anonymous" else {}

    def _mark(self, verb: str, rest: list[str]) -> dict[str, Any]:
        held = {"bootstrap.hold": "true"} if "--hold" in rest else {}
        self.world.mark(rest[0], "active" if verb == "activate" else "drain", held)
        if verb == "activate":
            return {"activated": True}
        return {**({"removed": False} if verb == "remove" else {"drained": True}), **self._describe_drained(rest[0])}

    def _describe_drained(self, node_id):
        if any(one["id"] == node_id and one["state"] == "down" for one in self.world.nodes.values()):
            return DOWN
        return {"unconfirmed": True} if node_id[2:] in self.world.silent else {}

    def _describe_tasks(self, verb: str, document: dict[str, Any]) -> dict[str, Any]:
        if verb == "grace-periods":
            return {"t1": self.world.grace}
        if verb == "failed-tasks":
            task = {"node": "n-prod-web-1", "state": "failed", "time": "2026-01-01T00:00:00Z", "lines": ["panic"]}
            return {"tasks": [{**task, "service": name} for name in document["services"]]}
        counts = [sum(self.world.tasks.get(key[2:], 0) for key in one["nodes"]) for one in document.get("steps", ())]
        with_data = [service for services in self.world.volumes.values() for service in services]
        steps = [
            {"tasks": count, "with_data": with_data, "services": self.world.interrupted if count else {}}
            for count in counts
        ]
        return {"interruptions": {"steps": steps}, "await-tasks": {"late": []}, "spread": {"services": []}}[verb]

    def _back_up(self, rest: list[str], document: dict[str, Any]) -> dict[str, Any]:
        known, well = self.world.managers()
        if "--kept" in rest:
            assert self.world.control is not None
            answer = real_backup_record(document)
            self.world.control.update(answer)
            return answer
        if "--choose" in rest:
            chosen = max(well)
            return {"node": chosen, "hostname": chosen[2:], "tasks": 0, "downtime": len(known) < 3}
        assert "--downtime" in rest or len(known) > 2
        name = f"2026010{len(self.world.backups) + 1}T000000Z-1"
        content = f"state of {self.hostname}".encode()
        made = with_values(
            real_backup(content),
            name=name,
            created="2026-01-01T00:00:00Z",
            node=self.hostname,
            engine="26.1.5",
            epoch=1,
        )
        if "--give" in rest:
            return {**made, "content": b64encode(content).decode()}
        self.world.backups[name] = content
        return made

    def _change(self, verb: str, rest: list[str], document: dict[str, Any]) -> dict[str, Any]:
        world = self.world
        if verb == "remove":
            world.nodes = {name: one for name, one in world.nodes.items() if one["id"] != rest[0]}
            return {"removed": True, "emptied": world.emptied}
        if verb == "rotate":
            return {"rotated": list(ROLES), "published_version": 2}
        if verb == "find-digests":
            return {"digests": {}, "unknown": []}
        if verb == "read-volume-paths":
            return {"images": {image: [] for image in document["images"]}}
        if verb == "install":
            return {"agent": agent_version()}
        if verb == "record-agent":
            name = next(name for name, one in world.nodes.items() if one["id"] == rest[1])
            world.agents[name] = [rest[0], *world.agents[name]]
        elif verb == "network-create":
            subnet = document["subnet"] or "10.200.9.0/24"
            world.networks[document["name"]] = real_network({**document, "subnet": subnet})
        elif verb == "network-remove":
            assert not world.stacks, "a network that a stack may use is still in use"
            del world.networks[rest[0]]
        return {}

    def _run_stack_verb(self, verb: str, rest: list[str], document: dict[str, Any]) -> dict[str, Any]:
        stacks = self.world.stacks
        if verb == "stack-preview":
            return NO_PREVIEW
        if verb == "stack-deploy":
            stacks[rest[0]] = real_stack(rest[0], document)
            return {"deployed": True, "remarks": []}
        if verb == "stack-remove":
            del stacks[rest[0]]
            return {"removed": True}
        if verb == "stack-results":
            for name in filter(document.get, stacks):
                stacks[name]["awaits_result"] = False
        return {"done": True}


@dataclass(frozen=True)
class FakeHost(Resource):
    """A machine of the world."""

    kind: ClassVar[str] = "host"

    immutable: ClassVar[frozenset[str]] = frozenset({"leaving"})

    running: bool = True
    leaving: bool = False
    pool: str = field(default="", compare=False)
    role: str = field(default="", compare=False)
    slot: Slot | None = field(default=None, compare=False)
    world: World = field(default_factory=World, compare=False, repr=False)

    def create(self) -> None:
        if self.slot is not None:
            with ONE_AT_A_TIME:
                self.world.switch_on(self.slot)

    def update(self, old: Self) -> None:
        self.create()

    def delete(self) -> None:
        self.world.calls.append(("destroy", self.name))
        self.world.leaving.discard(self.name)
        self.world.halves.discard(self.name)
        with ONE_AT_A_TIME:
            self.world.machines.pop(self.name, None)


@dataclass(frozen=True)
class FakeReplacement(Resource):
    """The record of a replacement in the control object."""

    kind: ClassVar[str] = "control"

    replacing: Mapping[str, Any]
    world: World = field(default_factory=World, compare=False, repr=False)

    def create(self) -> None:
        self.world.control = {**(self.world.control or {}), "surge": dict(self.replacing)}

    def update(self, old: Self) -> None:
        self.create()

    def delete(self) -> None:
        self.world.control = {**(self.world.control or {}), "surge": None}


@dataclass(frozen=True)
class FakeProvider:
    """Names machines and assigns their zones like the local provider, without real machines."""

    cluster: Cluster
    world: World = field(default_factory=World)
    recorded: dict[str, int] = field(default_factory=dict)
    groups: dict[str, GroupRecord] = field(default_factory=dict)  # pools with a gap in their numbers

    places = True
    patience = 0.8

    def scripts(self) -> Mapping[str, str]:
        return {one.name: f"#!/bin/sh\n# {one.name}\n" for one in self.cluster.groups}

    def desired(self, replacing: Mapping[str, Any] | None = None) -> Sequence[Resource]:
        self.world.target = self.cluster.managers.size.desired
        return [
            *([FakeReplacement(self.cluster.name, replacing, self.world)] if replacing else ()),
            *(
                FakeHost(one.hostname, pool=one.pool.name, role=one.pool.role, slot=one, world=self.world)
                for one in self._slots(replacing["zone"] if replacing else None)
            ),
        ]

    def existing(self, *, purge: bool = False) -> Sequence[Resource]:
        replacing = (self.world.control or {}).get("surge")
        return [
            *([FakeReplacement(self.cluster.name, replacing, self.world)] if replacing else ()),
            *(
                FakeHost(name, one.state != "stopped", name in self.world.leaving, one.pool, one.role, world=self.world)
                for name, one in self.world.machines.items()
            ),
            *(FakeHost(name, running=False, world=self.world) for name in self.world.halves),
        ]

    def outdated(self) -> Iterable[Outdated]:
        world = self.world
        old = (one for one in world.machines.values() if world.booted.get(one.id, world.script) != world.script)
        return [Outdated(one.hostname, "new hosts boot with different user-data") for one in old]

    def instances(self) -> Sequence[Instance]:
        enlarged = (
            one for one in self.groups.values() if one.pool in ((self.world.control or {}).get("enlarged") or ())
        )
        places = {
            slot.hostname for slot in (*self._slots(self._extra_zone()), *all_slots(self.cluster, list(enlarged)))
        }
        going = self.world.leaving | (set(self.world.machines) - places)
        found = [self.world.machines[name] for name in sorted(self.world.machines)]
        return [replace(one, state="terminating") if one.hostname in going else one for one in found]

    def sizes(self) -> Mapping[str, int]:
        sizes: dict[str, int] = {}
        for slot in self._slots():
            sizes[slot.pool.name] = sizes.get(slot.pool.name, 0) + 1
        return sizes

    def lacking(self) -> Mapping[str, str]:
        return self.world.lacking

    def set_size(self, pool: str, size: int) -> None:
        self.recorded[f"{self.cluster.name}-pool-{pool}"] = size
        self.groups.pop(f"{self.cluster.name}-pool-{pool}", None)

    def enlarge(self, pool: str, size: int) -> Sequence[Resource]:
        group = next(one for one in self._groups() if one.pool == pool)
        kept = self.groups.get(group.name, group)
        self._keep(at_places(kept, [*kept.slots, *range(max(kept.slots) + 1, max(kept.slots) + 1 + size - kept.size)]))
        new = (
            one for one in all_slots(self.cluster, [self.groups[group.name]]) if one.hostname not in self.world.machines
        )
        return [FakeHost(one.hostname, pool=pool, role=one.pool.role, slot=one, world=self.world) for one in new]

    def leave(self, instance: Instance, *, shrink: bool) -> None:
        if not shrink:
            self.world.leaving.add(instance.hostname)
            return
        group, number = self._place(instance)
        self._keep(at_places(group, set(group.slots) - {number}))

    def stay(self, instance: Instance) -> None:
        if instance.hostname in self.world.leaving:
            self.world.leaving.discard(instance.hostname)
            return
        group, number = self._place(instance)
        self._keep(at_places(group, {*group.slots, number}))

    def _keep(self, group: GroupRecord) -> None:
        self.groups[group.name] = group
        self.recorded[group.name] = group.size

    def _place(self, instance: Instance) -> tuple[GroupRecord, int]:
        """The group and the slot of a machine."""
        group = next(one for one in self._groups() if one.pool == instance.pool and one.zone in {"", instance.zone})
        return self.groups.get(group.name, group), int(instance.hostname.rsplit("-", 1)[1])

    def control(self) -> Control | None:
        return None if self.world.control is None else parse_control(self.world.control)

    def retire(self) -> None:
        if self.world.control is not None:
            self.world.control = {**self.world.control, "phase": "DESTROYED"}

    def runner(self, instance: Instance) -> FakeRunner:
        return FakeRunner(self.world, instance.hostname)

    def checks(self) -> Iterable[Finding]:
        return [ok("root", "running as root")]

    def ssh_target(self, instance: Instance) -> SshTarget:
        return SshTarget("root", instance.address, 22, "ssh-ed25519 AAAA", None)

    def shell(self, instance: Instance, argv: Sequence[str], terminal: Terminal) -> int:
        return 0

    def change_control(self, how: Change) -> None:
        if self.world.control is None:
            raise BootstrapError("the cluster does not exist yet", code="no_cluster")
        self.world.control = stored_form(how(parse_control(self.world.control)))

    def record(self, event: Mapping[str, Any]) -> bool:
        if self.world.store:
            self.world.trail.append(dict(event))
        return self.world.store

    def events(self, since: str = "") -> Sequence[Mapping[str, Any]]:
        return [one for one in self.world.trail if one.get("time", "") >= since]

    def backups(self) -> Sequence[str]:
        return sorted(self.world.backups)

    def read_backup(self, name: str) -> bytes:
        return self.world.backups[name]

    def holder(self) -> LockInfo | None:
        return self.world.lock

    def force_unlock(self, lock_id: str) -> LockInfo:
        held = self.world.lock
        if held is None or held.id != lock_id:
            raise BootstrapError("no such lock", code="not_locked" if held is None else "lock_id")
        self.world.lock = None
        return held

    @contextmanager
    def locked(self, what: str, *, timeout: float = 0.0) -> Iterator[LockInfo]:
        if self.world.lock is not None:
            raise LockedError(f"{self.world.lock.who} holds the lock", code="E110")
        self.world.lock = LockInfo("me@here", what, "now", "1")
        try:
            yield self.world.lock
        finally:
            self.world.lock = None

    def _extra_zone(self) -> str | None:
        replacing = (self.world.control or {}).get("surge")
        return replacing["zone"] if replacing else None

    def _groups(self, extra_zone: str | None = None) -> list[GroupRecord]:
        wanted = wanted_groups(self.cluster, self.recorded, extra_zone)
        return [refilled(one, self.groups.get(one.name)) for one in wanted]

    def _slots(self, extra_zone: str | None = None) -> list[Slot]:
        return list(all_slots(self.cluster, self._groups(extra_zone)))


def describe_mounted(volumes):
    """The answer of `mounted` for unpinned services. `volumes` has their names, by hostname and service."""
    found = [(host, service, names) for host, services in volumes.items() for service, names in services.items()]
    users = [real_user(service, names) for _, service, names in found]
    uses = [
        {"service": service, "source": name, "node": f"n-{host}", "is_live": True, "started": ""}
        for host, service, names in found
        for name in names
    ]
    return {
        "users": users,
        "uses": uses,
        "services": {},
        "disposable": [],
        "global_services": [],
        "anonymous": {},
        "facts": {},
    }
