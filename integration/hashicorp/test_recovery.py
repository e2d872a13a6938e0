"""Test that secrets can be replaced, and data restored, in a federation with the official chart.

The tests run in this order.
"""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from federation.mesh import Mesh
from hashicorp import apps
from hashicorp.pair import FIREWALL, NAMESPACE, PRIMARY, SECONDARY, Official, wait_for
from lab_clusters import WAN

from meshkit.mesh.consul.consul_names import CA, TOKENS
from meshkit.mesh.pki import certs

pytestmark = [pytest.mark.official, pytest.mark.slow, pytest.mark.usefixtures("federated")]

BENCH_ROTATE = Path(__file__).parents[2] / "scripts" / "bench-rotate"
INTENTIONS = {
    "apiVersion": "consul.hashicorp.com/v1alpha1",
    "kind": "ServiceIntentions",
    "metadata": {"name": "billing"},
    "spec": {"destination": {"name": "billing"}, "sources": [{"name": "checkout", "action": "allow"}]},
}
"""A resource of the user in the primary's cluster."""


@pytest.fixture
def applications(official: Official) -> Iterator[None]:
    """Start a client in the primary that may call a web server in the secondary."""
    start_applications(official)
    yield
    apps.stop(official)


@pytest.fixture
def backup(official: Official, applications: None, tmp_path: Path) -> tuple[str, ...]:
    """Save a backup, and return the arguments that restore it."""
    del applications
    official.apply(official.contexts[PRIMARY], "default", INTENTIONS)
    wait_for(lambda: ("checkout", "billing", "allow") in list_intentions(official, SECONDARY), "the user's intention")
    (tmp_path / "passphrase").write_text("correct horse battery staple")
    arguments = (str(tmp_path / "mesh.backup"), "--ca-passphrase-file", str(tmp_path / "passphrase"))
    official.meshkit("backup", *arguments)
    return (*arguments, "--yes")


def start_applications(official: Official) -> None:
    apps.stop(official)
    apps.start(official)
    official.meshkit("allow", apps.CLIENT, apps.WEB)
    wait_for(lambda: apps.reaches(official), "an answer from the other datacenter")


def query(official: Official, datacenter: str, path: str) -> Any:
    token = official.secret(official.contexts[PRIMARY], TOKENS["bootstrap"], "token")
    return official.consul(datacenter, path, token)


def list_intentions(official: Official, datacenter: str) -> set[tuple[str, str, str]]:
    entries = query(official, datacenter, "/v1/config/service-intentions?stale")
    return {(source["Name"], entry["Name"], source["Action"]) for entry in entries for source in entry["Sources"]}


def check_intentions_take_effect(official: Official) -> None:
    """Check that the controller can write to Consul, and that the secondary's sidecar gets the changes."""
    wait_for(lambda: apps.reaches(official), "an answer from the other datacenter")
    official.meshkit("deny", apps.CLIENT, apps.WEB)
    wait_for(lambda: not apps.reaches(official), "a refusal")


@pytest.fixture
def watched(official: Official) -> Iterator[None]:
    """Run bystanders during one test, because a later test deletes a cluster."""
    with official.watch_bystanders():
        yield


@pytest.mark.usefixtures("watched")
def test_no_request_fails_during_rotations(official: Official, tmp_path: Path) -> None:
    apps.stop(official)  # the benchmark restarts only its own pods
    file = tmp_path / "figures.json"
    options = ("--clusters", *official.names, "--rate", "20", "--json", str(file))
    subprocess.run([sys.executable, BENCH_ROTATE, "ca", "tokens", *options], env=official.environment, check=True)
    found = json.loads(file.read_text())
    for figures in (found["ca"], found["tokens"]):
        assert figures["requests"] > 1000
        assert (figures["failed"], figures["healthy"]) == (0, True), figures


