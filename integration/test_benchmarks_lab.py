"""Run the benchmarks that need clusters, except bench-expose, and check that they write their results."""

from __future__ import annotations

from pathlib import Path

import pytest
from benchmarks import run_benchmark
from federation.mesh import Mesh
from lab_clusters import Lab, needs

from meshkit.mesh.consul.capabilities import ENVOY_EXTENSIONS

pytestmark = pytest.mark.slow  # runs before the modules that share a federation, so it may destroy its own


def test_bench_rotate_counts_failed_requests(lab: Lab, tmp_path: Path) -> None:
    figures = run_benchmark("bench-rotate", tmp_path, "--clusters", *lab.names, environment=lab.environment)
    assert figures.keys() == {"control", "certificates", "gossip-key"}
    for name, found in figures.items():
        assert min(found["requests"], found["busy"], found["cores"]["Envoy"]) > 0
        assert (found["failed"], found["drained"]) == (0, {"listeners": 0, "clusters": 0})
        assert name == "control" or found["healthy"]


def test_bench_rotate_measures_promotion(lab: Lab, tmp_path: Path) -> None:
    try:
        arguments = ("promote", "--rate", "5", "--clusters", *lab.names)
        found = run_benchmark("bench-rotate", tmp_path, *arguments, environment=lab.environment)["promote"]
    finally:
        Mesh(lab).destroy()  # other tests expect the first cluster as the primary
    for figures in (found, found["exposures"]):
        assert figures["requests"] > figures["failed"] == 0
        assert 0 < figures["longest_gap_s"] < found["seconds"]


@pytest.mark.parametrize("routes", ["expose http tcp limited", pytest.param("failover", marks=needs(ENVOY_EXTENSIONS))])
def test_bench_overload_measures_recovery(lab: Lab, tmp_path: Path, routes: str) -> None:
    Mesh(lab).federate()
    figures = run_benchmark(
        "bench-overload", tmp_path, *routes.split(), "--federation", "mesh", environment=lab.environment
    )
    assert figures.keys() == set(routes.split())
    assert all(found["requests"] > found["failed"] for found in figures.values())


@needs(ENVOY_EXTENSIONS)
def test_gateway_restart_fails_no_request_with_failover(lab: Lab, tmp_path: Path) -> None:
    failure = "own_gateway_restarted"
    figures = run_benchmark("bench-failover", tmp_path, failure, "--clusters", *lab.names, environment=lab.environment)
    assert figures["meshkit"][failure]["requests"] > figures["meshkit"][failure]["failed"] == 0


def test_bench_deploy_compares_meshkit_with_helm(lab: Lab, tmp_path: Path) -> None:
    figures = run_benchmark("bench-deploy", tmp_path, "--clusters", *lab.names, environment=lab.environment)
    assert (figures["meshkit"]["good"]["succeeded"], figures["meshkit"]["good"]["failed"]) == (True, 0)
    assert [each["bad"]["rolled_back"] for each in figures.values()] == [True, False]
    assert figures["meshkit"]["unchanged"]["revisions"] == 0


@needs(ENVOY_EXTENSIONS)
def test_bench_failover_compares_meshkit_with_defaults(lab: Lab, tmp_path: Path) -> None:
    figures = run_benchmark("bench-failover", tmp_path, "--clusters", *lab.names, environment=lab.environment)
    for kind in ("meshkit", "defaults"):
        assert figures[kind]["gateway_killed"].keys() >= {"recovered_s", "failed", "requests"}
    assert figures["meshkit"]["gateway_killed"]["requests"] > 0
    assert figures["defaults"]["gateway_killed"]["failed"] > 0


def test_bench_federate_compares_meshkit_with_helm(lab: Lab, tmp_path: Path) -> None:
    Mesh(lab).destroy()  # the benchmark needs clusters without Consul
    figures = run_benchmark("bench-federate", tmp_path, "--clusters", *lab.names, environment=lab.environment)
    for found in (figures, figures["laptop"]):
        assert min(found[key] for key in ("federate_s", "plain_s", "status_ms", "kubectl_ms")) > 0


def test_bench_diagnose_compares_meshkit_with_kubectl(lab: Lab, tmp_path: Path) -> None:
    Mesh(lab).federate()
    figures = run_benchmark("bench-diagnose", tmp_path, "--federation", "mesh", environment=lab.environment)
    Mesh(lab).wait_until_healthy()  # after the cut link
    assert min(found["ratio"] for found in figures.values()) > 0
    assert figures["trace, healthy"]["result"] == "healthy"
    assert figures["trace, cut link"]["result"] not in ("", "healthy")


@pytest.mark.lab
def test_bench_commands_times_each_way_in_both_sizes(tmp_path):
    figures = run_benchmark("bench-commands", tmp_path)
    assert all(sizes.keys() == {"small", "large"} for sizes in figures.values())
    assert figures["status"]["large"].keys() == {"command", "api", "peer"}
    assert min(seconds for sizes in figures.values() for ways in sizes.values() for seconds in ways.values()) > 0
