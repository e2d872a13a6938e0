"""Check what the official chart needs from the clusters and from the user's values."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.platforms.platform_catalog import get_title
from meshkit.clusters.backends.client_protocols import Kube, Permission
from meshkit.mesh.consul.common_values import PLACEHOLDER_ADDRESS
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE
from meshkit.mesh.federation.charts.chart_interface import VERBS, StaleFindings
from meshkit.mesh.federation.charts.official import (
    chart_versions,
    entry_resources,
    gateway_api,
    official_source,
    official_values,
    pod_webhook,
    stale_resources,
    value_checks,
)
from meshkit.mesh.federation.charts.official.stale_resources import StaleResources
from meshkit.mesh.federation.context import Context


def list_permissions(namespace: str) -> list[Permission]:
    """Return the permissions for the chart's cluster-wide objects and for its Jobs."""
    everywhere = {
        "apiextensions.k8s.io": ("customresourcedefinitions",),
        "admissionregistration.k8s.io": ("mutatingwebhookconfigurations", "validatingwebhookconfigurations"),
        "rbac.authorization.k8s.io": ("clusterroles", "clusterrolebindings"),
        entry_resources.GROUP: ("*",),  # destroy deletes all custom resources before the release
    }
    wanted = [Permission(verb, kind, group) for group, kinds in everywhere.items() for kind in kinds for verb in VERBS]
    return wanted + [Permission(verb, "jobs", "batch", namespace) for verb in VERBS]


def check_platform_permissions(datacenter: Datacenter, refused: Sequence[str]) -> Iterator[MeshkitError]:
    """Yield an error if the credentials can't create resources that the chart has on this platform."""
    if refused:
        named = ", ".join(refused)
        yield MeshkitError(
            f"no permission to create {named}, which the official chart needs on {get_title(datacenter.platform)}",
            hint="log in as a cluster administrator, then check the permission: "
            f"{kubectl(datacenter.context)} auth can-i create {refused[0]}",
            scope=datacenter.name,
        )


def create_notes(federation: Federation, datacenter: Datacenter, kubernetes: str) -> Iterator[Note]:
    """Yield a note if HashiCorp doesn't list the version of Kubernetes for the chart."""
    version = federation.with_chart_of(datacenter).chart_version
    if why := chart_versions.explain_unlisted_kubernetes(version, kubernetes):
        yield Note(why, datacenter.name)


def check_values(context: Context, reachable: Sequence[Datacenter]) -> list[MeshkitError]:
    """Return the problems of all datacenters' values, and of the Gateway API's CRDs in the reachable clusters."""
    federation = context.federation
    found: list[MeshkitError] = []
    for dc in federation.datacenters:
        found += value_checks.check_values(federation.with_chart_of(dc), dc)
    return [*found, *gateway_api.find_problems(context, reachable)]


def check_rendering(context: Context, datacenter: Datacenter, is_installed: Callable[[], bool]) -> None:
    """Download the chart, and render it unless the release is up to date. It rejects invalid values only then."""
    federation = context.federation.with_chart_of(datacenter)
    helm = context.helm(datacenter.name)
    chart = official_source.fetch(federation, helm)
    if is_installed():
        return
    addresses = {dc.name: PLACEHOLDER_ADDRESS for dc in federation.datacenters}
    wanted = official_values.create_values(context.federation, datacenter, addresses)
    rendered = helm.template(CONSUL_RELEASE, datacenter.namespace, chart, wanted)
    pod_webhook.check_chart(rendered)
    if not federation.gitops:  # a GitOps controller has its own identity
        pod_webhook.require_admission(context.kube[datacenter.name], datacenter, rendered)
    gateway_api.require_admission(context.kube[datacenter.name], federation, datacenter, rendered)


def find_stale(context: Context, datacenters: Sequence[Datacenter]) -> StaleFindings:
    """Return what earlier installations have left in these clusters."""
    stale = _read_stale(context, datacenters)
    return StaleFindings(
        problems=[problem for found in stale for problem in stale_resources.find_problems(found)],
        notes=[note for found in stale for note in stale_resources.create_notes(found)],
        deletions=[change for found in stale for change in stale_resources.list_deletions(found)],
    )


def find_obstacles(kube: Kube, datacenter: Datacenter) -> Iterator[MeshkitError]:
    """Yield errors for the objects of earlier installations that meshkit does not delete."""
    if found := stale_resources.read(kube, datacenter, partial(_is_installed, kube, datacenter)):
        yield from stale_resources.find_problems(found)


def delete_stale(context: Context) -> None:
    """Delete the unused objects of earlier installations in all clusters."""
    found = _read_stale(context, context.federation.datacenters)
    stale = {each.datacenter: each for each in found if any(stale_resources.list_deletions(each))}
    context.each(lambda dc: stale_resources.delete(context, stale[dc]), stale)


def _read_stale(context: Context, datacenters: Sequence[Datacenter]) -> list[StaleResources]:
    return [found for found in context.each(partial(stale_resources.observe, context), datacenters).values() if found]


def _is_installed(kube: Kube, datacenter: Datacenter) -> bool:
    """Return whether Consul's release exists. Read Helm's Secrets, because helm could start an interactive login."""
    return bool(kube.list_metadata("Secret", datacenter.namespace, selector=f"owner=helm,name={CONSUL_RELEASE}"))
