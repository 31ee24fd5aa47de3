"""Copy images that are in no registry to the nodes that lack them, with `docker save` and `docker load`.

Each node gets all of them, so that a task can move, and any node can supply a new one. They are found by their tags,
since an image has another ID in containerd's store than in the classic one.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import IO

from bootstrap.agent.health import shorten_list
from bootstrap.agent.protocol.names import is_copied
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Cluster
from bootstrap.remote.agent import Agent
from bootstrap.remote.background import ask_all, in_background
from bootstrap.remote.runner import Result, Streams
from bootstrap.swarm.buildx import save_image
from bootstrap.swarm.images import MAX_CALLS, find_images
from bootstrap.swarm.view import Silence, View

COPY_TIMEOUT = 3600.0  # seconds for one image and one node
MAX_COPIES = 4  # at the same time
Save = Callable[[IO[bytes]], Result]


@dataclass(frozen=True)
class Copies:
    """The images that each node needs: those that this run has `built`, and the `deployed` ones with their predecessors."""

    built: frozenset[str]
    deployed: frozenset[str]
    say: Callable[[str], None]

    def __bool__(self) -> bool:
        return bool(self.built or self.deployed)

    def copy(self, targets: Sequence[Agent], others: Sequence[Agent] = ()) -> dict[str, list[BootstrapError]]:
        """Give the `targets` what they lack, from this machine or from any of these nodes. Returns the failures by image.

        A target that does not respond is skipped, and an image that no node has: both must not block a repair.
        """
        images, nodes = sorted(self.built | self.deployed), [*targets, *others]
        answers = ask_all(lambda agent: find_images(agent, images), nodes, MAX_CALLS)
        present = {node.where: answer["images"] for node, answer in zip(nodes, answers, strict=True) if answer}
        if silent := [node.where for node in targets if node.where not in present]:
            self.say(f"warning: no images are copied to {shorten_list(silent)}: no response; the next `up` copies them")
        failures = {}
        for image in images:
            lacking = [node for node in targets if node.where in present and image not in present[node.where]]
            having = [node for node in nodes if image in present.get(node.where, ())]
            failures[image] = self._copy_image(image, lacking, having) if lacking else []
        return failures

    def _copy_image(self, image: str, lacking: Sequence[Agent], having: Sequence[Agent]) -> list[BootstrapError]:
        sources: dict[str, Save] = {"this machine": partial(save_image, image)} if image in self.built else {}
        sources |= {node.where: partial(_save_on_node, node, image) for node in having[:2]}
        if not sources:
            self.say(f"warning: no node that responds has the image {image}; `bootstrap up` builds the present one")
            return []
        self.say(f"copying {image} to {shorten_list([node.where for node in lacking])}")
        return list(filter(None, ask_all(partial(_copy_from_any, image, sources), lacking, MAX_COPIES)))


def find_copies(cluster: Cluster, view: View | Silence, say: Callable[[str], None]) -> Copies:
    reports = view.stacks if isinstance(view, View) else ()
    deployed = (image for report in reports for image in (*report["built"].values(), *report["built_before"]))
    built = (image for stack in cluster.stacks for image in stack.built.values())
    return Copies(frozenset(filter(is_copied, built)), frozenset(filter(is_copied, deployed)), say)


def _copy_from_any(image: str, sources: dict[str, Save], target: Agent) -> BootstrapError | None:
    reasons = []
    for name, save in sources.items():
        if not (reason := _pipe(save, target)):
            return None
        reasons.append(f"from {name}: {reason}")
    fix = "check the node's disk and connection with `bootstrap status`, then run the same command again"
    return BootstrapError(f"cannot copy {image} {'; '.join(reasons)}", where=target.where, fix=fix, code="copy_failed")


def _pipe(save: Save, target: Agent) -> str:
    """Why the copy has failed, or "". If one side fails, the other one fails too, so both reasons are returned."""
    reading, writing = os.pipe()

    def write() -> Result:
        with os.fdopen(writing, "wb") as sink:
            return save(sink)

    saving = in_background(lambda: _attempt("docker save", write), "save")
    with os.fdopen(reading, "rb", buffering=0) as source:
        loading = _attempt("docker load", lambda: _stream(target, ["docker", "load", "--quiet"], source=source))
    return ", and ".join(filter(None, [loading, saving.result()]))


def _attempt(command: str, run: Callable[[], Result]) -> str:
    try:
        result = run()
    except (BootstrapError, OSError) as error:
        return f"`{command}` failed ({error})"
    return f"`{command}` failed ({result.stderr.strip() or f'exit code {result.code}'})" if result.code else ""


def _save_on_node(node: Agent, image: str, sink: IO[bytes]) -> Result:
    return _stream(node, ["docker", "save", image], sink=sink)


def _stream(node: Agent, argv: Sequence[str], source: IO[bytes] | None = None, sink: IO[bytes] | None = None) -> Result:
    if not isinstance(node.runner, Streams):
        raise BootstrapError("the node is not reachable", where=node.where, code="unreachable")
    return node.runner.stream(argv, source=source, sink=sink, timeout=COPY_TIMEOUT)
