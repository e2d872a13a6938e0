"""Find the rule of an Ingress or an HTTPRoute that handles a request."""

from __future__ import annotations

import difflib
from collections.abc import Iterator
from dataclasses import replace
from urllib.parse import parse_qsl

from meshkit.base.kubernetes import Manifest, get_name, get_value
from meshkit.base.protocols.header_fields import Fields, find_value
from meshkit.base.protocols.urls import HEALTH_CHECK, SCHEMES
from meshkit.diagnosis.trace.plain.collect.cluster_objects import Objects
from meshkit.diagnosis.trace.plain.collect.service_backends import Matches, get_public_addresses, read_backend
from meshkit.diagnosis.trace.plain.plain_arguments import DEFAULT_PORTS, Target
from meshkit.diagnosis.trace.plain.plain_path import Route

GATEWAYS, HTTP_ROUTES = (f"{kind}.v1.gateway.networking.k8s.io" for kind in ("gateways", "httproutes"))
CLASSES = "ingressclasses.v1.networking.k8s.io"
PATTERN_CHARACTERS = frozenset("*([$^|")
Choice = tuple[tuple[int, ...], Manifest, Manifest]
"""How closely a rule matches the host, the path, the headers and the query, its object, and the rule."""


def find_route(objects: Objects, target: Target, matches: Matches, headers: Fields = ()) -> Route | None:
    """Return the route for a request to the address of a Gateway or an Ingress."""
    path = HEALTH_CHECK if target.scheme.startswith("grpc") and target.path == "/" else target.path.partition("?")[0]
    query = dict(parse_qsl(target.path.partition("?")[2]))
    target = replace(target, host=target.host.rstrip("."), path=path)
    for gateway in objects.list_custom(GATEWAYS) or ():
        ports = [e.get("port") for e in gateway["spec"].get("listeners", ()) if e.get("protocol") in ("HTTP", "HTTPS")]
        if target.port in ports and matches(get_public_addresses(gateway)):
            return _follow_gateway(objects, gateway, target, headers, query)
    ingresses = objects.search("Ingress")
    named = [each for each in ingresses if any(_rank_host(r.get("host"), target) > 0 for r in _get_rules(each))]
    possible = ingresses if target.port in DEFAULT_PORTS.values() else named
    served = [each for each in possible if matches(get_public_addresses(each))]
    # Not all controllers publish their address.
    served += [each for each in named if not get_public_addresses(each)]
    return _follow_ingresses(objects, served, target) if served else None


def _get_rules(manifest: Manifest) -> list[Manifest]:
    return manifest["spec"].get("rules") or []


def _rank_host(pattern: str | None, target: Target) -> int:
    """Return a higher number for a more specific match, or -1."""
    if not pattern:
        return 0
    if pattern == target.host:
        return 2
    if pattern.startswith("*") and target.host.endswith(pattern[1:]):
        return 1
    return -1


def _rank_path(kind: str, pattern: str, target: Target) -> int:
    if kind == "Exact":
        return 2 * len(pattern) + 1 if pattern == target.path else -1
    prefix = pattern if kind == "ImplementationSpecific" else pattern.rstrip("/") + "/"
    return 2 * len(pattern) if f"{target.path}/".startswith(prefix) else -1


def _choose(choices: list[Choice]) -> Choice | None:
    return max((each for each in choices if min(each[0]) >= 0), key=lambda each: each[0], default=None)


