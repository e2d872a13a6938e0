"""Create those Kubernetes objects of proxies that depend on the exposures, such as imports and the NetworkPolicy.

The policy's rules open the ports of imports to their callers, within EKS's limit on the ports in a NetworkPolicy.
Rules have ranges only where that limit needs them, because some network plugins ignore ``endPort``:
https://github.com/cilium/cilium/issues/28684
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_network
from typing import Any

from meshkit.base.files import formats
from meshkit.base.kubernetes import (
    LAST_APPLIED,
    MANAGED,
    NAMESPACE_LABEL,
    Manifest,
    find_difference,
    get_name,
    get_value,
)
from meshkit.base.model.exposure import EVERYONE, PROXY_LABELS, Exposure
from meshkit.clusters.backends.kube_paths import KINDS
from meshkit.services.expose.planning.site_configs import POLICY_ENTRIES, Site
from meshkit.services.expose.pod.proxy_names import AGENT_PORT, CONFIG_KEY, MEMBER_LABEL, MESH_PORT, PROXY

APP_PROTOCOLS = {"http2": "kubernetes.io/h2c"}
DEFAULT_PROTOCOL = ("protocol", "TCP")


def create_object(kind: str, name: str, namespace: str, **body: Any) -> Manifest:
    """Return an object with the labels by which meshkit recognizes it."""
    metadata = {"name": name, "namespace": namespace, "labels": MANAGED | PROXY_LABELS}
    return {"apiVersion": KINDS[kind][0], "kind": kind, "metadata": metadata, **body}


def create_document(name: str, namespace: str, content: Mapping[str, Any]) -> Manifest:
    """Return a ConfigMap with a JSON document."""
    found = create_object("ConfigMap", name, namespace, data={CONFIG_KEY: json.dumps(content, sort_keys=True)})
    found["metadata"]["annotations"] = formats.PROXIES.annotations
    return found


def is_own(found: Manifest) -> bool:
    """Return whether meshkit created an object for exposures. For a Service, also see ``is_own_service``."""
    return PROXY_LABELS.items() <= (found["metadata"].get("labels") or {}).items()


def is_own_service(service: Manifest) -> bool:
    """Return whether meshkit created a Service, and the user has not taken it back.

    The labels don't prove that, because they stay if the user applies another Service with the same name.
    """
    if not is_own(service):
        return False
    if get_name(service) == PROXY:
        return True
    spec = service["spec"]
    has_only_records = spec.get("clusterIP") == "None" and not spec.get("selector")
    leads_to_proxies = has_only_records or spec.get("selector") == PROXY_LABELS
    return leads_to_proxies and spec.get("type") != "ExternalName" and not _has_users_manifest(service)


def _has_users_manifest(service: Manifest) -> bool:
    """Return whether kubectl has applied a whole Service of the user. One without a selector keeps meshkit's."""
    try:
        applied = json.loads((get_value(service, "metadata.annotations") or {})[LAST_APPLIED])
        return bool(applied["spec"]["ports"]) and not is_own(applied)
    except (KeyError, TypeError, ValueError):
        return False


def create_import(exposure: Exposure, namespace: str) -> Manifest:
    """Return the Service that selects the proxies."""
    ports = [
        {
            "name": exposure.get_import_port_name(port),
            "port": port.port,
            "targetPort": port.proxy_port,
            "appProtocol": APP_PROTOCOLS.get(port.protocol, port.protocol),
        }
        for port in exposure.ports
    ]
    found = create_object("Service", exposure.import_name, namespace, spec={"selector": PROXY_LABELS, "ports": ports})
    found["metadata"]["labels"] |= {MEMBER_LABEL: exposure.pod_hostname} if exposure.member else {}
    return found


def create_policy(site: Site, exposures: Sequence[Exposure], reserved: Access | None = None) -> Manifest:
    """Return a policy that selects only the proxies. Their mesh port is open, because it needs a certificate."""
    for_agent = create_rule(site.agent_readers, list_ranges([AGENT_PORT]))
    for_agent["from"][0]["podSelector"] = {"matchLabels": {"app": "mesh-probe"}}
    rules = [
        {"ports": [{"port": MESH_PORT}]},
        {"from": [{"podSelector": {}}]},
        for_agent,
        *create_rules(site, exposures, reserved or {}),
    ]
    spec = {
        "podSelector": {"matchLabels": PROXY_LABELS},
        "policyTypes": ["Ingress", "Egress"],
        "ingress": rules,
        "egress": [{}],
    }
    return create_object("NetworkPolicy", PROXY, site.namespace, spec=spec)


def is_current(wanted: Manifest, found: Manifest | None) -> bool:
    """Return whether an object exists and has all wanted fields. The items of lists lack their kind."""
    kind = {key: wanted[key] for key in ("apiVersion", "kind")}
    if found is None or find_difference(wanted, found | kind):
        return False
    # That comparison ignores added fields and empty selectors, which change what a policy admits.
    return wanted["kind"] != "NetworkPolicy" or bool(_drop_defaults(wanted["spec"]) == _drop_defaults(found["spec"]))


def _drop_defaults(part: Any) -> Any:
    """Return a part of a NetworkPolicy without the fields that the API server adds or omits."""
    if isinstance(part, list):
        return list(map(_drop_defaults, part))
    if not isinstance(part, dict):
        return part
    return {key: _drop_defaults(each) for key, each in part.items() if each != [] and (key, each) != DEFAULT_PROTOCOL}


