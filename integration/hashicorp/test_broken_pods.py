"""Test that meshkit federate reports pods of the official chart that can't start."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from hashicorp.pair import NAMESPACE, PRIMARY, SECONDARY, Official

from meshkit.base.kubernetes import merge_values

pytestmark = [pytest.mark.official, pytest.mark.slow, pytest.mark.usefixtures("bystander")]

MISSING = "registry.invalid/missing:1"
PULL = rf"can't pull image {MISSING}: .*lookup registry\.invalid"
CRASH = r"container \S+ crashed with exit code \d+"
NO_VOLUMES = "no-volumes"

Describe = Callable[[str, dict[str, Any]], str]


@pytest.fixture
def describe(official: Official, tmp_path: Path) -> Iterator[Describe]:
    """Return a function that writes a mesh.yaml with Helm values for one datacenter. Remove Consul at the end."""

    def write(datacenter: str, values: dict[str, Any]) -> str:
        file = tmp_path / "mesh.yaml"
        file.write_text(
            yaml.safe_dump(merge_values(official.description({}), {"datacenters": {datacenter: {"values": values}}}))
        )
        return str(file)

    yield write
    if any(official.state.glob("*/federation.json")):
        official.meshkit("destroy", "--yes")


def read_until(official: Official, file: str, *patterns: str) -> None:
    """Run meshkit federate without --verbose, and interrupt it when notes and progress have matched all patterns."""
    # Background processes ignore SIGINT, and so would their children.
    argv = ["env", "--default-signal=INT", str(Path(sys.executable).with_name("meshkit")), "federate", "-f", file]
    missing = set(patterns)
    with subprocess.Popen(argv, env=official.environment, stderr=subprocess.PIPE, encoding="utf-8") as run:
        for line in run.stderr or ():
            sys.stderr.write(line)
            missing -= {pattern for pattern in missing if re.match(f"[! ] {pattern}", line)}
            if not missing:
                run.send_signal(signal.SIGINT)
                run.communicate()
                break
    assert not missing


def get_error(official: Official, file: str) -> str:
    """Run meshkit federate, which must fail, and return its error without the details."""
    done = official.meshkit("federate", "-f", file, check=False)
    sys.stderr.write(done.stderr)
    assert done.returncode == 1
    return next(line for line in done.stderr.splitlines() if line.startswith("meshkit: error: "))


def test_missing_consul_image_stops_preflight(official: Official, describe: Describe) -> None:
    """The network test needs the image, so meshkit installs nothing. The notes remove the empty namespaces."""
    done = official.meshkit("federate", "-f", describe(PRIMARY, {"global": {"image": MISSING}}), check=False)
    assert re.search(rf"  - {PRIMARY}: pod meshkit-network-test-\S+: {PULL}", done.stderr), done.stderr
    for context, namespace in re.findall(r"To delete it: kubectl --context (\S+) delete ns (\S+)", done.stderr):
        official.kubectl(context, "delete", "namespace", namespace)
    assert all(map(official.is_clean, official.names))


def test_missing_control_plane_image_stops_federate(official: Official, describe: Describe) -> None:
    error = get_error(official, describe(SECONDARY, {"global": {"imageK8S": MISSING}}))
    assert re.match(rf"meshkit: error: {SECONDARY}: pod consul-\S+: {PULL}", error)


def test_missing_gateway_image_stops_secondary_until_corrected(official: Official, describe: Describe) -> None:
    """The secondary needs the primary's gateway. The pod with the wrong image exists until its successor is ready."""
    for _ in range(2):
        error = get_error(official, describe(PRIMARY, {"global": {"imageConsulDataplane": MISSING}}))
        assert re.match(rf"meshkit: error: {PRIMARY}: pod consul-mesh-gateway-\S+: {PULL}", error)
    official.meshkit("federate", "-f", describe(PRIMARY, {}))


def test_notes_name_pods_that_crash_or_have_no_node(official: Official, describe: Describe) -> None:
    hook = {"resources": {"requests": {"memory": "6Mi"}, "limits": {"memory": "6Mi"}}}
    values = {
        "global": {"acls": {"nodeSelector": "missing: label"}},
        "server": {"extraConfig": '{"unknown_key": 1}'},
        "webhookCertManager": {"nodeSelector": "missing: label"},
        "connectInject": {"apiGateway": {"managedGatewayClass": {"resourceJob": hook}}},
    }
    # Without an autoscaler, preflight would refuse the selectors.
    context, status = official.contexts[SECONDARY], ("-n", "kube-system", "configmap", "cluster-autoscaler-status")
    official.kubectl(context, "create", *status)
    try:
        read_until(
            official,
            describe(SECONDARY, values),
            rf"{SECONDARY}: pod consul-server-acl-init-\S+: can't be scheduled: .*selector",
            rf"{SECONDARY}: pod consul-server-0: {CRASH}: .*unknown_key",
            rf"{SECONDARY}: pod consul-webhook-cert-manager-\S+: can't be scheduled: .*selector",
            rf"{SECONDARY}: pod consul-gateway-resources-\S+: {CRASH}",
        )
    finally:
        official.kubectl(context, "delete", *status)


def test_progress_names_unbound_claim(official: Official, describe: Describe) -> None:
    context = official.contexts[PRIMARY]
    storage = {"kind": "StorageClass", "metadata": {"name": NO_VOLUMES}, "provisioner": "example.com/missing"}
    official.apply(context, NAMESPACE, {"apiVersion": "storage.k8s.io/v1", **storage})
    try:
        file = describe(PRIMARY, {"server": {"storageClass": NO_VOLUMES}})
        read_until(
            official, file, rf"{PRIMARY}: pod consul-server-0: volume claim \S+ is not bound: .*example\.com/missing"
        )
    finally:
        official.kubectl(context, "delete", "storageclass", NO_VOLUMES)
