"""Test the checks of the Consul chart, its values and its versions."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any

import pytest

from fakes.federation import FakeFederation, described, official_chart, officially
from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.model.changes import UpgradeTarget
from meshkit.base.model.federation import Federation
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.charts.official import value_checks
from meshkit.mesh.federation.preflight import chart_checks
from meshkit.mesh.federation.preflight.cluster_facts import ClusterFacts
from meshkit.mesh.federation.steps import preflight_step
from meshkit.mesh.federation.upgrade import upgrade_plan


@pytest.fixture
def world() -> FakeFederation:
    """Return two new clusters and a federation with the official chart."""
    made = FakeFederation()
    made.federation = officially(made.federation)
    return made


def change(world: FakeFederation, **changes: Any) -> None:
    """Change the desired state of the secondary."""
    aks, eks = world.federation.datacenters
    world.federation = replace(world.federation, datacenters=(aks, replace(eks, **changes)))


def find_problems(world: FakeFederation) -> list[tuple[str, str]]:
    return [(problem.message, problem.hint) for problem in chart_checks.find_problems(world.context())]


def test_default_values_have_no_problem(world: FakeFederation) -> None:
    assert find_problems(world) == []


@pytest.mark.parametrize(
    ("values", "key", "hint"),
    [
        ({"server": {"storge": "1Gi"}}, "server.storge", "use the similar value server.storage"),
        ({"networkPolicies": {"enabled": True}}, "networkPolicies", "use a value from the chart's values.yaml"),
    ],
    ids=["a typo", "a key of the light chart"],
)
def test_unknown_keys_are_problems(world, tmp_path, values, key, hint):
    chart = official_chart(tmp_path, "2.0.3", "2.0.3")
    world.federation = replace(world.federation, chart_version="2.0.3", chart_path=str(chart))
    change(world, values=values)
    assert find_problems(world) == [(f"datacenters.eks.values.{key}: the official chart 2.0.3 has no such value", hint)]


WRONG: dict[str, tuple[dict[str, Any], str, str]] = {
    "boolean instead of a mapping": (
        {"values": {"server": True}},
        "datacenters.eks.values.server: expected a mapping of Helm values",
        "use the keys from values.yaml of the official chart 2.1.0",
    ),
    "boolean instead of a nested mapping": (
        {"values": {"connectInject": {"apiGateway": True}}},
        "datacenters.eks.values.connectInject.apiGateway: expected a mapping of Helm values",
        "use the keys from values.yaml of the official chart 2.1.0",
    ),
    "number instead of requests": (
        {"values": {"server": {"resources": {"requests": 5}}}},
        "datacenters.eks.values.server.resources.requests: expected a mapping of Helm values",
        "use the keys from values.yaml of the official chart 2.1.0",
    ),
    "extraConfig without JSON": (
        {"values": {"server": {"extraConfig": "log_json = true"}}},
        "datacenters.eks.values.server.extraConfig: expected a JSON object as text",
        "log_json",
    ),
    "extraConfig with a list": (
        {"values": {"server": {"extraConfig": "[]"}}},
        "datacenters.eks.values.server.extraConfig: expected a JSON object as text",
        "log_json",
    ),
    "another domain": (
        {"values": {"global": {"domain": "mesh"}}},
        "datacenters.eks.values.global.domain: meshkit supports only the domain consul",
        "remove this value",
    ),
    "certificate name that is not in a list": (
        {"values": {"global": {"tls": {"serverAdditionalDNSSANs": "consul.example.com"}}}},
        "datacenters.eks.values.global.tls.serverAdditionalDNSSANs: expected a list of DNS names",
        "names for the server certificate",
    ),
    "URL as certificate name": (
        {"values": {"global": {"tls": {"serverAdditionalDNSSANs": ["https://consul.example.com"]}}}},
        "datacenters.eks.values.global.tls.serverAdditionalDNSSANs: expected a list of DNS names",
        "names for the server certificate",
    ),
    "name as IP address of the certificate": (
        {"values": {"global": {"tls": {"serverAdditionalIPSANs": ["consul.example.com"]}}}},
        "datacenters.eks.values.global.tls.serverAdditionalIPSANs: expected a list of IP addresses",
        "addresses for the server certificate",
    ),
    "API server with a local address": (
        {"api_server": ""},
        (
            "eks: the primary's Consul servers can't reach the API server, because the address in the kubeconfig works "
            "only on this machine"
        ),
        "datacenters.eks.k8sAuthMethodHost",
    ),
}


@pytest.mark.parametrize(("changes", "message", "hint"), WRONG.values(), ids=WRONG.keys())
def test_invalid_values_are_problems(world: FakeFederation, changes: dict[str, Any], message: str, hint: str) -> None:
    change(world, **changes)
    ((said, advice),) = find_problems(world)
    assert said == message
    assert hint in advice
    with pytest.raises(MeshkitError, match=re.escape(message)):
        preflight_step.plan(world.context())


def test_valid_certificate_names_have_no_problem(world: FakeFederation) -> None:
    tls = {"serverAdditionalDNSSANs": ["consul.example.com", "*.example.com"], "serverAdditionalIPSANs": ["::1"]}
    change(world, values={"global": {"domain": "consul", "tls": tls}})
    assert find_problems(world) == []


def test_primary_needs_no_api_server_address(world: FakeFederation) -> None:
    aks, eks = world.federation.datacenters
    world.federation = replace(world.federation, datacenters=(replace(aks, api_server=""), eks))
    assert find_problems(world) == []


def test_registry_needs_known_image(world: FakeFederation) -> None:
    later = {"chart_version": "1.9.99", "chart_path": "", "image_registry": "mirror.example"}
    world.federation = replace(world.federation, **later)  # type: ignore[arg-type]
    described = [list(value_checks.check_values(world.federation, dc)) for dc in world.federation.datacenters]
    assert ["Consul image" in problem.message for (problem,) in described] == [True, True]
    change(world, values={"global": {"image": "mirror.example/consul:1.22.9"}})
    assert list(value_checks.check_values(world.federation, world.federation.secondaries[0])) == []
    upgraded = replace(world.federation.primary, consul_version="1.22.9")
    assert list(value_checks.check_values(world.federation, upgraded)) == []


@pytest.mark.parametrize(
    ("text", "values", "hint"),
    [
        pytest.param(
            "If global.federation.enabled is true, global.tls.enabled must be true",
            {"global": {"tls": {"enabled": False}}},
            "correct datacenters.eks.values.global.tls.enabled",
            id="message with a key of the user",
        ),
        pytest.param(
            "x must be true",
            {},
            "correct datacenters.eks.values. For the rules, see the chart's consul/templates",
            id="other message",
        ),
    ],
)
def test_error_contains_message_of_chart(world: FakeFederation, text: str, values: dict[str, Any], hint: str) -> None:
    change(world, values=values)
    world.wan.helms["eks"].refuses = text
    with pytest.raises(MeshkitError) as raised:
        runner.run(world.context())
    assert raised.value.message == f"eks: the chart rejects its values: {text}"
    assert raised.value.hint.startswith(hint)
    assert [cluster.list("Secret") for cluster in world.clusters.values()] == [[], []]


def test_problems_of_values_and_clusters_are_reported_together(world: FakeFederation) -> None:
    change(world, values={"ui": 1, "server": True})
    world.clusters["aks"].faults.unreachable = True
    with pytest.raises(CombinedError) as raised:
        preflight_step.plan(world.context())
    assert len(raised.value.errors) == 3


def test_missing_chart_is_a_problem_of_each_datacenter(world: FakeFederation) -> None:
    world.federation = replace(world.federation, chart_path="")
    messages = [message for message, _ in find_problems(world)]
    assert messages == [
        f"{name}: https://helm.releases.hashicorp.com has no chart consul 2.1.0" for name in ("aks", "eks")
    ]


def test_installed_values_are_not_rendered(world: FakeFederation) -> None:
    # Rendering a chart takes seconds, so meshkit only renders changed values.
    runner.run(world.context())
    for helm in world.wan.helms.values():
        helm.refuses = "would be seen"
    assert find_problems(world) == []
    change(world, values={"server": {"logLevel": "debug"}})
    assert [message for message, _ in find_problems(world)] == ["eks: the chart rejects its values: would be seen"]


def test_light_chart_is_not_checked() -> None:
    light = FakeFederation()
    for helm in light.wan.helms.values():
        helm.refuses = "would be seen"
    assert list(chart_checks.find_problems(light.context())) == []


@pytest.mark.parametrize(
    ("consul", "envoy", "is_refused"),
    [
        ("2.1.1", "v1.36.13", True),
        ("2.1.1", "distroless-v1.37.0", False),
        ("2.1.1", "latest", False),
        ("2.0.4", "v1.36.13", False),
        ("1.22.7", "v1.33.0", False),
    ],
)
def test_own_envoy_must_be_new_enough_for_consul(consul, envoy, is_refused):
    light = FakeFederation()
    light.federation = replace(light.federation, default_consul=consul)
    change(light, probe={"image": f"mirror.example/envoy:{envoy}"})
    hints = [hint for _, hint in find_problems(light)]
    assert [hint.startswith("set datacenters.eks.probe.image ") for hint in hints] == [True] * is_refused


def test_upgrade_refuses_own_envoy_that_the_new_consul_would_refuse():
    light = FakeFederation(values={"global": {"imageEnvoy": "mirror.example/envoy:v1.36.13"}})
    light.federation = replace(light.federation, default_consul="1.22.7")
    runner.run(light.context())
    with pytest.raises(CombinedError) as raised:
        upgrade_plan.create_plan(light.context(), UpgradeTarget("2.1.1"))
    assert raised.value.errors[0].text.startswith("Consul 2.1.1 refuses Envoy 1.36.13")


KNOWN = replace(described(), chart="hashicorp", chart_version="1.9.11")
FROM_A_PATH = replace(KNOWN, chart_path="/srv/consul-1.9.11.tgz")
SEEN = {name: ClusterFacts(name, "v1.34.4", name, 0.0, has_servers=True) for name in ("aks", "eks")}
EMPTY = {name: replace(facts, has_servers=False) for name, facts in SEEN.items()}

AKS, EKS = KNOWN.datacenters
HALF_WAY = replace(KNOWN, datacenters=(replace(AKS, consul_version="2.0.3", chart_version="2.0.3"), EKS))


def find_errors(
    federation: Federation, known: Federation | None, seen: dict[str, ClusterFacts]
) -> list[tuple[str, str]]:
    """Return the message and the hint of each error."""
    return [(problem.message, problem.hint) for problem in chart_checks.find_chart_changes(federation, known, seen)]


@pytest.mark.parametrize(
    ("federation", "known", "seen"),
    [
        pytest.param(replace(KNOWN, chart_version="2.0.3"), None, EMPTY, id="new federation"),
        pytest.param(KNOWN, KNOWN, SEEN, id="same version"),
        pytest.param(FROM_A_PATH, KNOWN, SEEN, id="same version from another source"),
        pytest.param(replace(KNOWN, chart_version="2.0.3"), KNOWN, EMPTY, id="no servers yet"),
        pytest.param(replace(KNOWN, chart_version="2.0.3"), KNOWN, {}, id="unreachable clusters"),
        pytest.param(HALF_WAY, HALF_WAY, SEEN, id="unfinished upgrade"),
        pytest.param(replace(KNOWN, chart_version="2.0.3", gitops=True), KNOWN, SEEN, id="GitOps"),
        pytest.param(KNOWN, replace(KNOWN, chart_version=""), SEEN, id="unknown version"),
        pytest.param(
            replace(described(), chart_version="0.2.0"), replace(described(), chart_version="0.1.0"), SEEN,
            id="light chart",
        ),
    ],
)  # fmt: skip
def test_federate_applies_other_changes(
    federation: Federation, known: Federation | None, seen: dict[str, ClusterFacts]
) -> None:
    assert find_errors(federation, known, seen) == []


@pytest.mark.parametrize(
    ("federation", "known", "names", "way"),
    [
        pytest.param(replace(KNOWN, chart_version="2.0.3"), KNOWN, "aks, eks", "--chart-version 2.0.3", id="later"),
        pytest.param(replace(KNOWN, chart_version="1.9.10"), KNOWN, "aks, eks", "--chart-version 1.9.10", id="older"),
        pytest.param(
            replace(KNOWN, chart_version="1.9.12", chart_path="/srv/n.tgz"), KNOWN, "aks, eks", "--chart /srv/n.tgz",
            id="local chart",
        ),
        pytest.param(
            replace(KNOWN, chart_version="2.0.3"), FROM_A_PATH, "aks, eks", "--chart PATH",
            id="missing local chart",
        ),
        pytest.param(
            replace(KNOWN, chart_version="2.0.3"), HALF_WAY, "eks", "--chart-version 2.0.3",
            id="unfinished upgrade",
        ),
        pytest.param(
            replace(KNOWN, name="shop", chart_version="2.0.3"), replace(KNOWN, name="shop"), "aks, eks",
            "--chart-version 2.0.3 --federation shop", id="named federation",
        ),
    ],
)  # fmt: skip
def test_changed_chart_needs_upgrade(federation: Federation, known: Federation, names: str, way: str) -> None:
    after = federation.chart_version
    assert find_errors(federation, known, SEEN) == [
        (
            f"{names}: meshkit federate can't upgrade the chart from 1.9.11 to {after}",
            f"upgrade one datacenter after the other: meshkit upgrade {way}",
        )
    ]


@pytest.mark.parametrize(
    ("tag", "reason"),
    [
        pytest.param("1.21.5", "can't downgrade Consul from 1.22.7 to 1.21.5", id="older series"),
        pytest.param("1.22.1", "", id="same series"),
        pytest.param("2.0.3", "", id="next series"),
        pytest.param("our-build", "", id="no version"),
    ],
)
def test_unsupported_image_is_refused(tag: str, reason: str) -> None:
    named = replace(described(), datacenters=(AKS, replace(EKS, values={"global": {"image": f"consul:{tag}"}})))
    running = {name: replace(facts, consul_version="1.22.7") for name, facts in SEEN.items()}
    for federation in (named, replace(named, gitops=True)):
        found = [message for message, _ in find_errors(federation, described(), running)]
        assert [message.startswith(f"eks: {reason}") for message in found] == ([True] if reason else [])


@pytest.mark.parametrize("gitops", [False, True], ids=["federate", "GitOps"])
def test_downgrade_is_refused_without_upgrade_command(*, gitops: bool) -> None:
    known = replace(KNOWN, chart_version="2.0.3", gitops=gitops)
    ((message, hint),) = find_errors(replace(known, chart_version="1.9.11"), known, SEEN)
    assert message.startswith(
        "aks, eks: can't change the chart from 2.0.3 to 1.9.11: can't downgrade Consul from 2.0.3"
    )
    assert hint.startswith("keep version 2.0.3")
