"""Detect causes at load balancers, node ports, Ingresses and Gateways.

The objects show a missing address, a source range, or a rule that doesn't match. Controllers can have routes from
other sources, so such a problem counts only if the responses fit.

An ingress controller is at fault if it fails a request that the pod behind it answers. The route's annotations, its
middlewares and the controller's log then name the setting that refuses or changes the request.
"""

from __future__ import annotations

import re
from http import HTTPStatus

from meshkit.base.kubernetes import Manifest, get_name, get_value, kubectl
from meshkit.base.model.federation import format_range
from meshkit.base.model.problems import Problem, Problems, Severity
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.causes import repairs
from meshkit.diagnosis.trace.plain.path_record import Variation
from meshkit.diagnosis.trace.plain.plain_arguments import DEFAULT_PORTS, is_in_range, is_private
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend, Route
from meshkit.diagnosis.trace.plain.pod.trace_messages import NO_HOST, NO_ROUTE, REFUSED, TIMEOUT

BALANCERS = Causes[PlainEvidence]("load balancer")


def _detect_route(e: PlainEvidence, problem: str) -> Problems:
    """Report a route's problem only if the responses show it. Controllers can have routes from other sources."""
    is_missing = all(each.status == HTTPStatus.NOT_FOUND for each in e.attempts)
    has_failed = e.failure and (e.failure.status or (problem == "rejected" and e.failure.error != TIMEOUT))
    is_shown = is_missing or (has_failed and problem != "unmatched")
    route = e.route
    if route and route.problem == problem and is_shown:
        command = kubectl(route.context, route.manifest["metadata"]["namespace"])
        names = {"kubectl": command, "kind": route.kind.lower(), "name": get_name(route.manifest)}
        result = f" ({e.failure or e.attempts[0]})" if e.attempts else ""
        patch = repairs.create_patch(route.context, route.kind, route.manifest, route.correction)
        fix = f"correct the rule's backend: {patch}" if route.correction else ""
        yield Problem(f"{route}{result}", route.context, names=names, fix=fix)


@BALANCERS.add(
    "load_balancer_pending",
    "the Service's load balancer has no address",
    symptom="other clusters have no address to connect to",
    evidence="the Service's status has no address",
    fix="correct what the Service's events report; without events, install a load balancer controller: "
    "{kubectl} describe service {service}",
    examines="service",
)
def _detect_load_balancer_pending(e: PlainEvidence) -> Problems:
    if e.backend and e.backend.entrance == "load balancer" and not e.target.host:
        yield Problem(f"{e.backend} has no external address")


@BALANCERS.add(
    "source_range_excludes",
    "the load balancer's source ranges don't contain the source",
    symptom="connections time out",
    evidence="neither the pod's nor its node's address is in loadBalancerSourceRanges",
    fix="add the address with which the source leaves its network to loadBalancerSourceRanges: "
    "{kubectl} get service {service} -o yaml",
    examines="service",
)
def _detect_source_range_excludes(e: PlainEvidence) -> Problems:
    backend = e.first.backend
    own = e.node_addresses
    if not backend or not (ranges := backend.source_ranges) or e.works or not e.may_not_connect or not e.addresses:
        return
    if e.leg is not e.first or e.always_fails("connect", REFUSED, NO_ROUTE, NO_HOST):
        return
    if not is_private(e.addresses[0]):
        own = [each for each in own if not is_private(each)]
    elif not e.is_remote or not backend.entry_node:  # some pod networks keep the address within a private network
        own = [*own, e.pod["status"]["podIP"]]
    # The address of a NAT gateway is unknown, but it is public.
    is_known = own or all(is_private(cidr.partition("/")[0]) for cidr in ranges)
    if is_known and not any(is_in_range(address, cidr) for address in own for cidr in ranges):
        text = f"{backend} allows {', '.join(ranges)}; the source has {', '.join(own) or 'a public address'}"
        wider = [*ranges, *map(format_range, own)]
        command = repairs.set_service_field(backend, "loadBalancerSourceRanges", wider)
        fix = f"allow the source; its other nodes need ranges too: {command}" if own else ""
        yield Problem(text, fix=fix, subject=backend.name)


