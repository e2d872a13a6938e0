"""Create the view of all Services with the table of access, and the view of one service with a sidecar."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence

from meshkit.diagnosis.trace.common.consul_catalog import Instance
from meshkit.mesh.consul.config_entries import ANY, Intention, find_matching_intention
from meshkit.mesh.consul.consul_names import PROBE
from meshkit.report.formatting import NOTHING, count
from meshkit.report.html.markup import Content, Markup, section, sign, table, tag
from meshkit.services.expose.pod import denials
from meshkit.ui.cluster_readers import AccessTable
from meshkit.ui.live_overview import Overview
from meshkit.ui.views.access_views import (
    DEPENDS,
    SECTION,
    Rules,
    format_intention,
    link_change,
    list_access,
    name_service,
)
from meshkit.ui.views.view_parts import heading, view

HIDDEN_SUFFIX = "-sidecar-proxy"
HIDDEN = frozenset({"consul", "mesh-gateway"})
GENERATED = (denials.IDENTITY_PREFIX, denials.PREFIX)
"""The prefixes of Consul's names for proxies and denials. The table of access has the users' names for them."""
MAX_NAMES = 6


def find_places(seen: Overview) -> dict[str, list[str]]:
    """Return the datacenters of each service, including datacenters that don't respond now. Sort the probes last."""
    places: dict[str, list[str]] = defaultdict(list)
    for cluster in seen.clusters.values():
        consul = cluster.state.value.consul if cluster.state.value else None
        if not consul:
            continue
        for name in consul.catalogs.get(cluster.name, ()):
            if name not in HIDDEN and not name.endswith(HIDDEN_SUFFIX) and not name.startswith(GENERATED):
                places[name].append(cluster.name)
    return {name: places[name] for name in sorted(places, key=lambda name: (name.startswith(PROBE), name))}


def services(seen: Overview, intentions: Rules, access: AccessTable | str, find: str = "") -> Markup:
    """Return the table of access, filtered by ``find``, and the services with sidecars."""
    rows = [
        (_link(name), _list_names(found, len(seen.clusters)), _describe_callers(name, intentions))
        for name, found in find_places(seen).items()
    ]
    text = "Each row names a caller, a Service and the grant or denial that applies in all clusters."
    columns = ("service", "runs in", "accepts connections from")
    sidecars = section("Services with sidecars", table(columns, rows))
    return view("Services", SECTION, heading("Services", text), list_access(access, find), sidecars)


def service(seen: Overview, name: str, intentions: Rules, instances: Mapping[str, Sequence[Instance]] | str) -> Markup:
    """Return the view of one service, with its datacenters and the services with which it may communicate."""
    places = find_places(seen)
    found = {} if isinstance(instances, str) else instances
    states = {dc.name: dc for dc in seen.state.datacenters}
    rows = []
    for place in places[name]:
        gateway = states[place].gateway
        sidecars = found.get(place)
        if sidecars is None:
            mark = "?"
            healthy = NOTHING
        else:
            ready = sum(not each.critical for each in sidecars)
            mark = "✔" if 0 < ready == len(sidecars) else "✘"
            healthy = f"{ready} of {len(sidecars)}"
        upstreams = sorted({up.service for each in sidecars or () for up in each.upstreams})
        where = [sign(mark), " ", tag("a", place, href=f"/cluster/{place}")]
        is_current = seen.clusters[place].state.is_current(seen.now)
        gateways = f"{gateway.ready} of {gateway.desired}" if is_current else NOTHING
        rows.append((where, healthy, gateways, ", ".join(upstreams) or NOTHING))
    columns = ("datacenter", "healthy instances", "gateways ready", "configured upstreams")
    text = f"Runs in {count(len(places[name]), 'datacenter')}. Other datacenters reach it through the mesh gateways."
    return view(
        name,
        SECTION,
        heading(name, text),
        section("Datacenters", table(columns, rows), tag("p", instances) if isinstance(instances, str) else None),
        section("Connections", _connections(name, [each for each in places if each != name], intentions)),
    )


def _connections(name: str, others: Sequence[str], intentions: Rules) -> Markup:
    """Return a table with a row for each other service. Services with an allowed connection come first."""
    if isinstance(intentions, str):
        return tag("p", intentions, class_="card notice")
    rows = []
    for other in others:
        found = [find_matching_intention(intentions, *pair) for pair in ((other, name), (name, other))]
        allowed = [bool(rule and rule.action != "deny") for rule in found]
        cells = [_permission(pair, rule) for pair, rule in zip(((other, name), (name, other)), found, strict=True)]
        if any(allowed) or not other.startswith(PROBE):
            rows.append((not any(allowed), other, (_link(other), *cells)))
    columns = ("service", f"may connect to {name}", f"accepts connections from {name}")
    return table(columns, [row for *_, row in sorted(rows, key=lambda row: row[:2])])


def _permission(pair: tuple[str, str], rule: Intention | None) -> Markup:
    now = rule.action if rule else "deny"
    texts: dict[str, Content] = {"allow": [sign("✔"), " yes"], "deny": "no", "permissions": DEPENDS}
    text = tag("span", texts[now], class_="soft" if now == "deny" else "")
    link = link_change(Intention(*pair, "deny" if now == "allow" else "allow"))
    names = {rule.source, rule.destination} if rule else set()
    why = tag("small", format_intention(rule)) if ANY in names and names != {ANY} else None
    return tag("div", text, None if now == "permissions" else link, why, class_="permission")


def _link(name: str) -> Markup:
    return tag("a", name, href=f"/service/{name}")


def _list_names(names: Sequence[str], clusters: int) -> str:
    return ", ".join(sorted(names)) if len(names) <= MAX_NAMES else f"{len(names)} of {clusters} clusters"


def _describe_callers(service: str, intentions: Rules) -> str:
    if isinstance(intentions, str):
        return intentions
    decided: dict[str, str] = {}
    for rule in intentions:  # exact destinations come before wildcards
        if rule.destination in (service, ANY) and not rule.source.startswith(GENERATED):
            decided.setdefault(rule.source, rule.action)
    suffixes = {"allow": "", "permissions": f" ({DEPENDS})"}
    allowed = [name_service(name) + suffixes[action] for name, action in decided.items() if action in suffixes]
    denied = [name for name, action in decided.items() if action == "deny" and name != ANY]
    without = f", except {', '.join(denied)}" if denied and decided.get(ANY) == "allow" else ""
    return f"{', '.join(allowed)}{without}" or "no service"
