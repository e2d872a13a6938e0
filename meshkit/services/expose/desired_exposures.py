"""Check a request against the clusters, and add it to a federation's exposures. Change nothing in the clusters.

A request extends the exposure of the same name: it adds serving datacenters and callers, and keeps the options that it
doesn't set. The options cover address ranges, outages, overflow and failing pods. The result is a context with the new
desired state, which ``proxy_installation`` then applies. So a refused request leaves nothing behind.

Callers use an exposure's hostname, which can repeat in other namespaces. Its name is unique in the federation.
"""

from __future__ import annotations

import ipaddress
import json
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import chain, count
from pathlib import Path

from meshkit.base.config.units import format_duration, parse_duration_option
from meshkit.base.config.wording import describe_unknown
from meshkit.base.errors import UsageError
from meshkit.base.files.inputs import read_limited
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.exposure import (
    DEFAULT,
    EVERYONE,
    NONE,
    SITES_NAMESPACE,
    ExposeRequest,
    Exposure,
    Jwt,
    Place,
    Source,
)
from meshkit.base.model.federation import Federation
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.context import Context, find_datacenter
from meshkit.services.expose import (
    exposed_sites,
    headless_members,
    proxy_config,
    proxy_namespaces,
    served_services,
    takeover_plans,
)
from meshkit.services.expose.planning.exposure_objects import is_own_service
from meshkit.services.expose.planning.service_specs import is_headless
from meshkit.services.expose.pod.proxy_names import PROXY

LABEL = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
HOST = re.compile(r"\w[-\w.]{0,252}", re.ASCII)
EXAMPLE = "meshkit expose eks/shop/backend --to aks/shop"

MAX_KEYS_BYTES = 16 << 10
"""A limit that keeps the desired state below the size limit of its Secret."""

MAX_STEM = 58
"""The length of a generated name without its number, so that the whole is a DNS label."""

FindTagged = Callable[[Sequence[str]], Sequence[str]]
"""A function that returns the datacenters with these tags."""


def add(
    context: Context, request: ExposeRequest, find_tagged: FindTagged, *, keeps_absent: bool = False
) -> tuple[Context, Exposure]:
    """Return a context with the new or extended exposure, and that exposure. Raise UsageError if it can't work.

    With ``keeps_absent``, keep the stored sources whose Service is gone, and members whose pods may only be restarting.
    """
    named = parse_request(context, request, find_tagged)
    names = list(named.datacenters)
    namespace = named.namespace
    service = named.service
    old = find_or_create(context.federation, namespace, named.name, service)
    require_own(old)
    if old.service != service:
        raise UsageError(
            f"the name {old.hostname} already belongs to Service {old.service} in namespace {namespace}",
            hint=f"choose another name: --as {namespace}-{service}",
        )
    exposed_sites.check(old, named, request)
    if request.host:
        _check_host(request.host)
    sources = {each.datacenter: each for each in old.sources}
    sources |= {each: Source(each, request.host or sources.get(each, Source(each)).host) for each in names}
    callers = named.callers
    new = replace(
        old,
        sources=tuple(sources.values()),
        callers=tuple(dict.fromkeys((*old.callers, *callers))),
        calling_sites=tuple(dict.fromkeys((*old.calling_sites, *named.calling_sites))),
        serving_sites=tuple(dict.fromkeys((*old.serving_sites, *named.serving_sites))),
        offer=named.offer,
        allowed=tuple(dict.fromkeys((*old.allowed, *map(check_guest, request.allowed)))),
        allowed_ranges=_choose_ranges(old, request),  # the proxies' ports depend on them
        jwt=_read_jwt(request.jwt) if request.jwt else old.jwt,
    )
    new = new.without({*old.clauses} - {*new.clauses})  # a replaced range is no longer the file's
    if not new.callers:
        raise UsageError("expected the namespaces that call the Service", hint=_suggest_callers(context, new))
    new = takeover_plans.choose(context, new, request, {*callers, *(Place(name, namespace) for name in names)})
    check_places(context, new, {*new.servers, *new.callers}, [each for each in callers if each not in new.taken_over])
    if new.offer:
        new = exposed_sites.add_port(context, old, new, request)
    else:
        new = _read_services(context, old, new, request, names, keeps_absent=keeps_absent)
    exposed_sites.check_members(new)
    if new.jwt and any(port.protocol == "tcp" for port in new.ports):
        raise UsageError(
            "a JWT can't be required on a TCP port", hint="add --protocol http, or select ports with --port"
        )
    new = apply_options(new, request)
    takeover_plans.check(context, old, new, request)
    others = (each for each in context.federation.exposures if each.name != new.name)
    return with_exposures(context, (*others, new)), new