@BALANCERS.add(
    "entry_node_without_endpoint",
    "externalTrafficPolicy is Local, and the node that receives the connection has no endpoint",
    symptom="connections to some nodes time out",
    evidence="the address belongs to a node, and all ready endpoints are on other nodes",
    fix="connect to a node with a pod, or set externalTrafficPolicy to Cluster: "
    "{kubectl} get service {service} -o yaml",
    examines="service",
)
def _detect_entry_node_without_endpoint(e: PlainEvidence) -> Problems:
    if (backend := e.backend) and backend.spec.get("externalTrafficPolicy") == "Local" and e.may_not_connect:
        nodes = sorted({each.node or "no node" for each in backend.ready})
        if e.is_remote and nodes and backend.entry_node not in ("", *nodes):
            text = f"connections arrive at node {backend.entry_node}; the endpoints are on {', '.join(nodes)}"
            command = repairs.set_service_field(backend, "externalTrafficPolicy", "Cluster")
            fix = f"connect to a node with a pod, or let all nodes forward: {command}"
            yield Problem(text, fix=fix, subject=backend.name)


@BALANCERS.add(
    "route_rejected",
    "no controller has accepted the Ingress, Gateway or HTTPRoute",
    symptom="requests get status 404 or 500",
    evidence="a condition in the object's status is false, or its IngressClass doesn't exist",
    fix="correct what the status reports: {kubectl} describe {kind} {name}",
)
def _detect_route_rejected(e: PlainEvidence) -> Problems:
    return _detect_route(e, "rejected")


@BALANCERS.add(
    "route_backend_missing",
    "the route refers to a Service or port that doesn't exist",
    symptom="requests get status 404, 500 or 503",
    evidence="the matching rule of the Ingress or HTTPRoute has a dangling reference",
    fix="correct the rule's backend: {kubectl} describe {kind} {name}",
)
def _detect_route_backend_missing(e: PlainEvidence) -> Problems:
    return _detect_route(e, "dangling")


@BALANCERS.add(
    "route_unmatched",
    "no rule of the Ingresses or HTTPRoutes matches the request",
    symptom="requests get status 404",
    evidence="no rule at this address has the host and the path",
    fix="trace the URL that the application uses, or add a rule: {kubectl} describe {kind} {name}",
)
def _detect_route_unmatched(e: PlainEvidence) -> Problems:
    return _detect_route(e, "unmatched")


@BALANCERS.add(
    "proxy_protocol_expected",
    "the destination expects the PROXY protocol, but nothing on the path sends it",
    symptom="connections are closed, or get status 400",
    evidence="the request succeeds only with a PROXY header",
    fix="turn the PROXY protocol on in the load balancer or off in the server, and don't bypass the load balancer",
)
def _detect_proxy_protocol_expected(e: PlainEvidence) -> Problems:
    found = e.variations.get(Variation.PROXY_PROTOCOL, [])
    if found and all(each.ok and each.is_answer and each.status != HTTPStatus.BAD_REQUEST for each in found):
        yield Problem(f"without a PROXY header: {e.attempts[0]}; with it: {found[0]}")


NGINX = "nginx.ingress.kubernetes.io"
ALLOW_LISTS = (f"{NGINX}/whitelist-source-range", f"{NGINX}/allowlist-source-range")
DENY_LIST = f"{NGINX}/denylist-source-range"
REWRITE = f"{NGINX}/rewrite-target"
SNIPPETS = (f"{NGINX}/configuration-snippet", f"{NGINX}/server-snippet")
MIDDLEWARE = "middleware.traefik.io"
REWRITING_MIDDLEWARES = ("stripPrefix", "stripPrefixRegex", "addPrefix", "replacePath", "replacePathRegex")
SEND_CREDENTIALS = "send the application's credentials with --header"


def get_annotations(manifest: Manifest) -> dict[str, str]:
    """Return the annotations of an object."""
    return manifest["metadata"].get("annotations") or {}


def find_guards(e: PlainEvidence, route: Route, status: int) -> Problems:
    """Yield the settings that can produce this status for the traced request, the most certain one first."""
    if status == HTTPStatus.FORBIDDEN:
        yield from _find_address_rules(e, route)
        for rule in re.findall(r'ModSecurity: Access denied.*?\[id "(\d+)"', "\n".join(e.log_lines)):
            fix = f"exempt the request from rule {rule} in the annotation {NGINX}/modsecurity-snippet"
            yield Problem(f"rule {rule} of ModSecurity denies the request", fix=fix)
    directive = rf"return\s+{status}" + (r"|deny\s+all" if status == HTTPStatus.FORBIDDEN else "")
    for key in SNIPPETS:
        if found := re.search(rf"(?m)^[^#\n]*\b({directive})\b", get_annotations(route.manifest).get(key, "")):
            yield Problem(f"its annotation {key} contains '{found[1]}'", fix=f"narrow that directive: {_edit(route)}")
    if status == HTTPStatus.FORBIDDEN:
        yield from _find_authentication(e, route)
    else:
        yield from _find_rewrites(e, route)


