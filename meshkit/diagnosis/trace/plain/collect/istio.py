"""Read the settings with which Istio rejects connections."""

from __future__ import annotations

import re

from meshkit.base.kubernetes import Manifest, get_labels, get_name, get_value, is_selected
from meshkit.base.protocols.header_fields import find_value
from meshkit.diagnosis.trace.plain.authorization import Authorization
from meshkit.diagnosis.trace.plain.collect.objects import Objects
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence

ROOT = "istio-system"
AUTHENTICATIONS = "peerauthentications.v1beta1.security.istio.io"
AUTHORIZATIONS = "authorizationpolicies.v1beta1.security.istio.io"
SIDECARS, ENTRIES = (f"{kind}.v1beta1.networking.istio.io" for kind in ("sidecars", "serviceentries"))


def find_strict_mtls(objects: Objects, pod: Manifest, port: int) -> str:
    """Return the PeerAuthentication that requires mutual TLS on a pod's port, or an empty string."""
    for each in _list_applied(objects, AUTHENTICATIONS, pod, "spec.selector.matchLabels"):
        for mode in (get_value(each, f"spec.portLevelMtls.{port}.mode"), get_value(each, "spec.mtls.mode")):
            if mode not in (None, "UNSET"):
                return (
                    f"PeerAuthentication {each['metadata']['namespace']}/{get_name(each)}" if mode == "STRICT" else ""
                )
    return ""


def read_authorization(objects: Objects, evidence: PlainEvidence) -> Authorization | None:
    """Return the AuthorizationPolicies of the destination's pod, with what the trace knows about its request."""
    endpoint = next((each for each in evidence.backend.ready if each.pod), None) if evidence.backend else None
    if not endpoint or not endpoint.pod:
        return None
    applied = _list_applied(objects, AUTHORIZATIONS, endpoint.pod, "spec.selector.matchLabels")
    policies = [each for each in applied if {"targetRef", "targetRefs"}.isdisjoint(each.get("spec") or ())]
    attributes = {"ports": str(endpoint.port), "methods": "POST" if evidence.protocol == "grpc" else "GET"}
    if not evidence.route:  # an ingress controller has its own identity, and can change the request
        attributes |= _describe_request(evidence)
    return Authorization(policies, attributes)


def _describe_request(evidence: PlainEvidence) -> dict[str, str]:
    attributes = {"hosts": (find_value(evidence.headers, "host") or evidence.target.authority).lower()}
    if evidence.protocol != "grpc":
        attributes["paths"] = evidence.target.path.partition("?")[0]
    if not evidence.headers and "?" not in evidence.target.path:
        attributes["requestPrincipals"] = ""
    if evidence.mesh != "Istio":
        attributes |= {"principals": "", "namespaces": ""}
    if evidence.is_remote:
        return attributes
    if evidence.mesh == "Istio":
        namespace = evidence.pod["metadata"]["namespace"]
        account = evidence.pod["spec"].get("serviceAccountName") or "default"
        attributes |= {"principals": f"cluster.local/ns/{namespace}/sa/{account}", "namespaces": namespace}
    if evidence.via == "ephemeral" and evidence.backend and not evidence.backend.is_external:
        attributes["ipBlocks"] = evidence.pod["status"]["podIP"]
    return attributes


def find_registry_only(objects: Objects, pod: Manifest, host: str) -> str:
    """Return the object that sets REGISTRY_ONLY for a pod, unless a ServiceEntry may cover the host."""
    entries = objects.list_custom(ENTRIES)
    patterns = [name for each in entries or () for name in get_value(each, "spec.hosts") or ()]
    is_listed = any(host == name or (name.startswith("*") and host.endswith(name[1:])) for name in patterns)
    if entries is None or is_listed or any(get_value(each, "spec.addresses") for each in entries):
        return ""
    if sidecars := _list_applied(objects, SIDECARS, pod, "spec.workloadSelector.labels"):
        sidecar = sidecars[0]
        if mode := get_value(sidecar, "spec.outboundTrafficPolicy.mode"):
            return f"Sidecar {sidecar['metadata']['namespace']}/{get_name(sidecar)}" if mode == "REGISTRY_ONLY" else ""
    revision = (pod["metadata"].get("annotations") or {}).get("istio.io/rev", "default")
    name = "istio" if revision == "default" else f"istio-{revision}"
    settings = get_value(objects.get("ConfigMap", name, ROOT), "data.mesh") or ""
    return f"ConfigMap {ROOT}/{name}" if re.search(r"(?m)^[^#\n]*mode\W+REGISTRY_ONLY", settings) else ""


def _list_applied(objects: Objects, kind: str, pod: Manifest, selector: str) -> list[Manifest]:
    """Return the objects for the workload, then those for its namespace, then those for the mesh."""
    own = objects.list_custom(kind, pod["metadata"]["namespace"]) or ()
    matching = [each for each in own if is_selected({"matchLabels": get_value(each, selector)}, get_labels(pod))]
    shared = [each for each in objects.list_custom(kind, ROOT) or () if not get_value(each, selector)]
    return [*sorted(matching, key=lambda each: not get_value(each, selector)), *shared]
