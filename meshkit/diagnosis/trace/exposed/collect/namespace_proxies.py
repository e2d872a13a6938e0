"""Read the proxies of exposures, and let their agents open test connections to an application or to an import.

An agent tests only the addresses of its own ports, so that users who may only diagnose can ask it.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from typing import Any
from urllib.parse import urlencode

from meshkit.base.errors import ForbiddenError, MeshkitError, NotFoundError, UnreachableError, UsageError
from meshkit.base.kubernetes import Manifest, get_latest_start, get_name, get_value, kubectl
from meshkit.base.model.exposure import SITES_NAMESPACE, Exposure, Place
from meshkit.base.model.federation_state import LostNode, merge_lost_nodes
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.clusters.concurrent_calls import PER_SERVER, Once, call_all, call_each
from meshkit.clusters.node_states import list_lost_nodes
from meshkit.diagnosis.trace.common import consul_catalog
from meshkit.diagnosis.trace.common.consul_catalog import Instance
from meshkit.diagnosis.trace.common.shared_evidence import DataSource, Pod, parse_pod
from meshkit.diagnosis.trace.exposed.exposed_evidence import CONNECTED, Proxies
from meshkit.mesh.consul.config_entries import INTENTIONS
from meshkit.mesh.federation import node_loss
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_observation import CONSUL_READS
from meshkit.services.exports.pod.watched_objects import get_full_name
from meshkit.services.expose import headless_members, isolation_outcomes, proxy_config, proxy_status
from meshkit.services.expose.access_rules import AccessRules
from meshkit.services.expose.pod import direct_tests
from meshkit.services.expose.pod.proxy_names import AGENT_PORT, IMPORT_LABEL, PROXY, REFUSAL, RELAY_CONTAINER, SELECTOR
from meshkit.services.expose.pod.proxy_view import Json, View
from meshkit.services.expose.pod.status_page import ProxyStatus
from meshkit.services.expose.proxy_namespaces import read_absence
from meshkit.services.sites import junction_status
from meshkit.services.sites.junction_status import NoJunctionError
from meshkit.services.sites.pod.site_contract import JunctionStatus

READ_S = 10.0
RELOAD_S = 1.0
START_S = 15.0
"""The time that a new Envoy or relay gets until it must respond."""
CONCURRENT_PLACES = 16


class _ClusterReads:
    """Reads what all namespaces of a cluster share, only once. The argument of each function is the datacenter."""

    def __init__(self, context: Context, places: Sequence[Place]) -> None:
        self.statuses = Once(partial(proxy_status.collect_statuses, context, places))
        self.lost_nodes = Once(partial(_find_lost_nodes, context))
        self.intentions = Once(lambda name: AccessRules.from_entries(context.consul(name).config_entries(INTENTIONS)))
        self.consul_turns = Once(lambda _: threading.Semaphore(CONSUL_READS))
        self.time = Once(lambda name: context.kube[name].clock())


def read_places(context: Context, places: Iterable[Place]) -> dict[Place, Proxies]:
    """Return the proxies of each namespace. Errors are part of the result."""
    ordered = sorted(set(places))
    found = call_each(partial(_read_place, context, _ClusterReads(context, ordered)), ordered, limit=CONCURRENT_PLACES)
    return {each.place: each for each in found}


def _read_place(context: Context, shared: _ClusterReads, place: Place) -> Proxies:
    dc = context.get_cluster(place.datacenter)
    config = proxy_config.create_config(context.federation, dc, place)
    primary = next((each.name for each in context.clusters if each.primary), "the primary")  # it may have no context
    empty = Proxies(place, dc.context, config, primary=primary)
    calls: dict[str, Callable[[], Any]] = {"proxies": partial(_read_objects, context, shared, empty)}
    calls["statuses"] = partial(shared.statuses, dc.name)
    calls["nodes"] = partial(shared.lost_nodes, dc.name)
    if empty.config["exports"] or context.federation.is_shared(place):
        calls["intentions"] = partial(shared.intentions, dc.name)
        calls["catalog entry"] = partial(_read_instances, context, shared, empty)
    if place.namespace == SITES_NAMESPACE:
        calls["junction"] = partial(read_junction, context, dc.name)
    with_members = [each for each in context.federation.exposures if each.headless]
    if served := [each for each in with_members if place in each.servers]:
        calls["members"] = partial(_read_members, context, served)
    if called := [each for each in with_members if place in each.callers]:
        calls["DNS records"] = partial(_read_records, context, place, called)
    found, errors = call_all(calls, READ_S)
    errors.pop("nodes", None)  # a team may have rights only in its own namespaces
    if found.get("nodes") and errors:  # an election may have outlasted the deadline
        again, errors = call_all({name: calls[name] for name in errors}, READ_S)
        found |= again
    side: Proxies = found.get("proxies", empty)
    pages, failed = _read_statuses(context, side, found.get("statuses", {}))
    started = [pod.name for pod in side.pods if _has_started(side, pod)]
    silent = [pod for pod in started if isinstance(failed.get(pod), proxy_status.SilentEnvoyError)]
    errors |= {f"pod {pod}": error for pod, error in failed.items() if pod in side.ready and pod not in silent}
    return replace(
        side,
        error=errors.get("proxies"),
        pages=pages,
        silent=silent,
        silent_relays=[pod for pod in started if pod in pages and _lacks_relay(pages[pod])],
        lost_nodes=merge_lost_nodes((*found.get("nodes", ()), *(pod.lost_node for pod in side.pods if pod.lost_node))),
        members=found.get("members", {}),
        records=found.get("DNS records", {}),
        instances=found.get("catalog entry"),
        rules=found.get("intentions"),
        junction=found.get("junction"),
        unavailable={DataSource(f"{name} of namespace {place.namespace}", dc.name): errors[name] for name in errors},
    )


def read_junction(
    context: Context, hub: str, tested: Collection[str] = (), keys: Collection[str] = ()
) -> JunctionStatus | NoJunctionError:
    """Return a junction's page. That it has no pod is a finding, and no missing data."""
    try:
        return junction_status.read(context, hub, tested=tested, keys=keys)
    except NoJunctionError as error:
        return error


