"""Test finding the broken layer and the latency that each layer adds."""

from __future__ import annotations

import pytest

from meshkit.probes.evaluation.connection_layers import LAYERS, Link, links
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.sample import Sample, Series


def layer(name: str, *, reasons: dict[str, int] | None = None, rtt_s: float | None = None) -> Summary:
    """Return the summary of a layer from aks to eks."""
    summary = Summary(Series("aks", "eks", "gateway", name), 0.0, 60.0, reasons or {})
    if rtt_s is not None:
        summary.add(Sample("ok", phases={"setup": 3 * rtt_s}, rtt_s=rtt_s, rtt_source="kernel"))
    return summary


@pytest.mark.parametrize(
    ("failing", "broken"),
    [
        pytest.param((), "", id="none"),
        pytest.param(("gateway", "rpc", "mesh"), "gateway", id="the lowest of several"),
        pytest.param(("mesh",), "mesh", id="the highest alone"),
        pytest.param(tuple(LAYERS), "network", id="all"),
    ],
)
def test_broken_is_lowest_failed_layer(failing: tuple[str, ...], broken: str) -> None:
    layers = {
        name: layer(name, reasons={"refused": 5} if name in failing else {"ok": 1, "reset": 4}) for name in LAYERS
    }
    assert Link("aks", "eks", layers).broken == broken


def test_layer_without_samples_is_not_broken() -> None:
    assert (
        Link("aks", "eks", {"network": layer("network"), "mesh": layer("mesh", reasons={"reset": 1})}).broken == "mesh"
    )


def test_mesh_adds_difference_of_medians() -> None:
    link = Link("aks", "eks", {"network": layer("network", rtt_s=0.070), "mesh": layer("mesh", rtt_s=0.072)})
    assert link.network_s == pytest.approx(0.070, rel=0.01)
    assert link.mesh_adds_s == pytest.approx(0.002, rel=0.01)
    assert link.setup_s == pytest.approx(0.216, rel=0.01)


@pytest.mark.parametrize("missing", ["network", "mesh"])
def test_mesh_adds_nothing_without_both_layers(missing: str) -> None:
    layers = {name: layer(name, rtt_s=0.07) for name in ("network", "mesh") if name != missing}
    assert Link("aks", "eks", layers).mesh_adds_s is None


def test_links_exist_for_ordered_pairs_only() -> None:
    there, back = Series("aks", "eks", "gateway", "network"), Series("eks", "aks", "gateway", "network")
    service = Series("aks", "gke", "web", "checkout")
    found = links({s: Summary(s, 0.0, 1.0) for s in (back, service, there)}, {("aks", "eks"): 0.05})
    assert [(link.source, link.destination, link.floor_s) for link in found] == [
        ("aks", "eks", 0.05),
        ("eks", "aks", None),
    ]
