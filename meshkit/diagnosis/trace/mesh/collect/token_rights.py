"""Find the ACL tokens that a path depends on, and ask Consul whether they have the rights that the path needs.

Consul builds a proxy's configuration with the proxy's token, and silently leaves out what the token may not read. To
see an instance, a token must read both its service and its node, in the instance's datacenter:
https://github.com/hashicorp/consul/blob/v1.22.7/agent/structs/structs.go#L2213

The tokens of all Envoys are checked, and those of DNS and replication if these fail. No result contains a secret.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, secret_text
from meshkit.base.redaction import shorten
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.trace.common.consul_catalog import Instance
from meshkit.diagnosis.trace.common.shared_evidence import DataSource, Pod
from meshkit.diagnosis.trace.mesh import measurement_keys, path_settings, sidecar_evidence
from meshkit.diagnosis.trace.mesh.collect.consul_view_reader import Unavailable
from meshkit.diagnosis.trace.mesh.sidecar_evidence import DNS, REPLICATION, Evidence, Need, PathEnd, Right, TokenCheck
from meshkit.mesh.consul import acl, consul_names, envoy_admin
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context

GATEWAY = "mesh-gateway"
MAX_NAMES = 10
"""The maximum number of nodes or services to check for one need. Consul checks up to 64 rights in a request."""


def _list_needs(evidence: Evidence, holder: str) -> tuple[Need, ...]:
    """Return the needs of the token of a hop or of DNS."""
    list_all = {
        "source sidecar": _list_for_source_sidecar,
        "source gateway": _list_for_source_gateway,
        "destination gateway": _list_for_destination_gateway,
        "destination sidecar": _list_for_destination_sidecar,
        DNS: _list_for_dns,
    }[holder]
    return tuple(dict.fromkeys(need for need in list_all(evidence) if need))


def _list_replication_needs(evidence: Evidence, primary: str) -> tuple[Need, ...]:
    """Return what a secondary's token needs in the primary datacenter to copy ACLs and the path's config entries."""
    source = evidence.route.source.service
    destination = evidence.route.destination.service
    rights = (
        Right(primary, resource="acl", name="", access="write"),
        Right(primary, resource="service", name=source, access="read"),
        Right(primary, resource="service", name=destination, access="read"),
        Right(primary, resource="intention", name=destination, access="read"),
    )
    return tuple((right,) for right in dict.fromkeys(rights))


def _list_for_source_sidecar(evidence: Evidence) -> Iterator[Need]:
    source = evidence.source
    destination = evidence.destination
    there = evidence.route.destination
    yield _create_need(source, "service", [evidence.route.source.service], "write")
    yield _create_need(source, "service", [there.service])  # for the discovery chain
    chain = source.chain
    targets = [(target.service, target.datacenter) for target in chain.targets if not target.failover] if chain else []
    for service, datacenter in targets[:MAX_NAMES] or [(there.service, there.datacenter)]:
        if (service, datacenter) == (there.service, there.datacenter):
            yield from _list_for_sidecars(evidence)
        elif datacenter in (source.datacenter, destination.datacenter):
            yield (Right(datacenter=datacenter, resource="service", name=service, access="read"),)
    mode = sidecar_evidence.find_gateway_mode(evidence)
    if evidence.route.crosses and mode in ("local", "remote"):
        side = source if mode == "local" else destination
        yield from _list_for_instances(side, GATEWAY, side.consul.gateway_instances if side.consul else ())


def _list_for_source_gateway(evidence: Evidence) -> Iterator[Need]:
    """Yield the needs to read the other gateway from the federation states, which each datacenter stores."""
    there = evidence.destination.consul
    yield _create_need(evidence.source, "service", [GATEWAY], "write")
    gateways = there.gateway_instances if there else ()
    yield _create_need(evidence.source, "node", (entry.node for entry in gateways))


def _list_for_destination_gateway(evidence: Evidence) -> Iterator[Need]:
    yield _create_need(evidence.destination, "service", [GATEWAY], "write")
    yield from _list_for_sidecars(evidence)


def _list_for_destination_sidecar(evidence: Evidence) -> Iterator[Need]:
    service = evidence.route.destination.service
    yield _create_need(evidence.destination, "service", [service], "write")
    yield _create_need(evidence.destination, "intention", [service])


def _list_for_dns(evidence: Evidence) -> Iterator[Need]:
    """Yield the needs for the name that the trace looks up: the destination, or else the Consul servers."""
    side = evidence.destination
    if evidence.by_name:
        instances = side.consul.instances if side.consul else None
        yield from _list_for_instances(side, evidence.route.destination.service, instances or ())
    else:
        wan = side.consul.wan if side.consul else {}
        members = (name.rpartition(".") for name in wan)
        yield _create_need(side, "service", ["consul"])
        yield _create_need(side, "node", (node for node, _, datacenter in members if datacenter == side.datacenter))


def _list_for_sidecars(evidence: Evidence) -> Iterator[Need]:
    """Yield the needs to see the destination's sidecars, which Consul stores as services with their own names."""
    side = evidence.destination
    sidecars = (side.consul.sidecars if side.consul else None) or ()
    yield from _list_for_instances(side, evidence.route.destination.service, sidecars)
    yield _create_need(side, "service", (entry.service for entry in sidecars))


