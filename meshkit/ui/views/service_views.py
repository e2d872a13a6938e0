"""Create the views of services, and of the intentions that allow or deny connections between them."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Mapping, Sequence

from meshkit.diagnosis.trace.common.consul_catalog import Instance
from meshkit.mesh.consul.config_entries import ANY, Intention, find_matching_intention
from meshkit.mesh.consul.consul_names import PROBE
from meshkit.report.formatting import NOTHING, count
from meshkit.report.html.markup import Content, Markup, badge, facts, section, sign, table, tag
from meshkit.ui.background_jobs import Job
from meshkit.ui.live_overview import Overview
from meshkit.ui.views.view_parts import action, clock, command, heading, progress, view

HIDDEN_SUFFIX = "-sidecar-proxy"
HIDDEN = frozenset({"consul", "mesh-gateway"})
MAX_NAMES = 6
SECTION = "/services"

DEPENDS = "depends on the request"

Rules = Sequence[Intention] | str
"""Intentions, or the reason why they can't be read."""


def find_places(seen: Overview) -> dict[str, list[str]]:
    """Return the datacenters of each service, including datacenters that don't respond now. Sort the probes last."""
    places: dict[str, list[str]] = defaultdict(list)
    for cluster in seen.clusters.values():
        consul = cluster.state.value.consul if cluster.state.value else None
        if not consul:
            continue
        for name in consul.catalogs.get(cluster.name, ()):
            if name not in HIDDEN and not name.endswith(HIDDEN_SUFFIX):
                places[name].append(cluster.name)
    return {name: places[name] for name in sorted(places, key=lambda name: (name.startswith(PROBE), name))}


def services(seen: Overview, intentions: Rules) -> Markup:
    """Return the view of all services."""
    rows = [
        (_link(name), _list_names(found, len(seen.clusters)), _describe_callers(name, intentions))
        for name, found in find_places(seen).items()
    ]
    text = "Intentions allow or deny connections between services. They apply in all datacenters."
    columns = ("service", "runs in", "accepts connections from")
    return view("Services", SECTION, heading("Services", text), table(columns, rows))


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
        gateways = NOTHING if states[place].error else f"{gateway.ready} of {gateway.desired}"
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


def intention(wanted: Intention, intentions: Rules, job: Job | None, now: float, *, allow_changes: bool) -> Markup:
    """Return a view to confirm a new intention. It shows the current intention and the command."""
    names = wanted.source, wanted.destination
    current = intentions if isinstance(intentions, str) else _format(find_matching_intention(intentions, *names))
    button = action("Apply", f"/api/{wanted.action}", primary=True, source=names[0], destination=names[1])
    hint = tag("p", "To change intentions on this page, start it with meshkit ui --allow-changes.", class_="soft")
    result: Content = None
    if job and (not job.ended or job.error):
        result = progress(job, now, "waiting until all datacenters apply the intention")
    elif job and job.result == wanted:
        result = badge("✔", f"applied in all datacenters at {clock(job.ended)}")
    verb = "Allow" if wanted.action == "allow" else "Deny"
    title = f"{verb} connections from {_name(names[0])} to {_name(names[1])}"
    control = button if allow_changes else hint
    return view(
        title,
        SECTION,
        heading(title, "This applies to new connections in all datacenters."),
        tag(
            "div",
            facts({"current intention": current, "new intention": _format(wanted)}),
            command(shlex.join(["meshkit", wanted.action, *names])),
            result,
            control if job is None or job.ended else None,
            class_="card notice",
        ),
        tag("p", tag("a", f"Back to {names[1]}", href=f"/service/{names[1]}")) if names[1] != ANY else None,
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
    change = "deny" if now == "allow" else "allow"
    title = f"{change} {pair[0]} to {pair[1]}"
    link = tag("a", change, href=f"/intention/{change}/{pair[0]}/{pair[1]}", title=title, class_="button")
    names = {rule.source, rule.destination} if rule else set()
    why = tag("small", _format(rule)) if ANY in names and names != {ANY} else None
    return tag("div", text, None if now == "permissions" else link, why, class_="permission")


def _format(rule: Intention | None) -> str:
    if rule is None:
        return "none, so the default policy applies"
    action = DEPENDS if rule.action == "permissions" else rule.action
    return f"{_name(rule.source)} → {_name(rule.destination)}: {action}"


def _name(service: str) -> str:
    return "all services" if service == ANY else service


def _link(name: str) -> Markup:
    return tag("a", name, href=f"/service/{name}")


def _list_names(names: Sequence[str], clusters: int) -> str:
    return ", ".join(sorted(names)) if len(names) <= MAX_NAMES else f"{len(names)} of {clusters} clusters"


def _describe_callers(service: str, intentions: Rules) -> str:
    if isinstance(intentions, str):
        return intentions
    decided: dict[str, str] = {}
    for rule in intentions:  # exact destinations come before wildcards
        if rule.destination in (service, ANY):
            decided.setdefault(rule.source, rule.action)
    suffixes = {"allow": "", "permissions": f" ({DEPENDS})"}
    allowed = [_name(name) + suffixes[action] for name, action in decided.items() if action in suffixes]
    denied = [name for name, action in decided.items() if action == "deny" and name != ANY]
    without = f", except {', '.join(denied)}" if denied and decided.get(ANY) == "allow" else ""
    return f"{', '.join(allowed)}{without}" or "no service"
