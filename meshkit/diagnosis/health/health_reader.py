"""Read everything that checks evaluate, all at the same time. Errors become part of the observation.

That is the state of Consul, the exposures, the results of schedules, the releases and the versions of pods. It also
includes what mesh gateways have refused at their limits. ``observe`` leaves this out, because waits would then connect
to each gateway pod every few seconds.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base.errors import ForbiddenError, MeshkitError
from meshkit.base.events import Note
from meshkit.base.kubernetes import is_ready
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import DatacenterState, FederationState
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.cluster import Cluster, PlainCluster
from meshkit.clusters.concurrent_calls import call_each, call_together
from meshkit.clusters.session import AnySession
from meshkit.clusters.wrappers import shared_reads
from meshkit.deploy import release_records
from meshkit.deploy.release_records import Sighting
from meshkit.diagnosis.health import dns_checks, path_results, version_checks
from meshkit.diagnosis.health.health_observation import Observation, Unreadable
from meshkit.diagnosis.health.path_results import AgentResults
from meshkit.diagnosis.trace.exposed.collect import exposure_survey
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR
from meshkit.mesh.federation import drift, mesh_observation, slow_observations, state_directory
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.upgrade import upgrade_route
from meshkit.probes.control import agent_reader
from meshkit.probes.node_control import collector_reader
from meshkit.probes.nodes import node_report
from meshkit.probes.nodes.node_report import NodeReport


@dataclass(frozen=True)
class Refusals:
    """A text for each kind of refusal in a ready gateway pod, and why the other counters can't be read."""

    texts: tuple[str, ...]
    error: str = ""


def read_all_refusals(context: Context) -> dict[str, Refusals]:
    """Return the results of ``read_refusals`` by datacenter."""
    return context.each(partial(read_refusals, context))


def read_refusals(context: Context, dc: Datacenter) -> Refusals:
    """Return what a datacenter's gateways have refused."""
    texts = []
    try:
        kube = context.kube[dc.name]
        for pod in kube.list("Pod", dc.namespace, selector=GATEWAY_SELECTOR):
            name = pod["metadata"]["name"]
            if is_ready(pod) and not pod["metadata"].get("deletionTimestamp"):
                texts += [f"since its start, {name} has {text}" for text in _read_refusals(kube, dc, name)]
    except MeshkitError as error:
        return Refusals(tuple(texts), error.text)
    except ValueError as error:
        return Refusals(tuple(texts), str(error))
    return Refusals(tuple(texts))


def add_refusals(dc: DatacenterState, refusals: Refusals) -> DatacenterState:
    """Return a datacenter's state with these refusals, unless its whole cluster can't be read."""
    if dc.error:
        return dc
    return replace(dc, gateway=replace(dc.gateway, refusals=refusals.texts, counters_error=refusals.error))


def _read_refusals(kube: Kube, dc: Datacenter, pod: str) -> Iterator[str]:
    (page,) = kube.loopback_get(pod, dc.namespace, envoy_admin.ADMIN_PORT, [envoy_admin.REFUSAL_STATS])
    counters = envoy_admin.parse_counters(page)
    if any(counters.values()):
        (page,) = kube.loopback_get(pod, dc.namespace, envoy_admin.ADMIN_PORT, [envoy_admin.CLUSTERS])
        yield from envoy_admin.describe_refusals(counters, envoy_admin.parse_document(page))


@dataclass(frozen=True)
class Workloads:
    """What a cluster's schedule and releases report. None means that no such probes are scheduled."""

    schedule: AgentResults | Unreadable | None = None
    node_schedule: NodeReport | Unreadable | None = None
    releases: Iterable[Sighting] | None = None
    """The releases, or None if they can't be listed."""


def read_federation(context: Context, *, deep: bool = False) -> Observation:
    """Return the observation of a federation. ``deep`` also opens connections to the exposed applications."""
    with shared_reads.shared(context.clock):
        state, refusals, exposed, workloads, programs, dns = call_together(
            partial(_read_state, context),
            partial(read_all_refusals, context),
            partial(exposure_survey.examine_exposures, context, deep=deep),
            partial(_read_all_workloads, context),
            partial(version_checks.read_programs, context),
            partial(context.each, lambda dc: dns_checks.read_dns(context.kube[dc.name])),
        )
    datacenters = tuple(
        replace(add_refusals(dc, refusals[dc.name]), programs=programs.get(dc.name, ()), dns=dns[dc.name])
        for dc in state.datacenters
    )
    state = replace(state, datacenters=datacenters, is_gitops=context.federation.gitops)
    return replace(combine(state, workloads), exposed=exposed)


def read_and_test(context: Context, *, deep: bool = False) -> Observation:
    """Return the observation of a federation, with the servers' answers to requests without a token."""
    observation: Observation
    observation, answers = call_together(
        partial(read_federation, context, deep=deep), partial(slow_observations.read_anonymous_answers, context)
    )
    return replace(observation, answers=answers)


