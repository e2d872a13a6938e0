"""Detect ingress controllers that fail a request which the pod behind them answers."""

from __future__ import annotations

import re
from http import HTTPStatus

from meshkit.base.kubernetes import get_name, kubectl
from meshkit.base.model.problems import Problem, Problems, Severity
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.arguments import DEFAULT_PORTS
from meshkit.diagnosis.trace.plain.causes import repairs
from meshkit.diagnosis.trace.plain.causes.route_guards import NGINX, find_exclusion, find_guards, get_annotations
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.path import Backend, Route

CAUSES = Causes[PlainEvidence]("load balancer")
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


@CAUSES.add(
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


@CAUSES.add(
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


@CAUSES.add(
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


@CAUSES.add(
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


@CAUSES.add(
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
    if result.status == HTTPStatus.FORBIDDEN and (found := find_exclusion(e, route)):
        yield found
    elif (inside := e.inside_answer) and inside.answer and inside.answer.ok and inside.answer.status != result.status:
        text = f"{route}, and responds with {result}; without it: {inside.answer}"
        severity: Severity | None = "suspected" if e.failure else None
        if guard := next(find_guards(e, route, result.status), None):
            yield Problem(f"{text}; {guard.text}", route.context, fix=guard.fix, severity=severity)
        else:
            text += "".join(f"; it has {key}" for key in get_annotations(route.manifest) if GUARDS.search(key))
            yield Problem(text, route.context, names=_describe(route), severity=severity)
