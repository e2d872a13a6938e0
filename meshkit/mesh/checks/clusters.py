"""Check API servers, clocks and configuration drift."""

from __future__ import annotations

from meshkit.base import denials
from meshkit.base.model.federation_state import FederationState, find_skew
from meshkit.base.model.problems import Problem, Problems
from meshkit.mesh.checks.check import UNREADABLE_HINT, Check, create_unreadable


def _find_unreachable(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if denials.is_denial(dc.error):
            yield Problem(
                dc.error, dc.name, fix=denials.choose_hint(dc.error), code="permission_denied", is_unreadable=True
            )
        elif dc.error:
            yield Problem(dc.error, dc.name)


def _find_skew(state: FederationState) -> Problems:
    if skew := find_skew({dc.name: dc.skew_s for dc in state.datacenters if not dc.error}):
        yield Problem(str(skew), skew.behind)


def _find_drift(state: FederationState) -> Problems:
    if any(denials.is_denial(dc.drift_error) for dc in state.datacenters):
        text = "the clusters were not compared with the desired state, which needs permissions such as reading Secrets"
        yield Problem(text, fix="let an administrator compare them: meshkit federate --dry-run")
    for dc in state.datacenters:
        if dc.drift_error and not denials.is_denial(dc.drift_error):
            yield create_unreadable(dc.name, dc.drift_error)
        for difference in dc.drift:
            yield Problem(f"{dc.name}: {difference}", dc.name)


REACHABLE = Check(
    code="api_server_unreachable",
    category="clusters",
    fact="all API servers are reachable",
    fix=UNREADABLE_HINT,
    detect=_find_unreachable,
    needs="nothing",
    codes=frozenset({"cluster_unreachable"}),
)
CHECKS = (
    REACHABLE,
    Check(
        code="clocks_differ",
        category="clusters",
        fact="the clocks of all clusters agree within 30 s",
        fix="synchronize the clocks of the nodes with NTP",
        detect=_find_skew,
        needs="cluster",
        codes=frozenset({"clock_skew"}),
    ),
    Check(
        code="configuration_drift",
        category="clusters",
        fact="all clusters match the desired state",
        fix="show the differences with meshkit federate --dry-run, then apply the desired state: meshkit federate",
        detect=_find_drift,
        needs="cluster",
        severity="warning",
    ),
)