def _read_services(  # noqa: PLR0913 - the values of ``add``
    context: Context, old: Exposure, new: Exposure, request: ExposeRequest, named: Sequence[str], *, keeps_absent: bool
) -> Exposure:
    """Return an exposure with the ports, the members and the affinity of its Service in the ``named`` datacenters."""
    gone = served_services.find_gone(context, old, new, named) if keeps_absent else ()
    names = [each for each in named if each not in gone]
    if not names:
        return new
    if service := served_services.find_headless(context, old, new, names):
        return served_services.apply_headless(context, service, new, request, keeps_absent=keeps_absent)
    sources = {each.datacenter: each for each in new.sources}
    remaining = replace(old.without_places(datacenters=gone), taken_over=new.taken_over)
    ports = served_services.read_ports(context, remaining, [sources[each] for each in names], request)
    ports = served_services.assign_proxy_ports(context.federation.exposures, old, ports, new)
    return replace(new, ports=ports, affinity=served_services.read_affinity(context, new))


def _suggest_callers(context: Context, new: Exposure) -> str:
    """Return the hint for an exposure without callers. The user may have meant another exposure of the Service."""
    for each in context.federation.exposures:
        if (each.namespace, each.service) == (new.namespace, new.service) and each.hostname != new.hostname:
            return f"add --to for a new exposure, or change the existing one: --as {each.hostname}"
    return f"add --to, as in: {EXAMPLE}"


def parse_request(context: Context, request: ExposeRequest, find_tagged: FindTagged) -> Exposure:
    """Return an exposure with only the name and the clauses of a request, or raise UsageError."""
    serving, offer = exposed_sites.parse_offers(context.federation, request.services)
    if offer:
        names = [each.hub for each in serving]
        namespace = SITES_NAMESPACE
        service = exposed_sites.get_service(request.name or offer)
    else:
        names, namespace, service = _parse_services(context, request.services)
    calling, texts = exposed_sites.split_sites(context.federation, request.to)
    callers = [place for text in texts for place in parse_callers(context, text, namespace, find_tagged)]
    for text in (each for each in texts if offer and "/" not in each):
        raise UsageError(
            "an offer has no namespace, so --to needs one", f"add the caller's namespace: --to {text}/shop"
        )
    exposed_sites.refuse_own_namespace(callers if offer else [*callers, Place(names[0], namespace)])
    return Exposure(
        check_name(request.name or offer or service),
        namespace,
        service,
        sources=tuple(map(Source, dict.fromkeys(names))),
        callers=tuple(dict.fromkeys((*callers, *(each.place for each in calling)))),
        calling_sites=calling,
        serving_sites=serving,
        offer=offer,
        allowed=tuple(map(check_guest, request.allowed or ([EVERYONE] if request.take_over else []))),
        allowed_ranges=parse_ranges(request.allowed_ranges or ()),
    )


def search(federation: Federation, text: str) -> Exposure | None:
    """Return the exposure ``[NAMESPACE/]NAME`` or ``SITE/OFFER``, if it exists. Raise UsageError if several match."""
    namespace, slash, name = text.rpartition("/")
    found = [each for each in federation.services if each.has_name(name) and (each.namespace == namespace or not slash)]
    found = [
        each for each in found if not each.is_shared
    ] or found  # a team's export must not change a command's effect
    found = [each for each in found if each.full_name == text] or found
    found = found or [each for each in federation.exposures if each.offer and each.arguments == (text,)]
    if len(found) > 1:
        raise UsageError(
            f"several exposures have the name {name}",
            hint=f"use one of: {', '.join(sorted(each.full_name for each in found))}",
        )
    return found[0] if found else None


