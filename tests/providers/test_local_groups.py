"""Sizes, places and user-data of local groups."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from bootstrap.core.plan.apply import apply
from bootstrap.lab import host, launch, paths, records
from bootstrap.lab.records import GroupRecord
from bootstrap.model.cluster import Cluster, Size
from bootstrap.model.resource import FieldChange, Plan
from bootstrap.providers.local.group import (
    all_slots,
    at_places,
    is_terminating,
    pool_size,
    refilled,
    resize,
    wanted_groups,
)
from bootstrap.providers.local.provider import LocalProvider
from tests.fakes.cluster import cluster, pool
from tests.providers.machine import Machine
from tests.providers.test_local import MADE, plan_of, provider, shown, up

pytestmark = pytest.mark.linux

WEB = Size(1, 6, 2)


def hostnames(*args: object, recorded: dict[str, int] | None = None, managers: int = 3) -> list[str]:
    """Return the hostnames of a cluster with these pools."""
    spec = cluster(*args, managers=managers)  # type: ignore[arg-type]
    return [slot.hostname for slot in all_slots(spec, wanted_groups(spec, recorded or {}))]


def test_managers_have_one_group_per_zone() -> None:
    groups = wanted_groups(cluster(managers=5), {})

    assert [(group.name, group.zone, group.size) for group in groups] == [
        ("prod-managers-a", "a", 2), ("prod-managers-b", "b", 2), ("prod-managers-c", "c", 1),
    ]  # fmt: skip


def test_desired_is_only_the_first_size_of_a_pool() -> None:
    assert hostnames(pool("web", WEB))[3:] == ["prod-web-1", "prod-web-2"]
    assert hostnames(pool("web", WEB), recorded={"prod-pool-web": 3})[3:] == ["prod-web-1", "prod-web-2", "prod-web-3"]


def test_the_size_of_a_pool_stays_within_its_limits() -> None:
    assert pool_size(pool("web", WEB), 9) == 6
    assert pool_size(pool("web", WEB), 0) == 1


def test_a_pool_with_count_follows_the_inventory() -> None:
    assert pool_size(pool("web", 2), 5) == 2


def test_adding_managers_keeps_the_existing_hostnames() -> None:
    before = hostnames(managers=3)
    after = hostnames(managers=5)

    assert set(before) < set(after)
    assert sorted(set(after) - set(before)) == ["prod-managers-a-2", "prod-managers-b-2"]


def test_workers_are_spread_over_the_zones() -> None:
    spec = cluster(pool("web", 3))
    zones = {slot.hostname: slot.zone for slot in all_slots(spec, wanted_groups(spec, {}))}

    assert sorted(zones[f"prod-web-{n}"] for n in (1, 2, 3)) == ["a", "b", "c"]


def test_other_pools_do_not_affect_a_pools_zones() -> None:
    zones = []
    for pools in ((pool("web", 3),), (pool("api", 2), pool("web", 3)), (pool("web", 3), pool("api", 2))):
        spec = cluster(*pools)
        zones.append([one.zone for one in all_slots(spec, wanted_groups(spec, {})) if one.pool.name == "web"])

    assert zones[0] == zones[1] == zones[2]


def test_clusters_with_a_common_prefix_share_no_name() -> None:
    prod = cluster(pool("web", 1))
    europe = cluster(pool("web", 1), name="prod-eu")

    assert not {one.hostname for one in all_slots(prod, wanted_groups(prod, {}))} & {
        one.hostname for one in all_slots(europe, wanted_groups(europe, {}))
    }


def test_a_host_without_a_place_in_its_group_is_terminating() -> None:
    group = GroupRecord("prod-pool-web", "web", "worker", "", 2)

    assert [is_terminating(slot, group) for slot in (1, 2, 3)] == [False, False, True]
    assert not is_terminating(1, None)


GROUP = GroupRecord("prod-pool-web", "web", "worker", "", 4)


def test_removing_a_host_leaves_a_free_place() -> None:
    without = at_places(GROUP, {1, 3, 4})

    assert (without.size, without.slots) == (3, (1, 3, 4))
    assert [is_terminating(slot, without) for slot in (1, 2, 3, 4)] == [False, True, False, False]
    assert at_places(without, {*without.slots, 2}) == GROUP


def test_a_group_first_fills_free_places_and_shrinks_from_its_end() -> None:
    without = at_places(GROUP, {1, 4})

    assert resize(without, 3).slots == (1, 2, 4)
    assert resize(without, 5).slots == (1, 2, 3, 4, 5)
    assert resize(without, 1).slots == (1,)
    assert resize(without, 0).slots == ()


@given(st.sets(st.integers(1, 12), max_size=8), st.integers(0, 12))
def test_a_resized_group_keeps_as_many_hosts_as_possible(places: set[int], size: int) -> None:
    before = at_places(GROUP, places)
    after = resize(before, size)

    assert len(after.slots) == after.size == size
    kept = set(after.slots) & places
    assert len(kept) == min(size, len(places))
    assert after == at_places(GROUP, after.slots)
    assert refilled(after, before) == after


def test_a_replacement_adds_one_manager_in_its_zone() -> None:
    spec = cluster(managers=3)

    assert [group.size for group in wanted_groups(spec, {}, "b")] == [1, 2, 1]
    assert wanted_groups(spec, {}, "elsewhere") == wanted_groups(spec, {})


def with_daemon(driver: str) -> Cluster:
    """Return the cluster with a log driver for the pool's engines."""
    (web,) = MADE.pools
    return replace(MADE, pools=(replace(web, docker=replace(web.docker, daemon={"log-driver": driver})),))