def _read_instances(context: Context, shared: _ClusterReads, side: Proxies) -> Sequence[Instance]:
    name = side.place.datacenter
    consul = context.consul(name)
    with shared.consul_turns(name):
        return consul_catalog.parse_instances(consul.health(side.config["identity"], name))


def _has_started(side: Proxies, pod: Pod) -> bool:
    """Return whether a pod's Envoy and relay should respond. A silent one makes its pod unready."""
    if pod.ready:
        return True
    containers = get_value(pod.manifest, "status.containerStatuses") or ()
    began = get_latest_start(pod.manifest)
    if not began or not side.now or not all(get_value(each, "state.running") for each in containers):
        return False
    return (side.now - began).total_seconds() > START_S


def _lacks_relay(status: ProxyStatus) -> bool:
    """Return whether the agent has written settings that the relay doesn't confirm."""
    return bool(status["config"]) and RELAY_CONTAINER in status["unapplied"]


def _read_members(context: Context, served: Iterable[Exposure]) -> dict[str, dict[str, str]]:
    found = {each.name: headless_members.read_problems(context, each) for each in served}
    return {name: problems for name, problems in found.items() if problems is not None}


def _read_records(context: Context, place: Place, called: Iterable[Exposure]) -> dict[str, dict[str, str]]:
    dc = context.get_cluster(place.datacenter)
    return {
        each.name: headless_members.read_records(context.kube[dc.name], dc, place.namespace, each) for each in called
    }


def _find_lost_nodes(context: Context, datacenter: str) -> tuple[LostNode, ...]:
    return list_lost_nodes(node_loss.list_mesh_pods(context, context.get_cluster(datacenter)))


