"""What a pool's `schedule` becomes in the model."""

import pytest

from bootstrap import inventory
from bootstrap.model.cluster import Size


def read(folder, schedule):
    pools = f"pools: {{web: {{min: 2, max: 10, schedule: {schedule}}}}}"
    (folder / "c.yml").write_text(f"version: 2\ncluster: c\nprovider: local\nmanagers: {{count: 3}}\n{pools}\n")
    return inventory.read(folder / "c.yml", environ={})


def read_pool(folder, schedule):
    return read(folder, schedule).cluster.pool("web")


def test_the_group_gets_the_widest_limits_and_each_window_both(tmp_path):
    pool = read_pool(tmp_path, "[{max: 0}, {min: 6}, {max: 20}]")

    assert pool.size == Size(0, 20, 2)
    assert [(window["min"], window["max"]) for window in pool.schedule["windows"]] == [(0, 0), (6, 10), (2, 20)]


@pytest.mark.parametrize(
    ("days", "listed"),
    [
        ("fri-mon", "mon fri sat sun"),
        ('"sun, tue-wed"', "tue wed sun"),
        ("Mon-Wednesday", "mon tue wed"),
        ("[sat, SUN]", "sat sun"),
        ("mon,thurs-fri,sun", "mon thu fri sun"),
        ('"*"', "mon tue wed thu fri sat sun"),
    ],
)
def test_days_are_ranges_and_lists(tmp_path, days, listed):
    pool = read_pool(tmp_path, f"[{{days: {days}, min: 3}}]")

    assert pool.schedule["windows"][0]["days"] == listed.split()


@pytest.mark.parametrize(
    ("written", "time"),
    [
        ("7:00", "07:00"),
        ("19:00", "19:00"),
        ("24:00", "24:00"),
        ("07:00:00", "07:00"),
        ("7:30 PM", "19:30"),
        ("12am", "00:00"),
    ],
)
def test_times_need_no_quotes_and_have_several_spellings(tmp_path, written, time):
    assert read_pool(tmp_path, f"[{{until: {written}, min: 3}}]").schedule["windows"][0]["until"] == time


@pytest.mark.parametrize(
    "key",
    [
        "days: 1-5",
        "days: []",
        "days: [1]",
        "days: mon-",
        "days: mon-tue-wed",
        "days: sat,son",
        "from: 7",
        "from: 13pm",
        "from: 7:00:30",
        "zone: Factory",
    ],
)
def test_unclear_days_and_times_are_refused(tmp_path, key):
    (error,) = read(tmp_path, f"[{{{key}, min: 3}}]").errors

    assert error.code in {"E020", "E021", "E022"}


@pytest.mark.parametrize(
    ("written", "stored"),
    [("US/Eastern", "America/New_York"), ("CET", "Europe/Brussels"), ("GMT", "UTC"), ("europe/oslo", "Europe/Oslo")],
)
def test_a_zone_is_stored_under_its_present_name(tmp_path, written, stored):
    assert read_pool(tmp_path, f"[{{zone: {written}, min: 3}}]").schedule["windows"][0]["zone"] == stored


@pytest.mark.parametrize(
    ("later", "codes"),
    [
        ("{days: sun, from: 20:00, until: 12:00, min: 4}, {from: 12:00, min: 4}", ["W021"]),
        ("{days: mon, from: 12:00, min: 4}", []),
        ("{days: mon, zone: Asia/Tokyo, min: 4}", []),
    ],
)
def test_an_entry_that_later_ones_hide_gets_a_warning(tmp_path, later, codes):
    reading = read(tmp_path, f"[{{days: mon, from: 11:00, until: 14:00, min: 8}}, {later}]")

    assert [diagnostic.code for diagnostic in reading.diagnostics] == codes
