"""Test reading and changing the versions in image names."""

from __future__ import annotations

import pytest

from meshkit.mesh.consul import mesh_images
from meshkit.mesh.federation.charts.official import official_values


@pytest.mark.parametrize(
    ("name", "tag", "retagged"),
    [
        ("hashicorp/consul:1.22.7", "1.22.7", "hashicorp/consul:1.22.8"),
        ("registry:5000/consul", "", "registry:5000/consul:1.22.8"),
        ("registry:5000/consul:1.22.7-ubi", "1.22.7-ubi", "registry:5000/consul:1.22.8-ubi"),
        ("consul-enterprise:1.22.7-ent-ubi", "1.22.7-ent-ubi", "consul-enterprise:1.22.8-ent-ubi"),
        ("consul:1.22.0-rc1", "1.22.0-rc1", "consul:1.22.8"),
        ("consul:1.22.0-rc1-ent", "1.22.0-rc1-ent", "consul:1.22.8-ent"),
        ("consul:1.22-ubi", "1.22-ubi", "consul:1.22.8-ubi"),
        ("consul:v1.22.7", "v1.22.7", "consul:v1.22.8"),
        ("consul:latest", "latest", "consul:1.22.8"),
        ("consul", "", "consul:1.22.8"),
    ],
)
def test_get_version_returns_tag(name: str, tag: str, retagged: str) -> None:
    assert mesh_images.get_version(name) == tag
    assert mesh_images.replace_version(name, "1.22.8") == retagged


def test_explicit_variant_replaces_old_one() -> None:
    assert mesh_images.replace_version("consul:1.22.7-ubi", "1.22.8-ent") == "consul:1.22.8-ent"
    assert not mesh_images.has_version("1.22.8-ubi", "1.22.8-ent")
    assert not mesh_images.has_version("1.22.8-rc1", "1.22.8")


def test_follow_chart_keeps_variant() -> None:
    found = official_values.follow_chart({"global": {"imageK8S": "r/k8s:1.9.10-ubi"}}, "1.9.10", "1.9.11")
    assert found == {"global": {"imageK8S": "r/k8s:1.9.11-ubi"}}


def test_get_version_is_empty_for_digest() -> None:
    assert mesh_images.get_version("consul:1.22.7@sha256:0123") == ""


def test_follow_chart_updates_matching_tags() -> None:
    given = {"global": {"imageK8S": "r/k8s:1.9.7", "imageConsulDataplane": "r/dataplane:mine", "image": "r/c:1.22.7"}}
    found = official_values.follow_chart(given, "1.9.7", "1.9.11")["global"]
    assert found == {"imageK8S": "r/k8s:1.9.11", "imageConsulDataplane": "r/dataplane:mine", "image": "r/c:1.22.7"}
    assert official_values.follow_chart({"server": {}}, "1.9.7", "1.9.11") == {"server": {}}
