"""Check API servers, clocks and configuration drift."""

from __future__ import annotations

from collections.abc import Iterator

from meshkit.base.model.clocks import find_skew
from meshkit.base.model.federation_state import FederationState
from meshkit.mesh.checks.check import UNREADABLE_HINT, Check, Violation, create_unreadable


def _find_unreachable(state: FederationState) -> Iterator[Violation]:
    return (Violation(dc.name, dc.error) for dc in state.datacenters if dc.error)


def _find_skew(state: FederationState) -> Iterator[Violation]:
    if skew := find_skew({dc.name: dc.skew_s for dc in state.datacenters if not dc.error}):
        yield Violation(skew.behind, str(skew))


def _find_drift(state: FederationState) -> Iterator[Violation]:
    for dc in state.datacenters:
        if dc.drift_error:
            yield create_unreadable(dc.name, dc.drift_error)
        for difference in dc.drift:
            yield Violation(dc.name, f"{dc.name}: {difference}")


REACHABLE = Check(
    code="api_server_unreachable",
    category="clusters",
    fact="all API servers are reachable",
    hint=UNREADABLE_HINT,
    find_violations=_find_unreachable,
    needs="nothing",
    codes=frozenset({"cluster_unreachable"}),
)
CHECKS = (
    REACHABLE,
    Check(
        code="clocks_differ",
        category="clusters",
        fact="the clocks of all clusters agree within 30 s",
        hint="synchronize the clocks of the nodes with NTP",
        find_violations=_find_skew,
        needs="cluster",
        codes=frozenset({"clock_skew"}),
    ),
    Check(
        code="configuration_drift",
        category="clusters",
        fact="all clusters match the desired state",
        hint="show the differences with meshkit federate --dry-run, then apply the desired state: meshkit federate",
        find_violations=_find_drift,
        needs="cluster",
        on_failure="warn",
    ),
)
