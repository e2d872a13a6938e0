"""Test that chart changes that need ``meshkit upgrade`` are refused."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fakes.federation import described
from meshkit.base.model.federation import Federation
from meshkit.mesh.federation.preflight import chart_checks
from meshkit.mesh.federation.preflight.cluster_facts import ClusterFacts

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