def _follow_ingresses(objects: Objects, ingresses: list[Manifest], target: Target) -> Route:
    choices = [choice for each in ingresses for choice in _list_paths(each, target)]
    for (host_rank, _), ingress, path in choices:
        if host_rank >= 0 and PATTERN_CHARACTERS & set(path.get("path", "")):
            return Route(objects.context, "Ingress", ingress, "has path patterns, which only its controller evaluates")
    if not (choice := _choose(choices)):
        text = f"has no rule for {target.host}{target.path}"
        return Route(
            context=objects.context,
            kind="Ingress",
            manifest=ingresses[0],
            text=text,
            problem="" if objects.is_partial else "unmatched",
        )
    _, ingress, path = choice
    route = Route(
        objects.context, "Ingress", ingress, "handles the request", controller=_find_controller(objects, ingress)
    )
    route = replace(route, prefix=path.get("path", "").rstrip("/"))
    if target.scheme and SCHEMES[target.scheme].has_tls:
        route = replace(route, missing_certificate=_find_missing_certificate(objects, ingresses, target))
    name = ingress["spec"].get("ingressClassName")
    if name and not get_public_addresses(ingress) and objects.get(CLASSES, name) == {}:
        return replace(route, problem="rejected", text=f"has no address, and IngressClass {name} does not exist")
    service = path["backend"].get("service")
    if not service or service["port"].get("name") == "use-annotation":  # an action of AWS's controller
        return route
    port = service["port"].get("number") or service["port"].get("name")
    route = _follow_reference(objects, route, {"name": service["name"], "port": port})
    return replace(route, correction=_correct(objects, ingress, service)) if route.problem else route


def _find_missing_certificate(objects: Objects, ingresses: list[Manifest], target: Target) -> str:
    """Return why no Ingress names an existing Secret for the host. Read only the names of Secrets."""
    for ingress in ingresses:
        namespace = ingress["metadata"]["namespace"]
        for entry in ingress["spec"].get("tls") or ():
            if any(_rank_host(each, target) >= 0 for each in entry.get("hosts") or [""]):
                name = entry.get("secretName")
                if name and objects.has_secret(name, namespace) is False:
                    return f"names the Secret {name}, which doesn't exist in namespace {namespace}"
                return ""
    return f"has no entry for {target.host} in spec.tls"


def _find_controller(objects: Objects, ingress: Manifest) -> str:
    """Return the controller of an Ingress's class, or else the name of the class."""
    annotations = ingress["metadata"].get("annotations") or {}
    name = ingress["spec"].get("ingressClassName") or annotations.get("kubernetes.io/ingress.class", "")
    classes = objects.list(CLASSES) or ()
    found = [each for each in classes if get_name(each) == name or (not name and len(classes) == 1)]
    return str(found[0]["spec"]["controller"] if found else name)


def _correct(objects: Objects, ingress: Manifest, reference: Manifest) -> list[Manifest]:
    """Return a JSON patch for a dangling reference, if one Service has a similar name and one of its ports fits."""
    services = {get_name(each): each for each in objects.list("Service", ingress["metadata"]["namespace"]) or ()}
    near = difflib.get_close_matches(reference["name"], services, 2, 0.8)
    if reference["name"] not in near and len(near) != 1:
        return []
    ports = services[near[0]]["spec"].get("ports") or []
    wanted = reference["port"].get("number") or reference["port"].get("name")
    fitting = [each for each in ports if wanted in (each["port"], each.get("name"), each["targetPort"])] or ports
    if len(fitting) != 1:
        return []
    value = {"name": near[0], "port": {"number": fitting[0]["port"]}}
    return [
        {"op": "replace", "path": f"/spec/rules/{number}/http/paths/{place}/backend/service", "value": value}
        for number, rule in enumerate(_get_rules(ingress))
        for place, path in enumerate(get_value(rule, "http.paths") or ())
        if path["backend"].get("service") == reference
    ]


def _list_paths(ingress: Manifest, target: Target) -> Iterator[Choice]:
    for rule in _get_rules(ingress):
        for path in get_value(rule, "http.paths") or ():
            rank = _rank_host(rule.get("host"), target), _rank_path(path["pathType"], path.get("path", "/"), target)
            yield rank, ingress, path
    if default := ingress["spec"].get("defaultBackend"):
        yield (0, 0), ingress, {"backend": default}


