"""Schedule probes in clusters that have no federation, and read their results."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial

from meshkit.api import probe_schedules, probe_verdicts
from meshkit.api.plain_clusters import ClusterChoice
from meshkit.base.config.units import parse_duration_option
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Finished, Note, Started
from meshkit.base.model.changes import Deletion
from meshkit.clusters import deletion_plans
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.lease import Lease
from meshkit.clusters.session import AnySession
from meshkit.deploy.helm_releases import ReleaseSpec
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.cluster_features import read_features
from meshkit.probes.control import agent_config_maps, probe_credentials, schedule_release, scheduled_results, webhooks
from meshkit.probes.control.agent_names import SCHEDULE_RELEASE
from meshkit.probes.node_control import node_schedules
from meshkit.probes.plain import installed_agents, plain_routes, plain_settings
from meshkit.probes.plain.plain_agents import Agent
from meshkit.probes.plain.plain_routes import LoadBalancers
from meshkit.probes.plain.plain_settings import AUTO, INTERNAL, PODS, PUBLIC, AgentSettings
from meshkit.probes.pod import agent_responder
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.probe_spec import ProbeSpec, ScheduleSpec

_COST = f"It opens port {agent_responder.PORT}, and clouds charge for it. For other routes, use --via"
ROUTE_TEXTS = {
    PODS: "probes use the address of the agent's pod. If Kubernetes replaces the pod, run this command again",
    INTERNAL: f"the agent gets an internal load balancer. {_COST}",
    PUBLIC: f"the agent gets a public load balancer. {_COST}",
}


@dataclass(frozen=True)
class SchedulePlan:
    """A checked schedule, with the agents' releases by cluster, and the kind of route to each destination."""

    spec: ScheduleSpec
    selection: str
    releases: Mapping[str, ReleaseSpec]
    via: Mapping[str, str]
    balancers: LoadBalancers
    deletions: Sequence[Deletion] = ()

    @property
    def wanted(self) -> Sequence[ProbeSpec]:
        """The entries of the schedule."""
        return self.spec.entries


def plan_schedule(  # noqa: PLR0913 - the options of the command
    caller: Caller, choice: ClusterChoice, file: str, values: str, given: AgentSettings, *, by: str = ""
) -> SchedulePlan:
    """Check and show the schedule in a probes.yaml (default: all paths). ``values`` is a file for the agents' chart."""
    own = installed_agents.load_values(values) if values else None
    session = choice.connect_to_agents(caller).require_all()
    names = [each.name for each in session.clusters]
    loaded = probe_schedules.load_schedule(file, names, by)
    wanted = [plain_settings.adapt_spec(spec, names) for spec in loaded.entries]
    loaded = replace(loaded, entries=wanted)
    node_schedules.require_permissions(session, wanted)
    releases = session.each(lambda cluster: installed_agents.create_release(session, cluster, wanted, own, given.image))
    if own:
        session.each(lambda cluster: installed_agents.check_values(session, cluster, releases[cluster.name]))
    balancers = LoadBalancers(session, read_features, given.source_ranges)
    destinations = {destination for _, destination in plain_settings.list_pairs(wanted, names)}
    probed = [name for name in names if name in destinations]
    via = dict(zip(probed, call_each(partial(_choose_route, balancers, given.via), probed), strict=True))
    sources = plain_settings.list_sources(wanted, names)
    webhooks.check(session, loaded.webhook, map(session.get_cluster, sources))
    probe_credentials.check_schedule(session, loaded, map(session.get_cluster, sources))
    deletions = schedule_release.list_deletions(
        session, [each for each in session.clusters if each.name not in sources]
    )
    deletion_plans.show(caller.observe, deletions)
    probe_schedules.show_schedule(caller, loaded, names)
    caller.say(f"{', '.join(names)}: a probe agent runs in namespace {session.clusters[0].namespace}")
    for kind in sorted(set(via.values())):
        caller.say(f"{', '.join(name for name in via if via[name] == kind)}: {ROUTE_TEXTS[kind]}")
    return SchedulePlan(loaded, choice.options, releases, via, balancers, deletions=deletions)


def _choose_route(balancers: LoadBalancers, via: str, name: str) -> str:
    """Return the kind of route to a cluster's agent. A new public load balancer needs the user's choice."""
    cluster = balancers.session.get_cluster(name)
    if via == AUTO:
        via = installed_agents.read_route(balancers.session, cluster) or INTERNAL
    if via != PODS:
        balancers.find_provider(cluster, via)
    return via