def user_data(hostname: str) -> str:
    """Return the user-data of a host."""
    return (paths.host_dir("prod", hostname) / "user-data").read_text()


def test_changed_engine_settings_update_the_group(machine: Machine) -> None:
    """Running hosts get them in place, so they are not outdated."""
    up(provider())
    changed = provider(with_daemon("local"))

    (change,) = plan_of(changed).changes

    assert (change.action, change.resource.key, change.disruption) == ("update", "group/prod-pool-web", "none")
    assert change.fields[1:] == (FieldChange("settings.daemon.log-driver", None, None, "added"),)
    assert change.fields[0].name in change.resource.digests
    assert list(changed.outdated()) == []
    up(changed)
    assert not plan_of(changed)


def test_new_hosts_get_the_groups_user_data(machine: Machine) -> None:
    up(provider())
    changed = provider(with_daemon("local"))
    machine.discard("prod", "prod-web-2")
    up(changed)
    changed.set_size("web", 3)
    up(changed)

    assert '"log-driver": "local"' not in user_data("prod-web-1"), "it runs on with its disk"
    for name in ("prod-web-2", "prod-web-3"):
        assert '"log-driver": "local"' in user_data(name)
    assert list(changed.outdated()) == []


def test_a_single_replaced_host_gets_the_settings_of_the_inventory(machine: Machine) -> None:
    one = provider()
    up(one)
    changed = provider(cluster(pool("web", Size(3, 6, 3), labels={"tier": "web"}, availability="drain")))
    one.leave(one.instances()[-1], shrink=False)
    plan = plan_of(changed)
    only = [change for change in plan.changes if change.resource.name == "prod-web-2"]

    list(apply(replace(plan, changes=tuple(only))))

    assert {each.name for each in changed.outdated()} == {"prod-web-1"}
    assert changed.sizes()["web"] == 3
    assert shown(plan_of(changed)) == {
        ("update", "control/prod"), ("update", "group/prod-pool-web"), ("create", "host/prod-web-3"),
    }  # fmt: skip


def newer(
    one: LocalProvider, monkeypatch: pytest.MonkeyPatch, behind: str = "set -eu\n", line: str = ": new\n"
) -> None:
    """Simulate a newer version of this program, whose scripts have one more line."""
    given = {name: text.replace(behind, behind + line, 1) for name, text in one.scripts().items()}
    monkeypatch.setattr(LocalProvider, "scripts", lambda self: given)


