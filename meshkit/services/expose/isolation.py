"""Test whether pods of other namespaces can connect to imported ports, and store the outcomes.

The mesh probe, which runs in Consul's namespace, connects to one proxy pod. As a control, it also connects to that
pod's mesh port, which is open to all. The outcomes are in an annotation of the proxies' NetworkPolicy.
"""

from __future__ import annotations

import ipaddress
import json
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial

from meshkit.base.errors import NotFoundError
from meshkit.base.events import Note
from meshkit.base.kubernetes import get_value, is_ready, kubectl
from meshkit.base.model.exposure import Exposure, Place
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.concurrent_calls import call_each
from meshkit.mesh.federation.context import Context
from meshkit.probes.control import agent_runs
from meshkit.probes.evaluation.connection_layers import NETWORK
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.probe import Probe
from meshkit.probes.sample import Series
from meshkit.services.expose.isolation_outcomes import (
    ALLOWED,
    ANNOTATION,
    ISOLATED,
    NO_POLICY,
    NOT_TESTED,
    OPEN,
    RESTORE_POLICY,
    UNKNOWN,
    describe_opening,
    get_outcome,
    is_public,
    read,
    read_policy,
)
from meshkit.services.expose.pod import proxy_names
from meshkit.services.expose.pod.proxy_names import MESH_PORT, PROXY

CONNECTED = frozenset({"ok", "server_error"})
"""The results of probes whose connection has opened."""

ATTEMPTS = 3
INTERVAL_S = 0.1
TIMEOUT_S = 0.5
SETTLE_S = 1.0
"""The pause before a second test, because network plugins apply a policy to a new pod with a delay."""


def examine(context: Context, exposed: Sequence[Exposure]) -> None:
    """Test the calling namespaces of these exposures, store the outcomes, and report those that are not isolated."""
    context.each(partial(_examine_datacenter, context, exposed))


def examine_new(context: Context, exposed: Sequence[Exposure]) -> None:
    """Like ``examine``, but skip the exposures that have an outcome in all their namespaces."""
    places = sorted({place for each in exposed for place in each.callers})
    stored = dict(zip(places, call_each(partial(read, context), places), strict=True))

    def is_new(exposure: Exposure) -> bool:
        outcomes = {get_outcome(exposure, place, stored[place]) for place in exposure.callers}
        return NOT_TESTED in outcomes

    examine(context, list(filter(is_new, exposed)))


def _examine_datacenter(context: Context, exposed: Sequence[Exposure], dc: Datacenter) -> None:
    imports = [
        (place, each)
        for each in exposed
        for place in each.callers
        if place.datacenter == dc.name and not is_public(each, place) and each.split()
    ]
    if not imports:
        return
    outcomes, reason = _test(context, dc, imports)
    if not reason and {OPEN, UNKNOWN} & {*outcomes.values()}:
        context.clock.sleep(SETTLE_S)
        outcomes, reason = _test(context, dc, imports)
    for place in sorted({place for place, _ in imports}):
        _store(context, place, {each.name: outcome for (at, each), outcome in outcomes.items() if at == place})
    for (place, each), outcome in outcomes.items():
        if outcome == OPEN:
            opening = describe_opening(each, f"namespace {place.namespace}")
            context.observe(Note(f"{opening} too, because {_explain_opening(context, dc, place)}", dc.name))
    if UNKNOWN in outcomes.values():
        reason = reason or "the mesh probe can't connect to the proxies' open port"
        context.observe(Note(f"can't test whether the cluster enforces NetworkPolicies: {reason}", dc.name))


def _explain_opening(context: Context, dc: Datacenter, place: Place) -> str:
    if read_policy(context, place) is None:
        return f"{NO_POLICY}. Restore it: {RESTORE_POLICY}"
    return (
        "the cluster doesn't enforce NetworkPolicies, or another policy allows it. List the policies: "
        f"{kubectl(dc.context, place.namespace)} get networkpolicies"
    )


def _test(
    context: Context, dc: Datacenter, imports: Sequence[tuple[Place, Exposure]]
) -> tuple[dict[tuple[Place, Exposure], str], str]:
    """Return the outcomes in one datacenter, and the reason if its mesh probe can't run."""
    pods = {place: _find_proxy_address(context, place) for place in {place for place, _ in imports}}
    targets = {(place, PROXY): MESH_PORT for place in pods}
    # Only a connection to a TCP port reaches the application, so only such a probe must listen for a greeting.
    ports = {}
    for place, exposure in imports:
        parts = exposure.split()
        if parts and parts[0].ports:
            ports[place, exposure.name] = min(parts[0].ports, key=lambda port: port.protocol == "tcp")
    targets |= {key: port.proxy_port for key, port in ports.items()}
    listening = {key for key, port in ports.items() if port.protocol == "tcp"}
    probes = tuple(
        Probe(
            id=f"{place}/{name}",
            series=Series(
                source=dc.name,
                destination=place.namespace,
                service=name,
                probe="tcp" if (place, name) in listening else NETWORK,
            ),
            target=TcpTarget(pods[place], port),
            interval_s=INTERVAL_S,
            timeout_s=TIMEOUT_S,
        )
        for (place, name), port in targets.items()
        if pods[place]
    )
    if not probes:
        return dict.fromkeys(imports, UNKNOWN), "no proxy is ready"
    length = agent_runs.RunLength(count=ATTEMPTS, may_repeat=False)
    windows, missing = agent_runs.collect_windows(context, agent_runs.ProbePlan({dc.name: probes}), length)
    tried = {(each.series.destination, each.series.service) for each in windows if each.sent}
    connected = {(each.series.destination, each.series.service) for each in windows if CONNECTED & {*each.reasons}}

    def evaluate(place: Place, exposure: Exposure) -> str:
        if (place.namespace, exposure.name) in connected:
            return ALLOWED if _admits_probe(context, dc, exposure) else OPEN
        is_proven = (place.namespace, exposure.name) in tried and (place.namespace, PROXY) in connected
        return ISOLATED if is_proven else UNKNOWN

    return {each: evaluate(*each) for each in imports}, missing.get(dc.name, "")


def _find_proxy_address(context: Context, place: Place) -> str:
    pods = context.kube[place.datacenter].list("Pod", place.namespace, selector=proxy_names.SELECTOR)
    return next(iter(_list_addresses(pod for pod in pods if not pod["metadata"].get("deletionTimestamp"))), "")


def _list_addresses(pods: Iterable[Manifest]) -> list[str]:
    return [address for pod in pods if is_ready(pod) and (address := get_value(pod, "status.podIP"))]


def _admits_probe(context: Context, dc: Datacenter, exposure: Exposure) -> bool:
    """Return whether the exposure allows Consul's namespace, or a range with the address of one of its pods."""
    if dc.namespace in exposure.allowed:
        return True
    addresses = _list_addresses(context.kube[dc.name].list("Pod", dc.namespace)) if exposure.allowed_ranges else ()
    networks = [ipaddress.ip_network(cidr) for cidr in exposure.allowed_ranges]
    return any(ipaddress.ip_address(address) in network for address in addresses for network in networks)


def _store(context: Context, place: Place, outcomes: Mapping[str, str]) -> None:
    before = read(context, place)
    called = {each.name for each in context.federation.all_exposures if place in each.callers}
    after = {name: each for name, each in {**before, **outcomes}.items() if name in called}
    if after != before:
        change = {"metadata": {"annotations": {ANNOTATION: json.dumps(after, sort_keys=True)}}}
        with suppress(NotFoundError):  # check reports a missing outcome
            context.kube[place.datacenter].patch(Ref("NetworkPolicy", PROXY, place.namespace), change)