def install_schedule(caller: Caller, plan: SchedulePlan) -> None:
    """Ask for confirmation, and install the agents and their schedule. After an error, a second call continues."""
    session = plan.balancers.session
    suffix = ", with load balancers" if set(plan.via.values()) - {PODS} else ""
    caller.confirm(f"run these probes in {', '.join(plan.releases)}{suffix}?")
    session.approvals.add(plan.deletions)
    began = time.monotonic()
    caller.observe(Started(schedule_release.TASK))
    with _lock(session):
        agents = session.each(lambda cluster: installed_agents.install(session, cluster, plan.releases[cluster.name]))
        chosen = _open_routes(plan, agents)
        resolved = plain_routes.create_plan(plan.wanted, agents, chosen)
        used = {to: r.via for (_, to), r in chosen.items()}

        def install(cluster: Cluster) -> None:
            values = installed_agents.create_schedule_values(cluster, plan.releases[cluster.name])
            hosts = {to: [(r.host, agent_responder.PORT)] for (here, to), r in chosen.items() if here == cluster.name}
            nodes = node_schedules.create_values(plan.wanted, cluster.name, hosts, plan.releases[cluster.name].values)
            outages = schedule_release.create_outage_values(session, cluster, plan.spec, resolved, plan.selection)
            values = node_schedules.add_tolerations(session, cluster, {**values, **nodes, **outages})
            release = schedule_release.create_release(cluster, plan.wanted, resolved, values)
            schedule_release.install_release(session, cluster, release)
            if nodes:
                node_schedules.wait_for_collector(session, schedule_release.TASK, cluster)
            agent_config_maps.delete_old_archives(session, cluster)

        session.each(install)
        session.each(lambda each: installed_agents.delete_load_balancers(session, each, keep=used.get(each.name, "")))
    caller.observe(Finished(schedule_release.TASK, time.monotonic() - began))
    for line in plain_routes.describe_routes(session, chosen):
        caller.say(line)
    if broken := [f"{here} to {there}" for (here, there), route in chosen.items() if not route.works]:
        advice = (
            ". Without a private network between the clusters, use --via public" if INTERNAL in used.values() else ""
        )
        caller.observe(Note(f"these paths don't work now: {', '.join(broken)}{advice}"))


def _open_routes(plan: SchedulePlan, agents: Mapping[str, Agent]) -> plain_routes.Routes:
    session = plan.balancers.session
    pairs = plain_settings.list_pairs(plan.wanted, list(agents))
    if PODS in plan.via.values():
        return plain_routes.check_pods(session, agents, pairs)
    return plain_routes.open_load_balancers(plan.balancers, agents, pairs, plan.via)


def delete_schedule(caller: Caller, choice: ClusterChoice, *, purge: bool = False, dry_run: bool = False) -> bool:
    """Ask, then remove the agents and load balancers, and with ``purge`` the results. Return False if none exist."""
    found = choice.connect(caller, plain_settings.SCHEDULE_NAMESPACE)
    used = found.session.each(lambda cluster: installed_agents.has_objects(found.session, cluster, with_results=purge))
    session = replace(found.session, clusters=tuple(each for each in found.session.clusters if used[each.name]))
    if session.clusters:
        what = "the schedule, the probe agents and all results" if purge else "the schedule and the probe agents"
        names = ", ".join(each.name for each in session.clusters)
        losses = [deletion_plans.describe_loss(names, "the results of all probes")] if purge else []
        deletions = deletion_plans.collect(session, partial(installed_agents.list_deletions, session))
        if dry_run:
            deletion_plans.show(caller.observe, deletions, losses=losses)
        else:
            ask = partial(caller.confirm, f"delete {what} in {names}?")
            deletion_plans.approve(session, deletions, ask, losses=losses)
            with _lock(session):
                session.each(lambda cluster: installed_agents.remove(session, cluster, purge=purge))
    found.require_all()
    return bool(session.clusters)


def send_test(caller: Caller, choice: ClusterChoice) -> tuple[str, ...]:
    """Send a test message to the schedule's webhook, and return the clusters that have sent one."""
    return webhooks.send_test(choice.connect_to_agents(caller).require_all())


def read_results(caller: Caller, choice: ClusterChoice, since: str | float, expect: Sequence[str] = ()) -> ProbeReport:
    """Return the results that are newer than the duration ``since``, also those of a deleted schedule."""
    since_s = parse_duration_option("--since", since, probe_verdicts.MIN_AGE_S, probe_verdicts.MAX_AGE_S)
    conditions = probe_verdicts.parse_conditions(expect)
    found = choice.connect_to_agents(caller)
    session = found.session
    used, errors = session.try_each(lambda cluster: installed_agents.has_objects(session, cluster, with_results=True))
    errors |= found.errors
    text = f"found no schedule and no results in namespace {session.clusters[0].namespace}"
    if not any(used.values()):
        session.raise_errors(errors, len(found.clusters))
        raise MeshkitError(text, hint=f"create a schedule: meshkit probe schedule {choice.options}")
    missing = {name: text for name in used if not used[name]} | {name: error.text for name, error in errors.items()}
    session = replace(session, clusters=tuple(each for each in session.clusters if each.name not in missing))
    report = scheduled_results.collect_results(session, "", since_s)
    notes = (*report.notes, *installed_agents.describe_stale_addresses(session))
    return probe_verdicts.evaluate(replace(report, missing={**report.missing, **missing}, notes=notes), conditions)


@contextmanager
def _lock(session: AnySession) -> Iterator[None]:
    """Hold a lease in each cluster, because two runs can select clusters that overlap only in part."""
    leases = {each.name: Lease(session, each, SCHEDULE_RELEASE, "the probe schedule") for each in session.clusters}
    try:
        session.each(lambda cluster: leases[cluster.name].require())
        yield
    finally:
        call_each(Lease.release, leases.values())
