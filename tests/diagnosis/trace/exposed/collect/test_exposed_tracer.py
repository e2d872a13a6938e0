"""Test the repeated and direct calls that time the phases of a path to an exposed port."""

import socket
from dataclasses import replace

import pytest

from fakes.exposed_evidence import FAST, FIRST, PORT, SLOW, WORKING
from meshkit.diagnosis.trace.exposed.collect import exposed_tracer
from meshkit.diagnosis.trace.exposed.exposed_evidence import Application
from meshkit.diagnosis.trace.exposed.pod import connect_program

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


def test_time_of_silent_server_leaves_out_listening():
    with socket.create_server(("127.0.0.1", 0)) as server:
        found = connect_program.connect(f"127.0.0.1:{server.getsockname()[1]}", listen_s=0.01)

    assert found["seconds"] == pytest.approx(found["lookup_s"] + found["connect_s"])