def find(federation: Federation, text: str) -> Exposure:
    """Return the exposure ``[NAMESPACE/]NAME``, or raise UsageError."""
    if found := search(federation, text):
        return found
    if text.count("/") > 1 and (found := search(federation, text.partition("/")[2])):
        hint = f"use {found.full_name}, which stands for all clusters that serve it"
        raise UsageError(f"{text}: expected the name of an exposure, without a cluster", hint)
    for each in (each for each in federation.exposures if each.offer and text in each.arguments):
        hint = f"use {get_label(federation, each)}, which stands for all sites that serve it"
        raise UsageError(f"{text}: expected the name of an exposure, without a site", hint)
    if federation.service_exports and not federation.exports:  # commands that change exposures don't read them
        hint = "test a ServiceExport with meshkit trace, or delete it with kubectl. List all: meshkit expose list"
        raise UsageError(f"{text}: meshkit expose has not created an exposure with this name", hint)
    if not federation.services:
        raise UsageError("no Service is exposed", hint=f"expose one: {EXAMPLE}")
    known = sorted({each.full_name if "/" in text else each.hostname for each in federation.services})
    raise UsageError(f"{text}: {describe_unknown(text, known, 'exposure')}", "list the exposures: meshkit expose list")


def get_label(federation: Federation, exposure: Exposure) -> str:
    """Return the shortest text with which ``find`` returns an exposure."""
    others = [each for each in federation.services if each.has_name(exposure.hostname) and each.name != exposure.name]
    if exposure.is_shared and any(each.namespace == exposure.namespace for each in others):
        return exposure.name
    return exposure.full_name if others else exposure.hostname


def find_or_create(federation: Federation, namespace: str, hostname: str, service: str) -> Exposure:
    """Return the exposure from this namespace that callers use as ``hostname``, or an empty one with a unique name."""
    for each in federation.exposures:
        if (each.namespace, each.hostname) == (namespace, hostname):
            return each
    taken = {name for each in federation.exposures for name in (each.name, each.hostname)}
    if hostname not in {each.name for each in federation.exposures}:
        return Exposure(hostname, namespace, service)
    stem = f"{hostname}-{namespace}"[:MAX_STEM].rstrip("-")
    names = chain([stem], (f"{stem}-{number}" for number in count(2)))
    return Exposure(next(name for name in names if name not in taken), namespace, service, alias=hostname)


def require_own(exposure: Exposure) -> None:
    """Raise UsageError if an exposure belongs to a release, whose Service would stop working without it."""
    if exposure.release:
        hint = "change expose in the release's app.yaml, then run: meshkit deploy -f app.yaml"
        raise UsageError(f"the exposure {exposure.hostname} belongs to release {exposure.release}", hint)


def with_exposures(context: Context, wanted: Iterable[Exposure]) -> Context:
    """Return a context with these exposures, except those without a source or a caller."""
    kept = sorted((each for each in wanted if each.sources and each.callers), key=lambda each: each.name)
    return replace(context, federation=replace(context.federation, exposures=tuple(kept)))


def parse_callers(context: Context, text: str, namespace: str, find_tagged: FindTagged) -> list[Place]:
    """Parse ``CLUSTER[/NAMESPACE]`` or ``TAG=VALUE[,TAG=VALUE][/NAMESPACE]``. The name of a tag can contain a slash."""
    tags, equals, last = text.rpartition("=")
    word, slash, given = last.partition("/")
    if not equals:
        exposed_sites.explain_name(context.federation, word)
    names = find_tagged(f"{tags}={word}".split(",")) if equals else [find_datacenter(context, word).name]
    if not names:
        raise UsageError(f"no datacenter has the tags {tags}={word}", hint="list all tags: meshkit discover")
    return [Place(name, check_label(given if slash else namespace)) for name in names]


