"""Create those Kubernetes objects of proxies that depend on the exposures."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

from meshkit.base.files import formats
from meshkit.base.kubernetes import MANAGED, Manifest, find_difference, get_name, get_value
from meshkit.base.model.exposure import PROXY_LABELS, Exposure
from meshkit.clusters.backends.kube_paths import KINDS
from meshkit.services.expose.planning import caller_rules
from meshkit.services.expose.planning.site_configs import Site
from meshkit.services.expose.pod.proxy_names import AGENT_PORT, CONFIG_KEY, MEMBER_LABEL, MESH_PORT, PROXY

APP_PROTOCOLS = {"http2": "kubernetes.io/h2c"}
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"


def create_object(kind: str, name: str, namespace: str, **body: Any) -> Manifest:
    """Return an object with the labels by which meshkit recognizes it."""
    metadata = {"name": name, "namespace": namespace, "labels": MANAGED | PROXY_LABELS}
    return {"apiVersion": KINDS[kind][0], "kind": kind, "metadata": metadata, **body}


def create_document(name: str, namespace: str, content: Mapping[str, Any]) -> Manifest:
    """Return a ConfigMap with a JSON document."""
    found = create_object("ConfigMap", name, namespace, data={CONFIG_KEY: json.dumps(content, sort_keys=True)})
    found["metadata"]["annotations"] = formats.PROXIES.annotations
    return found


def is_own(found: Manifest) -> bool:
    """Return whether meshkit created an object for exposures. For a Service, also see ``is_own_service``."""
    return PROXY_LABELS.items() <= (found["metadata"].get("labels") or {}).items()


def is_own_service(service: Manifest) -> bool:
    """Return whether meshkit created a Service, and the user has not taken it back.

    The labels don't prove that, because they stay if the user applies another Service with the same name.
    """
    if not is_own(service):
        return False
    if get_name(service) == PROXY:
        return True
    spec = service["spec"]
    has_only_records = spec.get("clusterIP") == "None" and not spec.get("selector")
    leads_to_proxies = has_only_records or spec.get("selector") == PROXY_LABELS
    return leads_to_proxies and spec.get("type") != "ExternalName" and not _has_users_manifest(service)


def _has_users_manifest(service: Manifest) -> bool:
    """Return whether kubectl has applied a whole Service of the user. One without a selector keeps meshkit's."""
    try:
        applied = json.loads((get_value(service, "metadata.annotations") or {})[LAST_APPLIED])
        return bool(applied["spec"]["ports"]) and not is_own(applied)
    except (KeyError, TypeError, ValueError):
        return False


def create_import(exposure: Exposure, namespace: str) -> Manifest:
    """Return the Service that selects the proxies."""
    ports = [
        {
            "name": exposure.get_import_port_name(port),
            "port": port.port,
            "targetPort": port.proxy_port,
            "appProtocol": APP_PROTOCOLS.get(port.protocol, port.protocol),
        }
        for port in exposure.ports
    ]
    found = create_object("Service", exposure.import_name, namespace, spec={"selector": PROXY_LABELS, "ports": ports})
    found["metadata"]["labels"] |= {MEMBER_LABEL: exposure.pod_hostname} if exposure.member else {}
    return found


def create_policy(site: Site, exposures: Sequence[Exposure], reserved: caller_rules.Access | None = None) -> Manifest:
    """Return a policy that selects only the proxies. Their mesh port is open, because it needs a certificate."""
    for_agent = caller_rules.create_rule(site.agent_readers, caller_rules.list_ranges([AGENT_PORT]))
    for_agent["from"][0]["podSelector"] = {"matchLabels": {"app": "mesh-probe"}}
    rules = [
        {"ports": [{"port": MESH_PORT}]},
        {"from": [{"podSelector": {}}]},
        for_agent,
        *caller_rules.create_rules(site, exposures, reserved or {}),
    ]
    spec = {
        "podSelector": {"matchLabels": PROXY_LABELS},
        "policyTypes": ["Ingress", "Egress"],
        "ingress": rules,
        "egress": [{}],
    }
    return create_object("NetworkPolicy", PROXY, site.namespace, spec=spec)


def is_current(wanted: Manifest, found: Manifest | None) -> bool:
    """Return whether an object exists and has all wanted fields. The items of lists lack their kind."""
    kind = {key: wanted[key] for key in ("apiVersion", "kind")}
    if found is None or find_difference(wanted, found | kind):
        return False
    # The comparison ignores fields that only the stored object has, but a leftover endPort opens further ports.
    return wanted["kind"] != "NetworkPolicy" or caller_rules.read_access(wanted) == caller_rules.read_access(found)
