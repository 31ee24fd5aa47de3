"""The rule against that of Kubernetes, and under a steady load."""

import math

import pytest

from tests.agent.replicas.week import TARGET, Kubernetes, Ours, describe_days, simulate


@pytest.mark.parametrize(
    ("seed", "days"), [(1, 1), *(pytest.param(seed, 7, marks=pytest.mark.slow) for seed in (1, 2, 3))]
)
def test_it_is_short_of_replicas_for_no_longer_than_kubernetes_and_costs_little_more(seed, days):
    ours, theirs = (simulate(rule, describe_days(seed, days)) for rule in (Ours(), Kubernetes()))

    assert 0 < ours.short <= theirs.short
    assert ours.overloaded <= theirs.overloaded
    assert ours.hours <= 1.05 * theirs.hours


@pytest.mark.parametrize("hours", [1, pytest.param(24, marks=pytest.mark.slow)])
@pytest.mark.parametrize("demand", [1.85, 1.95, 2.2, 2.8, 3.3, 5.5, 9.1, 18.0])
def test_a_steady_load_changes_the_number_at_most_once_in_ten_minutes(demand, hours):
    changes = simulate(Ours(), describe_days(1, hours / 24, lambda _: demand * TARGET), math.ceil(demand) + 1).changes
    assert [(first, second) for first, second in zip(changes, changes[1:]) if second - first < 600] == []
