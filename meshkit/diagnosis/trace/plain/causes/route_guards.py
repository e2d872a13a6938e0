"""Find the setting of a route with which the ingress controller refuses or changes a request."""

from __future__ import annotations

import re
from http import HTTPStatus

from meshkit.base.kubernetes import Manifest, get_name, get_value
from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.plain.arguments import format_range, is_in_range, is_private
from meshkit.diagnosis.trace.plain.causes import repairs
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.path import Route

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


def find_exclusion(e: PlainEvidence, route: Route) -> Problem | None:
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
