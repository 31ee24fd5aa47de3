"""Copies of the fake account. A test can begin with what an earlier test of its process has created."""

from __future__ import annotations

import atexit
import copyreg
from collections.abc import Callable, Iterator
from copy import deepcopy
from typing import Any

from moto.core.base_backend import BackendDict
from moto.s3.models import FakeKey
from moto.ssm.models import ParameterDict

from tests.simulators.aws.cloud import current

SAVED: dict[str, dict[str, Any]] = {}


def once(name: str, create: Callable[[], object]) -> None:
    """In an empty account, call `create`, or restore what the first call with this name created.

    The list of calls and what is outside the account, such as machines, are not restored.
    """
    cloud = current()
    if name not in SAVED:
        create()
        state = {"time": cloud.now(), "linked": cloud.linked, "known": cloud.known, "services": _services()}
        SAVED[name] = _copy_until_exit(state)
        return
    saved = _copy(SAVED[name])
    cloud.sleep(saved["time"] - cloud.now())
    cloud.linked.update(saved["linked"])
    cloud.known.update(saved["known"])
    for service, accounts in saved["services"]:
        for account, regions in accounts.items():
            service[account].update(regions)


def _services() -> list[tuple[BackendDict[Any], dict[str, Any]]]:
    return [(one, {account: dict(one[account]) for account in one}) for one in BackendDict._instances]


def _copy_until_exit(state: dict[str, Any]) -> Any:
    """A copy whose objects of S3 stay readable after the test, when moto closes all that it tracks.

    moto warns if an open object is freed, and this warning fails with a traceback while Python shuts down.
    """
    count = len(FakeKey.instances_tracked)
    copy = _copy(state)
    for key in FakeKey.instances_tracked[count:]:
        atexit.register(key.dispose)
    del FakeKey.instances_tracked[count:]
    return copy


def _copy(state: dict[str, Any]) -> Any:
    """A deep copy that refers to the same services, since moto finds accounts through them."""
    return deepcopy(state, {id(service): service for service, _ in state["services"]})


def _reduce(parameters: ParameterDict) -> tuple[Any, tuple[str, str], dict[str, Any], None, Iterator[Any]]:
    """How to copy the parameters of SSM, which `copy` cannot by itself."""
    given = parameters.account_id, parameters.region_name
    return ParameterDict, given, vars(parameters), None, iter(parameters.items())


copyreg.pickle(ParameterDict, _reduce)  # type: ignore[arg-type]
