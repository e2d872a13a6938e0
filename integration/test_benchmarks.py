"""Run each benchmark that needs no clusters, and check that it writes its results."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest
from bench import streams
from benchmarks import SCRIPTS, run_benchmark

pytestmark = pytest.mark.slow


def test_bench_retention_keeps_longer_windows_for_longer(tmp_path: Path) -> None:
    hours = run_benchmark("bench-retention", tmp_path)["2 clusters, 0.2 ms"]
    assert 0 < hours["1 min"] < hours["15 min"] < hours["360 min"]


@pytest.mark.long
def test_bench_culprit_finds_the_node_in_little_memory(tmp_path: Path) -> None:
    figures = run_benchmark("bench-culprit", tmp_path)["60 s"]
    assert (figures["found"], figures["accused"]) == (1, 0)
    assert 0 < figures["memory_mb"] < 300


@pytest.mark.long
def test_training_writes_weights(tmp_path: Path) -> None:
    file = tmp_path / "network.json"
    subprocess.run([SCRIPTS / "train-digits", "--quick", "--output", file], check=True)
    assert json.loads(file.read_text())["accuracy"] > 0.8


def test_bench_http_parser_measures_both_parsers(tmp_path: Path) -> None:
    figures = run_benchmark("bench-http-parser", tmp_path)
    assert [min(rates["meshkit"], rates["h11"]) > 0 for rates in figures.values()] == [True, True]


@pytest.mark.long
def test_bench_probes_measures_meshkit(tmp_path: Path) -> None:
    figures = run_benchmark("bench-probes", tmp_path, "--alone")
    assert min(figures["rate_per_core"][name]["meshkit"] for name in ("tcp", "http", "https")) > 0
    assert figures["rtt_error_us"]["icmp"]["meshkit"]["p99"] > 0
    assert figures["targets_10k"]["samples"] > 0


@pytest.mark.long
def test_bench_probes_compares_meshkit_with_other_probers(tmp_path: Path) -> None:
    # The first run builds the other probers.
    figures = run_benchmark("bench-probes", tmp_path)
    for rates in figures["rate_per_core"].values():
        assert min(rates[name] for name in ("meshkit", "blackbox", "cloudprober")) > 0


@pytest.mark.long
def test_bench_scale_measures_commands(tmp_path: Path) -> None:
    figures = run_benchmark("bench-scale", tmp_path)
    for command in ("status", "check"):
        assert figures["2"][command]["calls_per_cluster"] > 10
        assert figures["2"][command]["memory_mb"] > 10
    for command in ("status", "preflight-light", "preflight-official"):
        assert figures["large"][command]["calls_per_cluster"] > 10
        assert 10 < figures["large"][command]["memory_mb"] < figures["large"]["kubectl"]["memory_mb"] / 3


@pytest.mark.long
def test_bench_up_compares_meshkit_with_opentofu(tmp_path: Path) -> None:
    figures = run_benchmark("bench-up", tmp_path)
    assert min(figures["meshkit_s"], figures["tofu_s"]["gcp"]) > 0


@pytest.mark.long
def test_bench_inputs_measures_refusals(tmp_path: Path) -> None:
    figures = run_benchmark("bench-inputs", tmp_path)
    assert all(each["cpu_s"] > 0 and 10 < each["memory_mb"] < 350 for each in figures.values()), figures
    assert {each["peer"] for each in figures.values() if each.get("cpu_ratio", 0) > 0} == {"PyYAML", "Helm"}


@pytest.mark.long
def test_bench_expose_compares_streams_on_loopback(tmp_path: Path) -> None:
    figures = run_benchmark("bench-expose", tmp_path, "--loopback")
    assert figures.keys() == streams.PARTS.keys()
    assert all(each["ratio"] > 0 for each in figures.values()), figures
    # The link delays both routes: a direct answer needs two round trips, and no answer needs less than one.
    assert figures["answer"]["direct"]["value"] >= 140
    assert figures["answer"]["meshkit"]["value"] >= 70
    (download,) = figures["cpu"]["meshkit"]["runs"]
    sides = ("calling", "serving")
    assert download["cpu_s"].keys() >= {f"{side}_{name}" for side in sides for name in ("agent", "envoy", "gateway")}
    (paused,) = figures["paused"]["0.4.0"]["runs"]
    assert paused["memory_mib"]["serving_gateway"]["buffers"] > 0


@pytest.mark.long
def test_bench_expose_samples_memory_of_busy_proxies(tmp_path: Path) -> None:
    found = run_benchmark("bench-expose", tmp_path, "--loopback", "memory")["memory"]
    assert found["failed"] == 0
    for name in ("http_calling_agent", "http_serving_envoy", "tcp_calling_relay"):
        assert 5 < found["processes"][name]["first"] <= found["processes"][name]["highest"]


def test_all_benchmarks_are_tested() -> None:
    text = "".join(path.read_text() for path in Path(__file__).parent.rglob("test_*.py"))
    assert [file.name for file in SCRIPTS.glob("bench-*") if f'{file.name}"' not in text] == []
