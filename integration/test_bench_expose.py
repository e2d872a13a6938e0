"""Run each part of bench-expose, and check that it writes its results."""

from pathlib import Path

import pytest
from benchmarks import run_benchmark
from federation.mesh import Mesh
from lab_clusters import Lab

pytestmark = pytest.mark.slow


def test_bench_expose_compares_exposure_with_sidecars(lab: Lab, tmp_path: Path) -> None:
    figures = run_benchmark("bench-expose", tmp_path, "--clusters", *lab.names, environment=lab.environment)
    Mesh(lab).wait_until_healthy()  # after the cut link
    assert figures["first_answer"]["seconds"] > 0
    for name in ("drain", "undrain", "shift", "rollout", "rotate_certificates"):
        assert figures[name].keys() >= {"seconds", "requests", "failed"}
        assert figures[name]["requests"] > 0
    assert all("recovered_s" in figures[name] for name in ("scaled_to_zero", "link_cut"))
    assert all(figures["speed"][name]["requests_per_s"] > 0 for name in ("direct", "sidecars", "expose"))
    assert figures["bytes"]["reported"] > 0
    assert min(figures["services"]["memory_mb"].values()) > 0
    assert min(figures["members"]["memory_mb"].values()) > figures["members"]["failed"] == 0
    assert min(figures["commits"]["ratio"], figures["status"]["ratio"]) > 0
    assert all(figures["download"][name]["ratio"] > 0 for name in ("tcp", "http", "haproxy"))
    assert min(figures["cpu"][name]["total"] for name in ("tcp", "haproxy")) > 0
    assert figures["loss"]["http"]["ratio"] > 0
    for found in (figures["paused"]["tcp"], figures["paused"]["http"]):
        assert (found["stalled"], found["failed"]) == (True, 0)
        assert found["verified_bytes"] > 0
        for memory in found["memory_mib"].values():
            assert min(memory["resident"], memory["container"]) > 0


@pytest.mark.lab
def test_bench_expose_times_exports(tmp_path):
    figures = run_benchmark("bench-expose", tmp_path, "exports")["exports"]
    assert min(figures["median_s"], figures["ratio"], figures["idle"]["controller"]["memory_mb"]) > 0


@pytest.mark.lab
def test_bench_expose_measures_idle_pods(tmp_path):
    cores = run_benchmark("bench-expose", tmp_path, "idle")["idle"]["meshkit"]
    assert cores["total"] > cores["meshkit-proxy"] > 0


@pytest.mark.lab
def test_bench_expose_measures_everyday_events(tmp_path):
    figures = run_benchmark("bench-expose", tmp_path, "new_export", "failing_pod", "replaced_pods")
    assert figures["new_export"]["ratio"] > 0
    for fault in ("hang", "error"):
        found = figures["failing_pod"][fault]
        assert found["local"]["requests"] > found["local"]["failed"] > 0
        assert found["mesh"]["requests"] > found["mesh"]["failed"]
    assert all(figures["replaced_pods"]["bystanders"][route]["requests"] > 0 for route in ("mesh", "direct"))
    assert all(figures["replaced_pods"]["memory"][f"{side} envoy"]["ratio"] > 0 for side in ("calling", "serving"))


@pytest.mark.lab
def test_bench_expose_compares_site_with_ssh(tmp_path):
    figures = run_benchmark("bench-expose", tmp_path, "sites")["sites"]
    assert all(figures[way][what]["ratio"] > 0 for way in ("calls", "serves") for what in ("answer", "download"))
    assert min(figures["idle"]["memory_mb"], figures["idle"]["mb_per_day"], figures["many"]["memory_mb"]) > 0
