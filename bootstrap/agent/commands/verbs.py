"""The arguments of all verbs, and the functions of those that are not in `__main__`."""

from __future__ import annotations

import argparse
import base64
import contextlib
import sys
from types import SimpleNamespace
from typing import Any, Callable

from bootstrap.agent.context import Context, membership_lock, read_document
from bootstrap.agent.engine.api import CANNOT_LEAVE, EngineError
from bootstrap.agent.errors import AgentError, log
from bootstrap.agent.protocol.answers import BackupPlace
from bootstrap.agent.protocol.control import exists, parse_control, stored_form
from bootstrap.agent.protocol.names import LABEL_INSTANCE, LABEL_POOL
from bootstrap.agent.protocol.requests import SwapControl

ROLES = ("worker", "manager")
_Argument = tuple[str, dict[str, Any]]  # its name, and the options of `add_argument`


def parse(argv: list[str]) -> SimpleNamespace:
    """The verb and its arguments. If they are wrong, print the usage and exit."""
    known: dict[str, tuple[str, tuple[_Argument, ...]]] = {}

    def verb(name: str, text: str, *arguments: _Argument) -> None:
        known[name] = (text, arguments)

    _add_verbs(verb)
    first = next((word for word in argv if word != "--json"), "")
    parser = argparse.ArgumentParser(prog="agent", description="Manage this node of a Docker Swarm.")
    parser.add_argument("--json", action="store_true", help="print one JSON document on stdout")
    parser.add_argument("--root", default="/", help=argparse.SUPPRESS)
    verbs = parser.add_subparsers(dest="verb", required=True, metavar="VERB")
    for name in [first] if first in known else known:  # the parsers of all verbs take 10 ms
        text, arguments = known[name]
        sub = verbs.add_parser(name, help=text)
        sub.add_argument("--json", action="store_true", default=argparse.SUPPRESS, help=argparse.SUPPRESS)
        for argument, options in arguments:
            sub.add_argument(argument, **options)
    return parser.parse_args(argv, SimpleNamespace())


def _add_verbs(verb: Callable[..., None]) -> None:
    flag = {"action": "store_true"}
    seconds = ("--timeout", {"type": float, "default": 900.0, "help": "seconds"})
    node, name = ("node", {"metavar": "NODE_ID"}), ("name", {"metavar": "NAME"})
    verb("boot", "identify this machine and write daemon.json, before the engine starts")
    verb("join", "join the swarm, or create it on the first manager")
    verb("reconcile", "keep this node in the swarm; on the leader, also maintain the cluster", ("--once", flag))
    old = ("--if-older-than", {"type": float, "default": 0.0, "metavar": "SECONDS", "help": "rotate only older tokens"})
    role = ("--role", {"choices": (*ROLES, "all", "unlock"), "default": "all", "help": "unlock: the unlock key"})
    due = ("--if-due", {**flag, "help": "rotate only on the leader, and only if the inventory's period is over"})
    verb("rotate", "rotate the join tokens and publish them", role, old, due)
    verb("unlock", "unlock the engine with the key in the JSON on stdin, or with a stored one")
    verb("configure-swarm", "change autolock and the lifetime of certificates; JSON on stdin")
    verb("rotate-ca", "print the state of the root CA's rotation; --begin starts one", ("--begin", flag))
    choose = ("--choose", {**flag, "help": "only print which manager should make the backup"})
    downtime = ("--downtime", {**flag, "help": "allow it if the swarm has no quorum meanwhile"})
    give = ("--give", {**flag, "help": "print the backup instead of storing it"})
    kept = ("--kept", {**flag, "help": "only record that the command line keeps a backup; JSON on stdin"})
    verb("backup", "back up the swarm's state; the engine restarts", choose, downtime, give, kept, seconds)
    verb("restore", "restore the swarm from a backup; JSON on stdin", ("step", {"choices": ("create", "inherit")}))
    verb("leave", "leave the swarm and stay out of it until `join` or the next boot", ("--force", flag))
    verb("status", "print what this node knows about itself and the swarm", ("--local", flag))
    _add_move_verbs(verb, node, seconds)
    _add_data_verbs(verb)
    _add_install_verbs(verb)
    verb("configure", "change the engine's settings and restart it; JSON on stdin", seconds)
    verb("network-create", "create an overlay network; JSON on stdin")
    verb("network-remove", "remove an overlay network that bootstrap created", name)
    verb("stack-deploy", "deploy a stack; JSON on stdin", name)
    verb("stack-preview", "print what a deployment of a stack would change; JSON on stdin", name)
    verb("stack-rollbacks", "record the services of a stack that swarm has rolled back", name)
    verb("stack-remove", "remove a stack that bootstrap deployed", name)
    verb("found", "create the swarm; the answer contains the join tokens", seconds)
    verb("invite", "print what a host needs to join in a role, with the join token", ("role", {"choices": ROLES}))
    verb("admit", "join with an invitation; JSON on stdin")
    verb("control", "print the control object; --swap replaces it; JSON on stdin", ("--swap", flag))
    verb("recover", "a step of restoring a lost quorum; JSON on stdin", ("step", {"metavar": "STEP"}))
    verb("give-back", "restore the host's own daemon.json")
    verb("handed", "print a file that the command line left for this machine in the bucket", name)


