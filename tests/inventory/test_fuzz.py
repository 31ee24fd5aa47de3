from __future__ import annotations

from pathlib import Path

import pytest

from tests.inventory.fuzz import corpus, failures, furnished, mutate


@pytest.mark.parametrize("first", [0, *(pytest.param(one, marks=pytest.mark.slow) for one in range(50, 300, 50))])
def test_a_mutated_inventory_never_causes_an_exception(first: int, tmp_path: Path):
    """`python -m tests.inventory.fuzz` tries more mutations."""
    assert list(failures(range(first, first + 50), furnished(tmp_path))) == []


def test_the_same_seed_gives_the_same_mutation():
    files = corpus()

    assert [mutate(seed, files) for seed in range(20)] == [mutate(seed, files) for seed in range(20)]
    assert len({mutate(seed, files) for seed in range(20)}) == 20
