"""Lets tests/conftest.py keep the simulated clouds out of unit tests, without importing them."""

from __future__ import annotations


def check() -> None:
    """Each simulated cloud calls this when it starts. During a unit test, it is replaced by a function that raises."""
