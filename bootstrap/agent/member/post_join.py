"""Run the user's post-join hooks once for each node ID, and retry one that fails until it passes."""

from __future__ import annotations

import os
import threading

from bootstrap.agent import this_node
from bootstrap.agent.checkpoint import reach
from bootstrap.agent.context import Context
from bootstrap.agent.errors import RETRYABLE, explain, log
from bootstrap.agent.metadata import Machine

from . import failures, hooks

_FIRST_PAUSE = 10.0  # seconds between two attempts
_MAX_PAUSE = 120.0


def is_due(context: Context, node_id: str) -> bool:
    """Return whether the machine has post-join hooks that have not all passed for this node."""
    return bool(hooks.find_hooks(context, hooks.POST_JOIN)) and this_node.recall(context).get("hooked") != node_id


class PostJoin:
    """Runs the hooks in a thread, because a manager must keep leading. After a crash, the interrupted one runs again."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._attempt: threading.Thread | None = None
        self._passed: list[str] = []  # the node ID, and the hooks that have passed for it
        self._failed_for = ""  # the node ID of the last attempt that has failed
        self._pause = _FIRST_PAUSE
        self._retry_at = float("-inf")

    def run(self, me: Machine, node_id: str) -> bool:
        """Start an attempt if one is due. Returns whether the first attempt has ended, with any outcome."""
        context = self._context
        known = this_node.recall(context)
        if known.get("hooked") == node_id:
            return True
        if self._passed[:1] != [node_id]:
            remembered = known.get("passed_hooks") or []
            self._passed = remembered if remembered[:1] == [node_id] else [node_id]
        is_running = self._attempt is not None and self._attempt.is_alive()
        due = [
            path for path in hooks.find_hooks(context, hooks.POST_JOIN) if os.path.basename(path) not in self._passed
        ]
        if not due and not is_running:
            failures.pass_steps(context, hooks.POST_JOIN)  # also that of a hook that was deleted
            reach("join.hooked")
            this_node.remember(context, hooked=node_id)
            if known.get("passed_hooks"):
                this_node.remember(context, passed_hooks=[])
            reach("join.done")
            return True
        if len(self._passed) > 1:  # here, because only one thread may write the file
            this_node.remember(context, passed_hooks=list(self._passed))
        has_failed = self._failed_for == node_id
        if not is_running and context.clock.now() >= self._retry_at:
            self._attempt = threading.Thread(target=self._run_hooks, args=(due, me, self._passed), daemon=True)
            self._attempt.start()
        return has_failed

    def _run_hooks(self, paths: list[str], me: Machine, passed: list[str]) -> None:
        try:
            for path in paths:
                hooks.run_hook(self._context, path, me)
                passed.append(os.path.basename(path))
        except RETRYABLE as error:
            log(f"{hooks.POST_JOIN} hook: {explain(error)}; it is tried again in {self._pause:.0f} s")
            self._retry_at = self._context.clock.now() + self._pause
            self._pause = min(_MAX_PAUSE, 2 * self._pause)
            self._failed_for = passed[0]
