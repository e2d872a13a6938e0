"""Test the platform definitions in platforms.yaml."""

from __future__ import annotations

import re

import pytest

from meshkit.base.platforms.catalog import LoadBalancer, Platform, Plugin, get_catalog, get_title

KNOWN = get_catalog()
ANNOTATION = re.compile(r"([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9][-A-Za-z0-9_.]*")


@pytest.mark.parametrize("platform", KNOWN.platforms.values(), ids=lambda p: p.key)
def test_platforms_are_complete(platform: Platform) -> None:
    seen = platform.markers
    assert any((seen.groups, seen.version, seen.labels, seen.providers, seen.server, seen.contexts, seen.plugins))
    assert platform.title
    assert platform.storage
    assert platform.node
    assert ANNOTATION.fullmatch(platform.region)
    assert ANNOTATION.fullmatch(platform.zone)
    assert set(platform.balancers) <= set(KNOWN.load_balancers)
    assert all("name" in form.groupindex for form in seen.contexts)
    assert set(seen.plugins) <= set(KNOWN.plugins)


@pytest.mark.parametrize("platform", KNOWN.platforms.values(), ids=lambda p: p.key)
def test_only_last_load_balancer_has_no_feature(platform: Platform) -> None:
    # A load balancer without a feature fits every cluster, so meshkit would never use the ones after it.
    features = [KNOWN.load_balancers[key].feature for key in platform.balancers]
    assert all(features[:-1])


@pytest.mark.parametrize("balancer", KNOWN.load_balancers.values(), ids=lambda b: b.key)
def test_load_balancers_are_valid_and_used(balancer: LoadBalancer) -> None:
    for each in (balancer.annotations, balancer.public, balancer.internal or {}):
        assert all(ANNOTATION.fullmatch(key) and isinstance(value, str) for key, value in each.items())
    assert balancer.address_type in ("address", "hostname")
    assert balancer.internal != balancer.public
    assert not set(balancer.annotations) & {*balancer.public, *(balancer.internal or ())}
    assert any(balancer.key in platform.balancers for platform in KNOWN.platforms.values())


@pytest.mark.parametrize("plugin", KNOWN.plugins.values(), ids=KNOWN.plugins)
def test_plugins_have_hints(plugin: Plugin) -> None:
    assert plugin.install
    assert plugin.login


def test_removed_auth_providers_have_replacement() -> None:
    assert {"gcp", "azure"} == set(KNOWN.providers)
    assert all("get-credentials" in successor for successor in KNOWN.providers.values())


def test_title_of_unknown_platform_is_kubernetes() -> None:
    assert get_title("eks") == "EKS"
    assert get_title("") == "Kubernetes"


def test_dns_settings_are_complete() -> None:
    """For each DNS server, there are either settings in Kubernetes or commands for users.

    Only the last entry fits every cluster.
    """
    for setting in KNOWN.dns:
        assert bool(setting.object) == bool(setting.field) == bool(setting.format)
        assert bool(setting.enable) == bool(setting.disable)
        assert setting.object or setting.enable
    assert [setting.key for setting in KNOWN.dns if not (setting.config or setting.feature)] == [KNOWN.dns[-1].key]


def test_features_are_defined() -> None:
    assert {each.feature for each in (*KNOWN.dns, *KNOWN.load_balancers.values())} <= {"", *KNOWN.features}
    assert all(sum(map(bool, (f.crd, f.deployment, f.node_prefix))) <= 1 for f in KNOWN.features.values())


@pytest.mark.parametrize("balancer", [b for b in KNOWN.load_balancers.values() if b.internal], ids=lambda b: b.key)
def test_internal_annotations_are_recognized(balancer: LoadBalancer) -> None:
    known = {key: value for key, value in (balancer.internal or {}).items() if key in KNOWN.internal_annotations}
    assert known
    assert all(re.fullmatch(KNOWN.internal_annotations[key], value) for key, value in known.items())
