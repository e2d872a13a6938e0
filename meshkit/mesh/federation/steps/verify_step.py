"""Verify that the federation is healthy and that requests between all datacenters pass both mesh gateways.

A request from probe to probe must succeed with an intention and fail without one. Testing both shows that the missing
intention causes the failure, and not a broken path.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from datetime import timedelta
from functools import partial

from meshkit.base.events import Note
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import DatacenterState, FederationState
from meshkit.base.process.threads import Pool
from meshkit.clusters.backends.client_protocols import Consul, Manifest
from meshkit.mesh.checks import health_check, link_checks
from meshkit.mesh.checks.federation_checks import CONVERGENCE
from meshkit.mesh.consul import config_entries
from meshkit.mesh.consul.consul_names import MESH_SELECTOR
from meshkit.mesh.federation import mesh_request, temporary_intentions
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import consul_timers
from meshkit.mesh.federation.mesh_observation import observe
from meshkit.mesh.federation.mesh_request import Pair

TASK = "verify"
ADDRESS_WAIT_S = 180.0
"""Maximum seconds after a server's start that meshkit waits for other datacenters to accept the server's address.

The wait has a limit because some datacenters never accept the new address of a replaced server.
"""

SPREAD_S = 0.25
"""The usual time until Envoy has a new intention. An earlier request would fail, which takes a port forward 1 s."""

HEALTH_TIMEOUT_S = 60.0
"""Seconds to wait for a federation that should already be healthy, as before a rotation or an upgrade."""


def plan(_: Context) -> tuple[Change, ...]:
    """Return the requests between datacenters as one change, because every run sends them."""
    return (Change("verify", "requests between all datacenters, with and without an intention that allows them"),)


def act(context: Context, meanwhile: Callable[[Context], None] = lambda _: None) -> None:
    """Wait until the federation is healthy, then send requests between all pairs of datacenters.

    ``meanwhile`` runs at the same time as these requests.
    """
    _wait_until_healthy(context, ())
    with Pool(1) as pool:
        pool.submit(meanwhile, context)
        try_requests(context, context.consul(context.federation.primary.name), context.federation.pairs)


def verify_pairs(context: Context, pairs: Sequence[Pair], datacenters: Sequence[Datacenter] = ()) -> None:
    """Wait until the datacenters are healthy and requests between the given pairs have the expected results.

    Without ``datacenters``, check all datacenters.
    """
    _wait_until_healthy(context, datacenters)
    try_requests(context, context.consul(context.federation.primary.name), pairs)


def limit_timeout(context: Context) -> Context:
    """Return a context that waits only HEALTH_TIMEOUT_S for the federation to become healthy."""
    return replace(context, timeout_s=min(context.timeout_s, HEALTH_TIMEOUT_S))


def _wait_until_healthy(context: Context, datacenters: Sequence[Datacenter]) -> None:
    hint = "run all health checks: meshkit check"
    pods = dict.fromkeys((dc.name for dc in datacenters or context.federation.datacenters), MESH_SELECTOR)
    # Limit the total wait too, because a server's start time is wrong if its node's clock is ahead.
    address_deadline = context.clock.monotonic() + min(ADDRESS_WAIT_S, context.timeout_s / 2)

    def pending() -> str:
        state = _observe(context, datacenters)
        context.each(
            partial(consul_timers.share_members, context),
            map(context.get_cluster, link_checks.find_missing_members(state)),
        )
        failure = _describe_failure(state, CONVERGENCE)
        if failure or context.clock.monotonic() > address_deadline:
            return failure
        return _describe_failure(_omit_old_servers(state), [link_checks.SERVER_ADDRESSES])

    context.wait(TASK, context.federation.name, pending, hint=hint, pods=pods)


def try_requests(context: Context, consul: Consul, pairs: Sequence[Pair]) -> None:
    """Send requests between each pair of datacenters, with and without an intention.

    If a user-defined intention applies to a pair, check instead that requests match this intention.
    """
    entries = temporary_intentions.read_user_entries(consul)
    ours = temporary_intentions.find_undecided(entries, pairs)
    theirs = [pair for pair in pairs if pair not in ours and not temporary_intentions.has_permissions(entries, pair)]
    for source, target in pairs:
        scope = f"{source.name} to {target.name}"
        if (source, target) in theirs:
            context.observe(Note("a user-defined intention applies; checking that requests match it", scope))
        elif (source, target) not in ours:
            context.observe(Note("a user-defined intention with HTTP permissions applies; sending no requests", scope))
    with temporary_intentions.allow_temporarily(context, ours, temporary_intentions.create_federate_owner(context)):
        context.clock.sleep(SPREAD_S if ours else 0)
        _expect(context, ours, partial(mesh_request.find_difference, context, passes=True))
    _expect(context, ours, partial(_find_unexpected_success, context, consul))
    _expect(context, theirs, lambda pair: mesh_request.find_difference(context, pair, passes=_allowed(entries, pair)))


def find_failed_check(context: Context, datacenters: Sequence[Datacenter] = ()) -> str:
    """Return why the given datacenters (default: all) are unhealthy now, or an empty string."""
    return _describe_failure(_observe(context, datacenters), CONVERGENCE)


def _observe(context: Context, datacenters: Sequence[Datacenter]) -> FederationState:
    return observe(context.limit_to(*datacenters or context.clusters))


def _omit_old_servers(state: FederationState) -> FederationState:
    """Return the state without a datacenter's servers if all of them have run for ADDRESS_WAIT_S or longer."""

    def has_new_server(dc: DatacenterState) -> bool:
        since = state.seen_at + timedelta(seconds=dc.skew_s - ADDRESS_WAIT_S)
        return any(server.started_at is None or server.started_at > since for server in dc.servers)

    datacenters = tuple(dc if has_new_server(dc) else replace(dc, servers=()) for dc in state.datacenters)
    return replace(state, datacenters=datacenters)


def _describe_failure(state: FederationState, checks: Sequence[health_check.Check[FederationState]]) -> str:
    for result in health_check.run(state, checks):
        if result.verdict != "pass":
            return f'check "{result.check}" does not pass yet: {result.detail}'
    return ""


def _find_unexpected_success(context: Context, consul: Consul, pair: Pair) -> str:
    """Send a request, and return a reason to wait if it succeeds although no other run allows it."""
    difference = mesh_request.find_difference(context, pair, passes=False)
    # Read the intentions after each request, because probe runs need no lease and can start at any time.
    if difference and temporary_intentions.find_shared(consul.config_entries(config_entries.INTENTIONS), [pair]):
        text = "another run currently allows these requests; not checking that they fail without an intention"
        context.observe(Note(text, f"{pair[0].name} to {pair[1].name}"))
        return ""
    return difference


def _expect(context: Context, pairs: Iterable[Pair], find_difference: Callable[[Pair], str]) -> None:
    """Wait until each pair's request has the expected result, for which ``find_difference`` returns nothing."""
    by_source: dict[Datacenter, list[Pair]] = {}
    for pair in pairs:
        by_source.setdefault(pair[0], []).append(pair)

    def try_all(source: Datacenter) -> None:
        for pair in by_source[source]:
            context.wait(
                TASK,
                f"{source.name} to {pair[1].name}",
                partial(find_difference, pair),
                hint="find the cause: meshkit check --deep",
                pods={source.name: MESH_SELECTOR, pair[1].name: MESH_SELECTOR},
            )

    context.each(try_all, by_source)


def _allowed(entries: Sequence[Manifest], pair: Pair) -> bool:
    decisive = temporary_intentions.find_deciding_intention(entries, pair)
    return decisive is not None and decisive.action == "allow"