def _read_objects(context: Context, shared: _ClusterReads, side: Proxies) -> Proxies:
    kube = context.kube[side.place.datacenter]
    namespace = side.place.namespace
    listed = kube.list("Pod", namespace, selector=SELECTOR)
    pods = [parse_pod(each) for each in listed if not each["metadata"].get("deletionTimestamp")]
    deployment = kube.get(Ref("Deployment", PROXY, namespace))
    config = proxy_config.read_config(context, side.place)
    policy = isolation_outcomes.read_policy(context, side.place)
    policy_fault = isolation_outcomes.find_policy_fault(context, side.place, policy)
    outcomes = isolation_outcomes.parse(policy)
    # Since version 1.33, Kubernetes deletes the other objects of a namespace only after its pods have ended.
    may_be_deleted = not (deployment and pods) and not context.federation.is_shared(side.place)
    return replace(
        side,
        now=shared.time(side.place.datacenter),
        deployment=deployment,
        is_namespace_deleted=may_be_deleted and bool(read_absence(context, side.place)),
        config=config,
        services=_read_services(context, side.place, config),
        isolation=isolation_outcomes.keep_openings(outcomes) if policy_fault else outcomes,
        datacenter=context.get_cluster(side.place.datacenter),
        policy_fault=policy_fault,
        pods=pods,
    )


def _read_services(context: Context, place: Place, config: Json) -> dict[str, Manifest]:
    kube = context.kube[place.datacenter]
    found = {get_name(each): each for each in kube.list("Service", place.namespace)}
    if context.federation.is_shared(place):
        found |= {get_full_name(each): each for each in _list_exportable(kube, config)}
    return found


def _list_exportable(kube: Kube, config: Json) -> Sequence[Manifest]:
    """Return the Services that the user may read. The proxies' own reports need no rights in other namespaces."""
    read = partial(kube.list, "Service", selector=f"!{IMPORT_LABEL}")
    with suppress(ForbiddenError):
        return read()
    namespaces = {each.get("member", each)["service"].rpartition("/")[0] for each in config["exports"]} - {""}
    found, errors = call_all({name: partial(read, name) for name in namespaces}, limit=PER_SERVER)
    for error in errors.values():
        if not isinstance(error, ForbiddenError):
            raise error
    return [each for listed in found.values() for each in listed]


def _read_statuses(
    context: Context, side: Proxies, collected: Mapping[str, ProxyStatus]
) -> tuple[dict[str, ProxyStatus], dict[str, MeshkitError]]:
    """Return the statuses and the errors by pod. ``collected`` has what the mesh probe has just read, by UID."""

    def read(pod: Pod) -> ProxyStatus:
        status = collected.get(get_value(pod.manifest, "metadata.uid"))
        return status if status and not status["unapplied"] else _read_status(context, side.place, pod.name)

    return call_all({pod.name: partial(read, pod) for pod in side.pods}, READ_S)


def _read_status(context: Context, place: Place, pod: str) -> ProxyStatus:
    """Return a proxy's status. Count a file as unapplied only if Envoy or the relay has had time to load it."""
    first = proxy_status.read_status(context, place, pod)
    if not first["unapplied"]:
        return first
    context.clock.sleep(RELOAD_S)
    second = proxy_status.read_status(context, place, pod)
    second["unapplied"] = [name for name in second["unapplied"] if name in first["unapplied"]]
    return second


def read_labels(context: Context, place: Place, workload: str) -> Mapping[str, str]:
    """Return the labels of a workload's pods, or raise UsageError if the workload does not exist."""
    return dict(get_value(read_template(context, place, workload), "metadata.labels") or {})


def read_template(context: Context, place: Place, workload: str) -> Manifest:
    """Return a workload's template for pods, or the pod with that name. Raise UsageError if neither exists."""
    for kind in ("Deployment", "StatefulSet", "daemonsets.v1.apps", "Job", "CronJob", "Pod"):
        if found := context.kube[place.datacenter].get(Ref(kind, workload, place.namespace)):
            return get_value(found, "spec.template") or get_value(found, "spec.jobTemplate.spec.template") or found
    command = kubectl(context.get_cluster(place.datacenter).context, place.namespace)
    raise UsageError(
        f"{place} has no workload or pod {workload}", f"list them: {command} get deployments,statefulsets,pods"
    )