def _parse_services(context: Context, texts: Sequence[str]) -> tuple[list[str], str, str]:
    """Return the datacenters, the namespace and the name of ``CLUSTER/NAMESPACE/SERVICE`` arguments."""
    names = dict[str, None]()
    services = set()
    for text in texts or [""]:
        match text.split("/"):
            case [cluster, namespace, service] if LABEL.fullmatch(namespace) and LABEL.fullmatch(service):
                exposed_sites.explain_name(context.federation, cluster)
                names[find_datacenter(context, cluster).name] = None
                services.add((namespace, service))
            case _:
                raise UsageError(
                    f"invalid Service {text!r}: expected CLUSTER/NAMESPACE/SERVICE", f"follow this example: {EXAMPLE}"
                )
    if len(services) > 1:
        raise UsageError(
            "the Services differ in their namespace or name",
            "expose each one with its own command, or list them in mesh.yaml",
        )
    return list(names), *services.pop()


def check_name(name: str) -> str:
    """Return a valid name of an exposure, or raise UsageError."""
    if not LABEL.fullmatch(name) or not name[0].isalpha() or name == PROXY:
        raise UsageError(
            f"{name!r} can't be the name of an exposure",
            "use --as with up to 63 lowercase letters, digits and dashes, and a letter at the start",
        )
    return name


def _check_host(host: str) -> None:
    """Refuse the proxy's own ports and the node's metadata service, which no other cluster should reach."""
    try:
        address = ipaddress.IPv4Address(host) if re.fullmatch(r"[\d.]+", host) else None
    except ValueError:
        address = None
        host = ""
    if not HOST.fullmatch(host):
        hint = "use a host such as db.example or 10.1.2.3, and name the port separately: --port 5432"
        raise UsageError("--host: expected a host name or an IPv4 address", hint)
    is_local = address and (address.is_loopback or address.is_link_local or address.is_unspecified)
    if is_local or host.lower().rstrip(".").rpartition(".")[2] == "localhost":
        raise UsageError(
            f"--host: {host} would be the proxy's own pod or node", "use the host's address in the network"
        )


def check_label(name: str) -> str:
    """Return a valid name of a namespace, or raise UsageError."""
    if not LABEL.fullmatch(name):
        raise UsageError(f"{name!r} is not the name of a namespace", hint="use a name such as shop")
    return name


def check_guest(name: str) -> str:
    """Return a valid name of an allowed namespace, or ``EVERYONE``. Raise UsageError."""
    return name if name == EVERYONE else check_label(name)


def check_namespace(context: Context, place: Place) -> None:
    """Raise UsageError if a namespace can't get proxies."""
    dc = context.get_cluster(place.datacenter)
    if place.namespace == dc.namespace:
        raise UsageError(f"namespace {dc.namespace} belongs to Consul", "use another namespace", scope=dc.name)
    if place.namespace == SITES_NAMESPACE:  # meshkit creates it
        return
    absence = proxy_namespaces.read_absence(context, place)
    if absence == proxy_namespaces.TERMINATING:
        hint = "use another namespace, or wait until it is deleted and create it again"
        raise UsageError(f"namespace {place.namespace} {absence}", hint, scope=dc.name)
    if absence:
        hint = f"correct the name, or create it: {kubectl(dc.context)} create namespace {place.namespace}"
        raise UsageError(f"namespace {place.namespace} does not exist", hint, scope=dc.name)


def check_places(context: Context, exposure: Exposure, new: Iterable[Place], callers: Iterable[Place]) -> None:
    """Raise UsageError if a ``new`` namespace can't get proxies, or one of the ``callers`` uses the name."""
    stored = proxy_config.find_places(each for each in context.federation.exposures if each.name == exposure.name)
    for place in sorted({*new} - {*stored}):
        check_namespace(context, place)
    name = exposure.hostname
    for other in context.federation.exposures:
        shared = {*other.callers} & {*exposure.callers}
        if shared and other.hostname == name and other.name != exposure.name:
            raise UsageError(
                f"the name {name} already belongs to the exposure {other.full_name}",
                hint=f"choose another name: --as {exposure.namespace}-{name}",
                scope=str(min(shared)),
            )
    for place in callers:
        found = context.kube[place.datacenter].get(Ref("Service", name, place.namespace))
        if found and not is_own_service(found):
            hint = f"choose another name: --as {name}-mesh"
            if is_headless(found):  # its members advertise their names
                hint = f"give the Service another name in each cluster, or {hint}"
            elif not exposure.release:
                hint = f"add --take-over to send its callers through the mesh at the same address, or {hint}"
            text = f"the name {name} is taken by a Service that meshkit did not create"
            raise UsageError(text, hint, scope=str(place))


