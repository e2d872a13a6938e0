"""Test the repeated and direct calls that time the phases of a path to an exposed port."""

from dataclasses import replace

import pytest

from fakes.exposed_evidence import FAST, FIRST, PORT, SLOW, WORKING
from meshkit.diagnosis.trace.exposed.collect import exposed_tracer
from meshkit.diagnosis.trace.exposed.exposed_evidence import Application

TCP = replace(WORKING, path=replace(WORKING.path, port=replace(PORT, protocol="tcp")))


@pytest.mark.parametrize(
    ("evidence", "second", "is_slow"),
    [
        (replace(WORKING, answer=SLOW), FAST, False),
        (replace(WORKING, answer=SLOW), FAST | {"status": 500}, True),
        (replace(TCP, answer=SLOW), SLOW, True),
        (replace(TCP, answer=FAST | {"call_s": 3.0}), SLOW, True),
        (replace(TCP, answer=FAST | {"call_s": 3.0}), FAST, False),
        (replace(TCP, answer=FAST | {"call_s": 1.0}), None, False),
    ],
)
def test_only_quick_success_clears_delay(monkeypatch, evidence, second, is_slow):
    monkeypatch.setattr(exposed_tracer, "send_request", lambda *given: dict.fromkeys(given[-1], second))
    (found,) = exposed_tracer._repeat_slow_requests(None, [evidence], exposed_tracer.Request())

    assert found.is_slow == is_slow


def test_one_slow_answer_of_pod_is_no_delay(monkeypatch):
    answers = iter((SLOW, FAST))
    monkeypatch.setattr(exposed_tracer, "send_request", lambda *_: {FIRST: next(answers)})
    evidence = replace(WORKING, application=Application(addresses=[FIRST]))

    assert exposed_tracer.call_pods(None, evidence, exposed_tracer.Request()) == {FIRST: FAST}