def _list_for_instances(side: PathEnd, service: str, instances: Iterable[Instance]) -> Iterator[Need]:
    yield _create_need(side, "service", [service])
    yield _create_need(side, "node", (entry.node for entry in instances if not entry.critical))


def _create_need(side: PathEnd, resource: str, names: Iterable[str], access: str = "read") -> Need:
    return tuple(Right(side.datacenter, resource, name, access) for name in sorted({*names} - {""})[:MAX_NAMES])


ANONYMOUS = "anonymous"
"""The secret of the token that Consul uses for requests without a token."""

SECRET = re.compile(r"[!-~]{1,128}")
"""Texts that can be a token's secret in an HTTP header."""

MAX_DESCRIPTION_LENGTH = 120
TIMEOUT_S = 5.0
"""The timeout in seconds for all checks. They ask only Envoys and servers that have responded before."""


def check_tokens(context: Context, evidence: Evidence) -> tuple[tuple[TokenCheck, ...], Unavailable]:
    """Return the checks of the path's tokens, and the errors of tokens that could not be checked."""
    results, errors = call_all(dict(_list_checks(context, evidence)), TIMEOUT_S)
    return tuple(results.values()), errors


def _list_checks(context: Context, evidence: Evidence) -> Iterator[tuple[DataSource, Callable[[], TokenCheck]]]:
    """Yield the checks for all Envoys, and for DNS and replication if they fail."""
    for proxy, side, hop in sidecar_evidence.list_path_envoys(evidence):
        pod = next((pod for pod in (side.pod, *side.gateway_pods) if pod and pod.name == proxy.pod), None)
        if pod and side.consul:
            find = partial(_find_proxy_secret, context, side, pod, is_connected=proxy.connected is not False)
            needs = _select_checkable(evidence, _list_needs(evidence, hop))
            yield (
                DataSource(f"ACL token of the {hop}"),
                partial(_check, context, hop, side, find_secret=find, needs=needs),
            )
    source = evidence.source
    lookup = evidence.measurements.get(measurement_keys.DNS)
    if source.consul and lookup and not lookup.ok and (evidence.by_name or source.dns_forwards):
        needs = _select_checkable(evidence, _list_needs(evidence, DNS))
        find = partial(_read_secret, context, source, "dns")
        yield DataSource("ACL token for DNS"), partial(_check, context, DNS, source, find_secret=find, needs=needs)
    is_different = any(path_settings.list_differences(evidence))
    for side in evidence.sides:
        if side.consul and not side.primary and (is_different or side.consul.replication):
            needs = _list_replication_needs(evidence, context.federation.primary.name)
            find = partial(_read_secret, context, side, "replication")
            name = DataSource("ACL token for replication", side.datacenter)
            yield name, partial(_check, context, REPLICATION, side, find_secret=find, needs=needs)


def _select_checkable(evidence: Evidence, needs: Sequence[Need]) -> tuple[Need, ...]:
    """Return the needs in datacenters whose servers respond."""
    responding = {side.datacenter for side in evidence.sides if side.consul}
    return tuple(need for need in needs if need[0].datacenter in responding)


