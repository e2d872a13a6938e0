"""Test that an agent's memory doesn't grow with the number of requests and connections that it records."""

import gc
import json
import random
import socket
import string
import sys
import tracemalloc
from pathlib import Path

import pytest

from meshkit.services.expose.pod import envoy_lines, request_recorder
from meshkit.services.expose.pod.agent_state import SharedState
from meshkit.services.expose.pod.relay.relay_contract import Ending
from meshkit.services.expose.pod.request_recorder import Recorder

KEY = "web.80"
COMMON = "1700000000.000000 3 10.0.0.1 10.0.0.2:8080 0 100"
ENDING = Ending(KEY, "serving", "aks", 0, 0.003, 0, "", "10.0.0.2", 1, 100, "", was_open=True, is_ended_by_caller=True)
CALLS = 2000
TABLE_SIZE = 20
MAX_BYTES_PER_CALL = 8
"""The size of a pointer, which is the least that a leak could keep."""

clear_caches = getattr(sys, "_clear_internal_caches", None) or sys._clear_type_cache
"""Python's cache of attribute lookups keeps up to 4,096 temporary names, depending on their addresses."""


def create_request(choices):
    """Return the line of an HTTP request with a new path."""
    fields = dict.fromkeys(envoy_lines.HTTP_FIELDS, "") | {
        "key": KEY,
        "id": f"00{choices.randbytes(4).hex()}-0000",
        "peer": "spiffe://mesh/ns/default/dc/aks/svc/web",
        "common": COMMON,
        "result": f"{KEY} 1 {choices.choice((200, 500))} -",
        "times": "0 1 2 3",
        "method": "GET",
        "path": "/" + "".join(choices.choices(string.ascii_lowercase, k=12)),
    }
    return f"{json.dumps(fields)}\n"


def add_requests(recorder, choices):
    Path(envoy_lines.LOG).write_text("".join(create_request(choices) for _ in range(CALLS)))
    list(envoy_lines.follow(recorder))


def add_connections(recorder, choices):
    for _ in range(CALLS):
        recorder.add_connection(ENDING._replace(downstream=socket.inet_ntoa(choices.randbytes(4))))


@pytest.fixture
def recorder(monkeypatch, tmp_path):
    """Return the record of a serving proxy, whose tables are so small that a few calls fill them."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(request_recorder, "MAX_ENTRIES", TABLE_SIZE)
    monkeypatch.setattr(request_recorder, "MAX_BASELINES", TABLE_SIZE)
    state = SharedState()
    state.update_view(config={"datacenter": "eks", "exports": [{"key": KEY}]})
    return Recorder(state)


@pytest.mark.parametrize("add_calls", [add_requests, add_connections])
def test_memory_stops_growing_once_the_tables_are_full(recorder, add_calls):
    choices = random.Random(1)

    def measure_calls():
        add_calls(recorder, choices)
        assert recorder.take_results()[KEY].total() == CALLS
        gc.collect()
        clear_caches()
        return tracemalloc.get_traced_memory()[0]

    tracemalloc.start()
    try:
        before = measure_calls()
        after = measure_calls()
    finally:
        tracemalloc.stop()

    assert after - before < CALLS * MAX_BYTES_PER_CALL