def _find_address_rules(e: PlainEvidence, route: Route) -> Problems:
    own = _get_source_address(e)
    for each in get_annotations(route.manifest).get(DENY_LIST, "").split(","):
        if own and is_in_range(own, each):
            text = f"its annotation {DENY_LIST} denies {each.strip()}, which contains the source's address {own}"
            yield Problem(text, fix=f"narrow that range: {_edit(route)}")
    for middleware in e.middlewares:
        for key in ("ipAllowList", "ipWhiteList"):
            ranges = get_value(middleware, f"spec.{key}.sourceRange")
            if not ranges:
                continue
            text = f"Middleware {get_name(middleware)} allows only {', '.join(ranges)}"
            commands = _list_address_commands(e)
            if not own:
                yield Problem(text, fix=f"add the source's public address to its {key}")
            elif not any(is_in_range(own, each) for each in ranges):
                operation = {"op": "add", "path": f"/spec/{key}/sourceRange/-", "value": format_range(own)}
                commands.append(repairs.create_patch(route.context, MIDDLEWARE, middleware, [operation]))
            if own and commands:
                yield Problem(text, fix=_advise_on_address(own, commands))


def _find_authentication(e: PlainEvidence, route: Route) -> Problems:
    if f"{NGINX}/auth-url" in get_annotations(route.manifest):
        yield Problem(f"the service in its annotation {NGINX}/auth-url decides on each request", fix=SEND_CREDENTIALS)
    for each in e.middlewares:
        if get_value(each, "spec.forwardAuth"):
            yield Problem(f"the service of Middleware {get_name(each)} decides on each request", fix=SEND_CREDENTIALS)


def _find_rewrites(e: PlainEvidence, route: Route) -> Problems:
    advice = "pass the URL path on unchanged"
    target = get_annotations(route.manifest).get(REWRITE)
    if target and target != e.target.path.partition("?")[0]:
        command = repairs.create_command(route.context, "annotate", route.kind, route.manifest, f"{REWRITE}-")
        yield Problem(f"its annotation {REWRITE} replaces the URL path with {target}", fix=f"{advice}: {command}")
    for each in e.middlewares:
        for key in sorted((each.get("spec") or {}).keys() & REWRITING_MIDDLEWARES):
            text = f"Middleware {get_name(each)} changes the URL path with {key}"
            yield Problem(text, fix=f"{advice}, without that middleware: {_edit(route)}")


def _find_exclusion(e: PlainEvidence, route: Route) -> Problem | None:
    """Return a detection if an allow list of ingress-nginx lacks the address that the controller sees."""
    annotations = get_annotations(route.manifest)
    key = next((each for each in ALLOW_LISTS if each in annotations), "")
    if not key or not e.first.backend:
        return None
    logged = [each for line in e.log_lines for each in re.findall(r"forbidden by rule, client: ([^,]+),", line)]
    text = f"{route.kind} {get_name(route.manifest)} allows only {annotations[key]} in its annotation {key}"
    text += f"; the controller sees {logged[-1]}" if logged else ""
    if not (own := _get_source_address(e)):
        return Problem(text, route.context, fix=f"add the source's public address to {key}") if logged else None
    commands = _list_address_commands(e)
    if not any(is_in_range(own, each) for each in annotations[key].split(",")):
        value = f"{annotations[key]},{format_range(own)}"
        commands.append(repairs.annotate(route.context, route.kind, route.manifest, key, value))
    return Problem(text, route.context, fix=_advise_on_address(own, commands)) if commands else None


def _get_source_address(e: PlainEvidence) -> str:
    """Return the address with which requests arrive at the controller's cluster, or '' if it is a public one."""
    if not e.is_remote:
        return str(e.pod["status"]["podIP"])
    return e.pod["status"]["hostIP"] if is_private(e.addresses[0]) else ""


def _list_address_commands(e: PlainEvidence) -> list[str]:
    """Return the commands after which the controller sees the addresses of its clients."""
    entry = e.first.backend
    if entry and entry.is_external and entry.spec.get("externalTrafficPolicy") != "Local":
        return [repairs.set_service_field(entry, "externalTrafficPolicy", "Local")]
    return []


def _advise_on_address(address: str, commands: list[str]) -> str:
    return f"let the controller see the source's address {address}, and allow it: {' && '.join(commands)}"


def _edit(route: Route) -> str:
    return repairs.create_command(route.context, "edit", route.kind, route.manifest)