def _find_proxy_secret(context: Context, side: PathEnd, pod: Pod, *, is_connected: bool) -> str:
    """Return the secret from an Envoy's bootstrap configuration, or else from the last login of its pod.

    consul-dataplane logs in, and doesn't give the token to Envoy. Return an empty string if that token is gone.
    """
    (text,) = context.kube[side.datacenter].loopback_get(
        pod.name, pod.namespace, envoy_admin.ADMIN_PORT, (envoy_admin.BOOTSTRAP,)
    )
    secret = envoy_admin.parse_token(text)
    if SECRET.fullmatch(secret):
        return secret
    tokens = context.consul(side.datacenter).tokens()
    logins = [token for token in tokens if acl.parse_login(token).get("pod") == f"{pod.namespace}/{pod.name}"]
    if logins:
        return str(max(logins, key=lambda token: token.get("CreateIndex", 0))["SecretID"])
    if is_connected:
        raise MeshkitError(f"the Envoy in pod {pod.name} has no token in its configuration, and the pod didn't log in")
    return ""


def _read_secret(context: Context, side: PathEnd, name: str) -> str:
    """Return a token of the servers. If the chart gives them no token for DNS, they use the anonymous token."""
    if name == "dns" and name not in get_chart(context.federation).tokens.names:
        return ANONYMOUS
    secret = secret_text(
        context.kube[side.datacenter].get(Ref("Secret", consul_names.TOKENS[name], side.namespace)), "token"
    )
    if not SECRET.fullmatch(secret.strip()):
        raise MeshkitError(f"Secret {consul_names.TOKENS[name]} contains no token", scope=side.datacenter)
    return secret.strip()


def _check(
    context: Context, holder: str, side: PathEnd, find_secret: Callable[[], str], needs: Sequence[Need]
) -> TokenCheck:
    secret = find_secret()
    consul = context.consul(side.datacenter)
    token = consul.token(secret) if secret else None
    if token is None:
        return TokenCheck(holder, side.datacenter)
    missing = set(_find_missing(context, side, token, [right for need in needs for right in need]))
    lacking = [(need, tuple(right for right in need if right in missing)) for need in needs]
    datacenters = {right.datacenter for right in missing}
    return TokenCheck(
        holder,
        datacenter=side.datacenter,
        accessor=str(token["AccessorID"]),
        description=shorten(" ".join(str(token.get("Description", "")).split()), MAX_DESCRIPTION_LENGTH),
        unmet=tuple(need for need, lacks in lacking if lacks == need),
        partly_met=tuple(lacks for need, lacks in lacking if lacks and lacks != need),
        scopes=tuple(_list_scopes(token, consul.policies(), datacenters)) if missing else (),
        is_replaced=bool(token.get("Local")) and bool(datacenters - {side.datacenter}),
    )


def _find_missing(context: Context, side: PathEnd, token: Manifest, wanted: Sequence[Right]) -> Iterator[Right]:
    """Ask each datacenter directly, so that the check works without the WAN.

    Consul replaces a local token with the anonymous token when it forwards a request to another datacenter:
    https://github.com/hashicorp/consul/blob/v1.22.7/agent/consul/rpc.go (forwardRequestToOtherDatacenter)
    """
    for datacenter in sorted({right.datacenter for right in wanted}):
        secret = ANONYMOUS if token.get("Local") and datacenter != side.datacenter else str(token["SecretID"])
        asked = [right for right in dict.fromkeys(wanted) if right.datacenter == datacenter]
        answers = context.consul(datacenter).authorize(secret, [right[1:] for right in asked])
        yield from (right for right, is_allowed in zip(asked, answers, strict=True) if not is_allowed)


def _list_scopes(token: Manifest, policies: Mapping[str, Manifest], datacenters: set[str]) -> Iterator[str]:
    """Yield the token's identities and policies that don't apply in some of these datacenters."""
    parts = [
        *((f"service identity {each['ServiceName']}", each) for each in token.get("ServiceIdentities") or ()),
        *((f"templated policy {each['TemplateName']}", each) for each in token.get("TemplatedPolicies") or ()),
        *((f"policy {each['Name']}", policies.get(each["Name"], {})) for each in token.get("Policies") or ()),
    ]
    for name, part in parts:
        if (scope := part.get("Datacenters")) and not datacenters <= set(scope):
            yield f"its {name} applies only in {', '.join(scope)}"