def _add_move_verbs(verb: Callable[..., None], node: _Argument, seconds: _Argument) -> None:
    flag = {"action": "store_true"}
    verb("drain", "move all tasks off a node", node, ("--hold", flag), ("--upgrade", flag), seconds)
    verb("activate", "give a node the availability that the inventory sets for it", node, ("--upgrade", flag))
    verb("remove", "drain, demote and remove a node", node, seconds)
    verb("interruptions", "print the services that lose tasks if nodes are out of service; JSON on stdin")
    verb("vacate", "move the tasks off a node whose engine will restart", node, seconds)
    verb("await-tasks", "wait until all services run their tasks", seconds)
    verb("reported-volumes", "print which services have anonymous volumes, as their nodes have reported")
    verb("spread", "spread the tasks of services over the nodes; JSON on stdin", seconds)


def _add_data_verbs(verb: Callable[..., None]) -> None:
    verb("volumes", "print the services that have data on nodes", ("nodes", {"nargs": "+", "metavar": "NODE_ID"}))
    verb("compare-volumes", "print the volumes of this node that have other settings; JSON on stdin")
    verb("find-images", "print which of some images this node has; JSON on stdin")
    verb("https", "print the state of the entry nodes, the certificates and the sites")
    verb("https-sites", "print the deployed sites, each with the source of its certificate")
    verb("data-disk", "print the state of this machine's data disk")
    after = ("--after", {"default": "", "metavar": "VERSION", "help": "wait until they differ from this version"})
    verb("workload", "print the services and their tasks", after, ("--timeout", {"type": float, "default": 0.0}))
    verb("running-tasks", "print the containers of a service with their nodes; JSON on stdin")
    verb("failed-tasks", "print the last log lines of the failed tasks of services; JSON on stdin")
    action = ("action", {"choices": ("configure", "remove", "test", "mute")})
    verb(
        "alerts",
        "store the settings of alerts (JSON on stdin), remove, test or mute them",
        action,
        ("--seconds", {"type": float, "default": 0.0}),
    )
    actions = ("configure", "remove", "list", "users", "request", "wait", "reported", "abort", "prepare", "end")
    verb(
        "data", "back up and restore volumes and databases", ("action", {"choices": actions}), ("name", {"nargs": "?"})
    )
    step = ("action", {"choices": ("migrations", "start", "wait", "read", "remove")})
    verb("job", "run a migration or a command in a new container; JSON on stdin", step, ("name", {"metavar": "NAME"}))
    verb("usage", "print the CPU, memory and disk space that are in use on this machine")
    verb("send-logs", "send the logs of this node's tasks to the cluster's store")
    verb("configure-logs", "change `cleanup` and the keys of `logs`, without a restart of the engine; JSON on stdin")
    verb("logs-state", "print whether this node's logs reach the store")
    verb("read-logs", "print the logs of a service that this node has; JSON on stdin")


