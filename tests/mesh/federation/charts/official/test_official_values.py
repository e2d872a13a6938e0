"""Test the official chart's values, and the objects that meshkit adds for its servers."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from fakes.federation import described, officially
from meshkit.base.kubernetes import merge_values
from meshkit.base.model.exposure import Place
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.consul import consul_names, mesh_images
from meshkit.mesh.consul.config_entries import GATEWAY_NAME
from meshkit.mesh.federation.charts.official import official_values, value_checks
from meshkit.mesh.federation.charts.official.official_values import RESERVED_NAMES, SELECTOR_KEY
from meshkit.mesh.federation.datacenter_values import consul_values, probe_values, schedule_values
from meshkit.mesh.federation.mesh_yaml.mesh_file import from_arguments
from meshkit.services.expose.planning.site_configs import get_identity

FEDERATION = from_arguments(["aks", "eks", "gke"], servers=3, gateways=2)
ADDRESSES = {"aks": "203.0.113.1", "eks": "gateway.eks.example", "gke": "2001:db8::1"}
ARCHIVE = "mesh-probe-agent-0123456789ab"
CHARTS = Path(__file__).parents[5] / "charts"


def rendered(datacenter: Datacenter, federation: Federation = FEDERATION) -> dict[str, Any]:
    return consul_values(federation, datacenter, ADDRESSES)


def official(version: str = "1.9.11", **options: str) -> Federation:
    """Return the federation with the official chart and all defaults."""
    federation = from_arguments(["aks", "eks", "gke"], servers=3, gateways=2, chart_version=version, **options)
    datacenters = (replace(dc, api_server=f"https://{dc.name}.example:6443") for dc in federation.datacenters)
    return replace(federation, datacenters=tuple(datacenters))


@pytest.mark.parametrize("version", ["1.9.11", "2.0.3"])
@pytest.mark.parametrize("name", ["aks", "eks"], ids=["primary", "secondary"])
def test_official_values_match_golden_file(golden: Callable[[str, str], None], name: str, version: str) -> None:
    federation = official(version)
    datacenter = next(dc for dc in federation.datacenters if dc.name == name)
    values = rendered(datacenter, federation)
    assert not list(value_checks.find_unknown_keys(values, version))
    kind = "primary" if datacenter.primary else "secondary"
    golden(f"consul-values-official-{version}-{kind}.yaml", yaml.safe_dump(values, sort_keys=False))


def test_mirror_replaces_all_registries(golden: Callable[[str, str], None]) -> None:
    versions = {version: official(version, image_registry="mirror.example/hub") for version in ("1.9.11", "2.0.3")}
    light = replace(FEDERATION, image_registry="mirror.example/hub")
    found = {kind: _images(rendered(federation.primary, federation)) for kind, federation in versions.items()}
    found["light"] = _images(rendered(light.primary, light))
    found["probe"] = _images(probe_values(light, light.primary, ARCHIVE))
    found["probe of 2.0.3"] = _images(probe_values(versions["2.0.3"], light.primary, ARCHIVE))
    found["schedule"] = _images(schedule_values(light, light.primary, ARCHIVE))
    assert not list(value_checks.find_unknown_keys(rendered(versions["2.0.3"].primary, versions["2.0.3"]), "2.0.3"))
    golden("images-registry.yaml", yaml.safe_dump(found, sort_keys=False))


def _images(values: Any) -> dict[str, str]:
    """Return each image in the Helm values by its key."""
    found: dict[str, str] = {}
    for key, value in values.items():
        if isinstance(value, dict):
            found |= {f"{key}.{below}": image for below, image in _images(value).items()}
        elif key.startswith("image") and key != "imagePullPolicy":
            found[key] = value
    return found


def test_images_match_charts() -> None:
    light = yaml.safe_load((CHARTS / "consul" / "values.yaml").read_text())["global"]
    probe = yaml.safe_load((CHARTS / "mesh-probe" / "values.yaml").read_text())
    named = [f"docker.io/{name}" for name in (mesh_images.CONSUL, mesh_images.ENVOY, mesh_images.PYTHON)]
    assert [light["image"], light["imageEnvoy"]] == named[:2]
    assert [probe["imageConsul"], probe["image"], probe["imagePython"]] == named


def test_probe_uses_consul_version_of_servers() -> None:
    federation = official("2.0.3")
    values = probe_values(federation, federation.primary, ARCHIVE)
    assert values["imageConsul"] == "docker.io/hashicorp/consul:2.0.3"


@pytest.mark.parametrize(
    ("theirs", "expected"),
    [
        pytest.param(None, {"disable_update_check": True, "retry_interval_wan": "3s"}, id="nothing"),
        pytest.param(
            '{"retry_interval_wan": "9s", "log_json": true}',
            {"disable_update_check": True, "retry_interval_wan": "9s", "log_json": True},
            id="settings of their own",
        ),
    ],
)
def test_extra_config_is_merged(theirs: str | None, expected: dict[str, Any]) -> None:
    federation = official()
    eks = replace(federation.secondaries[0], values={"server": {"extraConfig": theirs}})
    unattended = {"auto_reload_config": True, "reconnect_timeout_wan": "87600h", "server_rejoin_age_max": "87600h"}
    assert json.loads(rendered(eks, federation)["server"]["extraConfig"]) == expected | unattended


@pytest.mark.parametrize("theirs", ["log_json = true", "[]", "{"])
def test_invalid_extra_config_is_kept(theirs: str) -> None:
    federation = official()
    eks = replace(federation.secondaries[0], values={"server": {"extraConfig": theirs}})
    assert rendered(eks, federation)["server"]["extraConfig"] == theirs


@pytest.mark.parametrize("version", ["1.9.11", "2.0.3"])
def test_platform_values_are_set_for_official_chart(version: str) -> None:
    federation = official(version)
    datacenter = replace(federation.primary, platform="openshift")
    found = rendered(datacenter, federation)
    assert found["global"]["openshift"] == {"enabled": True}
    assert not list(value_checks.find_unknown_keys(found, version))
    own = replace(datacenter, values={"global": {"openshift": {"enabled": False}}})
    assert rendered(own, federation)["global"]["openshift"] == {"enabled": False}
    assert "openshift" not in rendered(federation.primary, federation)["global"]
    assert "openshift" not in rendered(replace(FEDERATION.primary, platform="openshift"))["global"]


def test_cpu_limits_are_removed() -> None:
    # The CPU limits are null, because null removes a default value in Helm.
    federation = official()
    values = rendered(federation.primary, federation)
    for part in (values["server"], values["meshGateway"], values["connectInject"], values["global"]["acls"]):
        assert part["resources"]["limits"]["cpu"] is None
    theirs = {"server": {"resources": {"limits": {"cpu": "2"}}}}
    values = rendered(replace(federation.primary, values=theirs), federation)
    assert values["server"]["resources"] == {"limits": {"cpu": "2"}}


@pytest.mark.parametrize(
    ("servers", "gateways", "theirs", "injectors"),
    [(1, 1, {}, 1), (1, 2, {}, 2), (3, 2, {}, 2), (3, 2, {"replicas": 1}, 1), (1, 1, {"replicas": 3}, 3)],
)
def test_disruption_budgets_allow_drains(servers: int, gateways: int, theirs: dict[str, int], injectors: int) -> None:
    federation = official()
    datacenter = replace(federation.primary, servers=servers, gateways=gateways, values={"connectInject": theirs})
    found = rendered(datacenter, federation)
    assert found["connectInject"].get("replicas", 1) == injectors
    assert found["connectInject"]["disruptionBudget"] == (
        {"maxUnavailable": 1} if injectors > 1 else {"enabled": False}
    )
    assert found["server"].get("disruptionBudget") == (None if servers > 1 else {"enabled": False})


def test_values_do_not_contain_ca_key() -> None:
    for federation in (FEDERATION, official()):
        for dc in federation.datacenters:
            values = rendered(dc, federation)
            assert "caKey" not in values["global"]["tls"]
            assert "createFederationSecret" not in values["global"]["federation"]
            assert values["server"]["serverCert"]


def test_server_settings_volume_is_first() -> None:
    federation = official()
    ours = {"type": "configMap", "name": "meshkit-server-settings", "load": True}
    theirs = {"type": "secret", "name": "licence", "load": True}
    with_theirs = replace(federation.primary, values={"server": {"extraVolumes": [theirs]}})
    assert rendered(federation.primary, federation)["server"]["extraVolumes"] == [ours]
    assert rendered(with_theirs, federation)["server"]["extraVolumes"] == [ours, theirs]
    assert "extraVolumes" not in rendered(FEDERATION.primary)["server"]


@pytest.mark.parametrize(
    ("values", "image"),
    [
        ({}, "hashicorp/consul:1.22.7"),
        ({"global": {"image": "mirror.example/consul:1.22.7"}}, "mirror.example/consul:1.22.7"),
        ({"server": {"image": "mirror.example/server:1"}}, "mirror.example/server:1"),
    ],
    ids=["the chart's", "the user's", "the servers' own"],
)
def test_servers_have_shutdown_delay_container(values: dict[str, Any], image: str) -> None:
    federation, theirs = official(), {"name": "theirs", "image": "theirs"}
    primary = replace(federation.primary, values=values)
    (ours,) = rendered(primary, federation)["server"]["extraContainers"]
    assert (ours["name"], ours["image"], ours["securityContext"]["runAsUser"]) == ("shutdown-delay", image, 100)

    beside = replace(primary, values=merge_values(values, {"server": {"extraContainers": [theirs, ours]}}))
    assert rendered(beside, federation)["server"]["extraContainers"] == [theirs, ours]
    openshift = replace(primary, values=merge_values(values, {"global": {"openshift": {"enabled": True}}}))
    assert "runAsUser" not in rendered(openshift, federation)["server"]["extraContainers"][0]["securityContext"]


def test_upgraded_consul_version_is_used() -> None:
    federation = official("1.9.14", image_registry="mirror.example")
    primary = replace(federation.primary, consul_version="1.22.9")
    assert rendered(primary, federation)["global"]["image"] == "mirror.example/hashicorp/consul:1.22.9"
    assert probe_values(federation, primary, ARCHIVE)["imageConsul"] == "mirror.example/hashicorp/consul:1.22.9"


def pass_through_shell(injector: dict[str, Any]) -> list[str]:
    """Return the arguments that the chart's script makes of the selector, with these values of the user."""
    federation = officially(described(values={"connectInject": injector}))
    values = consul_values(federation, federation.primary, {"aks": "203.0.113.1", "eks": "203.0.113.2"})
    script = f"printf '%s\\n' {values['connectInject'][SELECTOR_KEY]}"
    return subprocess.run(["/bin/sh", "-ec", script], capture_output=True, text=True, check=True).stdout.splitlines()