CONTROLLERS = Causes[PlainEvidence]("load balancer")
NGINX_PROTOCOL = f"{NGINX}/backend-protocol"
TRAEFIK_PROTOCOL = "traefik.ingress.kubernetes.io/service.serversscheme"
NGINX_BUFFER_BYTES = 4096
"""The default of proxy_buffer_size, which must hold the head of a response."""

GUARDS = re.compile(r"(white|allow|deny|black)-?list|middlewares|auth-|snippet|modsecurity|waf|rewrite|use-regex")
"""Parts of the annotations that can refuse or change a request."""

LOGGED = {
    r"middleware \S+ does not exist": "create the middleware, or correct its name in the annotation, "
    "which has the form NAMESPACE-NAME@kubernetescrd",
    r"x509: [^\"]+|upstream SSL certificate [^,]+": "give the controller the CA and the name in the pods' certificate, "
    "with a ServersTransport in Traefik, or with proxy-ssl-secret and proxy-ssl-name in ingress-nginx",
}
"""Errors in the logs of controllers, each with its fix."""

HTTP2 = ("grpc", "h2c")
SECURE = ("https", "grpcs", "h2")


def _is_nginx(route: Route) -> bool:
    """Return whether the controller takes ingress-nginx's annotations, which F5's controller doesn't."""
    return "nginx" in route.controller and "nginx.org" not in route.controller


def _describe(route: Route) -> dict[str, str]:
    command = kubectl(route.context, route.manifest["metadata"]["namespace"])
    return {"kubectl": command, "kind": route.kind.lower(), "name": get_name(route.manifest)}


def _find_configured(route: Route, backend: Backend) -> set[str]:
    """Return the schemes that the controller can use for the pods."""
    own = get_annotations(route.manifest)
    port = backend.service_port
    named = next((value for key, value in own.items() if key.endswith("/backend-protocol")), "")
    if not _is_nginx(route):
        named = named or get_annotations(backend.service).get(TRAEFIK_PROTOCOL, "")
        if port["port"] == DEFAULT_PORTS["https"] or port.get("name", "").startswith("https"):
            named = named or "https"
        if "traefik" not in route.controller or route.kind != "Ingress":
            named = named or port.get("appProtocol", "").rpartition("/")[2]
    scheme = named.lower()
    if scheme in HTTP2:
        return {*HTTP2}
    if scheme in SECURE:
        return {scheme} if _is_nginx(route) else {*SECURE}  # other controllers negotiate HTTP/2
    return {"http"}


def _set_protocol(route: Route, backend: Backend, scheme: str) -> str:
    if _is_nginx(route):
        value = {"h2c": "grpc", "h2": "grpcs"}.get(scheme, scheme).upper()
        return repairs.annotate(route.context, route.kind, route.manifest, NGINX_PROTOCOL, value)
    if scheme in HTTP2:
        value = "h2c"
    elif scheme in SECURE:
        value = "https"
    else:
        value = "http"
    if route.kind == "HTTPRoute" and value != "https":
        return repairs.set_port_field(backend, "appProtocol", "kubernetes.io/h2c" if value == "h2c" else value)
    if "traefik" in route.controller:
        return repairs.annotate(
            backend.context, kind="service", manifest=backend.service, key=TRAEFIK_PROTOCOL, value=value
        )
    return ""


@CONTROLLERS.add(
    "route_protocol_wrong",
    "the ingress controller uses another protocol than the pods",
    symptom="requests get status 400, 500 or 502, or a malformed response",
    evidence="without the controller, a pod answers, but only with other settings of TLS or HTTP/2",
    fix="tell the controller which protocol the pods speak: {kubectl} describe {kind} {name}",
)
def _detect_route_protocol_wrong(e: PlainEvidence) -> Problems:
    route = e.route
    inside = e.inside_answer
    if not route or not route.backend or not inside or e.works:
        return
    if inside.scheme not in (configured := _find_configured(route, route.backend)):
        text = f"{route} with {min(configured)}://, and the pod speaks {inside.scheme}:// ({e.failure})"
        command = _set_protocol(route, route.backend, inside.scheme)
        fix = f"make the controller use {inside.scheme}: {command}" if command else ""
        severity: Severity = "error" if e.leg.is_allowed and command else "suspected"
        yield Problem(text, route.context, names=_describe(route), fix=fix, severity=severity)