def _add_install_verbs(verb: Callable[..., None]) -> None:
    """Install an agent on this node, and record on a manager what runs on which node."""
    verb("record-machine", "label workers with their machines", ("pairs", {"nargs": "+", "metavar": "NODE INSTANCE"}))
    verb(
        "record-agent",
        "label a node with the version of its agent",
        ("recorded", {"metavar": "VERSION"}),
        ("node", {"metavar": "NODE_ID"}),
    )
    verb("install", "install this agent and its units in place of an older one; JSON on stdin")


def _rotate(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.leader.tokens import RotationRequest, rotate

    roles = ROLES if args.role == "all" else (args.role,)
    try:
        return rotate(context, RotationRequest(roles, args.if_older_than, args.if_due))
    finally:
        if args.if_due:  # the timer's run, which also makes the scheduled backups, even if no token can be stored
            from bootstrap.agent.recovery.backup import run_scheduled

            run_scheduled(context)


def _backup(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.recovery import backup

    if args.choose:
        node, tasks, downtime = backup.choose(context)
        return BackupPlace(node=node.id, hostname=node.hostname, tasks=tasks, downtime=downtime)
    if args.kept:
        document = read_document(args.input)
        return {"last_backup": backup.publish(context, document, int(document["size"]))["last_backup"]}
    if not args.give:
        return backup.back_up(context, downtime=args.downtime, timeout=args.timeout)
    described, content = backup.make(context, downtime=args.downtime, timeout=args.timeout)
    return {**described, "content": base64.b64encode(content).decode()}


def _restore(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.recovery import restore

    document = read_document(args.input)
    if args.step == "inherit":
        return restore.inherit(context, document)
    return restore.restore(context, base64.b64decode(document["backup"]), str(document.get("key") or ""))


def _unlock(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.member import unlock
    from bootstrap.agent.this_node import observe

    key = str(read_document(args.input).get("key") or "")
    with membership_lock(context):  # the join service may be trying the stored keys
        if observe(context).state != "locked":
            return {"unlocked": False}
        unlock.unlock(context, context.store.read()[0], key)
    return {"unlocked": True}


def _configure_swarm(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.leader import swarm_settings

    return swarm_settings.configure(context, read_document(args.input))


def _rotate_ca(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.leader import swarm_settings

    return swarm_settings.rotate_ca(context, begin=args.begin)


def _leave(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.leader import removal
    from bootstrap.agent.member import hooks
    from bootstrap.agent.this_node import observe, recall, set_left

    with membership_lock(context):
        if not context.metadata.rejoins and not {"uid", "epoch"} & recall(context).keys():
            return {"left": False}  # a host on ssh that never was in the cluster's swarm, but can be in another one
        if not args.force and observe(context).control_available:  # without a quorum, the engine answers late
            fix = "demote it with `remove` on another manager, or use --force, which loses its raft seat"
            raise AgentError("this node is a manager", fix=fix, code="is_manager")
        set_left(context, True)
        hooks.run_hooks(context, hooks.PRE_DRAIN, context.metadata.identity())
        removal.demote_self(context)
        _leave_swarm(context)
    return {"left": True}


def _leave_swarm(context: Context) -> None:
    """Leave the swarm. If the engine cannot stop its manager, restart it and try again.

    After a lost quorum, Docker 26.1 can refuse each request to leave until it is restarted.
    """
    try:
        context.engine.leave()
    except EngineError as error:
        if error.code != CANNOT_LEAVE:
            raise
        log(f"{error.what}: restarting it")
        context.service.restart()
        context.engine.leave()


def _status(context: Context, args: SimpleNamespace) -> Any:
    from .status import report

    answer = report(context, args.version, args.local)
    return {**answer, "control": answer["control"] and stored_form(answer["control"])}


def _drain(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.leader import removal

    from . import upgrade

    if args.upgrade:
        return upgrade.suspend(context, args.node, args.timeout)
    return {"drained": True, **removal.drain(context, args.node, args.timeout, args.hold)}


def _move(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.reports import volumes

    from . import moves

    if args.verb == "interruptions":
        return moves.list_interruptions(context, read_document(args.input)["steps"])
    if args.verb == "reported-volumes":
        return volumes.list_received()
    if args.verb == "vacate":
        return moves.vacate(context, args.node, args.timeout)
    if args.verb == "await-tasks":
        return moves.await_tasks(context, args.timeout)
    return moves.spread(context, read_document(args.input), args.timeout)


def _activate(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.leader import duties, emptying
    from bootstrap.agent.swarm import nodes

    from . import upgrade

    if args.upgrade:
        return upgrade.resume(context, args.node)
    emptying.await_moves(context, args.node)
    control, _ = context.store.read()
    node = nodes.parse(context.engine.request("GET", f"/nodes/{args.node}"))
    wanted = duties.wanted_availability(control, node.labels.get(LABEL_POOL, ""), node.labels.get(LABEL_INSTANCE, ""))
    nodes.set_availability(context.engine, args.node, wanted, hold=False)
    return {"activated": True}


def _record_machine(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.swarm import nodes

    if len(args.pairs) % 2:
        raise AgentError("the last node has no machine", where=args.pairs[-1], code="usage")
    for node, instance in zip(args.pairs[::2], args.pairs[1::2]):
        nodes.record_machine(context.engine, node, instance)
    return {"recorded": True}


def _record_agent(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.stacks.record import add_missing_replicas
    from bootstrap.agent.swarm import nodes

    nodes.ask_leader(context.clock, lambda: nodes.record_agent(context.engine, args.node, args.recorded))
    with contextlib.suppress(EngineError):  # the update of another node's agent does the same at this moment
        add_missing_replicas(context.engine)
    return {"recorded": True}


def _install(context: Context, args: SimpleNamespace) -> Any:
    from .install import install

    return install(context, sys.argv[0], read_document(args.input)["units"])


def _remove(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.leader import removal

    return removal.remove(context, args.node, args.timeout)


def _configure(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.member.configure import configure

    return configure(context, read_document(args.input), args.timeout)


def _network(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.swarm import networks

    cluster = context.config["cluster"]
    if args.verb == "network-create":
        return networks.create(context.engine, cluster, read_document(args.input))
    return networks.remove(context.engine, cluster, args.name)


def _stack(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.backups.services import await_released
    from bootstrap.agent.stacks.deploy import deploy, record_rollbacks, remove

    if args.verb == "stack-rollbacks":
        return record_rollbacks(context, args.name)
    if args.verb == "stack-deploy":
        wanted = read_document(args.input)
        await_released(context, args.name, restoring=wanted.get("restoring", False))
        if "https" in wanted:
            from bootstrap.agent.https.secrets import name_secrets, prepare_deployment
            from bootstrap.agent.https.trial import run_trial

            run_trial(context, name_secrets(context.engine, wanted))
            wanted = prepare_deployment(context.engine, wanted)
        return deploy(context, args.name, wanted)
    return remove(context, args.name)


def _preview_stack(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.https.secrets import name_secrets
    from bootstrap.agent.stacks.preview import preview

    wanted = read_document(args.input)
    wanted = name_secrets(context.engine, wanted) if "https" in wanted else wanted
    return preview(context, args.name, wanted, lambda rules: _list_suited(context, rules))


def _list_suited(context: Context, constraints: list[str]) -> list[str]:
    """The IDs of the nodes that accept tasks with these constraints."""
    from bootstrap.agent.leader.workload import facts_of
    from bootstrap.agent.protocol.constraints import all_hold

    active = (facts_of(node) for node in context.engine.nodes() if node["Spec"]["Availability"] == "active")
    return [facts["node.id"] for facts in active if all_hold(constraints, facts)]


def _find_images(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.stacks.images import find_present

    return find_present(context.engine, read_document(args.input)["images"])


def _compare_volumes(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.stacks.volumes import find_different

    return {"volumes": find_different(context.engine, read_document(args.input))}


def _https(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.https.report import describe_https, list_sites

    return describe_https(context.engine) if args.verb == "https" else list_sites(context.engine)


def _alerts(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.alerts import stored

    from .alerts import mute, send_test

    if args.action == "test":
        return {"deliveries": send_test(context)}
    if args.action == "mute":
        return {"muted_until": mute(context, args.seconds)}
    if args.action == "configure":
        stored.configure(context.engine, read_document(args.input))
    else:
        stored.remove(context.engine)
    return {"done": True}


def _data(context: Context, args: SimpleNamespace) -> Any:
    from .data import run

    return run(context, args)


def _job(context: Context, args: SimpleNamespace) -> Any:
    from .jobs import run

    return run(context, args)


def _volumes(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.stacks.volumes import find_volumes

    return {"volumes": find_volumes(context.engine, args.nodes)}


def _data_disk(context: Context, _: SimpleNamespace) -> Any:
    from bootstrap.agent.member.data_disk import report

    return report(context)


def _workload(context: Context, args: SimpleNamespace) -> Any:
    from .workload import report

    return report(context, args.after, args.timeout)


def _tasks(context: Context, args: SimpleNamespace) -> Any:
    from . import tasks

    request = read_document(args.input)
    if args.verb == "running-tasks":
        return tasks.list_running(context.engine, request["service"])
    return {"tasks": tasks.describe_failed(context.engine, request)}


def _usage(context: Context, _: SimpleNamespace) -> Any:
    from bootstrap.agent.reports.usage import measure

    return measure(context)


def _logs(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.logs import containers, shipper, state, volume

    if args.verb == "read-logs":
        query = read_document(args.input)
        return volume.read(context, query) if query.get("volume") else containers.read(context, query)
    if args.verb == "send-logs":
        shipper.run(context)
    return state.report(context)


def _configure_logs(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.member.configure import configure_logs

    return configure_logs(context, read_document(args.input))


def _found(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.member.admit import create_swarm

    return create_swarm(context, args.timeout)


def _invite(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.member.admit import invitation

    return invitation(context, args.role)


def _control(context: Context, args: SimpleNamespace) -> Any:
    if args.swap:
        wanted: SwapControl = read_document(args.input)
        with membership_lock(context):
            return {"generation": context.store.swap(parse_control(wanted["control"]), wanted["generation"])}
    control, generation = context.store.read()
    return {"control": stored_form(control) if exists(control) else {}, "generation": generation}


def _recover(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.recovery import recover

    if args.step not in recover.STEPS:
        raise AgentError(f"there is no step {args.step}", where="recover", code="usage")
    return recover.STEPS[args.step](context, read_document(args.input))


def _give_back(context: Context, _: SimpleNamespace) -> Any:
    from bootstrap.agent.logs.buffer import delete_buffer
    from bootstrap.agent.member import daemon

    daemon.give_back(context)
    delete_buffer(context)
    return {"given": True}


def _handed(context: Context, args: SimpleNamespace) -> Any:
    from bootstrap.agent.context import import_cloud

    store = context.config["store"]
    sys.stdout.buffer.write(import_cloud(store["kind"], "stores").read_handed(store, args.name, context.clock.sleep))
    return {}


VERBS: dict[str, Callable[[Context, SimpleNamespace], Any]] = {
    "rotate": _rotate, "unlock": _unlock, "configure-swarm": _configure_swarm, "rotate-ca": _rotate_ca, "backup": _backup,
    "restore": _restore, "leave": _leave, "status": _status, "drain": _drain, "activate": _activate, "remove": _remove,
    "record-machine": _record_machine, "record-agent": _record_agent, "install": _install, "configure": _configure,
    "network-create": _network, "network-remove": _network, "stack-deploy": _stack, "stack-remove": _stack,
    "found": _found, "invite": _invite, "control": _control, "recover": _recover, "give-back": _give_back,
    "handed": _handed, "volumes": _volumes, "data-disk": _data_disk, "workload": _workload, "usage": _usage,
    "send-logs": _logs, "logs-state": _logs, "read-logs": _logs, "https": _https, "https-sites": _https,
    "interruptions": _move, "reported-volumes": _move, "alerts": _alerts, "data": _data,
    "vacate": _move, "await-tasks": _move, "spread": _move, "running-tasks": _tasks, "failed-tasks": _tasks,
    "configure-logs": _configure_logs, "stack-preview": _preview_stack, "compare-volumes": _compare_volumes,
    "find-images": _find_images, "stack-rollbacks": _stack, "job": _job,
}  # fmt: skip
