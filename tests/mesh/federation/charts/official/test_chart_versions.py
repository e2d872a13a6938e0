"""Test which versions of the official chart meshkit selects and accepts."""

from __future__ import annotations

import pytest

from meshkit.mesh.federation.charts.official import chart_versions, value_checks


@pytest.mark.parametrize(
    ("version", "expected"),
    [
        pytest.param("1.9.11", "1.9.11", id="a known one is itself"),
        pytest.param("1.9.12", "1.9.11", id="a later one of a known minor is like its newest"),
        pytest.param("2.0.17", "2.0.3", id="of every known minor"),
        pytest.param("1.9.4", "", id="one that was never published"),
        pytest.param("2.2.0", "", id="a later minor may have other keys"),
        pytest.param("1.8.16", "", id="an earlier minor"),
        pytest.param("1.9.11-rc1", "", id="a pre-release"),
        pytest.param("1.9.12-rc1", "", id="a later pre-release"),
        pytest.param("latest", "", id="no version"),
    ],
)
def test_find_known_version_accepts_later_patch_versions(version: str, expected: str) -> None:
    assert chart_versions.find_known_version(version) == expected


def test_default_version_is_newest() -> None:
    assert chart_versions.VERSIONS[-1] == chart_versions.DEFAULT


def test_format_versions_groups_by_minor() -> None:
    assert chart_versions.format_versions() == "1.9.0 to 1.9.11, 2.0.0 to 2.0.3 except 2.0.2, 2.1.0"


def test_chart_without_list_of_keys_allows_all_keys() -> None:
    values = {"global": {"globalRegistry": {"enabled": True}}}
    assert [len(list(value_checks.find_unknown_keys(values, version))) for version in ("2.0.3", "2.1.0")] == [1, 0]


@pytest.mark.parametrize(
    ("chart", "kubernetes", "is_listed"),
    [("1.9.11", "v1.35.2-gke.1", True), ("1.9.12", "v1.36.0", False), ("2.1.0", "v1.31.0", False), ("2.1.0", "", True)],
)
def test_unlisted_kubernetes_is_explained(chart: str, kubernetes: str, is_listed: bool) -> None:  # noqa: FBT001 - a column
    assert (chart_versions.explain_unlisted_kubernetes(chart, kubernetes) == "") is is_listed
