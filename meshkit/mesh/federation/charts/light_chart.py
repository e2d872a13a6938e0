"""Install and operate meshkit's own Consul chart.

The chart has servers and mesh gateways, but no injector, controller, CRDs or Jobs. Its pods get their tokens from
Secrets, and register themselves. So most parts keep the defaults of the interface.

Only the image in the values decides the version of Consul. A federation starts with meshkit's default, or with the only
version that a lab cluster has.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note
from meshkit.base.kubernetes import get_value, merge_values
from meshkit.base.model.changes import InstalledVersion, UpgradeTarget
from meshkit.base.model.federation import CONSUL_VERSION_LABEL, Datacenter, Federation
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.deploy import helm_releases
from meshkit.deploy.helm_releases import ReleaseSpec, get_charts_directory
from meshkit.mesh.consul import (
    acl,
    common_values,
    consul_names,
    gateway_service,
    mesh_images,
    pod_placement,
    server_rules,
    versions,
)
from meshkit.mesh.consul.common_values import Values, create_common_values, refer_to_token
from meshkit.mesh.federation.charts.chart_interface import (
    ApplicationPods,
    ConfigEntries,
    ConsulChart,
    GatewayRegistration,
    Gateways,
    HelmValues,
    Installation,
    Pods,
    PodWebhook,
    Preflight,
    Removal,
    Restore,
    ServerTokens,
    Source,
    Upgrades,
)
from meshkit.mesh.federation.charts.official import application_pods, network_cleanup
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.entry_store import ConfigEntryStore
from meshkit.mesh.federation.mesh_components import GATEWAYS, PROBES, SERVERS

PLACED_PARTS = ("server", "meshGateway")


class _Source(Source):
    """The chart is included in meshkit, and is in no repository."""

    def get_path(self, federation: Federation) -> Path:
        """Return the path of the user's copy of the chart, or of the included chart."""
        return Path(federation.chart_path) if federation.chart_path else get_charts_directory() / "consul"


class _Values(HelmValues):
    """The values name all Secrets, so the chart needs no other objects."""

    def create_values(self, federation: Federation, datacenter: Datacenter, addresses: Mapping[str, str]) -> Values:
        """Return the values for the Consul release, with the ACL tokens that this chart does not create."""
        own = {
            "global": {
                "acls": {"agentToken": refer_to_token("agent"), "dnsToken": refer_to_token("dns")},
                "federation": {"primaryRelay": not datacenter.primary},
            },
            "meshGateway": {
                "aclToken": refer_to_token("mesh-gateway"),
                "wanAddress": {"followService": gateway_service.is_from_service(datacenter)},
            },
            **_admit_monitoring(datacenter),
        }
        own = merge_values(own, self._create_images(federation, datacenter))
        own = merge_values(own, pod_placement.create_values(PLACED_PARTS))
        return merge_values(
            merge_values(create_common_values(federation, datacenter, addresses), own), datacenter.values
        )

    def count_pods(self, datacenter: Datacenter) -> dict[str, int]:
        """Return the numbers of servers and gateways."""
        return {"server": datacenter.servers, "meshGateway": datacenter.gateways}

    def get_consul_version(self, federation: Federation, datacenter: Datacenter) -> str:
        """Return the Consul version from the last upgrade, or the one with which the federation was created."""
        return datacenter.consul_version or federation.default_consul or versions.DEFAULTS.consul

    def get_probe_consul_image(self, federation: Federation, datacenter: Datacenter) -> str:
        """Return the image of the datacenter's Consul version, or an empty string if it is the charts' default."""
        image = f"hashicorp/consul:{self.get_consul_version(federation, datacenter)}"
        if image == mesh_images.CONSUL and not federation.image_registry:
            return ""
        return f"{federation.image_registry or mesh_images.DEFAULT}/{image}"

    def _create_images(self, federation: Federation, datacenter: Datacenter) -> Values:
        """Return the values for images from a mirror, and for versions that differ from the chart's defaults."""
        registry = federation.image_registry
        consul = self.get_probe_consul_image(federation, datacenter)
        envoy = mesh_images.get_envoy_image(datacenter, self.get_consul_version(federation, datacenter))
        chosen = {}
        if consul and (registry or not federation.chart_path):  # a user's copy of the chart keeps its own Consul
            chosen["image"] = consul
        if registry or envoy != mesh_images.ENVOY:
            chosen["imageEnvoy"] = f"{registry or mesh_images.DEFAULT}/{envoy}"
        return {"global": chosen}


