"""Test storing results in memory and in ConfigMaps."""

from __future__ import annotations

import base64
import gzip
import json
import random
from pathlib import Path
from typing import Any

import pytest

from meshkit.base.errors import MeshkitError
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.pod import agent_config
from meshkit.probes.pod.config_map_client import ConfigMapClient
from meshkit.probes.pod.result_chunks import KEY, MAX_BYTES, read_results
from meshkit.probes.pod.result_store import SEGMENT, Store
from meshkit.probes.sample import Sample, Series
from probes.pod import tls
from probes.pod.servers import NAMESPACE, TOKEN, FakeKubernetes

SIZE = 4096
COUNT = 4


def window(begin: float, series: int = 3) -> list[dict[str, Any]]:
    """Return the JSON of a window of several series with similar values."""
    found = []
    for place in range(series):
        summary = Summary(Series("aks", "eks", f"service-{place}", "mesh"), begin, 60.0)
        for step in range(5):
            rtt_s = 0.07 + (begin * 7 + place * 13 + step * 17) % 101 / 1e4
            summary.add(Sample("ok", phases={"connect": rtt_s}, rtt_s=rtt_s, rtt_source="kernel"))
        found.append(summary.as_json())
    return found


def _settings(folder: Path, kubernetes: FakeKubernetes, **changes: Any) -> agent_config.ConfigMapSource:
    account = folder / "account"
    account.mkdir(exist_ok=True)
    (account / "token").write_text(TOKEN)
    (account / "ca.crt").write_text(tls.ca())
    given = {"segments": COUNT, "segment_bytes": SIZE} | changes
    return agent_config.ConfigMapSource(NAMESPACE, server=kubernetes.url, service_account=str(account), **given)


def _store(folder: Path, kubernetes: FakeKubernetes, **changes: Any) -> Store:
    given = _settings(folder, kubernetes, **changes)
    return Store(given, ConfigMapClient(given))


def _begins(wires: Any) -> list[float]:
    return sorted({wire.get("begin", 0.0) for wire in wires})


def _in_cluster(kubernetes: FakeKubernetes) -> list[float]:
    lines = [
        json.loads(line)
        for name, item in kubernetes.maps.items()
        if name.startswith("mesh-probe-results-") and "binaryData" in item
        for line in gzip.decompress(base64.b64decode(item["binaryData"][KEY])).splitlines()
    ]
    return _begins(lines)


def test_store_keeps_newest_results_within_limit(tmp_path: Path, kubernetes: FakeKubernetes) -> None:
    store = _store(tmp_path, kubernetes)
    for number in range(1, 601):
        store.add(window(600.0 * number))
        if number % 100 == 0:
            store.flush()
    held = [item for name, item in kubernetes.maps.items() if name.startswith("mesh-probe-results-")]
    assert len(held) == COUNT
    assert all(len(base64.b64decode(item["binaryData"][KEY])) <= SIZE for item in held)
    begins = _in_cluster(kubernetes)
    assert begins == [600.0 * number for number in range(601 - len(begins), 601)]  # the newest results are complete
    assert len(begins) > 30
    assert store.begin == begins[0]
    assert _begins(store.since(0)) == begins


def test_since_omits_older_results(tmp_path: Path, kubernetes: FakeKubernetes) -> None:
    store = _store(tmp_path, kubernetes)
    for begin in (0.0, 60.0, 120.0):
        store.add(window(begin))
    assert _begins(store.since(60.0)) == [60.0, 120.0]
    assert _begins(store.since(1e9)) == []


def test_new_pod_continues_segments(tmp_path: Path, kubernetes: FakeKubernetes) -> None:
    for place in range(COUNT):  # ``federate`` creates them, because the agent may not
        metadata = {"labels": {"app": "mesh-probe", "component": "results"}}
        kubernetes.set(f"mesh-probe-results-{place}", {"metadata": metadata})
    first = _store(tmp_path, kubernetes)
    first.add(window(0.0))
    first.flush()
    second = _store(tmp_path, kubernetes)
    second.flush()
    second.add(window(60.0))
    second.flush()
    assert _in_cluster(kubernetes) == [0.0, 60.0]
    assert ["binaryData" in item for item in kubernetes.maps.values()].count(True) == 1  # the first one was not full


