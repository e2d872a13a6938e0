"""Run each benchmark with minimal settings and check that it writes its results, without evaluating them."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest
from clusters import Lab, needs
from federation.mesh import Mesh

from meshkit.consul.capabilities import ENVOY_EXTENSIONS

pytestmark = pytest.mark.slow  # runs before the modules that share a federation, so it may destroy its own
SCRIPTS = Path(__file__).parent.parent / "scripts"


def _run(name: str, folder: Path, *arguments: str, environment: dict[str, str] | None = None) -> dict[str, Any]:
    """Run a benchmark and return its results."""
    argv: list[str | Path] = [SCRIPTS / name, "--quick", "--json", folder / "figures.json", *arguments]
    done = subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.split()[0].isupper()
    return dict(json.loads((folder / "figures.json").read_text()))


@pytest.mark.lab
def test_bench_rotate_counts_failed_requests(lab: Lab, tmp_path: Path) -> None:
    figures = _run("bench-rotate", tmp_path, "--clusters", *lab.names, environment=lab.environment)
    assert figures.keys() == {"control", "certificates", "gossip-key"}
    for name, found in figures.items():
        assert min(found["requests"], found["busy"], found["cores"]["Envoy"]) > 0
        assert (found["failed"], found["drained"]) == (0, {"listeners": 0, "clusters": 0})
        assert name == "control" or found["healthy"]


@pytest.mark.lab
@pytest.mark.parametrize("routes", ["expose http tcp limited", pytest.param("failover", marks=needs(ENVOY_EXTENSIONS))])
def test_bench_overload_measures_recovery(lab: Lab, tmp_path: Path, routes: str) -> None:
    Mesh(lab).federate()
    figures = _run("bench-overload", tmp_path, *routes.split(), "--federation", "mesh", environment=lab.environment)
    assert figures.keys() == set(routes.split())
    assert all(found["requests"] > found["failed"] for found in figures.values())


@pytest.mark.lab
@needs(ENVOY_EXTENSIONS)
def test_gateway_restart_fails_no_request_with_failover(lab: Lab, tmp_path: Path) -> None:
    failure = "own_gateway_restarted"
    figures = _run("bench-failover", tmp_path, failure, "--clusters", *lab.names, environment=lab.environment)
    assert figures["meshkit"][failure]["requests"] > figures["meshkit"][failure]["failed"] == 0


@pytest.mark.lab
def test_bench_expose_compares_exposure_with_sidecars(lab: Lab, tmp_path: Path) -> None:
    figures = _run("bench-expose", tmp_path, "--clusters", *lab.names, environment=lab.environment)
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
    assert figures["commits"]["ratio"] > 0
    assert all(figures["download"][name]["ratio"] > 0 for name in ("tcp", "http", "haproxy"))
    assert min(figures["cpu"][name]["total"] for name in ("tcp", "haproxy")) > 0
    assert figures["loss"]["http"]["ratio"] > 0
    for found in (figures["paused"]["tcp"], figures["paused"]["http"]):
        assert (found["stalled"], found["failed"]) == (True, 0)
        assert found["verified_bytes"] > 0
        for memory in found["memory_mib"].values():
            assert min(memory["resident"], memory["container"]) > 0


@pytest.mark.lab
def test_bench_deploy_compares_meshkit_with_helm(lab: Lab, tmp_path: Path) -> None:
    figures = _run("bench-deploy", tmp_path, "--clusters", *lab.names, environment=lab.environment)
    assert (figures["meshkit"]["good"]["succeeded"], figures["meshkit"]["good"]["failed"]) == (True, 0)
    assert [each["bad"]["rolled_back"] for each in figures.values()] == [True, False]
    assert figures["meshkit"]["unchanged"]["revisions"] == 0


@pytest.mark.lab
@needs(ENVOY_EXTENSIONS)
def test_bench_failover_compares_meshkit_with_defaults(lab: Lab, tmp_path: Path) -> None:
    figures = _run("bench-failover", tmp_path, "--clusters", *lab.names, environment=lab.environment)
    for kind in ("meshkit", "defaults"):
        assert figures[kind]["gateway_killed"].keys() >= {"recovered_s", "failed", "requests"}
    assert figures["meshkit"]["gateway_killed"]["requests"] > 0
    assert figures["defaults"]["gateway_killed"]["failed"] > 0


@pytest.mark.lab
def test_bench_federate_compares_meshkit_with_helm(lab: Lab, tmp_path: Path) -> None:
    Mesh(lab).destroy()  # the benchmark needs clusters without Consul
    figures = _run("bench-federate", tmp_path, "--clusters", *lab.names, environment=lab.environment)
    assert figures["federate_s"] > 0
    assert figures["plain_s"] > 0
    assert figures["status_ms"] > 0
    assert figures["kubectl_ms"] > 0


@pytest.mark.lab
def test_bench_diagnose_compares_meshkit_with_kubectl(lab: Lab, tmp_path: Path) -> None:
    Mesh(lab).federate()
    figures = _run("bench-diagnose", tmp_path, "--federation", "mesh", environment=lab.environment)
    Mesh(lab).wait_until_healthy()  # after the cut link
    assert min(found["ratio"] for found in figures.values()) > 0
    assert figures["trace, healthy"]["result"] == "healthy"
    assert figures["trace, cut link"]["result"] not in ("", "healthy")


def test_bench_retention_keeps_longer_windows_for_longer(tmp_path: Path) -> None:
    hours = _run("bench-retention", tmp_path)["2 clusters, 0.2 ms"]
    assert 0 < hours["1 min"] < hours["15 min"] < hours["360 min"]


@pytest.mark.long
def test_bench_culprit_finds_the_node_in_little_memory(tmp_path: Path) -> None:
    figures = _run("bench-culprit", tmp_path)["60 s"]
    assert (figures["found"], figures["accused"]) == (1, 0)
    assert 0 < figures["memory_mb"] < 300


@pytest.mark.long
def test_training_writes_weights(tmp_path: Path) -> None:
    file = tmp_path / "network.json"
    subprocess.run([SCRIPTS / "train-digits", "--quick", "--output", file], check=True)
    assert json.loads(file.read_text())["accuracy"] > 0.8


@pytest.mark.long
def test_bench_probes_measures_meshkit(tmp_path: Path) -> None:
    figures = _run("bench-probes", tmp_path, "--alone")
    assert figures["rate_per_core"]["tcp"]["meshkit"] > 0
    assert figures["rtt_error_us"]["icmp"]["meshkit"]["p99"] > 0
    assert figures["targets_10k"]["samples"] > 0


@pytest.mark.long
def test_bench_probes_compares_meshkit_with_other_probers(tmp_path: Path) -> None:
    # The first run builds the other probers.
    figures = _run("bench-probes", tmp_path)
    for rates in figures["rate_per_core"].values():
        assert min(rates[name] for name in ("meshkit", "blackbox", "cloudprober")) > 0


@pytest.mark.long
def test_bench_scale_measures_commands(tmp_path: Path) -> None:
    figures = _run("bench-scale", tmp_path)
    for command in ("status", "check"):
        assert figures["2"][command]["calls_per_cluster"] > 10
        assert figures["2"][command]["memory_mb"] > 10
    for command in ("status", "preflight-light", "preflight-official"):
        assert figures["large"][command]["calls_per_cluster"] > 10
        assert 10 < figures["large"][command]["memory_mb"] < 200
    assert figures["large"]["kubectl"]["memory_mb"] > 10


@pytest.mark.long
def test_bench_up_compares_meshkit_with_opentofu(tmp_path: Path) -> None:
    figures = _run("bench-up", tmp_path)
    assert min(figures["meshkit_s"], figures["tofu_s"]["gcp"]) > 0


@pytest.mark.long
def test_bench_inputs_measures_refusals(tmp_path: Path) -> None:
    figures = _run("bench-inputs", tmp_path)
    assert all(each["cpu_s"] > 0 and 10 < each["memory_mb"] < 350 for each in figures.values()), figures
    assert {each["peer"] for each in figures.values() if each.get("cpu_ratio", 0) > 0} == {"PyYAML", "Helm"}


def test_all_benchmarks_are_tested() -> None:
    text = "".join(path.read_text() for path in Path(__file__).parent.rglob("test_*.py"))
    assert [file.name for file in SCRIPTS.glob("bench-*") if f'{file.name}"' not in text] == []