def connect_to_applications(context: Context, side: Proxies, keys: Collection[str]) -> dict[str, dict[str, str]]:
    """Connect to the first ready addresses of exported ports. Return the results by port and address.

    Leave out the ports that the proxy's status lacks, because another cause reports an outdated proxy.
    """
    pod = side.ready[0]
    known = side.pages[pod]["exports"] if pod in side.pages else [each["key"] for each in side.config["exports"]]
    served = [key for key in known if key in keys]
    pages = call_each(partial(read_tests, context, side, pod), served, limit=direct_tests.MAX_PAGES)
    return {key: _describe(page) for key, page in zip(served, pages, strict=True)}


def read_addresses(context: Context, side: Proxies, keys: Collection[str]) -> dict[str, list[str]]:
    """Return the first ready addresses of exported ports as ``HOST:PORT``."""
    exports = [each for each in View(config=side.config).exports if each["key"] in keys]
    services = (each["member"]["service"] if "member" in each else each["service"] for each in exports)
    homes = {service.rpartition("/")[0] or side.place.namespace for service in services}
    if not homes:
        return {}
    namespace = homes.pop() if len(homes) == 1 else ""  # a team may list only its own namespace
    slices = context.kube[side.place.datacenter].list(
        "endpointslices.v1.discovery.k8s.io", namespace, selector="kubernetes.io/service-name"
    )
    view = View(config=side.config, slices=slices)
    return {each["key"]: direct_tests.list_addresses(view, each) for each in exports}


def connect(context: Context, side: Proxies, addresses: Collection[str]) -> dict[str, str]:
    """Connect from a ready proxy to one import: to its name, or to the addresses of its Service and its proxies."""
    key, to = _find_import(side, addresses)
    results = _describe(read_tests(context, side, side.ready[0], key, to=to))
    if missing := sorted(set(addresses) - results.keys()):
        raise create_untested_error(side, missing)
    return {address: results[address] for address in addresses}


def read_tests(context: Context, side: Proxies, pod: str, key: str, **query: str) -> Json:
    """Let a proxy's agent test a port. Return the results by address, or raise MeshkitError."""
    place = side.place
    path = f"{direct_tests.PAGE}?{urlencode({'key': key, **query})}"
    try:
        status, body = context.kube[place.datacenter].pod_get(pod, place.namespace, AGENT_PORT, path)
        if status == HTTPStatus.OK:
            return dict(json.loads(body))
    except (ValueError, TypeError, NotFoundError) as error:
        raise UnreachableError(f"can't read the response of pod {pod}", scope=str(place)) from error
    if status == HTTPStatus.NOT_FOUND:
        hint = "upgrade the proxies: meshkit federate"
        raise UnreachableError(f"pod {pod} is too old for this test", hint=hint, scope=str(place))
    raise MeshkitError(f"pod {pod} refused the test: {body}", scope=str(place))


def create_untested_error(side: Proxies, addresses: Collection[str]) -> MeshkitError:
    """Return the error for addresses that Kubernetes lists, but that the proxy has not read."""
    text = f"can't test {', '.join(addresses)}, because the proxy has other addresses for this port"
    return MeshkitError(text, hint="look for outdated proxies: meshkit check", scope=str(side.place))


def _find_import(side: Proxies, addresses: Collection[str]) -> tuple[str, str]:
    """Return the port's key and the page's name for these addresses, because an agent accepts no address."""
    for port in View(config=side.config).imports:
        if f"{port['hostname']}:{port['port']}" in addresses:
            return port["key"], direct_tests.IMPORT
        if any(f"{pod.address}:{port['listen']}" in addresses for pod in side.pods):
            return port["key"], direct_tests.ENTRANCES
    raise create_untested_error(side, addresses)


def _describe(results: Json) -> dict[str, str]:
    return {
        address: f"{REFUSAL}{each['refusal']}" if "refusal" in each else each["error"] or CONNECTED
        for address, each in results.items()
    }
