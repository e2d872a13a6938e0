"""Find the ACL tokens that a path depends on, and ask Consul whether they have the rights that the path needs."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, secret_text
from meshkit.base.redaction import shorten
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.trace.common.evidence import DataSource, Pod
from meshkit.diagnosis.trace.mesh import components, measurement_keys, rights, settings
from meshkit.diagnosis.trace.mesh.collect.control_plane import Unavailable
from meshkit.diagnosis.trace.mesh.evidence import Evidence, PathEnd
from meshkit.diagnosis.trace.mesh.token_check import DNS, REPLICATION, Need, Right, TokenCheck
from meshkit.mesh.consul import acl, consul_names, envoy_admin
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context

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
    for proxy, side, hop in components.envoys(evidence):
        pod = next((pod for pod in (side.pod, *side.gateway_pods) if pod and pod.name == proxy.pod), None)
        if pod and side.consul:
            find = partial(_find_proxy_secret, context, side, pod, is_connected=proxy.connected is not False)
            needs = _select_checkable(evidence, rights.list_needs(evidence, hop))
            yield (
                DataSource(f"ACL token of the {hop}"),
                partial(_check, context, hop, side, find_secret=find, needs=needs),
            )
    source = evidence.source
    lookup = evidence.measurements.get(measurement_keys.DNS)
    if source.consul and lookup and not lookup.ok and (evidence.by_name or source.dns_forwards):
        needs = _select_checkable(evidence, rights.list_needs(evidence, DNS))
        find = partial(_read_secret, context, source, "dns")
        yield DataSource("ACL token for DNS"), partial(_check, context, DNS, source, find_secret=find, needs=needs)
    is_different = any(settings.list_differences(evidence))
    for side in evidence.sides:
        if side.consul and not side.primary and (is_different or side.consul.replication):
            needs = rights.list_replication_needs(evidence, context.federation.primary.name)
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
