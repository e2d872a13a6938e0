"""Compare the Helm releases of a datacenter with the desired state, and install or upgrade them.

A datacenter has two releases: Consul, and the mesh probe with the keeper. With GitOps, meshkit only waits for them.
Argo CD creates no Helm releases, so meshkit then compares ConfigMaps and workloads with the rendered chart.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from meshkit.base import kubernetes
from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import find_difference, kubectl
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.deploy import helm_releases
from meshkit.deploy.helm_releases import ReleaseSpec, get_charts_directory
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE, GATEWAY_SERVICE
from meshkit.mesh.federation import datacenter_values, mesh_components, node_loss, server_policy
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.keeper import keeper_program
from meshkit.probes.control import agent_program
from meshkit.probes.control.agent_names import PROBE_RELEASE


def get_probe_chart() -> Path:
    """Return the path of the chart that installs probes."""
    return get_charts_directory() / "mesh-probe"


def get_digits_chart() -> Path:
    """Return the path of the demo application's chart."""
    return get_charts_directory() / "digits"


_ADDRESSES = (
    ("the mesh gateway's address", "meshGateway.wanAddress.static"),
    ("the primary's gateway address", "global.federation.primaryGateways"),
)

HOOK = "helm.sh/hook"
CONTAINER_FIELDS = ("name", "image", "command", "args", "env")
HINT = "check that the output of meshkit render is committed, and that Argo CD, Flux or Terraform has applied it"


def create_consul_spec(context: Context, datacenter: Datacenter, addresses: Mapping[str, str]) -> ReleaseSpec:
    """Return the desired state of the Consul release. ``addresses`` are the gateways' addresses by datacenter."""
    federation = context.federation.with_chart_of(datacenter)
    rendered = datacenter_values.consul_values(federation, datacenter, addresses)
    return ReleaseSpec(CONSUL_RELEASE, get_chart(federation).source.get_path(federation), rendered)


def create_probe_spec(context: Context, datacenter: Datacenter) -> ReleaseSpec:
    """Return the desired state of the probe's release."""
    rendered = datacenter_values.probe_values(
        context.federation.with_chart_of(datacenter),
        datacenter,
        agent_program.get_archive_name(),
        keeper_program.get_archive_name(),
    )
    return ReleaseSpec(PROBE_RELEASE, get_probe_chart(), rendered)


def find_change(context: Context, datacenter: Datacenter, wanted: ReleaseSpec) -> Change | None:
    """Return the change that brings a release to the desired state, or None if it is up to date."""
    if _is_from_gitops(context, wanted):
        missing = _find_missing_objects(context, datacenter, wanted)()
        return Change("await", f"{wanted.name}, by GitOps", datacenter.name, missing) if missing else None
    return helm_releases.find_change(
        context, datacenter, wanted, lambda: _find_changed_address(context, datacenter, wanted)
    )


def _find_changed_address(context: Context, datacenter: Datacenter, wanted: ReleaseSpec) -> str:
    """Return how a gateway's address changed, or an empty string."""
    before = context.helm(datacenter.name).values(wanted.name, datacenter.namespace)
    for what, path in _ADDRESSES:
        old = _format(kubernetes.get_value(before, path))
        new = _format(kubernetes.get_value(wanted.values, path))
        if old and new and old != new:
            return f"{what} changed from {old} to {new}"
    return ""


def _format(value: Any) -> str:
    return ", ".join(map(str, value)) if isinstance(value, list) else str(value or "")


def install(context: Context, task: str, datacenter: Datacenter, wanted: ReleaseSpec) -> None:
    """Install or upgrade a release if it is not up to date. Wait for its hooks, but not for its pods."""
    try:
        start_install(context, task, datacenter, wanted)
        if wanted.name == CONSUL_RELEASE:
            get_chart(context.federation).installation.wait_for_jobs(context, task, datacenter)
    except BaseException:
        context.installs.stop(datacenter.name)
        raise


def start_install(context: Context, task: str, datacenter: Datacenter, wanted: ReleaseSpec) -> None:
    """Install or upgrade a release if it is not up to date. Run helm in the background if it must wait for hooks.

    With GitOps, wait for the release's objects instead.
    """
    if wanted.name == CONSUL_RELEASE and not context.federation.gitops:
        require_servers(context, datacenter, wanted)
    if wanted.name == CONSUL_RELEASE:
        server_policy.update(context, datacenter)  # upgrade and rotate don't run the step "trust"
    if _is_from_gitops(context, wanted):
        pending = _find_missing_objects(context, datacenter, wanted)
        context.wait(task, datacenter.name, pending, hint=HINT)
    elif wanted.name == CONSUL_RELEASE:
        get_chart(context.federation).installation.start(context, task, datacenter, wanted)
    else:
        helm_releases.install(context, task, datacenter, wanted)


