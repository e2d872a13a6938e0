"""Read and evaluate the health of a federation, or of plain clusters."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from meshkit.api import program_versions
from meshkit.api.plain_clusters import ClusterChoice
from meshkit.api.results import CheckReport
from meshkit.base.errors import UsageError
from meshkit.base.model.federation_state import FederationState
from meshkit.clusters.backends.base.kube import Ref
from meshkit.clusters.concurrent_calls import call_together
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.health import doctor, reader
from meshkit.diagnosis.health.evaluator import evaluate
from meshkit.diagnosis.trace import issues
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.rotation import catalog


def read_status(context: Context) -> FederationState:
    """Return the evaluated state, with the versions of the programs in pods and unfinished rotations."""
    observation, programs = call_together(
        partial(reader.read_federation, context), partial(program_versions.read, context, context.clusters)
    )
    state = evaluate(observation)
    return replace(
        state,
        datacenters=tuple(replace(dc, programs=programs.get(dc.name, ())) for dc in state.datacenters),
        unfinished_rotations=catalog.find_unfinished(context.state),
        is_gitops=context.federation.gitops,
    )


def read_plain_status(caller: Caller, choice: ClusterChoice) -> FederationState:
    """Return the evaluated state of clusters without a federation."""
    found = choice.connect_to_agents(caller)
    observation = reader.read_plain(found.session, found.clusters, found.errors, choice.options)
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
    state = evaluate(reader.read_federation(context))
    found = issues.merge_issues((), (), [issues.Checked(result, frozenset()) for result in state.checks])
    return CheckReport(state.healthy, found, state.checks)


def examine(context: Context) -> CheckReport:
    """Run all checks, trace all paths and check every service."""
    found = doctor.examine(context, follow_up=True)
    return CheckReport(found.healthy, found.issues, deep=found)
