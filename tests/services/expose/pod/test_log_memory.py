"""Test that an agent's memory doesn't grow with the number of lines in Envoy's log."""

import gc
import json
import random
import string
import sys
import tracemalloc
from pathlib import Path

import pytest

from meshkit.services.expose.pod import envoy_lines, request_recorder
from meshkit.services.expose.pod.agent_state import SharedState
from meshkit.services.expose.pod.request_recorder import Recorder

KEY = "web.80"
COMMON = "1700000000.000000 3 10.0.0.1 10.0.0.2:8080 0 100"
CALLS = 2000
TABLE_SIZE = 20
MAX_BYTES_PER_CALL = 8
"""The size of a pointer, which is the least that a leak could keep."""

clear_caches = getattr(sys, "_clear_internal_caches", None) or sys._clear_type_cache
"""Python's cache of attribute lookups keeps up to 4,096 temporary names, depending on their addresses."""


def create_request(choices, socket):
    """Return the lines of an HTTP request with a new path, on a new connection."""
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
    return [json.dumps(fields), f'debug [Tags: "ConnectionId":"{socket}"] remote close']


def create_connection(_, socket):
    """Return the lines of a TCP connection."""
    return [
        f'debug [Tags: "ConnectionId":"{socket}"] remote close',
        f"ended from.{KEY}.aks {socket} - - 1 {COMMON}",
    ]


@pytest.fixture
def recorder(monkeypatch, tmp_path):
    """Return the record of a serving proxy, whose tables are so small that a few calls fill them."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(envoy_lines, "MAX_SOCKETS", TABLE_SIZE)
    monkeypatch.setattr(request_recorder, "MAX_ENTRIES", TABLE_SIZE)
    monkeypatch.setattr(request_recorder, "MAX_BASELINES", TABLE_SIZE)
    state = SharedState()
    state.update_view(config={"datacenter": "eks", "exports": [{"key": KEY}]})
    return Recorder(state)


@pytest.mark.parametrize("create_lines", [create_request, create_connection])
def test_memory_stops_growing_once_the_tables_are_full(recorder, create_lines):
    choices = random.Random(1)
    reader = envoy_lines.LogReader(recorder)

    def read_calls(sockets):
        Path(envoy_lines.LOG).write_text(
            "".join(f"{line}\n" for each in sockets for line in create_lines(choices, each))
        )
        list(reader.follow())
        assert recorder.take_results()[KEY].total() == CALLS
        gc.collect()
        clear_caches()
        return tracemalloc.get_traced_memory()[0]

    tracemalloc.start()
    try:
        before = read_calls(range(CALLS))
        after = read_calls(range(CALLS, 2 * CALLS))
    finally:
        tracemalloc.stop()

    assert after - before < CALLS * MAX_BYTES_PER_CALL
