"""Test choosing the version for an upgrade."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from fakes.federation import FakeFederation, described, official_chart
from meshkit.base.errors import UsageError
from meshkit.base.model.changes import UpgradeTarget
from meshkit.base.model.federation import Federation
from meshkit.mesh.federation import upgrade_commands
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.upgrade import upgrade_plan

LIGHT = described()
OFFICIAL = replace(LIGHT, chart="hashicorp", chart_version="1.9.7")
FROM_A_PATH = replace(OFFICIAL, chart_path="/srv/consul-1.9.7.tgz")


@pytest.fixture
def resolve(tmp_path: Path) -> Callable[..., UpgradeTarget]:
    """Return a function that resolves the options of an upgrade.

    The repository contains a chart that is newer than all charts in meshkit's list.
    """
    mesh, newer = FakeFederation(), official_chart(tmp_path, "1.9.14", "1.22.9")
    for helm in mesh.wan.helms.values():
        helm.repository["1.9.14"] = newer

    def resolved(federation: Federation, *options: str) -> UpgradeTarget:
        mesh.federation = federation
        return upgrade_plan.resolve_target(mesh.context(), *options)

    return resolved


@pytest.mark.parametrize(
    ("federation", "options", "leads_to"),
    [
        pytest.param(LIGHT, ("1.22.8", "", ""), UpgradeTarget("1.22.8"), id="the light chart takes any image"),
        pytest.param(
            OFFICIAL, ("1.22.7", "", ""), UpgradeTarget("1.22.7", "1.9.11"), id="the newest chart of a Consul"
        ),
        pytest.param(OFFICIAL, ("2.1.1", "", ""), UpgradeTarget("2.1.1", "2.1.0"), id="a newer patch than the chart's"),
        pytest.param(OFFICIAL, ("", "2.0.3", ""), UpgradeTarget("2.0.3", "2.0.3"), id="the Consul of a chart"),
        pytest.param(OFFICIAL, ("1.22.7", "1.9.9", ""), UpgradeTarget("1.22.7", "1.9.9"), id="both, and they agree"),
        pytest.param(
            OFFICIAL, ("", "1.9.14", ""), UpgradeTarget("1.22.9", "1.9.14"), id="the Consul that a newer chart says"
        ),
        pytest.param(OFFICIAL, ("1.22.9", "1.9.14", ""), UpgradeTarget("1.22.9", "1.9.14"), id="a newer patch of both"),
        pytest.param(
            FROM_A_PATH, ("", "1.9.11", "/srv/b.tgz"), UpgradeTarget("1.22.7", "1.9.11", "/srv/b.tgz"), id="an archive"
        ),
    ],
)
def test_resolve_target(
    resolve: Callable[..., UpgradeTarget],
    federation: Federation,
    options: tuple[str, str, str],
    leads_to: UpgradeTarget,
) -> None:
    assert resolve(federation, *options) == leads_to


@pytest.mark.parametrize("said", ["", "latest"], ids=["nothing", "no version"])
def test_unknown_consul_version_of_chart_is_refused(
    resolve: Callable[..., UpgradeTarget], tmp_path: Path, said: str
) -> None:
    path = str(official_chart(tmp_path, "1.9.15", said))
    with pytest.raises(UsageError, match=r"1\.9\.15 does not specify its Consul version") as raised:
        resolve(OFFICIAL, "", "1.9.15", path)
    assert "--consul-version" in raised.value.hint
    assert resolve(OFFICIAL, "1.22.9", "1.9.15", path) == UpgradeTarget("1.22.9", "1.9.15", path)


@pytest.mark.parametrize(
    ("federation", "options", "says"),
    [
        pytest.param(LIGHT, ("", "", ""), "version given", id="nothing named"),
        pytest.param(OFFICIAL, ("", "", ""), "version given", id="nothing named, official"),
        pytest.param(LIGHT, ("latest", "", ""), "invalid Consul version latest", id="a word"),
        pytest.param(LIGHT, ("1.22", "", ""), "invalid Consul version 1.22", id="a series"),
        pytest.param(LIGHT, ("1.22.8", "1.9.11", ""), "need the official chart", id="a chart version, light"),
        pytest.param(
            OFFICIAL,
            ("1.21.5", "", ""),
            "no supported version of the official chart",
            id="a Consul that no chart installs",
        ),
        pytest.param(OFFICIAL, ("", "1.0.0", ""), "not supported", id="an unknown chart"),
        pytest.param(OFFICIAL, ("1.22.0", "1.9.11", ""), "installs Consul 1.22.7, not 1.22.0", id="two that disagree"),
        pytest.param(
            OFFICIAL, ("1.22.8", "1.9.14", ""), "installs Consul 1.22.9, not", id="a newer chart's is another"
        ),
        pytest.param(
            FROM_A_PATH, ("1.22.7", "", ""), "the installed chart came from /srv", id="no archive for the new chart"
        ),
    ],
)
def test_invalid_versions_are_refused(
    resolve: Callable[..., UpgradeTarget], federation: Federation, options: tuple[str, str, str], says: str
) -> None:
    with pytest.raises(UsageError, match=says) as raised:
        resolve(federation, *options)
    assert raised.value.hint


@pytest.mark.parametrize(
    ("federation", "aim", "words"),
    [
        pytest.param(LIGHT, UpgradeTarget("1.22.8"), "--consul-version 1.22.8", id="the light chart has no version"),
        pytest.param(OFFICIAL, UpgradeTarget("1.22.7", "1.9.9"), "--chart-version 1.9.9", id="one of several charts"),
        pytest.param(
            OFFICIAL,
            UpgradeTarget("2.1.1", "2.1.0"),
            "--consul-version 2.1.1 --chart-version 2.1.0",
            id="a newer Consul",
        ),
        pytest.param(
            OFFICIAL, UpgradeTarget("1.22.7", "1.9.9", "/my charts/c.tgz"), "--chart '/my charts/c.tgz'", id="a path"
        ),
        pytest.param(
            replace(LIGHT, name="shop"),
            UpgradeTarget("1.22.8"),
            "--consul-version 1.22.8 --federation shop",
            id="by name",
        ),
    ],
)
def test_command_contains_target(federation: Federation, aim: UpgradeTarget, words: str) -> None:
    assert upgrade_commands.format_command(federation, aim) == f"meshkit upgrade {words}"


def test_gitops_steps_contain_clusters_and_version() -> None:
    aks, eks = OFFICIAL.datacenters
    federation = replace(OFFICIAL, datacenters=(aks, replace(eks, context="my eks")))
    hint = upgrade_commands.format_gitops_steps(federation, UpgradeTarget("2.0.3", "2.0.3"))
    assert hint.startswith("run meshkit federate --gitops aks 'eks=my eks' --chart-version 2.0.3. ")
    assert upgrade_commands.format_gitops_steps(LIGHT, UpgradeTarget("1.22.8")).startswith(
        "set values.global.image in mesh.yaml to Consul's image with the tag 1.22.8, "
    )


def test_command_contains_federation_if_there_are_several() -> None:
    for name in ("mesh", "shop"):
        State(name).save_identity(replace(LIGHT, name=name))
    assert (
        upgrade_commands.format_command(LIGHT, UpgradeTarget("1.22.8"))
        == "meshkit upgrade --consul-version 1.22.8 --federation mesh"
    )


@pytest.mark.parametrize(
    ("federation", "values", "image"),
    [
        pytest.param(LIGHT, {}, "docker.io/hashicorp/consul:1.22.8", id="the light chart's own image"),
        pytest.param(
            replace(LIGHT, image_registry="registry.example:5000/mirror"),
            {},
            "registry.example:5000/mirror/hashicorp/consul:1.22.8",
            id="the registry of the federation",
        ),
        pytest.param(
            LIGHT, {"global": {"image": "registry.example:5000/consul"}}, "registry.example:5000/consul:1.22.8",
            id="an image of the user's without a tag",
        ),
        pytest.param(
            OFFICIAL, {"global": {"image": "registry.example/consul:1.22.7"}}, "registry.example/consul:1.22.8",
            id="an image of the user's, official chart",
        ),
        pytest.param(OFFICIAL, {}, None, id="the official chart brings its own"),
    ],
)  # fmt: skip
def test_apply_target_changes_tag_of_image(federation: Federation, values: dict[str, Any], image: str | None) -> None:
    values = {"server": {"storage": "20Gi"}} | values
    datacenter = replace(federation.primary, values=values)
    found = upgrade_plan.apply_target(federation, datacenter, UpgradeTarget("1.22.8", "1.9.12"))
    assert found.values.get("global", {}).get("image") == image
    assert found.values["server"] == {"storage": "20Gi"}
    assert (found.consul_version, found.chart_version) == ("1.22.8", "1.9.12")


def test_apply_target_changes_all_user_images() -> None:
    images = {"image": "r/consul:1.22.7", "imageK8S": "r/k8s:1.9.7", "imageConsulDataplane": "r/dataplane:1.9.7"}
    datacenter = replace(OFFICIAL.primary, values={"global": images})
    found = upgrade_plan.apply_target(OFFICIAL, datacenter, UpgradeTarget("2.0.3", "2.0.3")).values["global"]
    assert found == {"image": "r/consul:2.0.3", "imageK8S": "r/k8s:2.0.3", "imageConsulDataplane": "r/dataplane:2.0.3"}


def test_image_with_digest_is_refused() -> None:
    datacenter = replace(LIGHT.primary, values={"global": {"image": "consul@sha256:abc"}})
    with pytest.raises(UsageError, match="by its digest"):
        upgrade_plan.apply_target(LIGHT, datacenter, UpgradeTarget("1.22.8"))


def test_complete_upgrade_moves_chart_to_federation() -> None:
    """When all datacenters are upgraded, the chart becomes the federation's default for new datacenters."""
    aim = UpgradeTarget("2.0.3", "2.0.3")
    moved = replace(
        OFFICIAL, datacenters=tuple(upgrade_plan.apply_target(OFFICIAL, dc, aim) for dc in OFFICIAL.datacenters)
    )
    assert moved.with_chart_of(moved.primary).chart_version == "2.0.3"
    found = get_chart(moved).upgrades.complete(moved, aim)
    assert found.chart_version == "2.0.3"
    assert {dc.chart_version for dc in found.datacenters} == {""}
    assert {dc.consul_version for dc in found.datacenters} == {"2.0.3"}