def test_results_are_merged_with_stored_segments(tmp_path: Path, kubernetes: FakeKubernetes) -> None:
    first = _store(tmp_path, kubernetes)
    first.add(window(0.0))
    first.flush()
    second = _store(tmp_path, kubernetes)
    second.add(window(60.0))
    second.flush()
    assert _in_cluster(kubernetes) == [0.0, 60.0]
    assert _begins(second.since(0)) == [0.0, 60.0]


def test_interrupted_flush_is_completed(tmp_path: Path, kubernetes: FakeKubernetes) -> None:
    store = _store(tmp_path, kubernetes)
    for minute in range(60):
        store.add(window(60.0 * minute))
    written = []

    def one_only(method: str, _path: str) -> tuple[int, bytes] | None:
        if method == "GET":
            return None
        written.append(method)
        return None if len(written) == 1 else (500, b"{}")

    healthy, kubernetes.fault = kubernetes.fault, one_only
    with pytest.raises(MeshkitError):
        store.flush()
    assert len(_in_cluster(kubernetes)) < 60
    kubernetes.fault = healthy
    store.flush()
    assert _in_cluster(kubernetes) == _begins(store.since(0))


def test_conflict_loses_no_results(tmp_path: Path, kubernetes: FakeKubernetes) -> None:
    one, other = _store(tmp_path, kubernetes), _store(tmp_path, kubernetes)
    for store, begin in ((one, 0.0), (other, 60.0), (one, 120.0), (other, 180.0)):
        store.add(window(begin))
        store.flush()
    assert _in_cluster(kubernetes) == [0.0, 60.0, 120.0, 180.0]


@pytest.mark.parametrize(
    "content",
    [
        pytest.param("", id="empty"),
        pytest.param("%%%", id="not base64"),
        pytest.param(base64.b64encode(b"garbage").decode(), id="not gzip"),
        pytest.param(base64.b64encode(gzip.compress(b"not JSON\n[]\n{}\n")).decode(), id="lines that are no summaries"),
        pytest.param(base64.b64encode(gzip.compress(b"x" * 5000 + b"\n")[:30]).decode(), id="cut off"),
        pytest.param(3, id="a number"),
    ],
)
def test_damaged_configmap_does_not_affect_others(tmp_path: Path, kubernetes: FakeKubernetes, content: Any) -> None:
    first = _store(tmp_path, kubernetes)
    first.add(window(0.0))
    first.flush()
    labels = {"app": "mesh-probe", "component": "results"}
    metadata = {"labels": labels, "annotations": {SEGMENT: "77"}}
    kubernetes.set("mesh-probe-results-3", {"metadata": metadata, "binaryData": {KEY: content}})
    second = _store(tmp_path, kubernetes)
    second.flush()
    assert _begins(second.since(0)) == [0.0]
    second.add(window(60.0))
    second.flush()
    assert _begins(second.since(0)) == [0.0, 60.0]


def test_decompression_is_limited() -> None:
    bomb = gzip.compress(b" " * (MAX_BYTES + 1) + b"{}\n")
    assert read_results({"binaryData": {KEY: base64.b64encode(bomb).decode()}}).summaries == []


def test_large_window_is_split(tmp_path: Path, kubernetes: FakeKubernetes) -> None:
    store = _store(tmp_path, kubernetes)
    summaries = window(60.0, series=400)
    store.add(summaries)
    store.add([{"begin": 60.0, "fault": random.Random(1).randbytes(SIZE).hex()}])
    store.flush()
    assert list(store.since(0)) == summaries
    assert len(kubernetes.maps) > 1
    assert store.dropped == 1