def _follow_gateway(
    objects: Objects, gateway: Manifest, target: Target, headers: Fields, query: dict[str, str]
) -> Route:
    own = Route(objects.context, "Gateway", gateway, "has the address")
    if rejection := _find_rejection(gateway["status"]):
        return replace(own, problem="rejected", text=rejection)
    routes = objects.list_custom(HTTP_ROUTES)
    attached = [r for r in routes or () if any(_is_parent(gateway, r, ref) for ref in r["spec"].get("parentRefs", ()))]
    choices = [choice for each in attached for choice in _list_matches(each, target, headers, query)]
    if routes is None or any(_has_pattern(match) for _, _, rule in choices for match in rule.get("matches") or ()):
        return own
    if not (choice := _choose(choices)):
        return replace(own, problem="unmatched", text=f"has no HTTPRoute for {target.host}{target.path}")
    _, manifest, rule = choice
    prefixes = (get_value(match, "path.value") or "" for match in rule.get("matches") or ())
    prefix = next((each.rstrip("/") for each in prefixes if target.path.startswith(each)), "")
    route = Route(objects.context, "HTTPRoute", manifest, "handles the request", prefix=prefix)
    for parent in get_value(manifest, "status.parents") or ():
        if _is_parent(gateway, manifest, parent.get("parentRef", {})) and (rejection := _find_rejection(parent)):
            return replace(route, problem="rejected", text=rejection)
    used = [r for r in rule.get("backendRefs") or () if r.get("weight", 1) and r.get("kind", "Service") == "Service"]
    followed = (_follow_reference(objects, route, each) for each in used)
    return min(followed, key=lambda each: bool(each.backend and each.backend.ready), default=route)


def _is_parent(gateway: Manifest, route: Manifest, ref: Manifest) -> bool:
    named = ref.get("namespace", route["metadata"]["namespace"]), ref.get("name")
    return named == (gateway["metadata"]["namespace"], get_name(gateway))


def _list_matches(route: Manifest, target: Target, headers: Fields, query: dict[str, str]) -> Iterator[Choice]:
    host_rank = max(_rank_host(each, target) for each in route["spec"].get("hostnames") or [""])
    for rule in _get_rules(route):
        for match in rule.get("matches") or [{}]:
            by_header = [_may_match(each, find_value(headers, each["name"])) for each in match.get("headers") or ()]
            by_query = [_may_match(each, query.get(each["name"], "")) for each in match.get("queryParams") or ()]
            if all(by_header) and all(by_query) and match.get("method", "GET") == "GET":
                path = match.get("path") or {}
                path_rank = _rank_path(path.get("type", ""), path.get("value", "/"), target)
                yield (host_rank, path_rank, "method" in match, len(by_header), len(by_query)), route, rule


def _may_match(condition: Manifest, value: str) -> bool:
    return bool(value) and (condition.get("type") == "RegularExpression" or value == condition["value"])


def _has_pattern(match: Manifest) -> bool:
    """Return whether a match has a regular expression, whose syntax depends on the controller."""
    conditions = (match.get("path") or {}, *(match.get("headers") or ()), *(match.get("queryParams") or ()))
    return any(each.get("type") == "RegularExpression" for each in conditions)


def _find_rejection(status: Manifest) -> str:
    for each in status.get("conditions") or ():
        if each["type"] in ("Accepted", "ResolvedRefs", "Programmed") and each["status"] == "False":
            return f"has {each['type']}=False {each.get('reason', '')} {each.get('message', '')}".strip()
    return ""


def _follow_reference(objects: Objects, route: Route, ref: Manifest) -> Route:
    service = objects.get("Service", ref["name"], ref.get("namespace", route.manifest["metadata"]["namespace"]))
    text = f"routes to port {ref.get('port')} of Service {ref['name']}"
    if service is None or get_value(service, "spec.externalName"):
        return replace(route, text=text)
    for port in get_value(service, "spec.ports") or ():
        if ref.get("port") in (port["port"], port.get("name")):
            return replace(route, text=text, backend=read_backend(objects, service, "cluster IP", port["port"]))
    return replace(route, problem="dangling", text=f"{text}, but the {'port' if service else 'Service'} does not exist")
