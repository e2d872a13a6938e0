"""Test the input, the plan, the confirmation and the output of ``meshkit probe bandwidth`` on fake clusters."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from fakes import saved_federations
from fakes.kubeconfig import write_kubeconfig
from meshkit import Fleet, MeshkitError
from meshkit.probes.bandwidth import transfers
from meshkit.probes.bandwidth.bandwidth_report import Evidence, Latency, Limit, Measurement

WRONG = {
    "aks aks": "needs two different clusters",
    "aks gke": "the kubeconfig has no context 'gke'",
    "aks gke --context aks --context eks": "gke: not one of the selected clusters",
    "aks db.example:5432 --context aks": "needs a cluster at each end",
    "one aks --context one=aks": "are the same cluster",
    "aks eks --connections 0": "--connections: 0 is out of range",
    "aks eks --connections 65": "from 1 to 64",
    "aks eks --for 1h": "--for: 1h is out of range",
    "aks eks --for 5": "--for: invalid duration",
    "aks eks --max-bytes 500": "--max-bytes: invalid size '500'",
    "aks eks --max-bytes 1Gb": "--max-bytes: invalid size '1Gb'",
    "aks eks --max-bytes 3MB": "use a size from 4MB to 1TB",
    "aks eks --max-bytes 2TB": "out of range",
    "aks eks --expect rate>100": "--expect: invalid rate: '100'",
    "aks eks --expect rate>5MB/s": "500kbit, 40mbit or 1gbit",
    "aks eks --expect p99<1mbit": "--expect: invalid duration",
    "aks eks --expect loss<1%": "unknown measurement loss",
    "aks eks --expect fast": "'fast' is not an expectation",
    "aks eks --price gke=0.1": "follow this example: --price aks=0.09",
    "aks eks --price-file missing.yaml": "missing.yaml",
    "aks eks": "confirmation required, but stdin is not a terminal",
}
PRICES = ("--price", "aks=0.1", "--price", "eks=0.2")


@pytest.fixture(autouse=True)
def kubeconfig(world, monkeypatch, tmp_path):
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    write_kubeconfig(world, tmp_path)


@pytest.fixture
def runs(world, monkeypatch):
    """Federate the clusters, and replace the transfers. Return the intentions that exist during each direction."""
    saved_federations.federate(world)
    seen = []

    def run_tests(path, settings, _observe):
        seen.append({(each.source, each.destination) for each in Fleet().mesh().intentions()})
        if path.source == "eks" and settings.test_s == 2:
            return transfers.Outcome(error=MeshkitError("a connection broke", hint="try again"))
        latency = Latency((0.05, 0.07, 0.2))
        one = Measurement(
            path.source,
            path.destination,
            connections=1,
            bits_per_second=12e6,
            measured_s=4,
            sent_bytes=1 << 27,
            is_capped=False,
            idle=Latency((0.04,)),
            loaded=latency,
            evidence=Evidence(),
            limit=Limit("window", "small", is_inferred=True),
        )
        return transfers.Outcome([one, replace(one, connections=8, bits_per_second=39e6, limit=Limit("link", "full"))])

    monkeypatch.setattr(transfers, "run_tests", run_tests)
    return seen


@pytest.mark.parametrize(("call", "error"), WRONG.items(), ids=WRONG)
def test_invalid_input_creates_nothing(meshkit, world, call, error):
    result = meshkit("probe", "bandwidth", *call.split())
    assert (result.code, result.out) == (2, ""), result.err
    assert error in result.err
    assert not any(kube.list("Job") for kube in world.clusters.values())


def test_dry_run_shows_bytes_and_price_without_asking(meshkit, world):
    result = meshkit("probe", "bandwidth", "aks", "eks", "--max-bytes", "20GiB", *PRICES, "--dry-run", "-o", "json")

    assert result.code == 0, result.err
    assert "at most 21.5 GB for $3.00, estimated from your prices" in result.err
    found = json.loads(result.out)
    assert (found["max_bytes"], found["max_usd"], found["measurements"]) == (20 << 30, pytest.approx(3), [])
    assert not any(kube.list("Job") for kube in world.clusters.values())


def test_python_asks_before_it_creates_pods(world):
    with pytest.raises(MeshkitError, match="canceled"):
        Fleet(confirm=lambda _: False).probe_bandwidth("aks", "eks", max_bytes=10**7, one_way=True)
    assert not any(kube.list("Job") for kube in world.clusters.values())


def test_mesh_has_intentions_only_during_the_tests(meshkit, runs):
    before = Fleet().mesh().intentions()

    result = meshkit("probe", "bandwidth", "aks", "eks", *PRICES, "--yes", "--expect", "rate>30mbit, single>20mbit")

    assert result.code == 1, result.err
    assert ("mesh-probe-aks", "mesh-probe-eks") in runs[0]
    assert ("mesh-probe-eks", "mesh-probe-aks") in runs[1]
    assert Fleet().mesh().intentions() == before
    lines = [" ".join(line.split()) for line in result.out.splitlines()]
    assert lines[1] == "aks eks 1 12 Mbit/s 40.0 ms 70.0 ms 200 ms - probably window"
    assert "~ sent 537 MB for $0.08" in lines
    assert "✔ eks to aks, 8 connections: rate>30mbit: 39 Mbit/s" in lines
    assert "✘ aks to eks, 1 connection: single>20mbit: 12 Mbit/s" in lines


@pytest.mark.usefixtures("runs")
def test_failed_direction_keeps_the_results_of_the_other(meshkit):
    result = meshkit("probe", "bandwidth", "aks", "eks", "--for", "2s", "--expect", "p50<80ms", "-y", "-o", "json")

    found = json.loads(result.out)
    assert (result.code, found["succeeded"]) == (1, False)
    assert [each["error"] for each in found["directions"]] == ["", "a connection broke"]
    assert [each["limit"]["kind"] for each in found["measurements"]] == ["window", "link"]
    assert [each["is_met"] for each in found["expectations"]] == [True, True]
    assert "✘ eks to aks: a connection broke" in result.err


def test_mesh_sends_nothing_without_permission(meshkit, runs):
    mesh = Fleet().mesh()
    assert "has no datacenter gke" in meshkit("probe", "bandwidth", "aks", "gke", "-y").err
    assert "confirmation required" in meshkit("probe", "bandwidth", "aks", "eks").err
    assert mesh.probe_bandwidth("aks", "eks", dry_run=True).max_bytes == 2 * 10**9
    mesh.deny("mesh-probe-eks", "mesh-probe-aks")
    assert "meshkit allow mesh-probe-eks mesh-probe-aks" in meshkit("probe", "bandwidth", "aks", "eks", "-y").err
    assert runs == []
    assert mesh.probe_bandwidth("aks", "eks", one_way=True).succeeded
