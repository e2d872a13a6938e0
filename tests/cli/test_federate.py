"""Test ``meshkit federate`` with fake clusters."""

from __future__ import annotations

import json
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from base.platforms import nodes
from fakes.federation import FakeFederation, described
from meshkit.base.model.federation import Federation
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.desired import settings_merge

Meshkit = Callable[..., Any]
KUBECONFIG = """\
apiVersion: v1
kind: Config
clusters: [{name: c, cluster: {server: "https://192.0.2.1:6443"}}]
users: [{name: u, user: {token: t}}]
contexts:
- {name: aks, context: {cluster: c, user: u}}
- {name: eks, context: {cluster: c, user: u}}
"""


def test_federate_prints_result_on_stdout_and_progress_on_stderr(meshkit: Meshkit, world: FakeFederation) -> None:
    result = meshkit("federate", "aks", "eks")
    assert result.code == 0, result.err
    lines = result.out.splitlines()
    assert lines[0].startswith("federation mesh is ready after ")
    assert "203.0.113.1:443" in lines[1]
    assert "203.0.113.2:443" in lines[2]
    assert "verify" in result.err
    assert "verify" not in lines[0]
    assert world.wan.helms["eks"].release("consul", "consul")


@pytest.mark.usefixtures("world")
def test_result_as_json(meshkit: Meshkit) -> None:
    result = meshkit("federate", "aks", "eks", "--output", "json")
    found = json.loads(result.out)
    assert found["primary"] == "aks"
    assert [dc["gateway"]["address"] for dc in found["datacenters"]] == ["203.0.113.1", "203.0.113.2"]
    assert [step["name"] for step in found["steps"][:3]] == ["webhook", "certificates", "preflight"]


def test_dry_run_changes_nothing(meshkit: Meshkit, world: FakeFederation) -> None:
    before = {name: cluster.everything() for name, cluster in world.clusters.items()}
    result = meshkit("federate", "aks", "eks", "--dry-run")
    assert result.code == 0
    assert "+ eks: create Helm release consul" in result.out
    assert {name: cluster.everything() for name, cluster in world.clusters.items()} == before
    assert not world.state.path.exists()


@pytest.mark.usefixtures("world")
def test_dry_run_after_federate_has_no_changes(meshkit: Meshkit) -> None:
    meshkit("federate", "aks", "eks")
    assert meshkit("federate", "aks", "eks", "--dry-run").out.splitlines()[-1] == "nothing to change"
    found = json.loads(meshkit("federate", "aks", "eks", "--dry-run", "-o", "json").out)
    assert [step["name"] for step in found["steps"] if step["changes"]] == ["verify"]


@pytest.mark.usefixtures("world")
def test_quiet_prints_nothing_on_stderr(meshkit: Meshkit) -> None:
    result = meshkit("--quiet", "federate", "aks", "eks")
    assert (result.code, result.err) == (0, "")


MESH_YAML = "federation: shop\ndatacenters:\n  aks: {context: aks}\n  eks: {context: eks, gateways: 2}\n"


def test_federate_reads_mesh_yaml(meshkit: Meshkit, world: FakeFederation, tmp_path: Path) -> None:
    (tmp_path / "mesh.yaml").write_text(MESH_YAML)
    assert meshkit("federate", "-f", str(tmp_path / "mesh.yaml")).code == 0
    assert world.wan.values("eks")["meshGateway"]["replicas"] == 2
    assert world.federation.name == "shop"


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        pytest.param(["aks"], "a federation needs at least two clusters", id="a single context"),
        pytest.param(["aks", "aks"], "cluster aks is given twice", id="a duplicate context"),
        pytest.param(["aks", "a.b=eks"], "a.b", id="a datacenter name with a dot"),
        pytest.param(["aks", "EKS=eks"], "EKS", id="a datacenter name in upper case"),
        pytest.param(["aks", "=eks"], "NAME=CONTEXT", id="an empty datacenter name"),
        pytest.param(["aks", "eks", "--servers", "2"], "servers", id="an even number of servers"),
        pytest.param(["aks", "eks", "--servers", "many"], "invalid value for '--servers'", id="a number that is none"),
        pytest.param(["aks", "eks", "--primary", "gcp"], "gcp", id="a primary that is not named"),
        pytest.param(["aks", "eks", "-f", "mesh.yaml"], "--file can't be combined", id="-f with contexts"),
        pytest.param(["--servers", "3", "-f", "mesh.yaml"], "--file can't be combined", id="-f with an option"),
        pytest.param(
            ["--federation", "shop", "-f", "mesh.yaml"], "--file can't be combined", id="-f with a federation's name"
        ),
        pytest.param(["-f", "nowhere.yaml"], "nowhere.yaml: file not found", id="a file that is not there"),
        pytest.param(["aks", "eks", "--wrong"], "no such option: --wrong", id="an option that does not exist"),
        pytest.param(["aks", "eks", "--timeout", "0"], "timeout", id="a timeout of nothing"),
        pytest.param(["aks", "eks", "--output", "xml"], "xml", id="an output that does not exist"),
        pytest.param(["aks", "nowhere"], "nowhere", id="a context that does not exist"),
    ],
)
def test_invalid_arguments_change_nothing(
    meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, arguments: list[str], error: str
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "config"))
    (tmp_path / "config").write_text(KUBECONFIG)
    result = meshkit("federate", *arguments)
    assert result.code == 2, result.err
    assert result.out == ""
    assert result.err.startswith("meshkit: error: ")
    assert error.lower() in result.err.lower()
    assert "hint: " in result.err
    assert "Traceback" not in result.err
    assert not (tmp_path / "state").exists()