def test_the_script_of_another_version_is_no_change(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    one = provider()
    up(one)
    newer(one, monkeypatch)

    assert not plan_of(one)
    assert list(one.outdated()) == []


def test_another_agent_version_makes_no_host_outdated(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    one = provider()
    up(one)
    newer(one, monkeypatch, "base64 -d <<'END_OF_AGENT'\n", "bWVuZGVk\n")
    one.set_size("web", 3)
    up(one)

    assert list(one.outdated()) == []
    assert user_data("prod-web-3") == one.scripts()["web"] != user_data("prod-web-1")


def test_a_new_host_boots_the_script_of_the_present_version(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    one = provider()
    up(one)
    newer(one, monkeypatch)
    one.set_size("web", 3)
    up(one)
    one.leave(one.instances()[-2], shrink=False)
    list(apply(only(one, "prod-web-2")))
    half("prod-managers-a-1", machine)
    list(apply(only(one, "prod-managers-a-1")))

    for name, pool_name in (("prod-web-3", "web"), ("prod-web-2", "web"), ("prod-managers-a-1", "managers")):
        assert user_data(name) == one.scripts()[pool_name], name
    assert not plan_of(one)


def only(one: LocalProvider, hostname: str) -> Plan:
    """Return the plan for one host, as `replace` makes it."""
    plan = plan_of(one)
    return replace(plan, changes=tuple(change for change in plan.changes if change.resource.name == hostname))


def half(hostname: str, machine: Machine) -> None:
    """Simulate a run that was killed before it created the host's disk."""
    machine.on.discard(hostname)
    (paths.host_dir("prod", hostname) / host.IMAGE).unlink()


def test_a_restarted_host_keeps_its_script(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    one = provider()
    up(one)
    before = user_data("prod-web-1")
    newer(one, monkeypatch)
    machine.on.discard("prod-web-1")
    up(one)

    assert user_data("prod-web-1") == before != one.scripts()["web"]


def test_a_group_without_user_data_gets_it(machine: Machine) -> None:
    one = provider()
    up(one)
    folder = paths.cluster_dir("prod")
    for group in records.load_groups(folder):
        records.save_group(folder, replace(group, settings="", template="", user_data=""))
    assert {len(change.fields) for change in plan_of(one).changes} == {1}, "of what it had nothing is known"
    machine.discard("prod", "prod-web-2")

    list(apply(replace(plan_of(one), changes=plan_of(one).changes[-1:])))

    assert user_data("prod-web-2") == user_data("prod-web-1")
    up(one)
    assert not plan_of(one)


def test_the_rule_for_waiting_tasks_is_in_the_group_and_in_the_control_object(machine: Machine) -> None:
    """The services of the cluster start hosts without the inventory. Without the rule, they resize no group."""
    up(provider())
    assert not records.load_groups(paths.cluster_dir("prod"))[-1].is_resizable
    scaled = provider(cluster(pool("web", WEB, labels={"tier": "web"}, autoscale={"tasks": True, "idle": 60})))

    changed = {change.resource.key: change for change in plan_of(scaled).changes}
    assert set(changed) == {"control/prod", "group/prod-pool-web"}
    up(scaled)

    rule = records.load_groups(paths.cluster_dir("prod"))[-1].scaling or {}
    assert (rule["min"], rule["max"], rule["image"], rule["memory"]) == (1, 6, "debian-13", 1 << 30)
    assert [tuple(one) for one in rule["binds"]] == machine.binds["prod-web-1"]
    web = [one for one in scaled.instances() if one.pool == "web"]
    assert [one.zone for one in web] == rule["zones"][:2]
    limits = {"min": 1, "max": 6, "idle": 60, "boot": 900, "machines": [""]}
    assert (scaled.control() or {})["pools"]["web"]["scale"] == limits
    assert not plan_of(scaled)


def test_spare_changes_only_the_control_object(machine: Machine) -> None:
    rule = {"tasks": True, "idle": 60}
    up(provider(cluster(pool("web", WEB, autoscale=rule))))
    roomy = provider(cluster(pool("web", WEB, autoscale=rule, spare="20%")))

    assert [change.resource.key for change in plan_of(roomy).changes] == ["control/prod"]
    up(roomy)
    assert (roomy.control() or {})["pools"]["web"]["scale"]["spare"] == "20%"
    assert not plan_of(roomy)


def test_up_keeps_the_hosts_that_the_leader_has_started_in_the_meantime(machine: Machine) -> None:
    rule = {"tasks": True, "idle": 60}
    up(provider(cluster(pool("web", WEB, autoscale=rule))))
    changed = provider(cluster(pool("web", Size(1, 5, 2), autoscale=rule)))
    plan = plan_of(changed)
    changed.set_size("web", 4)
    list(apply(plan))
    assert changed.sizes()["web"] == 4

    up(provider(cluster(pool("web", Size(1, 3, 2), autoscale=rule))))
    assert changed.sizes()["web"] == 3


def test_up_uses_a_host_that_the_controller_of_groups_has_started(machine: Machine) -> None:
    scaled = provider(cluster(pool("web", WEB, autoscale={"tasks": True, "idle": 60})))
    up(scaled)
    scaled.set_size("web", 3)
    plan = plan_of(scaled)
    launch.main(["prod", "start:prod-pool-web:3"])
    before = records.load_host(paths.cluster_dir("prod"), "prod-web-3")

    list(apply(plan))

    assert records.load_host(paths.cluster_dir("prod"), "prod-web-3") == before
    assert not plan_of(scaled)
