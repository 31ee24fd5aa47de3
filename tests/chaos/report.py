"""Print the results of `make -f tests/Makefile chaos` and write them to FOLDER/report.md.

python -m tests.chaos.report --results FOLDER
"""

from __future__ import annotations

import argparse
import os
import platform
import re
import statistics
import sys
import textwrap
import time
from collections import Counter
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from tests.chaos import checkpoints, results

Outcome = dict[str, Any]
NAMES = ("machine", "seed", "round", "case")  # the keys that identify a trial
MACHINES = "machines.jsonl"


class Kind(NamedTuple):
    """A file of results, the description of its trials, and the key and meaning of their time."""

    file: str
    name: str
    time: str
    of: str


KINDS = (
    Kind("checkpoints.jsonl", "interrupted `up` and `down` on `local`", "seconds", "per trial"),
    Kind("ssh.jsonl", "interrupted `up` and `down` on `ssh`", "seconds", "per trial"),
    Kind("aws.jsonl", "interrupted `up` and `down` on a simulated AWS region", "seconds", "per trial"),
    Kind("changes.jsonl", "interrupted changes of an existing cluster", "seconds", "per trial"),
    Kind("replace.jsonl", "interrupted `replace` of the leader", "seconds", "per trial"),
    Kind("nodes.jsonl", "killed agents", "seconds", "until healthy"),
    Kind("election.jsonl", "elections among five managers", "seconds", "until one swarm"),
    Kind("schedules.jsonl", "random faults for 60 s", "healthy_after_s", "until healthy"),
)


def page(folder: Path, when: str, machine: str) -> str:
    """Return the report in Markdown."""
    found = [(kind.file, outcomes(folder / kind.file)) for kind in KINDS]
    examples = outcomes(folder / MACHINES)
    lines = [
        "# Fault injection\n",
        f"{when}, {machine}, {commits([*(one for _, trials in found for one in trials), *examples])}.\n",
        "| trials | number | failed | median | maximum | seconds |",
        "|---|---|---|---|---|---|",
    ]
    lines += [row(kind, trials) for kind, (_, trials) in zip(KINDS, found, strict=True)]
    lines += ["", *machines(examples)]
    lines += ["\n## Checkpoints\n", *steps([one for _, trials in found for one in trials])]
    failed = [line for file, trials in [*found, (MACHINES, examples)] for line in failures(file, trials)]
    lines += ["\n## Failures\n", *(failed or ["None."])]
    lines += ["", *schedules(outcomes(folder / "schedules.jsonl"))]
    return "\n".join(lines).rstrip() + "\n"


def commits(trials: list[Outcome]) -> str:
    """Return the tested commit, or the number of trials of each commit."""
    counts = Counter(str(one.get("commit") or "unknown") for one in trials)
    if len(counts) == 1:
        return f"commit {next(iter(counts))}"
    return "trials by commit: " + (", ".join(f"{name} {count}" for name, count in counts.items()) or "none")


def steps(trials: list[Outcome]) -> Iterator[str]:
    """Yield how many checkpoints were tested, and the names of the others."""
    names = named()
    tried = {word for one in trials for word in re.split("[ :]", str(one.get("case", ""))) if word in names}
    left = [f"`{name}`" for name in sorted(names - tried)]
    yield f"{len(tried)} of {len(names)} checkpoints were tested."
    if left:
        yield textwrap.fill(f"Not tested: {', '.join(left)}.", 120, break_on_hyphens=False, break_long_words=False)


@cache
def named() -> frozenset[str]:
    """Return the names of all checkpoints in the source."""
    return frozenset([*checkpoints.on_the_machine(), *checkpoints.on_a_node()])


def machines(trials: list[Outcome]) -> Iterator[str]:
    """Yield a table of the random tests of the agent, by state machine."""
    yield "| state machine of the agent | examples | steps of each | seeds | failed | seconds |"
    yield "|---|---|---|---|---|---|"
    for name in sorted({one["machine"] for one in trials}):
        mine = [one for one in trials if one["machine"] == name]
        examples, seconds = (sum(one[key] for one in mine) for key in ("examples", "seconds"))
        bad = sum(map(bool, map(wrong, mine)))
        yield f"| {name} | {examples} | {mine[0]['steps']} | {len(mine)} | {bad} | {seconds:.0f} |"
    if not trials:
        yield "| all | not run | | | | |"


def outcomes(file: Path) -> list[Outcome]:
    """Return the last result of each trial."""
    return list({str([one.get(key) for key in NAMES]): one for one in results.read(file)}.values())


def row(kind: Kind, trials: list[Outcome]) -> str:
    """Return a line of the first table."""
    if not trials:
        return f"| {kind.name} | not run | | | | |"
    times = [float(one[kind.time]) for one in trials if one.get(kind.time) is not None]
    middle, most = (f"{statistics.median(times):.1f}", f"{max(times):.1f}") if times else ("", "")
    return f"| {kind.name} | {len(trials)} | {sum(map(bool, map(wrong, trials)))} | {middle} | {most} | {kind.of} |"


def wrong(outcome: Outcome) -> list[str]:
    """Return the failures of a trial."""
    found = outcome.get("wrong") or {}
    return [*outcome.get("failures", []), *(f"{key}: {value}" for key, value in found.items())]


def failures(file: str, trials: list[Outcome]) -> Iterator[str]:
    """Yield a line for each failed trial. Its details are in the file of results."""
    for one in trials:
        if wrong(one):
            name = ", ".join(f"{key} {one[key]}" for key in NAMES if key in one)
            first_lines = "; ".join(what.partition("\n")[0] for what in wrong(one))
            yield f"- {file.partition('.')[0]}, {name}: {first_lines}"


def schedules(trials: list[Outcome]) -> Iterator[str]:
    """Yield a table of the random schedules."""
    if not trials:
        return
    yield "## Random faults\n"
    yield "| seed | faults | demotions and removals | seconds until healthy | failed |"
    yield "|---|---|---|---|---|"
    for one in sorted(trials, key=lambda one: int(one["seed"])):
        ended = "yes" if wrong(one) else ""
        yield f"| {one['seed']} | {len(one['schedule'])} | {len(one['changes'])} | {one['healthy_after_s']} | {ended} |"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--results", type=Path, required=True, metavar="FOLDER")
    folder = parser.parse_args().results
    machine = f"{os.cpu_count()} cores, Linux {platform.release().partition('-')[0]}"
    text = page(folder, time.strftime("%Y-%m-%d", time.gmtime()), machine)
    (folder / "report.md").write_text(text)
    print(text)  # noqa: T201
    return 0


if __name__ == "__main__":
    sys.exit(main())
