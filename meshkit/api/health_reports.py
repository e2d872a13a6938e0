"""Read and evaluate the health of a federation or of plain clusters, for ``status`` and ``check``.

Both commands read an observation, and pass it to the one evaluator in ``diagnosis.health``. ``check`` also sends test
requests. ``status`` adds the unfinished rotations, which are not a problem by themselves. The deep check also traces
all paths, which takes much longer.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from meshkit.api.operation_results import CheckReport
from meshkit.base import denials
from meshkit.base.errors import UsageError
from meshkit.base.model.federation_state import FederationState
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.health import health_reader
from meshkit.diagnosis.health.health_evaluator import evaluate
from meshkit.diagnosis.trace import issues
from meshkit.mesh.federation import state_directory
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context

if TYPE_CHECKING:
    from meshkit.api.plain_clusters import ClusterChoice


def read_status(context: Context) -> FederationState:
    """Return the evaluated state, with the unfinished rotations."""
    observation = health_reader.read_federation(context)
    observation.require_permissions()
    state = evaluate(observation)
    return replace(
        state,
        unfinished_rotations=state_directory.find_unfinished(context.state),
        old_root_until=state_directory.find_sidecar_deadline(context.state, state.seen_at),
    )


def read_plain_status(caller: Caller, choice: ClusterChoice) -> FederationState:
    """Return the evaluated state of clusters without a federation."""
    found = choice.connect_to_agents(caller)
    observation = health_reader.read_plain(found.session, found.clusters, found.errors, choice.options)
    observation.require_permissions()
    if choice.namespace and not observation.schedules:
        _require_namespace(found.session, choice.namespace)
    return evaluate(observation)


def _require_namespace(session: AnySession, namespace: str) -> None:
    """Raise UsageError if no cluster has the namespace. A typing error must not look like a healthy result."""
    found, _ = session.try_each(lambda cluster: session.kube[cluster.name].get(Ref("Namespace", namespace)))
    if found and not any(found.values()):
        hint = "correct --namespace, or remove it to use the namespace meshkit-probes"
        raise UsageError(f"namespace {namespace} does not exist", hint)


def check(context: Context) -> CheckReport:
    """Run all checks."""
    observation = health_reader.read_and_test(context)
    observation.require_permissions()
    state = evaluate(observation)
    found = issues.merge_issues((), (), [issues.Checked(result, frozenset()) for result in state.checks])
    return CheckReport(state.healthy, found, state.checks)


def check_deep(context: Context) -> CheckReport:
    """Run all checks, trace all paths and check every service."""
    from meshkit.diagnosis.health import federation_issues  # noqa: PLC0415 - status must not load the tracers

    found = federation_issues.examine(context, follow_up=True)
    if not found.is_complete:
        # The names of the parts include the codes of skipped checks, which would read like findings.
        denials.require_none(("all that the checks need", reason) for _, reason in found.unavailable)
    return CheckReport(found.healthy, found.issues, deep=found)