def _admit_monitoring(datacenter: Datacenter) -> dict[str, Any]:
    """Return the values that admit the same namespaces to the light chart's metrics as to the mesh probe's."""
    namespaces = get_value(datacenter.probe, "monitoring.namespaces")
    if namespaces is None or not common_values.has_metrics_value(datacenter, "enabled"):
        return {}
    return {"networkPolicies": {"monitoringNamespaces": namespaces}}


def _complete_settings(context: Context) -> Federation:
    """Return the federation with its default version of Consul, and with the version that each cluster needs."""
    federation = context.federation
    default = federation.default_consul or versions.DEFAULTS.consul
    chosen = context.each(lambda dc: _choose_consul(context, dc, default))
    return replace(federation, default_consul=default, datacenters=tuple(chosen[dc.name] for dc in context.clusters))


def _choose_consul(context: Context, datacenter: Datacenter, default: str) -> Datacenter:
    """Return the datacenter with the Consul version of its nodes, if they can't pull the light chart's image."""
    platform = get_platform(datacenter.platform)
    if not platform or not platform.fixed_consul or mesh_images.get_user_image(datacenter.values):
        return datacenter
    try:
        nodes = context.kube[datacenter.name].list_metadata("Node", "", selector=CONSUL_VERSION_LABEL)
    except MeshkitError:
        return datacenter
    version = nodes[0]["labels"][CONSUL_VERSION_LABEL] if nodes else default
    if version == default:
        return datacenter
    context.observe(Note(f"using Consul {version}, because the lab has no image of {default}", datacenter.name))
    values = mesh_images.pin_version(datacenter.values, version, context.federation.image_registry)
    return replace(datacenter, values=values, consul_version=version)


class _Upgrades(Upgrades):
    """Each datacenter's values store its version. ``federate`` may replace the chart of another meshkit version."""

    def resolve_target(self, _: Context, *, consul: str, chart: str, path: str) -> UpgradeTarget:
        """Return the target for a version of Consul. Raise UsageError if it is missing or the user names a chart."""
        if chart or path:
            raise UsageError("--chart and --chart-version need the official chart", hint="use --consul-version instead")
        if not consul:
            raise UsageError("no new Consul version given", hint=f"add a version: --consul-version {versions.NEWEST}")
        return UpgradeTarget(consul)

    def choose_target(self, _federation: Federation, consul: str, _folder: Path) -> UpgradeTarget:
        """Return the target for a version of Consul, which needs no other chart."""
        return UpgradeTarget(consul)

    def update_images(self, federation: Federation, datacenter: Datacenter, target: UpgradeTarget) -> Values:
        """Return the user's values with the target's image of Consul."""
        return mesh_images.pin_version(datacenter.values, target.consul, federation.image_registry)

    def get_installed_target(
        self, _federation: Federation, _datacenter: Datacenter, installed: InstalledVersion
    ) -> UpgradeTarget:
        """Return the installed version of Consul as a target."""
        return UpgradeTarget(installed.consul)


class _Preflight(Preflight):
    """The chart has only namespaced objects, and Helm compares the values with its schema."""

    def create_notes(self, _federation: Federation, datacenter: Datacenter, _kubernetes: str) -> Iterator[Note]:
        """Yield a note if the datacenter's platform runs the chart only after a preparation."""
        platform = get_platform(datacenter.platform)
        if platform and platform.light_chart:
            yield Note(platform.light_chart.replace("NAMESPACE", datacenter.namespace), datacenter.name)