@pytest.mark.usefixtures("applications", "watched")
def test_ca_rotation_survives_kill_and_waits_for_applications(official: Official) -> None:
    old = official.secret(official.contexts[PRIMARY], CA, "tls.crt")
    pods = (f"pod {apps.NAMESPACE}/{apps.CLIENT}", f"pod {apps.NAMESPACE}/{apps.WEB}")
    plan = official.meshkit("rotate", "ca", "--dry-run").stdout
    assert all(pod in plan for pod in pods), plan
    assert Mesh(official).stop_at("new mesh gateway not ready", signal.SIGKILL, "rotate", "ca")[0] == -signal.SIGKILL
    stopped = official.meshkit("rotate", "ca", check=False)
    assert stopped.returncode == 1
    assert all(pod in stopped.stderr for pod in pods), stopped.stderr
    assert apps.reaches(official)
    start_applications(official)
    assert json.loads(official.meshkit("rotate", "ca", "-o", "json").stdout)["healthy"]
    for context in official.names:
        (new,) = certs.inspect_all(official.secret(context, CA, "tls.crt"))
        assert new.fingerprint != certs.inspect(old).fingerprint
        gateways = ("-n", NAMESPACE, "pods", "-l", "meshkit.dev/draining")
        assert all(pod["metadata"].get("deletionTimestamp") for pod in official.get(context, *gateways)["items"])
    # Sidecars verify a server's certificate only when they connect.
    official.delete_pods(official.contexts[SECONDARY], NAMESPACE, "consul-server-0")
    check_intentions_take_effect(official)


def test_restore_brings_back_intentions_and_logins(official: Official, backup: tuple[str, ...]) -> None:
    """After the backup, intentions change and the pods of the chart and of the client get new tokens."""
    intentions = list_intentions(official, PRIMARY)
    official.meshkit("rotate", "tokens")
    start_applications(official)
    official.meshkit("deny", apps.CLIENT, apps.WEB)
    official.meshkit("allow", "later", "unwanted")
    assert f"{PRIMARY}: pod {apps.NAMESPACE}/{apps.CLIENT}" in official.meshkit("restore", *backup).stderr
    wait_for(lambda: list_intentions(official, SECONDARY) == intentions, "the intentions of the backup")
    wait_for(lambda: official.failed_checks() == [], "all checks to pass")
    start_applications(official)
    check_intentions_take_effect(official)


def test_lost_primary_is_recovered_in_new_cluster(official: Official, backup: tuple[str, ...]) -> None:
    """If the new cluster gets the old address, the secondary tries to replicate from it at once."""
    if official.has.contexts:
        pytest.skip("the test deletes a cluster, so it needs lab clusters")
    primary = official.contexts[PRIMARY]
    intentions, probe = list_intentions(official, PRIMARY), official.secret(primary, TOKENS["probe"], "token")
    paths = ("/v1/config/service-intentions/billing?stale", "/v1/acl/token/self?stale")

    def read_indexes() -> list[int]:
        """Return when the secondary created an intention and a token. Deleting them would change the result."""
        entry = query(official, SECONDARY, paths[0])
        return [entry["CreateIndex"], official.consul(SECONDARY, paths[1], probe)["CreateIndex"]]

    before = read_indexes()
    official.meshkit("lab", "down", primary)
    official.meshkit("lab", "up", primary, *WAN, *FIREWALL)
    official.meshkit("lab", "load", *map(str, official.has.images), "--cluster", primary)
    official.meshkit("recover", PRIMARY, "--context", primary, "--backup", *backup)
    assert read_indexes() == before
    assert list_intentions(official, PRIMARY) == intentions
    assert apps.CLIENT not in query(official, PRIMARY, "/v1/catalog/services")
    wait_for(lambda: official.failed_checks() == [], "all checks to pass")
    changed = INTENTIONS | {"spec": {"destination": {"name": "billing"}, "sources": [{"name": "x", "action": "deny"}]}}
    official.apply(primary, "default", changed)
    wait_for(lambda: ("x", "billing", "deny") in list_intentions(official, SECONDARY), "the resource to take over")
    start_applications(official)
    check_intentions_take_effect(official)