def read_plain(
    session: AnySession, clusters: Iterable[Cluster], errors: Mapping[str, MeshkitError], selection: str
) -> Observation:
    """Return the observation of clusters without a federation. The session lacks those in ``errors``."""
    found, failed = session.try_each(partial(read_plain_state, session))
    reasons = {name: error.message for name, error in {**errors, **failed}.items()}
    states = tuple(
        found.get(each.name)
        or DatacenterState(each.name, each.context, primary=False, namespace=each.namespace, error=reasons[each.name])
        for each in clusters
    )
    state = FederationState(federation="", seen_at=session.clock.now(), datacenters=states, links=())
    return replace(combine(state, _read_all_workloads(session)), selection=selection)


def combine(state: FederationState, workloads: Mapping[str, Workloads]) -> Observation:
    """Return an observation without exposures, from the workloads by cluster."""
    releases = {name: each.releases for name, each in workloads.items() if each.releases is not None}
    return Observation(
        **vars(state),
        schedules={name: each.schedule for name, each in workloads.items() if each.schedule},
        node_schedules={name: each.node_schedule for name, each in workloads.items() if each.node_schedule},
        releases=release_records.summarize(releases),
    )


def read_datacenter(context: Context, dc: Datacenter, neighbor: Datacenter) -> DatacenterState:
    """Return the state of one datacenter without its drift. Raise MeshkitError if its cluster can't be read."""
    state = add_refusals(mesh_observation.read_datacenter(context, dc, neighbor), read_refusals(context, dc))
    state = replace(state, dns=dns_checks.read_dns(context.kube[dc.name]))
    (placed,) = slow_observations.add_placement(context, [state], slow_observations.read_nodes(context, [dc]))
    return slow_observations.add_volumes(
        upgrade_route.add_hint(context.federation, placed), slow_observations.read_volumes(context, dc)
    )


def read_plain_state(session: AnySession, cluster: Cluster) -> DatacenterState:
    """Return the state of a cluster without a federation."""
    return DatacenterState(
        cluster.name,
        cluster.context,
        primary=False,
        namespace=cluster.namespace,
        version=session.kube[cluster.name].version(),
        platform=cluster.platform,
    )


def read_releases(session: AnySession, cluster: Cluster) -> list[Sighting]:
    """Return a cluster's releases. A user of plain clusters may have rights to only one namespace."""
    kube = session.kube[cluster.name]
    try:
        return release_records.read_sightings(kube)
    except ForbiddenError:
        if not isinstance(cluster, PlainCluster):  # Consul's namespace has no releases
            raise
        return release_records.read_sightings(kube, cluster.namespace)


def has_schedule(session: AnySession, cluster: Cluster) -> bool:
    """Return whether probes are scheduled in a cluster."""
    return agent_reader.read_schedule_map(session, cluster) is not None


def _read_state(context: Context) -> FederationState:
    state: FederationState
    state, nodes, volumes = call_together(
        partial(mesh_observation.observe, context, drift.create_finder(context)),
        partial(slow_observations.read_nodes, context, context.clusters),
        partial(context.each, partial(slow_observations.read_volumes, context)),
    )
    placed = slow_observations.add_placement(
        context, [upgrade_route.add_hint(context.federation, dc) for dc in state.datacenters], nodes
    )
    return replace(
        state,
        datacenters=tuple(slow_observations.add_volumes(dc, volumes[dc.name]) for dc in placed),
        damaged_files=tuple(str(context.state.path / name) for name in context.state.list_damaged_files()),
        ca_key=context.state.find_ca_key_fault(),
        due_rotations=state_directory.find_due(context.state),
    )


def _read_all_workloads(session: AnySession) -> dict[str, Workloads]:
    found = call_each(partial(_read_workloads, session), session.clusters)
    return {cluster.name: each for cluster, each in zip(session.clusters, found, strict=True)}


def _read_workloads(session: AnySession, cluster: Cluster) -> Workloads:
    try:
        found = _read_schedule(session, cluster) if has_schedule(session, cluster) else Workloads()
    except MeshkitError as error:
        return Workloads(Unreadable.from_error(error))
    try:
        return replace(found, releases=read_releases(session, cluster))
    except MeshkitError as error:  # releases cause only warnings, and listing them needs rights in all namespaces
        session.observe(Note(f"the releases were not checked: {error.text}", cluster.name))
    return found


def _read_schedule(session: AnySession, cluster: Cluster) -> Workloads:
    ask = partial(agent_reader.read_page, session, cluster, pod=agent_reader.find_agent_pod(session, cluster))
    results = path_results.read_results(cluster, ask, session.clock.now().timestamp())
    try:
        nodes = collector_reader.read_results(session, cluster)
    except MeshkitError as error:
        return Workloads(results, Unreadable.from_error(error))
    return Workloads(results, node_report.create_report([nodes], nodes.by) if nodes else None)
