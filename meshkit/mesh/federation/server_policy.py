"""Keep the NetworkPolicy that admits only the clients of Consul's API, with either chart.

The policy lists the namespaces that have proxies. It belongs to no chart, because ``expose`` must change that list
without Helm. It is applied before Consul's release, because the light chart's own policy admits no proxies.
"""

from __future__ import annotations

from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.consul import server_rules
from meshkit.mesh.federation import mesh_manifests
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context

NAME = "meshkit-consul-clients"
CREATE_ONLY = {"kustomize.toolkit.fluxcd.io/ssa": "IfNotPresent"}
"""Keeps Flux from restoring a rendered copy that lacks the namespaces of newer exposures."""


def create_manifest(federation: Federation, datacenter: Datacenter) -> Manifest | None:
    """Return a datacenter's policy, or None if the user has turned the policies off."""
    rules = get_chart(federation).create_server_rules(datacenter)
    if rules is None:
        return None
    places = (place for each in federation.all_exposures for place in (*each.servers, *each.callers))
    namespaces = [place.namespace for place in places if place.datacenter == datacenter.name]
    spec = {
        "podSelector": {"matchLabels": server_rules.SERVER_LABELS},
        "policyTypes": ["Ingress"],
        "ingress": [*rules, *server_rules.create_for_proxies(namespaces)],
    }
    policy = mesh_manifests.create_object("NetworkPolicy", NAME, datacenter)
    policy["metadata"]["annotations"] = dict(CREATE_ONLY)
    return policy | {"apiVersion": "networking.k8s.io/v1", "spec": spec}


def find_change(context: Context, datacenter: Datacenter) -> Change | None:
    """Return the change that a datacenter's policy needs, or None if it is up to date."""
    wanted = create_manifest(context.federation, datacenter)
    found = context.kube[datacenter.name].get(get_ref(datacenter))
    what = f"NetworkPolicy {NAME}"
    if wanted is None:
        return Change("delete", what, datacenter.name) if found else None
    if found is None:
        return Change("create", what, datacenter.name, "missing; it admits only the clients of Consul's API")
    # needs_apply would overlook changes of empty selectors, which have a meaning here.
    is_current = all(found["spec"].get(key) == value for key, value in wanted["spec"].items())
    return None if is_current else Change("update", what, datacenter.name)


def update(context: Context, datacenter: Datacenter) -> None:
    """Bring a datacenter's policy to the desired state."""
    if find_change(context, datacenter) is None:
        return
    kube = context.kube[datacenter.name]
    if wanted := create_manifest(context.federation, datacenter):
        kube.apply(wanted)
    else:
        kube.delete(get_ref(datacenter))


def get_ref(datacenter: Datacenter) -> Ref:
    """Return the reference to a datacenter's policy."""
    return Ref("NetworkPolicy", NAME, datacenter.namespace)
