"""Create the filter chains for the connections of other proxies.

The pods of a headless ServiceExport come and go with each rollout. So each such Service has its own listener on
loopback, and the listener of all Services only passes the encrypted bytes on. A listener within Envoy can lose the end
of a stream if the last bytes fill its small buffer.
"""

from __future__ import annotations

import zlib
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import IPv4Network

from meshkit.services.expose.pod import endings, envoy_access_log, envoy_affinity, envoy_http
from meshkit.services.expose.pod.chains import CLOSED, create_chain
from meshkit.services.expose.pod.envoy_applications import get_serving_attempts
from meshkit.services.expose.pod.envoy_matchers import Choice, choose_by_alpn
from meshkit.services.expose.pod.envoy_parts import ANY_TCP_PORT, TLS, create_extension, create_tls, get_alpn
from meshkit.services.expose.pod.envoy_tcp import create_tcp_proxy
from meshkit.services.expose.pod.names import EXPORT_SEPARATOR, LOCAL_PORT
from meshkit.services.expose.pod.view import Address, Export, Json, View, get_member_group, has_affinity

MESH = "mesh"
LOCAL = "local"
"""The listeners for other proxies, and for the proxy itself. The second one admits only the proxy's own identity."""

OLD_CALLERS = "mesh.old-callers"
"""The listener that finds a member's Service for proxies of 0.3.0, whose ALPN names only the member's port."""

INNER_HOSTS = IPv4Network("127.128.0.0/10")


def find_inner_listeners(view: View) -> dict[str, Address]:
    """Return the addresses of the listeners for members, by name. A hash keeps them stable while others come and go."""
    groups = sorted(set(filter(None, map(get_member_group, view.exports))))
    names: dict[int, str] = {}
    for name in (OLD_CALLERS, *(f"{outer}.{group}" for outer in _list_outer_listeners(view) for group in groups)):
        number = zlib.crc32(name.encode()) % INNER_HOSTS.num_addresses
        while number in names:
            number = (number + 1) % INNER_HOSTS.num_addresses
        names[number] = name
    return {name: (str(INNER_HOSTS[number]), LOCAL_PORT) for number, name in names.items()}


def create_choices(view: View) -> Iterator[tuple[str, Choice]]:
    """Yield the name and the chains of each serving listener, the inner ones first."""
    groups = defaultdict(list)
    for each in view.exports:
        if each["protocol"] == "tcp":
            groups[get_member_group(each)].append(each)
    ports = groups.pop("", [])
    for outer in _list_outer_listeners(view):
        yield from _create_member_choices(view, outer, groups)
        yield outer, _create_outer_choice(view, outer, ports, list(groups))


def _list_outer_listeners(view: View) -> list[str]:
    return [MESH, LOCAL] if any(map(view.is_own, view.peers)) else [MESH]


def _create_outer_choice(view: View, outer: str, ports: Sequence[Export], groups: Sequence[str]) -> Choice:
    leading: dict[tuple[str, ...], Json] = {(get_alpn(group),): _pass_on(f"{outer}.{group}") for group in groups}
    for export in ports:
        leading |= {(alpn,): chain for alpn, chain in _create_tcp_chains(view, outer, export)}
    if outer == LOCAL:
        caller = {"exact": view.get_spiffe_id(view.config["identity"], view.config["datacenter"])}
    else:
        caller = {"prefix": f"spiffe://{view.trust_domain}/"}
    tls = _create_server_tls([caller], outer)
    uploads = create_chain(outer, [envoy_http.create_exit(view, is_for_uploads=True)], transport_socket=tls)
    requests = create_chain(outer, [envoy_http.create_exit(view)], transport_socket=tls)
    anywhere = {envoy_http.UPLOAD_ALPN: uploads, ANY_TCP_PORT: _pass_on(OLD_CALLERS) if outer == MESH else CLOSED}
    return choose_by_alpn(leading, anywhere, default=requests)


def _create_member_choices(
    view: View, outer: str, groups: Mapping[str, Sequence[Export]]
) -> Iterator[tuple[str, Choice]]:
    for_old_callers: dict[tuple[str, ...], Json] = {}
    for group, exports in groups.items():
        name = f"{outer}.{group}"
        passage = _pass_on(name)
        leading: dict[tuple[str, ...], Json] = {}
        for alpn, chain in (each for export in exports for each in _create_tcp_chains(view, outer, export)):
            leading[get_alpn(group), alpn] = chain
            leading[alpn,] = chain
            for_old_callers[alpn,] = passage
        yield name, choose_by_alpn(leading, anywhere={})
    if outer == MESH:
        yield OLD_CALLERS, choose_by_alpn(for_old_callers, anywhere={})


def _pass_on(listener: str) -> Json:
    return create_chain(listener, [create_tcp_proxy(cluster=listener)])


def _create_tcp_chains(view: View, outer: str, export: Export) -> Iterator[tuple[str, Json]]:
    """Yield each admitted caller's ALPN name with its chain. The callers in one datacenter share a chain."""
    for datacenter in sorted(set(export["callers"].values())):
        callers = [name for name, at in export["callers"].items() if at == datacenter and view.is_allowed(name)]
        if outer == LOCAL:
            callers = list(filter(view.is_own, callers))
        elif EXPORT_SEPARATOR in export["name"]:  # only proxies before 0.3.0 call their siblings, and none is shared
            callers = [name for name in callers if not view.is_own(name)]
        if callers:
            # The handshake checks the caller. An RBAC filter would let a server's greeting pass.
            tls = _create_server_tls([{"exact": view.get_spiffe_id(name, datacenter)} for name in callers], outer)
            chain = create_chain(outer, _create_tcp_filters(view, export, datacenter), transport_socket=tls)
            yield from ((get_alpn(export["key"], name), chain) for name in callers)


def _create_tcp_filters(view: View, export: Export, datacenter: str) -> list[Json]:
    key = export["key"]
    proxy = create_tcp_proxy(
        endings.SERVING_FORMAT.format(f"from.{key}.{datacenter}"),
        envoy_access_log.create_for_tcp(view, export, caller=datacenter),
        cluster=f"app.{key}",
        max_connect_attempts=get_serving_attempts(export).number,
        **(envoy_affinity.HASH_POLICY if has_affinity(export) else {}),
    )
    return [envoy_affinity.create_receiver(view, datacenter), proxy] if has_affinity(export) else [proxy]


def _create_server_tls(callers: Sequence[Json], outer: str) -> Json:
    """Return TLS settings without resumption, which would skip the check of the caller's certificate."""
    return create_extension(
        "tls",
        f"{TLS}.DownstreamTlsContext",
        common_tls_context=create_tls(callers, is_local=outer == LOCAL),
        require_client_certificate=True,
        disable_stateless_session_resumption=True,
        disable_stateful_session_resumption=True,
    )