@pytest.mark.parametrize(
    ("injector", "start"),
    [
        pytest.param({}, "(serviceaccount.name!=default) and ", id="the chart's default"),
        pytest.param({SELECTOR_KEY: ""}, "", id="empty"),
        pytest.param({SELECTOR_KEY: None}, "", id="null"),
        pytest.param(
            {SELECTOR_KEY: "serviceaccount.namespace==shop"}, "(serviceaccount.namespace==shop) and ", id="one word"
        ),
        pytest.param({SELECTOR_KEY: "'a == \"x\" or b == y'"}, '(a == "x" or b == y) and ', id="quoted for the shell"),
        pytest.param({SELECTOR_KEY: 'a == "x" or b == y\n'}, '(a == "x" or b == y) and ', id="not quoted"),
    ],
)
def test_selector_of_user_still_excludes_reserved_names(injector: dict[str, Any], start: str) -> None:
    assert pass_through_shell(injector) == [start + RESERVED_NAMES]


def test_reserved_names_cover_identities_of_meshkit() -> None:
    pattern = re.compile(RESERVED_NAMES.split('"')[1])
    reserved = [get_identity(Place("aks", "shop")), consul_names.probe_service("aks"), GATEWAY_NAME]
    assert [name for name in (*reserved, "web", "mesh-gateway-ui", "my-meshkit") if pattern.search(name)] == reserved


