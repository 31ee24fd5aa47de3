"""Run one verb of the agent. With `--json`, it prints one document on stdout; everything else goes to stderr.

The verbs in this file run on each new node. They need neither argparse nor the other verbs, which take longer to import
than the rest of the agent.
"""

from __future__ import annotations

import io
import json
import sys
from contextlib import suppress
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Callable, TextIO

from .context import Context, open_context, read_document
from .engine.service import SystemdService
from .errors import RETRYABLE, AgentError, explain, log

if TYPE_CHECKING:
    from threading import Event

    from .reconcile import Reconciler

_INVITATION_TIMEOUT = 30.0  # seconds in which `bootstrap up` lets a new host on ssh join
_REPORT_DELAY = 2.0  # seconds in which the first round of the main loop has the CPU for itself
_MANAGER_LOOPS = ("alert_loop", "backup_loop", "replica_loop")  # modules, each with its own thread
_LOOP_DELAY = 10.0  # seconds until a manager starts them
_NEW_WORKER_DELAY = 15.0  # seconds between the join of a new worker and its main loop


def _boot(context: Context, _: SimpleNamespace) -> Any:
    from .member import boot

    boot.run(context)
    return {"ready": True}


def _join(context: Context, _: SimpleNamespace) -> Any:
    from . import this_node
    from .https.files import create_mounts
    from .member.membership import Membership

    this_node.set_left(context, False)
    with suppress(OSError):  # the first tasks can arrive before the resident agent runs
        create_mounts(context.paths)
    return {"ended": Membership(context).run()}


def _admit(context: Context, args: SimpleNamespace) -> Any:
    from .member.admit import admit

    return admit(context, read_document(args.input))


def _reconcile(context: Context, args: SimpleNamespace) -> Any:
    if args.once:
        from .reconcile import Reconciler

        Reconciler(context).tick()
    else:
        _stay(context, args.version)
    return {"ended": True}


def _stay(context: Context, version: str) -> None:
    """Run as the resident agent, which also takes commands. `found` and `admit` wake it when this node has joined."""
    import threading

    from .commands.resident import listen, notify_ready
    from .member import boot

    wake = threading.Event()

    def answer(argv: list[str], text: str) -> tuple[int, str]:
        args = _parse(argv)
        result = _run(args, version, io.StringIO(text), wake.set)
        if args.verb == "record-machine":
            wake.set()  # the leader labels and activates new nodes
        return result

    new = boot.is_new(context)
    if new:
        boot.prepare_running_engine(context)
    try:
        listen(version, answer)
    except OSError as error:  # for example if /run is full: this must not end the work for the swarm
        log(f"commands do not run in this agent: {explain(error)}")
    notify_ready()
    threading.Thread(target=_keep_https, args=(context,), daemon=True).start()
    if new and context.role == "worker":
        _wait_for_invitation(context, wake)
    from .reconcile import Reconciler

    reconciler = Reconciler(context)
    if new and context.role == "manager":  # all modules are loaded by now, since other hosts wait for its main loop
        wake.wait(_INVITATION_TIMEOUT)
    threading.Thread(target=_watch_machine, args=(context, reconciler), daemon=True).start()
    for loop in _MANAGER_LOOPS:
        threading.Thread(target=_run_on_manager, args=(loop, context, reconciler), daemon=True).start()
    reconciler.run(wake)


def _keep_https(context: Context) -> None:
    from . import https_loop

    https_loop.run(context)


def _watch_machine(context: Context, reconciler: Reconciler) -> None:
    context.clock.sleep(_REPORT_DELAY)
    import threading

    from . import cleanup_loop, report_loop

    housekeeper = cleanup_loop.Housekeeper(context)
    threading.Thread(target=housekeeper.run, daemon=True).start()
    report_loop.run(context, lambda: reconciler.local, lambda: housekeeper.contents)


def _run_on_manager(loop: str, context: Context, reconciler: Reconciler) -> None:
    """A worker only checks whether it was promoted, and does not load the module."""
    from importlib import import_module

    while True:
        context.clock.sleep(_LOOP_DELAY)
        if reconciler.manager_id() is not None:
            import_module(f"bootstrap.agent.{loop}").run(context, reconciler.manager_id)


def _wait_for_invitation(context: Context, wake: Event) -> None:
    """Wait until a new worker has joined, or must continue by itself.

    If it has joined and has no hooks, it rests first: while a cluster is created, its other nodes may need the CPU.
    """
    from . import this_node
    from .member import admit  # noqa: F401 - admit is loaded before the invitation arrives
    from .member.hooks import POST_JOIN, find_hooks

    if wake.wait(_INVITATION_TIMEOUT) and not find_hooks(context, POST_JOIN):
        # This write waits for the disk, so that a power failure cannot undo the rename of the join's last file.
        this_node.remember(context, hooked=this_node.recall(context).get("node_id"))
        wake.clear()
        wake.wait(_NEW_WORKER_DELAY)


_VERBS = {"boot": _boot, "join": _join, "reconcile": _reconcile, "admit": _admit}


def _parse(argv: list[str]) -> SimpleNamespace:
    words = [word for word in argv if word != "--json"]
    if len(words) == 1 and words[0] in _VERBS:
        return SimpleNamespace(verb=words[0], json=len(argv) > 1, root="/", once=False)
    from .commands.verbs import parse

    return parse(argv)


def _find(verb: str) -> Callable[[Context, SimpleNamespace], Any]:
    if verb in _VERBS:
        return _VERBS[verb]
    from .commands.verbs import VERBS

    return VERBS[verb]


def main(argv: list[str] | None = None, version: str = "source") -> int:
    """Run one verb. Returns 0 on success, 1 if it failed or was refused; such errors never print a traceback."""
    args = _parse(sys.argv[1:] if argv is None else argv)
    code, output = _run(args, version, sys.stdin)
    sys.stdout.write(output)
    return code


def _run(args: SimpleNamespace, version: str, text: TextIO, wake: Callable[[], None] | None = None) -> tuple[int, str]:
    """Run a verb and return its exit code and output. `wake` is given by the resident agent: see `Service`."""
    args.version, args.input = version, text
    try:
        context = open_context(args.root, engine_is_off=args.verb == "boot", agent=version)
        if wake is not None:
            context = context._replace(service=SystemdService(wake))
        document, code = _find(args.verb)(context, args), 0
    except AgentError as error:
        document, code = {"error": {"code": error.code, "what": error.what, "where": error.where, "fix": error.fix}}, 1
    except RETRYABLE as error:
        document, code = {"error": {"code": "failed", "what": explain(error), "where": "", "fix": ""}}, 1
    if not args.json and code:
        log(f"{args.verb}: {document['error']['what']}")
    return code, json.dumps(document) + "\n" if args.json else ""


if __name__ == "__main__":
    raise SystemExit(main())