@pytest.mark.parametrize(
    ("text", "error"),
    [
        pytest.param("datacenters: [", "mesh.yaml:", id="broken YAML names the line"),
        pytest.param(
            "datacenters:\n  aks: {context: aks, serverz: 3}\n  eks: {context: eks}\n",
            "mesh.yaml:2",
            id="an unknown key names its line",
        ),
        pytest.param("", "mesh.yaml: the file is empty", id="an empty file"),
    ],
)
def test_error_names_line_of_file(
    meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, text: str, error: str
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "mesh.yaml").write_text(text)
    result = meshkit("federate", "-f", "mesh.yaml")
    assert result.code == 2
    assert error in result.err


def test_error_lists_problems_of_all_clusters(meshkit: Meshkit, world: FakeFederation) -> None:
    world.clusters["aks"].faults.unreachable = True
    world.clusters["eks"].gitversion = "v1.20.0"
    result = meshkit("--quiet", "federate", "aks", "eks")
    assert result.code == 1
    assert result.err.splitlines() == [
        "meshkit: error: preflight found 2 problems and changed nothing",
        "  - aks: can't connect to the API server",
        "    hint: check that the cluster is running",
        "  - eks: Kubernetes v1.20.0 is not supported",
        "    hint: upgrade the cluster to Kubernetes 1.25 or later",
        "meshkit: hint: fix these problems, then run the command again",
        "meshkit: details: meshkit explain server_unreachable",
    ]


