"""A file that has passed `validate --strict` passes in later releases too."""

import re
from pathlib import Path

from bootstrap.inventory.problems import MAX_SHOWN, problem_at, shown_problems

RELEASED = Path(__file__).parent.parent / "compatibility" / "released"


def warning(code, line=1):
    return problem_at("c.yml", (line, 1), code, "key", what="what", hint="hint")


def test_only_the_warnings_of_earlier_releases_become_errors():
    released = set(re.findall(r"^code (W\d{3})$", (RELEASED / "a64756f.txt").read_text(), re.MULTILINE))
    kept = {code for code in (*released, "W170", "W999") if warning(code).as_error().severity == "warning"}

    assert kept == {"W080", "W170", "W999"}


def test_many_new_warnings_do_not_hide_one_that_becomes_an_error():
    shown = shown_problems([*(warning("W172", line) for line in range(MAX_SHOWN)), warning("W065", 99)])

    assert (len(shown), shown[-1].code) == (MAX_SHOWN, "W065")
