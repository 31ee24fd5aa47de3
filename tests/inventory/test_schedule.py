"""What a pool's `schedule` becomes in the model."""

import pytest

from bootstrap import inventory
from bootstrap.model.cluster import Size


def read_pool(folder, schedule):
    pools = f"pools: {{web: {{min: 2, max: 10, schedule: {schedule}}}}}"
    (folder / "c.yml").write_text(f"version: 2\ncluster: c\nprovider: local\nmanagers: {{count: 3}}\n{pools}\n")
    return inventory.read(folder / "c.yml", environ={}).cluster.pool("web")


def test_the_group_gets_the_widest_limits_and_each_window_both(tmp_path):
    pool = read_pool(tmp_path, "[{max: 0}, {min: 6}, {max: 20}]")

    assert pool.size == Size(0, 20, 2)
    assert [(window["min"], window["max"]) for window in pool.schedule["windows"]] == [(0, 0), (6, 10), (2, 20)]


@pytest.mark.parametrize(("days", "listed"), [("fri-mon", "mon fri sat sun"), ("sun, tue-wed", "tue wed sun")])
def test_days_are_ranges_and_lists(tmp_path, days, listed):
    pool = read_pool(tmp_path, f'[{{days: "{days}", min: 3}}]')

    assert pool.schedule["windows"][0]["days"] == listed.split()