@pytest.mark.usefixtures("world")
def test_interruption_exits_with_130(meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(runner, "run", interrupted)
    result = meshkit("federate", "aks", "eks")
    assert result.code == 130
    assert "meshkit: error: interrupted" in result.err
    assert "meshkit: hint: run the command again to continue" in result.err


def test_unnamed_datacenter_stays(meshkit: Meshkit, world: FakeFederation) -> None:
    meshkit("federate", "aks", "eks")
    world.add_cluster("gke")
    result = meshkit("federate", "aks", "gke")
    assert result.code == 0, result.err
    assert "! eks: not named in this command; stays in the federation" in result.err
    assert [dc.name for dc in world.federation.datacenters] == ["aks", "eks", "gke"]


@pytest.mark.parametrize("form", ["by context", "by file"])
def test_last_datacenter_can_be_changed_and_extended(
    meshkit: Meshkit, world: FakeFederation, tmp_path: Path, form: str
) -> None:
    meshkit("federate", "aks", "eks")
    meshkit("leave", "eks", "--yes")
    file = tmp_path / "mesh.yaml"
    file.write_text("datacenters:\n  aks: {context: aks}\n")
    result = meshkit("federate", *(["aks"] if form == "by context" else ["-f", str(file)]))
    assert result.code == 0, result.err
    assert result.out.splitlines()[-1] == "next: add another cluster with meshkit federate CONTEXT"
    assert meshkit("federate", "eks").code == 0
    assert [dc.name for dc in world.federation.datacenters] == ["aks", "eks"]


def test_without_clusters_restores_desired_state(meshkit: Meshkit, world: FakeFederation) -> None:
    meshkit("federate", "aks", "eks", "--federation", "shop")
    world.wan.helms["eks"].uninstall("consul", "consul")
    result = meshkit("federate")
    assert result.code == 0, result.err
    assert "not named" not in result.err
    assert world.wan.helms["eks"].release("consul", "consul")
    assert world.federation.name == "shop"


def test_concurrent_change_is_refused(meshkit: Meshkit, world: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    meshkit("federate", "aks", "eks")
    resolve = settings_merge.resolve

    def meanwhile(*arguments: Any) -> Federation:
        world.state.save_identity(described(("aks", "eks", "gke")))
        return resolve(*arguments)

    monkeypatch.setattr(settings_merge, "resolve", meanwhile)
    result = meshkit("federate", "aks", "eks")
    assert result.code == 1
    assert "meshkit: error: another run changed the federation in the meantime" in result.err
    assert world.state.identity().federation == described(("aks", "eks", "gke"))


def test_gateway_options_are_kept_until_changed(meshkit: Meshkit, world: FakeFederation) -> None:
    for name, cluster in world.clusters.items():
        cluster.put({"kind": "Node", **nodes.AKS, "metadata": nodes.AKS["metadata"] | {"name": f"{name}-node"}})
    ranges = ("--gateway-source-range", "203.0.113.0/24", "--gateway-source-range", "198.51.100.7/32")
    assert meshkit("federate", "aks", "eks", "--chart", "light", "--internal-gateways", *ranges).code == 0
    assert meshkit("federate", "aks", "eks").code == 0
    assert {dc.gateway_internal for dc in world.federation.datacenters} == {True}
    ref = Ref("Service", "meshkit-mesh-gateway", "consul")
    for cluster in world.clusters.values():
        found = cluster.find(ref)
        assert found
        assert found["spec"]["loadBalancerSourceRanges"] == ["203.0.113.0/24", "198.51.100.7/32"]
    planned = meshkit("federate", "aks", "eks", "--public-gateways", "--dry-run").out
    assert (
        "~ aks: replace Service meshkit-mesh-gateway, port 443 (the new public load balancer will have another"
        in planned
    )


@pytest.mark.usefixtures("world")
def test_gitops_waits_for_releases(meshkit: Meshkit, world: FakeFederation) -> None:
    result = meshkit("federate", "aks", "eks", "--chart", "light", "--gitops", "--dry-run")
    assert result.code == 0, result.err
    assert "… aks: await consul, by GitOps" in result.out
    assert "helm release" not in result.out
    assert world.wan.helms["aks"].installs == []


def test_existing_datacenters_keep_their_numbers(meshkit: Meshkit, world: FakeFederation, tmp_path: Path) -> None:
    """Existing datacenters keep their numbers of servers and gateways.

    This applies even if mesh.yaml has no numbers and a cluster has more nodes. Only the new datacenter gets default
    numbers.
    """
    assert meshkit("federate", "aks", "eks", "--gateways", "2").code == 0
    world.add_cluster("gke")
    for name, cluster in world.clusters.items():
        for number in range(3):
            cluster.put({"kind": "Node", "metadata": {"name": f"{name}-{number}"}})
    file = tmp_path / "mesh.yaml"
    file.write_text("datacenters:\n  aks: {context: aks}\n  eks: {context: eks}\n  gke: {context: gke}\n")
    planned = meshkit("federate", "-f", str(file), "--dry-run")
    assert "! gke: 3 Consul servers and 2 mesh gateways, because the cluster has 4 nodes" in planned.err
    assert [(dc.servers, dc.gateways) for dc in world.federation.datacenters] == [(1, 2), (1, 2), (0, 0)]
    assert "aks: update Helm release consul" not in planned.out


def test_unreachable_primary_does_not_block_renewal(meshkit: Meshkit, world: FakeFederation) -> None:
    """Server certificates are renewed even if meshkit can't lock the federation, because the lock is in the primary."""
    assert meshkit("federate", "aks", "eks").code == 0
    world.clock.advance(timedelta(days=300).total_seconds())
    world.clusters["aks"].faults.unreachable = True
    result = meshkit("federate")
    assert result.code == 3
    assert "renewed server certificates" in result.err
    assert "aks: can't connect to the API server" in result.err
    world.clusters["aks"].faults.unreachable = False
    planned = json.loads(meshkit("federate", "--dry-run", "--output", "json").out)
    (renewal,) = (step for step in planned["steps"] if step["name"] == "certificates")
    assert [change["datacenter"] for change in renewal["changes"]] == ["aks"]
