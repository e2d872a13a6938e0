"""Test ``meshkit support-bundle``."""

from __future__ import annotations

import base64
import tarfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cli.test_canary import find_leaks, secrets_of
from fakes.federation import FakeFederation
from meshkit.diagnosis.support import bundle_collection
from meshkit.mesh.consul import envoy_admin

Meshkit = Callable[..., Any]
CANARY = "cafe0042-fade-4bad-8bad-0123456789ab"


@pytest.fixture
def federated(meshkit: Meshkit, world: FakeFederation, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Meshkit:
    """Create a federation and change to an empty directory."""
    assert meshkit("federate", "aks", "eks").code == 0
    del world
    empty = tmp_path / "empty"
    empty.mkdir()
    monkeypatch.chdir(empty)
    return meshkit


def read_archive(result: Any) -> dict[str, str]:
    """Return the texts in the archive by path."""
    assert result.code == 0, result.err
    (name,) = result.out.split()
    with tarfile.open(name) as packed:
        files = {entry.name: packed.extractfile(entry) for entry in packed.getmembers()}
        texts = {path: file.read().decode() for path, file in files.items() if file}
    folder = Path(name).name.removesuffix(".tar.gz")
    assert all(path.startswith(f"{folder}/") for path in texts)
    return {path.removeprefix(f"{folder}/"): text for path, text in texts.items()}


def test_bundle_contains_data_of_both_clusters(federated: Meshkit, world: FakeFederation) -> None:
    world.clusters["eks"].pod_logs["consul-server-0", "server"] = "a line of the log\n"
    files = read_archive(federated("support-bundle"))
    for dc in ("aks", "eks"):
        for name in ("pods.json", "endpoints.json", "networkpolicies.json", "events.txt", "helm.txt", "secrets.txt"):
            assert f"clusters/{dc}/{name}" in files
        for name in ("wan-members.json", "config-entries.json", "acl-replication.json", "services.json"):
            assert f"consul/{dc}/{name}" in files
    assert "a line of the log" in files["clusters/eks/logs/consul-server-0/server.log"]
    assert {"index.html", "status.json", "checks.txt", "probes.html", "versions.txt"} <= files.keys()


def test_index_links_all_files_and_loads_nothing(federated: Meshkit) -> None:
    files = read_archive(federated("support-bundle"))
    index = files.pop("index.html")
    assert [path for path in files if f'href="./{path}"' not in index] == []
    assert "default-src &#x27;none&#x27;" in index
    assert "http:" not in index


def test_bundle_contains_no_secrets(federated: Meshkit, world: FakeFederation) -> None:
    secrets = secrets_of(world)
    cluster = world.clusters["aks"]
    cluster.pod_logs["consul-server-0", "server"] = "\n".join(
        [*(f"odd: {value}" for value in secrets.values()), f"Authorization: Bearer {CANARY}"]
    )
    metadata = {"namespace": "consul", "annotations": {"note": f"password={CANARY}"}}
    cluster.put({"kind": "ConfigMap", "metadata": metadata | {"name": "shop"}, "data": {"url": f"db://u:{CANARY}@h"}})
    theirs = {
        "kind": "Secret",
        "metadata": {"namespace": "consul", "name": "shop"},
        "data": {"x": "aHVudGVyMi1jYW5hcnk="},
    }
    cluster.put(theirs)
    cluster.pod_logs["consul-server-0", "server"] += "\nshop says hunter2-canary\n"
    files = read_archive(federated("support-bundle"))
    assert find_leaks(files.values(), {**secrets, "theirs": CANARY, "of a Secret": "hunter2-canary"}) == set()
    assert "&lt;redacted" not in files["index.html"]
    assert "gossip key" in files["index.html"]
    assert "shop says <redacted: aks shop/x>" in files["clusters/aks/logs/consul-server-0/server.log"]


def test_unreachable_cluster_is_listed_as_missing(federated: Meshkit, world: FakeFederation) -> None:
    world.clusters["eks"].faults.unreachable = True
    result = federated("support-bundle")
    files = read_archive(result)
    why = "files omitted, because the Secrets to redact can't be read: eks"
    assert f"missing: clusters/eks, consul/eks and envoy/eks: {why}" in result.err
    assert "clusters/eks" in files["index.html"]
    assert "clusters/aks/pods.json" in files
    assert "✘" in files["index.html"]


def test_forbidden_objects_are_listed_as_missing(federated: Meshkit, world: FakeFederation) -> None:
    for resource in ("events", "pods/log"):
        for verb in ("get", "list"):
            world.clusters["eks"].faults.forbid(verb, resource)
    result = federated("support-bundle")
    files = read_archive(result)
    for name in ("events.txt", "logs/consul-server-0/server.log"):
        assert f"missing: clusters/eks/{name}" in result.err
        assert f"clusters/eks/{name}" not in files
    assert "clusters/eks/pods.json" in files


def test_cluster_with_unreadable_secrets_is_left_out(federated: Meshkit, world: FakeFederation) -> None:
    # If meshkit can't read a cluster's Secrets, it can't redact their values in other files.
    cluster = world.clusters["eks"]
    data = {"x": base64.b64encode(b"hunter2-canary").decode()}
    cluster.put({"kind": "Secret", "metadata": {"namespace": "consul", "name": "shop"}, "data": data})
    cluster.pod_logs["consul-server-0", "server"] = "shop says hunter2-canary\n"
    cluster.faults.forbid("list", "secrets")
    result = federated("support-bundle")
    files = read_archive(result)
    why = "files omitted, because the Secrets to redact can't be read: eks"
    assert f"missing: clusters/eks, consul/eks and envoy/eks: {why}" in result.err
    assert [path for path in files if path.split("/")[1:2] == ["eks"]] == []
    assert "hunter2-canary" not in "".join(files.values())
    assert "eks: user cannot list resource secrets" in files["index.html"]
    assert "clusters/aks/pods.json" in files


def test_forbidden_pods_are_listed_as_missing(federated: Meshkit, world: FakeFederation) -> None:
    world.clusters["eks"].faults.forbid("list", "pods")
    result = federated("support-bundle")
    files = read_archive(result)
    assert "missing: clusters/eks/pods.json" in result.err
    assert "clusters/eks/services.json" in files
    assert "clusters/aks/pods.json" in files


def test_restarted_container_has_two_logs(
    federated: Meshkit, world: FakeFederation, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = world.clusters["aks"]
    listed = cluster.list

    def restarted(kind: str, namespace: str = "", **options: Any) -> list[dict[str, Any]]:
        found = list(listed(kind, namespace, **options))
        for state in (state for pod in found for state in pod.get("status", {}).get("containerStatuses", ())):
            state["restartCount"] = 1
        return found

    monkeypatch.setattr(cluster, "list", restarted)
    cluster.pod_logs["consul-server-0", "server"] = "now\n"
    cluster.pod_logs["consul-server-0", "server before"] = "panic: then\n"
    files = read_archive(federated("support-bundle"))
    assert "now" in files["clusters/aks/logs/consul-server-0/server.log"]
    assert "panic: then" in files["clusters/aks/logs/consul-server-0/server.previous.log"]


def test_envoy_configuration_contains_no_tokens(federated: Meshkit, world: FakeFederation) -> None:
    pod = "consul-mesh-gateway-6d5f8b9c4-0"
    token = f'{{"key": "x-consul-token", "value": "{CANARY}"}}'
    pages = dict.fromkeys(bundle_collection.FILES.values(), "{}") | {
        envoy_admin.CONFIG: f'{{"initial_metadata": [{token}]}}'
    }
    world.clusters["aks"].loopback.admin[pod] = pages
    result = federated("support-bundle")
    files = read_archive(result)
    assert {
        path.rpartition("/")[2] for path in files if path.startswith(f"envoy/aks/{pod}/")
    } == bundle_collection.FILES.keys()
    assert files[f"envoy/aks/{pod}/config_dump.json"].count("<redacted: field>") == 1
    assert CANARY not in "".join(files.values())
    assert f"missing: envoy/eks/{pod}" in result.err


def test_native_sidecar_is_included(federated: Meshkit, world: FakeFederation) -> None:
    cluster = world.clusters["aks"]
    spec = {
        "containers": [{"name": "app"}],
        "initContainers": [{"name": "consul-dataplane", "restartPolicy": "Always"}],
    }
    status = {"phase": "Running", "initContainerStatuses": [{"name": "consul-dataplane", "restartCount": 1}]}
    cluster.put({"kind": "Pod", "metadata": {"name": "web", "namespace": "consul"}, "spec": spec, "status": status})
    cluster.loopback.admin["web"] = dict.fromkeys(bundle_collection.FILES.values(), "{}")
    cluster.pod_logs["web", "consul-dataplane before"] = "panic: then\n"

    files = read_archive(federated("support-bundle"))

    assert "envoy/aks/web/config_dump.json" in files
    assert "panic: then" in files["clusters/aks/logs/web/consul-dataplane.previous.log"]


def test_index_starts_with_issues(federated: Meshkit, world: FakeFederation) -> None:
    world.clusters["eks"].faults.unreachable = True
    files = read_archive(federated("support-bundle"))
    assert "eks" in files["doctor.txt"]
    assert files["index.html"].index("✘") < files["index.html"].index("Files")


def test_only_owner_can_read_archive(federated: Meshkit) -> None:
    result = federated("support-bundle", "--write", "mine.tar.gz")
    assert result.out == "mine.tar.gz\n"
    assert Path("mine.tar.gz").stat().st_mode & 0o777 == 0o600
    assert list(Path.cwd().iterdir()) == [Path.cwd() / "mine.tar.gz"]


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (("--write", "here.tar.gz"), "here.tar.gz already exists"),
        (("--write", "bundle.zip"), "expected a name that ends with .tar.gz, not bundle.zip"),
        (("--write", ".tar.gz"), "expected a name that ends with .tar.gz, not .tar.gz"),
        (("--write", "nowhere/x.tar.gz"), "can't write to directory nowhere"),
        (("--since", "soon"), "--since"),
        (("--since", "8d"), "--since"),
    ],
)
def test_invalid_arguments_are_refused(
    federated: Meshkit, world: FakeFederation, arguments: tuple[str, ...], said: str
) -> None:
    Path("here.tar.gz").touch()
    before = world.clusters["aks"].faults.calls
    result = federated("support-bundle", *arguments)
    assert (result.code, result.out) == (2, "")
    assert said in result.err
    assert world.clusters["aks"].faults.calls == before


def test_full_disk_leaves_no_archive(federated: Meshkit, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(bundle_collection, "_add_file", full)
    result = federated("support-bundle", "--write", "mine.tar.gz")
    assert result.code == 1
    assert "mine.tar.gz: No space left on device" in result.err
    assert list(Path.cwd().iterdir()) == []