class _Installation(Installation):
    """The pods start without help, reload the CA, and have their tokens from Secrets."""

    def start(self, context: Context, task: str, datacenter: Datacenter, wanted: ReleaseSpec) -> None:
        """Install or upgrade the release if it is not up to date. Helm ends when it has applied the objects."""
        helm_releases.install(context, task, datacenter, wanted)


class _ConfigEntries(ConfigEntries):
    """meshkit writes config entries through Consul's API, because the chart has no controller."""

    def create_store(self, context: Context) -> ConfigEntryStore:
        """Return a store that uses the primary's servers."""
        return ConfigEntryStore(context.consul(context.federation.primary.name))

    def describe_editing(self, _: Federation, destination: str) -> str:
        """Return a sentence with the commands that read and write a destination's config entry."""
        read = f"meshkit consul -- config read -kind service-intentions -name {shlex.quote(destination)}"
        return f"Change the entry, and write it with meshkit consul -- config write -. Show the entry with: {read}"


class _ApplicationPods(ApplicationPods):
    """The chart injects no proxies, so no pod of an application has a version or a CA from it."""

    def report_missing_sidecars(self, context: Context) -> None:
        """Warn about pods that ask the official chart for a sidecar."""
        for name, pods in application_pods.find_without_sidecars(context).items():
            text = application_pods.describe_missing_sidecars(pods)
            context.observe(Note(f"{text}. The light chart injects no sidecars", name))


class _NoWebhook(PodWebhook):
    """The chart has no webhook, so no pod depends on one."""


class _NoRegistration(GatewayRegistration):
    """The chart's gateways register and deregister themselves, and share one token."""


class _NoServerTokens(ServerTokens):
    """The chart creates no tokens. Its servers use meshkit's token ``agent``."""


class _NoLogins(Restore):
    """The chart's pods don't log in, so they work with restored data as soon as meshkit has written its tokens."""


class _NoLeftovers(Removal):
    """``helm uninstall`` removes all objects of the chart, and none of them belongs to the user."""


LIGHT = ConsulChart(
    pods=Pods(
        workloads=(SERVERS, GATEWAYS, PROBES),
        admitting=(),
        restarted_for_tokens=(SERVERS, GATEWAYS, PROBES),
        restarted_after_restore=(GATEWAYS, PROBES),
        placed_parts=PLACED_PARTS,
        spread_parts=(),
        requests={"server": ("100m", "200Mi"), "meshGateway": ("100m", "128Mi")},
        reload_ca=True,
    ),
    gateways=Gateways(
        pods_service=consul_names.GATEWAY_PODS,
        can_drain=True,
        are_ready_late=False,
        can_move=True,
        registration=_NoRegistration(),
    ),
    tokens=acl.TokenSet(
        primary=("bootstrap", "agent", "dns", "mesh-gateway", "probe"),
        secondary=("replication", "agent", "dns", "mesh-gateway", "probe"),
        written=("agent", "dns", "mesh-gateway", "probe", "replication"),
    ),
    metrics_token="",
    argocd_values={},
    has_jobs=False,
    has_crds=False,
    selects_consul=False,
    starts_primary_first=True,
    promotion_obstacle="",
    complete_settings=_complete_settings,
    create_server_rules=server_rules.create_for_light_chart,
    source=_Source(),
    values=_Values(),
    preflight=_Preflight(),
    network_test=network_cleanup,  # needs no test, but a killed run may have tested for the official chart
    webhook=_NoWebhook(),
    installation=_Installation(),
    config_entries=_ConfigEntries(),
    application_pods=_ApplicationPods(),
    upgrades=_Upgrades(),
    server_tokens=_NoServerTokens(),
    restore=_NoLogins(),
    removal=_NoLeftovers(),
)