@CONTROLLERS.add(
    "route_headers_too_large",
    "the response's headers don't fit into the ingress controller's buffer",
    symptom="requests get status 502, often after a login that sets large cookies",
    evidence="without the controller, the pod answers with more than 4 KiB of headers",
    fix="raise the controller's buffer for response headers, or shorten the cookies",
    severity="suspected",
)
def _detect_route_headers_too_large(e: PlainEvidence) -> Problems:
    route = e.route
    answer = e.inside_answer.answer if e.inside_answer else None
    if not route or not answer or not e.failure or e.failure.status != HTTPStatus.BAD_GATEWAY:
        return
    limit = re.fullmatch(r"(\d{1,6})[kK]", get_annotations(route.manifest).get(f"{NGINX}/proxy-buffer-size", ""))
    if "nginx" in route.controller and answer.head_bytes > (1024 * int(limit[1]) if limit else NGINX_BUFFER_BYTES):
        size = f"{(1 << answer.head_bytes.bit_length()) >> 10}k"
        key = f"{NGINX if _is_nginx(route) else 'nginx.org'}/proxy-buffer-size"
        command = repairs.annotate(route.context, route.kind, route.manifest, key, size)
        text = f"the pod sends {answer.head_bytes} bytes of headers; through {route.kind}: {e.failure}"
        yield Problem(text, route.context, fix=f"raise the buffer to {size}: {command}")


@CONTROLLERS.add(
    "route_setting_unusable",
    "the ingress controller reports that it can't use a setting of the route",
    symptom="requests get status 404, 500 or 502",
    evidence="the pod answers directly, and the controller's log names a missing middleware or the pod's certificate",
    fix="correct what the controller's log reports: {kubectl} describe {kind} {name}",
)
def _detect_route_setting_unusable(e: PlainEvidence) -> Problems:
    inside = e.inside_answer
    is_bad = e.failure or all(each.status == HTTPStatus.NOT_FOUND for each in e.attempts)
    if not e.route or not inside or not is_bad or e.tested != "proxy":
        return
    for pattern, fix in LOGGED.items():
        matches = [found for line in e.log_lines if (found := re.search(pattern, line))]
        if matches:
            reason = matches[-1][0].replace("\\", "")
            yield Problem(f"{e.route}, and the controller reports: {reason}", e.route.context, fix=fix)


@CONTROLLERS.add(
    "route_prefix_kept",
    "the route passes its path prefix on, but the application doesn't expect it",
    symptom="requests get status 404",
    evidence="the pod has no such URL path, but has the path without the rule's prefix",
    fix="remove the prefix with rewrite-target, a StripPrefix middleware or a URLRewrite filter, or set the "
    "application's base path: {kubectl} describe {kind} {name}",
)
def _detect_route_prefix_kept(e: PlainEvidence) -> Problems:
    inside = e.inside_answer
    shorter = inside.without_prefix if inside else None
    if e.route and shorter and shorter.is_success and all(each.status == HTTPStatus.NOT_FOUND for each in e.attempts):
        text = f"{e.route} with the prefix {e.route.prefix} (HTTP status 404); without the prefix: {shorter}"
        yield Problem(text, e.route.context, names=_describe(e.route), fix=_advise_on_prefix(e.route))


def _advise_on_prefix(route: Route) -> str:
    if route.kind == "HTTPRoute":
        way = "a URLRewrite filter"
    elif _is_nginx(route):
        way = f"the annotation {NGINX}/rewrite-target"
    elif "traefik" in route.controller:
        way = "a StripPrefix middleware"
    else:
        return ""
    return f"remove the prefix with {way}: {{kubectl}} describe {{kind}} {{name}}"


@CONTROLLERS.add(
    "route_refuses",
    "the ingress controller refuses a request that the pod accepts",
    symptom="requests get a status such as 403 or 404",
    evidence="without the controller, the pod answers differently, or an annotation excludes the source's address",
    fix="check the route's access rules and rewrites: {kubectl} describe {kind} {name}",
)
def _detect_route_refuses(e: PlainEvidence) -> Problems:
    route = e.route
    result = e.failure or next(iter(e.attempts), None)
    if not route or route.problem or not result or result.needs_login or e.tested != "proxy":
        return
    if e.target.is_websocket and result.status == HTTPStatus.BAD_REQUEST:
        return
    if result.status not in (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND):
        return
    if result.status == HTTPStatus.FORBIDDEN and (found := _find_exclusion(e, route)):
        yield found
    elif (inside := e.inside_answer) and inside.answer and inside.answer.ok and inside.answer.status != result.status:
        text = f"{route}, and responds with {result}; without it: {inside.answer}"
        severity: Severity | None = "suspected" if e.failure else None
        if guard := next(find_guards(e, route, result.status), None):
            yield Problem(f"{text}; {guard.text}", route.context, fix=guard.fix, severity=severity)
        else:
            text += "".join(f"; it has {key}" for key in get_annotations(route.manifest) if GUARDS.search(key))
            yield Problem(text, route.context, names=_describe(route), severity=severity)
