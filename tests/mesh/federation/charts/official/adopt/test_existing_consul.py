"""Test which settings meshkit reads from an existing installation, and which values it keeps."""

from __future__ import annotations

import base64
from dataclasses import replace
from typing import Any

import pytest

from fakes.federation import FakeFederation
from fakes.installations import values
from mesh.federation.charts.official.adopt.test_adoption_checks import AKS, EKS, with_values
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.mesh.federation.charts.official.adopt import adoption_checks, adoption_import, existing_consul
from meshkit.mesh.federation.charts.official.adopt.existing_consul import select_user_values
from meshkit.mesh.federation.datacenter_values import consul_values

JSON = '{"primary_datacenter": "aks", "encrypt": "secret"}'


@pytest.mark.parametrize("text", [JSON, f'"{JSON}"', '{"acl_datacenter": "AKS"}'])
def test_primary_in_extra_config_stays_primary(text: str) -> None:
    found = [with_values(server={"extraConfig": text})(EKS), AKS]
    assert adoption_import.choose_primary(found, "") == "aks"
    assert list(adoption_checks.find_problems(found, "aks")) == []
    assert [problem.hint for problem in adoption_checks.find_problems(found, "eks")] == ["use --primary aks"]


def test_primary_that_names_itself_is_no_secondary() -> None:
    assert with_values(server={"extraConfig": JSON})(AKS).primary_datacenter == ""


@pytest.mark.parametrize("given", [{"federation": {"enabled": True}}, {"acls": {"createReplicationToken": True}}])
def test_prepared_primary_is_preferred(given: dict[str, Any]) -> None:
    assert adoption_import.choose_primary([EKS, with_values(**{"global": given})(AKS)], "") == "aks"


@pytest.mark.parametrize(
    ("volume", "primary"),
    [
        ({"type": "secret", "load": True, "items": [{"key": "serverConfigJSON", "path": "config.json"}]}, "aks"),
        ({"type": "secret", "load": True}, ""),
        ({"type": "configMap", "load": True}, "aks"),
        ({"type": "configMap", "load": False}, ""),
    ],
)
def test_primary_is_read_from_loaded_files(world: FakeFederation, volume: dict[str, Any], primary: str) -> None:
    metadata = {"name": "theirs", "namespace": "default"}
    hcl = '# primary_datacenter = "old"\nprimary_datacenter = "aks"\n'
    secret = {"serverConfigJSON": base64.b64encode(JSON.encode()).decode()}
    world.clusters["eks"].put({"kind": "Secret", "metadata": metadata, "data": secret})
    world.clusters["eks"].put({"kind": "ConfigMap", "metadata": metadata, "data": {"a.hcl": hcl}})
    values = {"server": {"extraVolumes": [{"name": "theirs", **volume}]}}

    volumes = existing_consul.read_volumes(world.context().kube["eks"], "default", values)

    assert replace(EKS, volumes=volumes).primary_datacenter == primary
    assert "encrypt" not in str(volumes)


def test_template_in_extra_config_is_replaced_by_its_result(world: FakeFederation) -> None:
    metadata = {"name": "consul-server-tmp-extra-config", "namespace": "default"}
    world.clusters["eks"].put({"kind": "ConfigMap", "metadata": metadata, "data": {"extra-from-values.json": JSON}})
    values = {"server": {"extraConfig": "{{ toJson .Values.ours }}"}}
    found = existing_consul.render_extra_config(world.context().kube["eks"], "default", "consul", values)
    assert found == {"server": {"extraConfig": JSON}}


def test_volume_that_would_keep_a_second_primary_is_refused() -> None:
    found = [AKS, replace(EKS, volumes={"theirs": {"primary_datacenter": "eks"}})]
    (problem,) = adoption_checks.find_problems(found, "aks")
    assert "volume theirs makes eks a primary" in problem.text


@pytest.mark.parametrize(
    ("given", "text"),
    [
        ({"server": {"extraConfig": '{"retry_join_wan": ["a"]}'}}, "the setting retry_join_wan"),
        ({"server": {"extraConfig": '{"domain": "corp"}'}}, "the DNS domain is corp"),
        ({"server": {"extraConfig": '{"datacenter": "aks"}'}}, "2 clusters use the datacenter name aks"),
        ({"server": {"extraConfig": "log_json = true"}}, "the release's value server.extraConfig is not"),
        ({"ui": True}, "the release's value ui is not a mapping"),
        ({"team": "a", "server": {"annotations": "team: {{ .Values.team }}"}}, "team is used in a template"),
    ],
)
def test_setting_that_meshkit_cant_keep_is_refused(given: dict[str, Any], text: str) -> None:
    (problem,) = adoption_checks.find_problems([AKS, with_values(**given)(EKS)], "aks")
    assert text in problem.text


def test_plan_lists_leftover_values() -> None:
    found = [with_values(controller={"enabled": True})(AKS), EKS]
    federation = adoption_import.create_federation(found, "mesh", "aks", adoption_import.ChartOptions())
    assert "controller" not in federation.primary.values
    assert "aks: meshkit removes controller from" in "\n".join(adoption_import.list_consequences(found, federation))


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
