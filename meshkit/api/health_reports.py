"""Read and evaluate the health of a federation or of plain clusters, for ``status`` and ``check``.

Both commands read an observation, and pass it to the one evaluator in ``diagnosis.health``. ``check`` also sends test
requests. ``status`` adds what is not a problem by itself: unfinished rotations, and the version of meshkit that has
installed each agent and each namespace's proxies. It reads these versions at the same time as the observation.
The deep check also traces all paths, which takes much longer.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Literal

import meshkit
from meshkit.api.operation_results import CheckReport
from meshkit.base import denials
from meshkit.base.errors import UsageError
from meshkit.base.kubernetes import get_value
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import FederationState, ProgramState
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.concurrent_calls import MAX_CALLS, Call, call_all, call_together
from meshkit.clusters.session import AnySession
from meshkit.clusters.wrappers import shared_reads
from meshkit.diagnosis.health import health_reader
from meshkit.diagnosis.health.health_evaluator import evaluate
from meshkit.diagnosis.trace import issues
from meshkit.mesh.consul import versions
from meshkit.mesh.federation import state_directory
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context
from meshkit.probes.control.agent_names import PROBE_RELEASE
from meshkit.services.expose import proxy_config
from meshkit.services.expose.pod import proxy_names
from meshkit.services.expose.pod.proxy_names import PROXY

if TYPE_CHECKING:
    from meshkit.api.plain_clusters import ClusterChoice

CALLS_PER_CLUSTER = 2
FIRST_VERSION = "0.1.0"
"""The version of proxies without an annotation."""


def read_status(context: Context) -> FederationState:
    """Return the evaluated state, with the versions of the programs in pods and unfinished rotations."""
    with shared_reads.shared(context.clock):
        observation, programs = call_together(
            partial(health_reader.read_federation, context), partial(read_program_versions, context, context.clusters)
        )
    observation.require_permissions()
    state = evaluate(observation)
    return replace(
        state,
        datacenters=tuple(replace(dc, programs=programs.get(dc.name, ())) for dc in state.datacenters),
        unfinished_rotations=state_directory.find_unfinished(context.state),
        old_root_until=state_directory.find_sidecar_deadline(context.state, state.seen_at),
        is_gitops=context.federation.gitops,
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


def read_program_versions(context: Context, datacenters: Iterable[Datacenter]) -> dict[str, tuple[ProgramState, ...]]:
    """Return the programs by datacenter. Omit Deployments that are missing, or that the user can't read."""
    calls: dict[tuple[str, str, str], Call] = {}
    programs: dict[str, tuple[ProgramState, ...]] = {}
    for dc in datacenters:
        programs[dc.name] = ()
        calls[dc.name, PROBE_RELEASE, dc.namespace] = partial(_read_agent, context, dc)
        for place in proxy_config.find_places(context.federation.all_exposures, dc.name):
            calls[dc.name, PROXY, place.namespace] = partial(_read_proxies, context, dc, place.namespace)
    # Each simultaneous request needs its own TLS handshake, and the other reads of the status take longer anyway.
    results, _ = call_all(calls, limit=min(MAX_CALLS, CALLS_PER_CLUSTER * len(programs)))
    for (datacenter, _, _), program in results.items():
        if program:
            programs[datacenter] += (program,)
    return programs


def _read_agent(context: Context, dc: Datacenter) -> ProgramState | None:
    """Return the agent's state. It has the version of its chart."""
    found = context.kube[dc.name].get(Ref("Deployment", PROBE_RELEASE, dc.namespace))
    if found is None:
        return None
    version = (get_value(found, "metadata.labels.chart") or "").removeprefix(f"{PROBE_RELEASE}-")
    return _create_state("agent", namespace=dc.namespace, version=version)


def _read_proxies(context: Context, dc: Datacenter, namespace: str) -> ProgramState | None:
    found = context.kube[dc.name].get(Ref("Deployment", PROXY, namespace))
    if found is None:
        return None
    version = (get_value(found, "metadata.annotations") or {}).get(proxy_names.VERSION, FIRST_VERSION)
    return _create_state("proxies", namespace=namespace, version=version)


def _create_state(kind: Literal["agent", "proxies"], *, namespace: str, version: str) -> ProgramState:
    own = versions.parse_release(meshkit.__version__)
    found = versions.parse_release(version) or own
    return ProgramState(kind, namespace=namespace, version=version, is_older=found < own, is_newer=found > own)
