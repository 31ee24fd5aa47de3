"""A few days of the year on real hosts. They are too few to compare figures, so only the bounds are checked."""

import json

import pytest

from tests.year.cluster import Cluster
from tests.year.outside import Journal
from tests.year.report import read_recorded, render_report
from tests.year.run import live_year
from tests.year.schedule import SHORT
from tests.year.verdict import BOUNDS, compare_figures, find_gaps

pytestmark = [pytest.mark.lab, pytest.mark.prerelease]


def test_some_days_lose_no_row_and_stay_within_the_bounds(tmp_path):
    cluster = Cluster("year-days", tmp_path, SHORT, Journal(tmp_path))
    try:
        live_year(cluster)
    finally:
        cluster.delete()

    recorded = read_recorded(cluster.journal)
    report = render_report(SHORT, recorded)
    bounded = [figure for figure in compare_figures(recorded["samples"], SHORT.quarters) if figure.bound]
    assert find_gaps(SHORT, recorded) == [], report
    assert [figure.problem for figure in bounded if figure.problem] == [], report
    assert {figure.bound for figure in bounded} == set(BOUNDS)
    assert recorded["heartbeats"]
    assert [json.loads(one["body"])["state"] for one in recorded["alerts"]].count("test") == 1, report
