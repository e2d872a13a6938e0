"""Test the Helm values that an adopted installation keeps."""

from __future__ import annotations

from typing import Any

import pytest

from fakes.installations import values
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.mesh.federation.charts.official.adopt.existing_consul import select_user_values
from meshkit.mesh.federation.datacenter_values import consul_values

FEDERATION_SECRET = {
    "type": "secret",
    "name": "consul-federation",
    "load": True,
    "items": [{"key": "serverConfigJSON", "path": "config.json"}],
}
OTHER = {"type": "configMap", "name": "theirs", "load": False}


def test_other_values_are_kept() -> None:
    theirs = values("aks", server={"resources": {"limits": {"memory": "1Gi"}}}, ui={"enabled": True})
    found = select_user_values(theirs, "1.9.11").values
    assert found["connectInject"] == {"enabled": True, "default": True}
    assert found["server"] == {"resources": {"limits": {"memory": "1Gi"}}}
    assert found["ui"] == {"enabled": True}


def test_managed_values_are_dropped() -> None:
    found = select_user_values(values("aks"), "1.9.11")
    assert found.values == {
        "global": {"tls": {"enableAutoEncrypt": False}},
        "connectInject": found.values["connectInject"],
    }
    assert found.dropped == (
        "global.name",
        "global.datacenter",
        "global.tls.enabled",
        "global.gossipEncryption",
        "global.acls.manageSystemACLs",
        "server.replicas",
    )


@pytest.mark.parametrize(
    ("volumes", "left"),
    [
        pytest.param([FEDERATION_SECRET], [], id="the federation secret"),
        pytest.param([OTHER, FEDERATION_SECRET], [OTHER], id="and another volume"),
        pytest.param([OTHER], [OTHER], id="another volume only"),
    ],
)
def test_federation_secret_is_dropped(volumes: list[dict[str, Any]], left: list[dict[str, Any]]) -> None:
    # The federation Secret contains old gateway addresses, which Consul would continue to use.
    found = select_user_values({"server": {"extraVolumes": volumes}}, "1.9.11")
    assert found.values["server"]["extraVolumes"] == left
    assert bool(found.dropped) == (volumes != left)


def test_user_values_dont_override_trust_and_federation() -> None:
    theirs = values(
        "eks",
        **{
            "global": {
                "tls": {"caCert": {"secretName": "consul-federation", "secretKey": "caCert"}},
                "federation": {"enabled": True, "createFederationSecret": True, "primaryDatacenter": "other"},
            },
            "meshGateway": {"enabled": True, "wanAddress": {"source": "Service", "port": 443}},
        },
    )
    aks = Datacenter("aks", "aks", primary=True)
    eks = Datacenter("eks", "eks", api_server="https://eks:6443", values=select_user_values(theirs, "1.9.11").values)
    federation = Federation("mesh", (aks, eks), "hashicorp", chart_version="1.9.11")
    found = consul_values(federation, eks, {"aks": "203.0.113.1", "eks": "203.0.113.2"})
    assert found["global"]["tls"]["caCert"] == {"secretName": "meshkit-ca", "secretKey": "tls.crt"}
    assert found["global"]["federation"]["primaryDatacenter"] == "aks"
    assert "createFederationSecret" not in found["global"]["federation"]
    assert found["meshGateway"]["wanAddress"]["source"] == "Static"
    assert found["connectInject"]["default"] is True


def test_values_that_the_chart_ignores_are_removed() -> None:
    theirs = {
        "controller": {"enabled": True},
        "x.anchors": [1],
        "connectInject": {"centralConfig": {}, "default": True},
    }
    found = select_user_values(theirs, "1.9.11")
    assert found.values == {"connectInject": {"default": True}}
    assert found.unknown == ("controller", "x.anchors", "connectInject.centralConfig")


@pytest.mark.parametrize(
    ("text", "kept"),
    [
        ('{"primary_datacenter": "aks", "primary_gateways": ["old:443"], "log_json": true}', '{"log_json": true}'),
        ('"{"log_json": true}"', '{"log_json": true}'),
        ('{\n  "log_json": true\n}\n', '{\n  "log_json": true\n}\n'),
        ("\n", "{}"),
    ],
)
def test_extra_config_keeps_all_but_federation_settings(text: str, kept: str) -> None:
    assert select_user_values({"server": {"extraConfig": text}}, "1.9.11").values == {"server": {"extraConfig": kept}}
