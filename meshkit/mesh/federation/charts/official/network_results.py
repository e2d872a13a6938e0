"""Evaluate the results of the network test, and create errors with the rule that the cluster's platform needs."""

from __future__ import annotations

import ipaddress
import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from typing import Literal
from urllib.parse import urlsplit

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import Datacenter
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.protected_objects import is_managed
from meshkit.mesh.consul.consul_names import INJECTOR_PORT
from meshkit.mesh.federation.charts.official.network_objects import WEBHOOK

Outcome = Literal["reached", "blocked", "unknown"]

_RESPONDED = ("server gave HTTP response to HTTPS client", "does not look like a TLS handshake")
_DROPPED = ("deadline exceeded", "i/o timeout", "Client.Timeout", "timed out", "no route to host", "is unreachable")
_OVERLAY = "Address is not allowed"
"""The error of EKS for pod addresses outside the VPC (kubernetes-sigs/jobset#977)."""

UNRESOLVED = (6,)
UNTRUSTED = (51, 60)
UNREACHABLE = (5, 7, 28, 35, 52, 55, 56)
"""Exit codes of curl. Other codes say nothing about the network."""

_PROXIES = re.compile(r"\.gke\.goog\b|/k8s/clusters/|\bteleport\b")
"""Parts of the URLs of GKE's DNS endpoint, Rancher and Teleport."""


def evaluate_call(message: str) -> Outcome:
    """Return what the API server's error says about the path to the webhook.

    A refused connection says nothing, because a new Service refuses connections until it has endpoints.
    """
    if WEBHOOK not in message:
        return "unknown"
    if any(part in message for part in _RESPONDED):
        return "reached"
    return "blocked" if any(part in message for part in (*_DROPPED, _OVERLAY)) else "unknown"


def create_injector_error(datacenter: Datacenter, message: str) -> MeshkitError:
    """Return the error for an API server that can't reach the injector's port."""
    platform = get_platform(datacenter.platform)
    hint = platform.injector_rule if platform else ""
    if _OVERLAY in message:
        hint = "use a CNI plugin that gives pods addresses of the VPC, because the API server can't reach others"
    hint = hint or f"allow TCP {INJECTOR_PORT} from the API server to pods in your firewalls and NetworkPolicies"
    return MeshkitError(
        f"the API server can't reach pods on TCP {INJECTOR_PORT}, which Consul's injector needs",
        hint=hint.replace("CONTEXT", shlex.quote(datacenter.context)),
        detail=message,
        scope=datacenter.name,
    )


def create_api_server_error(primary: Datacenter, target: Datacenter, url: str, code: int, detail: str) -> MeshkitError:
    """Return the error for an API server to which curl could not connect from the primary."""
    setting = f"in mesh.yaml: datacenters.{target.name}.k8sAuthMethodHost"
    if code in UNTRUSTED:
        text = f"the certificate of {url} is not from the cluster's own CA, or not valid for that address"
        hint = f"set the API server's direct URL, without a proxy such as Rancher or GKE's DNS endpoint, {setting}"
    elif code in UNRESOLVED:
        text = f"pods in {primary.name} can't resolve the host name of the API server {url}"
        hint = f"make the name resolvable in {primary.name}, or set another URL {setting}"
    else:
        platform = get_platform(target.platform)
        rule = (platform.api_server_rule if platform else "") or "allow the primary's outbound addresses there"
        text = f"pods in {primary.name} can't reach the API server {url}"
        hint = f"check the URL, which you can set {setting}. If it is right, "
        hint += rule.replace("CONTEXT", shlex.quote(target.context))
    text += ", so Consul's servers can't verify logins from this cluster"
    return MeshkitError(text, hint=hint, detail=detail, scope=target.name)


def find_doubt(url: str, addresses: Iterable[str]) -> str:
    """Return why the primary may be unable to use an API server's URL, or an empty string."""
    if _PROXIES.search(url):
        return "the URL seems to belong to a proxy, whose certificate Consul doesn't trust"
    is_private = any(ipaddress.ip_address(address).is_private for address in addresses)
    return f"{urlsplit(url).hostname} is in a private network" if is_private else ""


def find_unequal_policies(policies: Sequence[Manifest], real: Mapping[str, str], test: Mapping[str, str]) -> list[str]:
    """Return the NetworkPolicies that select only one of two pods with these labels.

    The chart's pods have more labels than meshkit knows, so a policy for an unknown label may select the real pod.
    meshkit's own policy blocks nothing that the test sends.
    """
    known = {*real, *test}
    return [
        policy["metadata"]["name"]
        for policy in policies
        if not is_managed(policy["metadata"])
        and _matches(selector := policy["spec"].get("podSelector") or {}, real, known) != _matches(selector, test)
    ]


def _matches(selector: Manifest, labels: Mapping[str, str], known: Iterable[str] | None = None) -> bool:
    """Return whether a label selector matches. With ``known``, ignore the requirements for other keys."""
    equal = ({"key": k, "operator": "In", "values": [v]} for k, v in (selector.get("matchLabels") or {}).items())
    for rule in (*equal, *(selector.get("matchExpressions") or ())):
        key = rule["key"]
        operator = rule["operator"]
        has = labels.get(key) in rule["values"] if operator in ("In", "NotIn") else key in labels
        if has != (operator in ("In", "Exists")) and (known is None or key in known):
            return False
    return True
