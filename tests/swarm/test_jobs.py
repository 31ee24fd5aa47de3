"""Following a job over a slow connection."""

import threading
from types import SimpleNamespace

import pytest

from bootstrap.apps.stacks import jobs
from bootstrap.shared.protocol import verbs

ENDED = {"ended": True, "code": 0, "error": "", "node": "m1"}


def test_the_lease_is_renewed_while_an_answer_is_on_its_way(monkeypatch):
    monkeypatch.setattr(jobs, "_RENEWAL_INTERVAL", 0.001)
    renewed = threading.Event()

    def call(verb, name, **_):
        if verb == verbs.AWAIT_JOB:
            renewed.set()
        assert renewed.wait(10)
        return ENDED

    assert list(jobs.follow_job(SimpleNamespace(call=call), "job", with_output=True)) == [ENDED]


@pytest.mark.parametrize(("bad_answers", "calls", "is_incomplete"), [(2, 3, False), (9, 6, True)])
def test_incomplete_output_is_requested_again(bad_answers, calls, is_incomplete):
    answers = iter([*[{**ENDED, "incomplete": True}] * bad_answers, ENDED])
    agent = SimpleNamespace(call=lambda *_, **__: next(answers))

    states = list(jobs.follow_job(agent, "job", with_output=True, sleep=lambda _: None))
    assert (len(states), "incomplete" in states[-1]) == (calls, is_incomplete)