def require_servers(context: Context, datacenter: Datacenter, wanted: ReleaseSpec) -> None:
    """Raise NodeLostError if Consul's release must change while a server is on a lost node."""
    try:
        node_loss.require_servers(context, datacenter, f"update Helm release {wanted.name}")
    except node_loss.NodeLostError:
        if helm_releases.find_change(context, datacenter, wanted):
            raise


def _is_from_gitops(context: Context, wanted: ReleaseSpec) -> bool:
    """Return whether GitOps installs a release. meshkit always installs schedules itself."""
    return context.federation.gitops and wanted.name in (CONSUL_RELEASE, PROBE_RELEASE)


def _find_missing_objects(context: Context, datacenter: Datacenter, wanted: ReleaseSpec) -> Callable[[], str]:
    """Return a wait condition for the objects of a release that GitOps installs."""
    helm = context.helm(datacenter.name)
    rendered = helm.template(wanted.name, datacenter.namespace, wanted.chart, wanted.values)
    return create_condition(context, datacenter, rendered)


def get_gateway_addresses(context: Context) -> dict[str, str] | None:
    """Return the gateway addresses by datacenter, or None if a gateway has no address."""
    found = context.each(lambda dc: get_gateway_address(context, dc))
    return found if all(found.values()) else None


def require_gateway_addresses(context: Context) -> dict[str, str]:
    """Return the gateway addresses by datacenter, or raise MeshkitError."""
    found = context.each(lambda dc: get_gateway_address(context, dc))
    for dc in context.federation.datacenters:
        if not found[dc.name]:
            describe = f"{kubectl(dc.context, dc.namespace)} describe service {GATEWAY_SERVICE}"
            hint = f"run the command again when the load balancer has one; its events show the cause: {describe}"
            raise MeshkitError("the mesh gateway has no address", hint=hint, scope=dc.name)
    return found


def get_gateway_address(context: Context, datacenter: Datacenter) -> str:
    """Return the address of a datacenter's gateway, or an empty string if it has none."""
    if datacenter.gateway_address:
        return datacenter.gateway_address
    return mesh_components.read_gateway_address(
        context.kube[datacenter.name], datacenter, get_gateway_service(context, datacenter)
    )


def get_gateway_service(context: Context, datacenter: Datacenter) -> Manifest | None:
    """Return the gateway's public Service, or None if it does not exist."""
    return context.kube[datacenter.name].get(Ref("Service", GATEWAY_SERVICE, datacenter.namespace))


def create_condition(context: Context, datacenter: Datacenter, rendered: Sequence[Manifest]) -> Callable[[], str]:
    """Return a condition for ``Context.wait`` that describes the first missing or different object."""
    wanted = [manifest for manifest in rendered if _is_compared(manifest)]
    kube = context.kube[datacenter.name]
    return lambda: next(_find_differences(kube, datacenter.namespace, wanted), "")


def _is_compared(manifest: Manifest) -> bool:
    """Return whether an object is a ConfigMap or a workload. Ignore hooks, which don't remain in the cluster."""
    return manifest["kind"] in ("ConfigMap", "StatefulSet", "Deployment") and not is_hook(manifest)


def is_hook(manifest: Manifest) -> bool:
    """Return whether a rendered object is one of Helm's hooks."""
    return HOOK in (manifest["metadata"].get("annotations") or {})


def _find_differences(kube: Kube, namespace: str, wanted: Sequence[Manifest]) -> Iterator[str]:
    for manifest in wanted:
        ref = Ref(manifest["kind"], manifest["metadata"]["name"], manifest["metadata"].get("namespace") or namespace)
        found = kube.get(ref)
        if found is None:
            yield f"{ref} not created yet"
        else:
            path = find_changed_field(manifest, found)
            if path:
                yield f"{ref} not updated yet: {path} differs"


def find_changed_field(wanted: Manifest, found: Manifest) -> str:
    """Return the path at which a ConfigMap or a workload differs from the rendered one, or an empty string."""
    return find_difference(_select_fields(wanted), _select_fields(found))


def _select_fields(manifest: Manifest) -> Manifest:
    """Return the fields to compare: a ConfigMap's data, or a workload's replicas, annotations and containers."""
    if manifest["kind"] == "ConfigMap":
        return {"data": manifest.get("data") or {}}
    spec = manifest["spec"]
    pod = spec["template"]["spec"]
    return {
        "replicas": spec.get("replicas"),
        "annotations": spec["template"]["metadata"].get("annotations") or {},
        "initContainers": [_select_container_fields(one) for one in pod.get("initContainers") or ()],
        "containers": [_select_container_fields(one) for one in pod["containers"]],
    }


def _select_container_fields(container: Mapping[str, Any]) -> dict[str, Any]:
    return {key: container[key] for key in CONTAINER_FIELDS if container.get(key)}