def _read_jwt(jwt: Jwt) -> Jwt:
    """Check the settings, and replace the path of a JWKS with its content."""
    if not jwt.issuer:
        raise UsageError("the keys and audiences of JWTs need an issuer", hint="add --jwt-issuer URL")
    if (jwt.keys or jwt.issuer).startswith("https://"):
        return jwt
    hint = "pass the https:// URL or the file of a JWKS with only public keys: --jwt-keys keys.json"
    if not jwt.keys:
        raise UsageError("can't find the keys of an issuer that is not an https:// URL", f"add https://, or {hint}")
    try:
        keys = json.loads(
            jwt.keys[:MAX_KEYS_BYTES] if jwt.keys.startswith("{") else read_limited(Path(jwt.keys), MAX_KEYS_BYTES)
        )["keys"]
        is_public = keys and all(key["kty"] and key.keys() & {"n", "x"} and not key.keys() & {"d", "k"} for key in keys)
    except OSError as error:
        raise UsageError(f"--jwt-keys: can't read the file: {error.strerror}", hint) from None
    except (ValueError, KeyError, TypeError, RecursionError):
        is_public = False
    if not is_public:
        raise UsageError("--jwt-keys: expected a JWKS with only public keys", hint)
    return replace(jwt, keys=json.dumps({"keys": keys}, sort_keys=True))


MAX_RANGES = 50

# The default of the proxies, and the silence after which their keepalives end a connection.
MIN_OUTAGE_S = 1.5
MAX_OUTAGE_S = 60.0


def apply_options(exposure: Exposure, request: ExposeRequest) -> Exposure:
    """Return an exposure with the options that a request sets, except for its ranges. Raise UsageError."""
    if request.outage is not None:
        exposure = replace(exposure, outage_s=parse_outage(request.outage))
    if request.overflow is not None:
        exposure = replace(exposure, overflow=parse_statuses(request.overflow))
    if request.avoid_failing_pods is not None:
        exposure = replace(exposure, keeps_failing_pods=not request.avoid_failing_pods)
    if exposure.overflow and all(port.protocol == "tcp" for port in exposure.ports):
        raise UsageError(
            "requests can't overflow on a TCP port, because the proxies don't see its statuses",
            hint=f"add --protocol http, or --overflow-on {NONE}",
        )
    return exposure


def _choose_ranges(exposure: Exposure, request: ExposeRequest) -> tuple[str, ...]:
    """Return the address ranges of a request, or else those of the exposure. Raise UsageError."""
    return exposure.allowed_ranges if request.allowed_ranges is None else parse_ranges(request.allowed_ranges)


def parse_ranges(texts: Sequence[str]) -> tuple[str, ...]:
    """Return CIDRs in their canonical form, or raise UsageError. The single word ``none`` stands for no range."""
    if list(texts) == [NONE]:
        return ()
    found = tuple(dict.fromkeys(map(_parse_range, texts)))
    if len(found) > MAX_RANGES:
        raise UsageError(f"--allow-range: an exposure can have at most {MAX_RANGES} ranges", "use fewer, wider ranges")
    return found


def parse_outage(given: str | float) -> float:
    """Return the value of ``--survive-outage`` in seconds, or 0 for the default. Raise UsageError."""
    if given == DEFAULT:
        return 0
    try:
        seconds = parse_duration_option("--survive-outage", given, MIN_OUTAGE_S, MAX_OUTAGE_S)
    except UsageError as error:
        error.hint = "use a duration from 1.5s to 1m, such as 15s"
        raise
    return 0 if seconds == MIN_OUTAGE_S else float(seconds)