Access = Mapping[str, Collection[int]]
"""The open ports by caller, which is a namespace, a CIDR or EVERYONE."""


def create_rules(site: Site, exposures: Sequence[Exposure], reserved: Access) -> list[Manifest]:
    """Return the ingress rules. Ranges also include the unused ports that are ``reserved`` for a caller."""
    grants = list(_list_grants(site, exposures))
    used = _collect(grants)
    if not _find_excess(site, {caller: len(ports) for caller, ports in used.items()}):
        return [create_rule(callers, [range(port, port + 1) for port in ports]) for callers, ports in grants]
    by_ranges = defaultdict(list)
    for caller, ranges in _widen(used, reserved).items():
        by_ranges[ranges].append(caller)
    return [create_rule(callers, ranges) for ranges, callers in by_ranges.items()]


def create_rule(callers: Sequence[str], ranges: Iterable[range]) -> Manifest:
    """Return a rule that opens ranges of ports."""
    ports = [{"port": each[0], "endPort": each[-1]} if len(each) > 1 else {"port": each[0]} for each in ranges]
    return {"ports": ports} if EVERYONE in callers else {"from": list(map(_create_peer, callers)), "ports": ports}


def describe_excess(site: Site, exposures: Sequence[Exposure], reserved: Access) -> dict[str, str]:
    """Return a text for each caller that exceeds the limit even with ranges."""
    access = _collect(_list_grants(site, exposures))
    if not _find_excess(site, {caller: len(ports) for caller, ports in access.items()}):
        return {}
    excess = _find_excess(site, {caller: len(ranges) for caller, ranges in _widen(access, reserved).items()})
    return {
        caller: f"the proxies' NetworkPolicy has {count} port ranges for callers from {caller}, "
        f"but EKS keeps only {site.options[POLICY_ENTRIES]} and drops calls to the others"
        for caller, count in excess.items()
    }


def read_access(policy: Manifest | None) -> Access:
    """Return the numbered ports that a stored policy opens."""
    access = defaultdict[str, set[int]](set)
    for rule in get_value(policy, "spec.ingress") or ():
        numbered = [each for each in rule.get("ports") or () if isinstance(each.get("port"), int)]
        ports = [port for each in numbered for port in range(each["port"], each.get("endPort", each["port"]) + 1)]
        for peer in rule.get("from") or [{}]:
            labels = get_value(peer, "namespaceSelector.matchLabels") or {}
            access[labels.get(NAMESPACE_LABEL) or get_value(peer, "ipBlock.cidr") or EVERYONE].update(ports)
    return access


def list_ranges(ports: Iterable[int]) -> list[range]:
    """Return the fewest ranges that have exactly these ports, in ascending order."""
    known = set(ports)
    starts = sorted(port for port in known if port - 1 not in known)
    stops = sorted(port + 1 for port in known if port + 1 not in known)
    return list(map(range, starts, stops))


def _list_grants(site: Site, exposures: Sequence[Exposure]) -> Iterator[tuple[Sequence[str], list[int]]]:
    place = site.place
    for each in (each for each in exposures if place in each.callers):
        ports = [port.proxy_port for part in each.split() for port in part.ports]
        if not ports:
            continue  # a rule without ports would open all ports
        if guests := each.list_guests(place):
            yield guests, ports
        if ranges := each.list_ranges(place):
            yield ranges, ports


def _collect(grants: Iterable[tuple[Sequence[str], list[int]]]) -> Access:
    access = defaultdict[str, set[int]](set)
    for callers, ports in grants:
        for caller in callers:
            access[caller].update(ports)
    return access


def _widen(used: Access, reserved: Access) -> dict[str, tuple[range, ...]]:
    """Return each caller's ranges that have a used port."""
    found = {}
    for caller in sorted(used):
        ports = set(used[caller])
        ranges = list_ranges(ports.union(reserved.get(caller, ())))
        found[caller] = tuple(each for each in ranges if not ports.isdisjoint(each))
    return found


def _find_excess(site: Site, counts: Mapping[str, int]) -> dict[str, int]:
    """Return the total entries of the callers that have too many.

    An address also gets the entries of the CIDRs that contain it. The pods' addresses are unknown, so assume the worst.
    """
    if POLICY_ENTRIES not in site.options:
        return {}
    networks = {ip_network(caller): caller for caller in counts if "/" in caller}
    lengths = {each.prefixlen for each in networks}
    totals = {}
    for network, caller in networks.items():
        wider = (network.supernet(new_prefix=length) for length in lengths if length <= network.prefixlen)
        totals[caller] = sum(counts[networks[each]] for each in wider if each in networks)
    inherited = max(totals.values(), default=0)
    for caller in counts.keys() - totals.keys():
        own = 0 if caller == EVERYONE else counts[caller]
        totals[caller] = own + inherited + int(caller in site.agent_readers)
    common = 1 + counts.get(EVERYONE, 0)  # all callers have the mesh port
    limit = site.options[POLICY_ENTRIES]
    return {caller: total + common for caller, total in sorted(totals.items()) if total + common > limit}


def _create_peer(caller: str) -> Manifest:
    if "/" in caller:
        return {"ipBlock": {"cidr": caller}}
    return {"namespaceSelector": {"matchLabels": {NAMESPACE_LABEL: caller}}}