def read_server_settings(datacenter: Datacenter, service: Manifest | None) -> dict[str, object]:
    return dict(json.loads(official_values.create_server_settings(datacenter, service)["data"]["meshkit.json"]))


def test_server_api_has_same_ports_with_both_charts() -> None:
    spec = official_values.create_server_service(Datacenter("a", "a"))["spec"]
    assert {port["name"]: (port["port"], port["targetPort"]) for port in spec["ports"]} == {
        "https": (8501, 8501),
        "grpc-tls": (8503, 8502),
        "serfwan-udp": (8302, 8302),
    }
    assert spec["selector"] == {"app": "consul", "component": "server"}


def test_official_servers_do_not_leave_when_they_stop() -> None:
    assert read_server_settings(Datacenter("a", "a"), None)["leave_on_terminate"] is False


def test_official_servers_block_acl_bootstrap() -> None:
    settings = read_server_settings(Datacenter("a", "a"), None)
    assert settings["http_config"] == {"block_endpoints": ["/v1/acl/bootstrap"]}


@pytest.mark.parametrize(("servers", "expected"), [(1, "10.43.0.10"), (3, None)])
def test_single_server_advertises_service_address(servers: int, expected: str | None) -> None:
    service = {"spec": {"clusterIP": "10.43.0.10"}}
    assert read_server_settings(Datacenter("a", "a", servers=servers), service).get("advertise_addr_wan") == expected