def parse_statuses(given: Sequence[int | str]) -> tuple[int, ...]:
    """Return sorted HTTP statuses, or raise UsageError. The single word ``none`` stands for no status."""
    if list(given) == [NONE]:
        return ()
    for status in given:
        if not re.fullmatch("[45][0-9][0-9]", str(status)):
            raise UsageError(
                f"--overflow-on: invalid status {str(status)!r}",
                hint=f"pass {NONE} alone, or repeat the option with statuses from 400 to 599: --overflow-on 503",
            )
    return tuple(sorted({int(status) for status in given}))


def describe_options(exposure: Exposure) -> Iterator[str]:
    """Yield a phrase for each option that is set."""
    if exposure.headless:
        yield f"members: {headless_members.describe(exposure.hostnames) or 'none'}"
    if guests := [each for each in exposure.allowed if each != EVERYONE]:
        yield f"also from namespace {', '.join(guests)}"
    if exposure.allowed_ranges:
        is_open = any(each.endswith("/0") for each in exposure.allowed_ranges)
        yield f"also from {', '.join(exposure.allowed_ranges)}{', which admits every address' if is_open else ''}"
    if exposure.outage_s:
        yield f"connections survive outages of {format_duration(exposure.outage_s)}"
    if exposure.overflow:
        yield f"overflow on {', '.join(map(str, exposure.overflow))}"
    if exposure.affinity:
        yield "session affinity within each cluster"
    if exposure.keeps_failing_pods:
        yield "failing pods are not avoided"


def describe_other_names(federation: Federation, new: Exposure) -> Iterator[str]:
    """Yield a note for each other exposure of the same Service, which a user may have meant to rename."""
    for each in federation.exposures:
        if each.name != new.name and each.target == new.target and not each.release:
            yield (
                f"the Service also stays exposed as {each.hostname}; "
                f"if you no longer need that name, delete it: meshkit expose delete {each.full_name}"
            )


def describe_absent_guests(context: Context, old: Exposure, new: Exposure) -> Iterator[str]:
    """Yield a note for each newly allowed namespace that no calling cluster has, which may be a mistake."""
    for name in (each for each in new.allowed if each not in (*old.allowed, EVERYONE)):
        places = {Place(each.datacenter, name) for each in new.callers}
        if not proxy_namespaces.list_present(context, places):
            yield f"no calling cluster has a namespace {name}; its pods can call {new.hostname} once it exists"


def find_ineffective(exposure: Exposure) -> Iterator[str]:
    """Yield a note for each option that has no effect yet."""
    if exposure.headless and not exposure.members:
        yield f"{exposure.hostname} has no members yet; run this command again when its StatefulSet has replicas"
    is_moved = any(each.namespace != exposure.namespace for each in exposure.callers)
    if exposure.headless and (is_moved or exposure.hostname != exposure.service):
        own = f"MEMBER.{exposure.service}.{exposure.namespace}"
        yield f"names of the form {own}, which members may advertise, don't resolve with another name or namespace"
    if len(exposure.sources) > 1:
        return
    reason = f"has no effect while only {exposure.datacenters[0]} serves {exposure.hostname}"
    if exposure.overflow:
        yield f"--overflow-on {reason}"
    if exposure.outage_s:
        yield f"--survive-outage {reason}: its connections survive a minute of silence"


def _parse_range(text: str) -> str:
    try:
        network = ipaddress.ip_network(text, strict=False)
    except ValueError:
        network = None
    if network is None or "%" in text:
        hint = f"pass {NONE} alone, or repeat the option with one CIDR each: --allow-range 10.0.0.0/24"
        raise UsageError(f"--allow-range: invalid CIDR {text!r}", hint)
    if "/" not in text or ipaddress.ip_interface(text).ip != network.network_address:
        raise UsageError(f"--allow-range: {text} is an address, not a range", f"use --allow-range {network}")
    return str(network)
