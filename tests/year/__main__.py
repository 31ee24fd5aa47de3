"""`make -f tests/Makefile year`: run or continue a year of a `local` cluster, and write its report. Exits with 1 if it has not passed."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from tests.chaos.results import print_line
from tests.year.cluster import Cluster
from tests.year.outside import Journal
from tests.year.report import read_recorded, render_report
from tests.year.run import StoppedError, live_year
from tests.year.schedule import FULL
from tests.year.verdict import find_problems


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.year", description=__doc__)
    parser.add_argument("--results", type=Path, default=Path("year.results"), help="the folder of this year")
    parser.add_argument("--cluster", default="year", help="the name of its cluster")
    parser.add_argument("--report", action="store_true", help="only write the report, also while the year runs")
    parser.add_argument("--down", action="store_true", help="delete the cluster of an interrupted year")
    return parser.parse_args()


def main() -> int:
    arguments = parse_arguments()
    folder = arguments.results.absolute()
    folder.mkdir(parents=True, exist_ok=True)
    journal = Journal(folder)
    cluster = Cluster(arguments.cluster, folder, FULL, journal)
    try:
        if not (arguments.report or arguments.down or journal.read("end")):
            live_year(cluster)
    except StoppedError as error:
        print_line(str(error))
    except KeyboardInterrupt:
        print_line(
            "the cluster is kept: `make -f tests/Makefile year` continues, and `make -f tests/Makefile year ARGS=--down` deletes it"
        )
        return 130
    recorded = read_recorded(journal)
    (folder / "report.md").write_text(render_report(FULL, recorded))
    if arguments.down or (recorded["end"] and not arguments.report):
        cluster.delete()
    problems = find_problems(FULL, recorded)
    print_line("\n".join([*problems[:20], f"the year has {'not ' * bool(problems)}passed: see {folder / 'report.md'}"]))
    return 1 if problems and not arguments.down else 0


if __name__ == "__main__":
    sys.exit(main())
