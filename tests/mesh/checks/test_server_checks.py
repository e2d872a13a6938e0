"""Test the checks of the versions of Consul, its chart and Envoy, on fixed days."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest

from fakes.federation import FakeFederation
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import FederationState
from meshkit.mesh.checks import health_check
from meshkit.mesh.checks.federation_checks import CONVERGENCE, FEDERATION_CHECKS
from meshkit.mesh.checks.server_checks import VULNERABLE
from meshkit.mesh.consul import mesh_images, versions
from meshkit.mesh.consul.mesh_images import list_envoys
from meshkit.mesh.federation import mesh_observation, runner
from meshkit.mesh.federation.rotation import token_rotation
from meshkit.mesh.federation.state_directory import ROTATION_ORDER


@pytest.mark.parametrize(
    ("consul", "chart", "platform", "verdict"),
    [
        ("1.14.11", "", "lab", "pass"),
        ("1.16.9", "", "", "warn"),
        ("1.17.0", "", "", "fail"),
        ("1.22.7", "", "lab", "fail"),
        ("2.0.4+ent", "", "", "fail"),
        ("2.0.9", "", "", "fail"),
        ("2.1.0", "2.1.0", "", "warn"),
        ("2.1.1", "2.0.4", "", "fail"),
        ("2.1.1", "2.1.0", "", "pass"),
        ("2.1.1", "", "", "pass"),
        ("", "1.9.11", "", "fail"),
    ],
)
def test_only_leaks_are_errors(healthy: FederationState, consul: str, chart: str, platform: str, verdict: str) -> None:
    datacenter = replace(healthy.datacenters[0], consul_version=consul, chart_version=chart, platform=platform)
    (result,) = health_check.run(replace(healthy, datacenters=(datacenter,)), [VULNERABLE])
    assert result.verdict == verdict


def test_federate_does_not_wait_for_the_check() -> None:
    assert VULNERABLE not in CONVERGENCE


def test_each_leak_has_a_rotation() -> None:
    assert {*ROTATION_ORDER, token_rotation.OTHER_TOKENS} >= versions.LEAKS


DAY = datetime(2026, 12, 31, tzinfo=UTC)
RELEASED = "docker.io/envoyproxy/envoy:v1.36.4"


def find_hints(
    state: FederationState, containers: dict[str, str], values: Any = None, **changes: Any
) -> dict[str, str]:
    """Return the hints by code, if each datacenter runs these images by container name."""
    pod = {"metadata": {}, "spec": {"containers": [{"name": name, "image": each} for name, each in containers.items()]}}
    envoys = list_envoys(Datacenter("aks", "aks", values=values or {}), [pod])
    datacenters = tuple(replace(dc, envoys=envoys, **changes) for dc in state.datacenters)
    results = health_check.run(replace(state, seen_at=DAY, datacenters=datacenters), FEDERATION_CHECKS)
    warnings = (each for each in results if each.code.startswith(("envoy_", "consul_")) and each.verdict != "pass")
    return {each.code: f"{each.verdict}: {each.hint}" for each in warnings}


DEFAULTS = {"mesh-gateway": mesh_images.ENVOY, "sidecar": mesh_images.ENVOY, "proxy": mesh_images.PROXY_ENVOY}


def test_default_images_cause_no_warning_in_lab(healthy: FederationState) -> None:
    assert find_hints(healthy, DEFAULTS, consul_version="1.14.11", platform="lab") == {}


def test_old_series_needs_only_upgrade_of_consul(healthy: FederationState) -> None:
    running = {"mesh-gateway": f"envoyproxy/envoy:v{versions.choose_envoy('1.22.7')}"}
    assert find_hints(healthy, running, consul_version="1.22.7", upgrade_hint="upgrade") == {
        "consul_unsupported": "warn: upgrade",
        "consul_vulnerable": "fail: upgrade",
        "envoy_unsupported": "warn: upgrade",
    }


def test_default_versions_cause_no_warning(healthy: FederationState) -> None:
    assert find_hints(healthy, DEFAULTS, consul_version=versions.DEFAULTS.consul) == {}


@pytest.mark.parametrize("container", ["mesh-gateway", "sidecar", "proxy"])
def test_released_image_is_replaced_by_federate(healthy: FederationState, container: str) -> None:
    hints = find_hints(healthy, {container: RELEASED}, platform="lab")
    assert hints["envoy_vulnerable"] == "warn: install the current images: meshkit federate"


def test_image_of_user_is_replaced_in_mesh_yaml(healthy: FederationState) -> None:
    image = "own.example/envoy:distroless-v1.37.0"
    hints = find_hints(healthy, {"mesh-gateway": image}, {"global": {"imageEnvoy": image}})
    assert hints == {
        "envoy_vulnerable": "warn: set datacenters.aks.values.global.imageEnvoy in mesh.yaml to "
        "own.example/envoy:distroless-v1.39.6, then run: meshkit federate -f mesh.yaml"
    }


def test_dataplane_is_not_taken_for_old_envoy(healthy: FederationState) -> None:
    assert find_hints(healthy, {"mesh-gateway": "hashicorp/consul-dataplane:1.9.11"}) == {}


def test_images_are_read_from_pods() -> None:
    world = FakeFederation()
    runner.run(world.context())
    metadata = {"name": "old", "namespace": "consul", "labels": {"app": "mesh-probe"}}
    spec = {"containers": [{"name": "sidecar", "image": RELEASED}]}
    world.clusters["eks"].put({"kind": "Pod", "metadata": metadata, "spec": spec, "status": {}})
    state = mesh_observation.observe(world.context())
    assert [[envoy.version for envoy in dc.envoys] for dc in state.datacenters] == [[], ["1.36.4"]]
