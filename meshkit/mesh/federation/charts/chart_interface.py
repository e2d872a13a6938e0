"""Define what meshkit needs to know about a Consul chart.

A ``ConsulChart`` has plain facts, such as its workloads, and one protocol for each subject in which the charts behave
differently. The official chart implements each protocol with a module that has a function for each method. mypy checks
this where the chart is assembled.

Many methods concern an injector, a controller, CRDs or Jobs. Their defaults fit a chart that has none of these, and the
light chart inherits them.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any, Protocol

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note
from meshkit.base.model.changes import Change, Deletion, InstalledVersion, UpgradeTarget
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Consul, Kube, Manifest, Permission, Ref
from meshkit.clusters.procedures import Step
from meshkit.deploy.helm_releases import ReleaseSpec
from meshkit.mesh.consul import acl
from meshkit.mesh.consul.common_values import Values
from meshkit.mesh.consul.config_entries import Entry
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.entry_store import ConfigEntryStore
from meshkit.mesh.federation.mesh_components import Workload

Pod = Manifest

VERBS = ("get", "list", "create", "patch", "delete")
"""What meshkit and Helm do with the objects of a chart."""


class Source(Protocol):
    """Where the chart's files come from."""

    def get_path(self, federation: Federation, /) -> Path:
        """Return the path of the chart. A chart from a repository exists only after ``download``."""

    def find_download(self, federation: Federation, /) -> tuple[str, str] | None:
        """Return the chart's repository and version, or None if the chart is a local file."""
        return None

    def download(self, context: Context, datacenter: Datacenter, /) -> None:
        """Download a datacenter's chart if it is missing. Raise MeshkitError if it is not the expected chart."""
        return


class HelmValues(Protocol):
    """The chart's values, and what follows from them. No method reaches a cluster."""

    def create_values(self, federation: Federation, datacenter: Datacenter, addresses: Mapping[str, str], /) -> Values:
        """Return the values for the Consul release. ``addresses`` are the gateways' public addresses by datacenter."""

    def create_objects(self, datacenter: Datacenter, read: Callable[[Ref], Manifest | None], /) -> Iterable[Manifest]:
        """Return the objects other than Secrets that must exist before the release.

        Apply each object before requesting the next one, because ``read`` may be asked for an earlier object.
        """
        return ()

    def count_pods(self, datacenter: Datacenter, /) -> Mapping[str, int]:
        """Return the number of pods for each part in ``Pods.requests``."""

    def get_consul_version(self, federation: Federation, datacenter: Datacenter, /) -> str:
        """Return the Consul version that runs unless the user names an image. Empty means meshkit's default."""

    def get_probe_consul_image(self, federation: Federation, datacenter: Datacenter, /) -> str:
        """Return the mesh probe's image of Consul, or an empty string for the default of the probe's chart."""


@dataclass(frozen=True, kw_only=True)
class StaleFindings:
    """What earlier installations have left: obstacles, remarks, and what ``Preflight.delete_stale`` deletes."""

    problems: Sequence[MeshkitError] = ()
    notes: Sequence[Note] = ()
    deletions: Sequence[Change] = ()


class Preflight(Protocol):
    """What the chart needs from the clusters and from the user's values."""

    def list_permissions(self, namespace: str, /) -> Sequence[Permission]:
        """Return the permissions that the chart needs in addition to those of every federation."""
        return ()

    def check_platform_permissions(self, datacenter: Datacenter, refused: Sequence[str], /) -> Iterable[MeshkitError]:
        """Return an error if the chart needs the platform's resources that the credentials can't create."""
        return ()

    def create_notes(self, federation: Federation, datacenter: Datacenter, kubernetes: str, /) -> Iterable[Note]:
        """Return notes about the chart on a datacenter's platform and version of Kubernetes."""

    def check_values(self, context: Context, reachable: Sequence[Datacenter], /) -> Sequence[MeshkitError]:
        """Return the problems of all datacenters' values that show without rendering the chart."""
        return ()

    def check_rendering(self, context: Context, datacenter: Datacenter, is_installed: Callable[[], bool], /) -> None:
        """Raise MeshkitError if the chart is unavailable, or can't be rendered and installed with the values."""
        return

    def find_stale(self, context: Context, datacenters: Sequence[Datacenter], /) -> StaleFindings:
        """Return what earlier installations have left in these clusters."""
        return StaleFindings()

    def find_obstacles(self, kube: Kube, datacenter: Datacenter, /) -> Iterable[MeshkitError]:
        """Return the problems of ``find_stale`` for a cluster outside a federation, without running helm."""
        return ()

    def delete_stale(self, context: Context, /) -> None:
        """Delete the unused objects of earlier installations that contain no data."""
        return


class NetworkTest(Protocol):
    """The test of the connections that the chart needs, apart from those of its gateways."""

    def plan(self, context: Context, /) -> tuple[Change, ...]:
        """Return what ``act`` tests and deletes."""

    def act(self, context: Context, /) -> None:
        """Raise MeshkitError if the network blocks a connection."""


class PodWebhook(Protocol):
    """The chart's webhook for new pods, on which pods without a sidecar must not depend."""

    def check_versions(self, context: Context, versions: Mapping[str, str], /) -> Iterable[MeshkitError]:
        """Return an error for each new cluster whose version of Kubernetes can't limit the webhook."""
        return ()

    def plan(self, context: Context, /) -> tuple[Change, ...]:
        """Return a change for each cluster in which all pods depend on the webhook."""
        return ()

    def act(self, context: Context, /) -> None:
        """Limit the installed webhooks to pods that ask for a sidecar."""
        return


class Installation(Protocol):
    """How the Consul release is installed, and how its pods start."""

    def start(self, context: Context, task: str, datacenter: Datacenter, wanted: ReleaseSpec, /) -> None:
        """Install or upgrade the release if it is not up to date. Helm may still run when this returns."""

    def wait_for_jobs(self, context: Context, task: str, datacenter: Datacenter, /) -> None:
        """Wait until Helm and the chart's Jobs have ended."""
        return

    def watch_pods(self, context: Context, datacenters: Sequence[Datacenter], /) -> Context:
        """Return a context whose waits also watch the pods on which these datacenters' other pods depend."""
        return context

    def finish_start(self, context: Context, task: str, datacenter: Datacenter, workload: Workload, /) -> None:
        """Remove what keeps a workload from working after it has become ready."""
        return

    def list_clients(self, context: Context, datacenter: Datacenter, /) -> Iterable[Workload]:
        """Return the workloads that read the CA and log in only when they start, in the order of their restart."""
        return ()


class GatewayRegistration(Protocol):
    """How Consul's catalog and tokens follow the replacement of a mesh gateway's pod, in the order of the calls."""

    def wait_for_sidecars(self, context: Context, task: str, datacenter: Datacenter, /) -> None:
        """Wait until sidecars would notice a new gateway."""
        return

    def register_starting(self, context: Context, datacenter: Datacenter, starting: Sequence[Pod], old: Pod, /) -> None:
        """Give the new pods the catalog entries that they need to become ready."""
        return

    def hand_over(self, context: Context, datacenter: Datacenter, /) -> None:
        """Leave the catalog entries of the ready new pods to the chart again."""
        return

    def deregister(self, context: Context, task: str, datacenter: Datacenter, old: Pod, /) -> None:
        """Wait until the catalog no longer has an old pod that has left its Services."""
        return

    def list_abandoned(self, context: Context, datacenter: Datacenter, /) -> Sequence[Pod]:
        """Return the pods that an interrupted run has not handed over."""
        return ()

    def delete_unused_tokens(self, context: Context, datacenter: Datacenter, /) -> None:
        """Delete the tokens of gateway pods that are gone, unless Consul is unreachable."""
        return


class ConfigEntries(Protocol):
    """How config entries reach Consul."""

    def create_store(self, context: Context, /) -> ConfigEntryStore:
        """Return the store through which meshkit changes the primary's config entries."""

    def wait_until_writable(self, context: Context, task: str, /) -> None:
        """Wait until the store of a new primary accepts writes. Its servers already have a leader."""
        return

    def describe_editing(self, federation: Federation, destination: str, /) -> str:
        """Return a sentence with the command that leads to a destination's intentions."""

    def create_manifests(self, datacenter: Datacenter, entries: Iterable[Entry], /) -> tuple[Manifest, ...]:
        """Return the objects with which GitOps can apply config entries, or nothing if the chart has none."""
        return ()


class ApplicationPods(Protocol):
    """The user's pods into which the chart has injected a proxy. meshkit never restarts them."""

    def report_missing_sidecars(self, context: Context, /) -> None:
        """Warn about pods that ask for a sidecar and have none."""

    def report_old_sidecars(self, context: Context, /) -> None:
        """Tell the user which effect an upgrade has on running pods."""
        return

    def plan_restarts(self, context: Context, /, *, has_new_ca: bool) -> tuple[Change, ...]:
        """Return the pods that the user must restart for a new CA."""
        return ()

    def require_new_ca(self, context: Context, datacenters: Sequence[Datacenter], /) -> None:
        """Raise MeshkitError if pods would reject certificates from the new CA of an unfinished rotation."""
        return

    def report_old_ca(self, context: Context, /) -> None:
        """Tell the user if pods still trust a revoked CA."""
        return


class Upgrades(Protocol):
    """How the versions of the chart and of Consul change."""

    def resolve_target(self, context: Context, /, *, consul: str, chart: str, path: str) -> UpgradeTarget:
        """Return the target for the user's versions and chart file. Raise UsageError if they don't fit."""

    def choose_target(self, federation: Federation, consul: str, folder: Path, /) -> UpgradeTarget:
        """Return the target for a version of Consul. If the chart is a local file, the new one is in ``folder``."""

    def update_images(self, federation: Federation, datacenter: Datacenter, target: UpgradeTarget, /) -> Values:
        """Return the user's values with the images that an upgrade needs."""

    def get_installed_target(
        self, federation: Federation, datacenter: Datacenter, installed: InstalledVersion, /
    ) -> UpgradeTarget:
        """Return the target with which an upgrade returns to the installed versions."""

    def complete(self, federation: Federation, target: UpgradeTarget, /) -> Federation:
        """Return the federation after the upgrade of all datacenters."""
        return federation

    def check_changes(
        self, federation: Federation, known: Federation, installed: Collection[str], /
    ) -> Iterable[UsageError]:
        """Return errors if ``federate`` would upgrade Consul in the ``installed`` datacenters through another chart."""
        return ()


class ServerTokens(Protocol):
    """The ACL tokens that the chart itself creates for the primary's servers."""

    def replace(self, context: Context, task: str, /) -> None:
        """Make the restarted servers use one of meshkit's current tokens instead."""
        return

    def delete(self, consul: Consul, /) -> None:
        """Delete these tokens in the primary."""
        return


@dataclass(frozen=True, kw_only=True)
class RestoreActions:
    """The shared procedures that a chart can use during a restore. It can't import them, because they use it."""

    create_release: Callable[[Context, Datacenter], ReleaseSpec]
    restart_clients: Callable[[Context, Datacenter], None]


class Restore(Protocol):
    """How the chart's pods get to work with restored data."""

    def describe_outage(self, datacenter: Datacenter, /) -> str:
        """Return a warning about requests that fail during a restore in a running cluster, or an empty string."""
        return ""

    def keep_access(
        self, context: Context, datacenter: Datacenter, saved: Federation, /
    ) -> AbstractContextManager[None]:
        """Surround the loading of a snapshot of ``saved``, so that only the current datacenters have access."""
        return nullcontext()

    def adapt_data(
        self, context: Context, datacenter: Datacenter, saved_at: datetime, actions: RestoreActions, /
    ) -> AbstractContextManager[None]:
        """Surround the restart of the servers, so that the restored data fits the pods that run now."""
        return nullcontext()

    def create_steps(
        self, federation: Federation, datacenter: Datacenter, actions: RestoreActions, /
    ) -> Sequence[Step[Context]]:
        """Return the steps that the other datacenters need after the restore of a datacenter."""
        return ()


class Removal(Protocol):
    """What ``helm uninstall`` doesn't remove, or can't remove safely, in the order of the calls."""

    def list_deletions(self, context: Context, datacenter: Datacenter, /) -> Iterable[Deletion]:
        """Return the data that meshkit deletes in addition to the release."""
        return ()

    def check_crds(self, context: Context, datacenters: Iterable[Datacenter], /) -> None:
        """Raise MeshkitError if other controllers need CRDs that Helm would delete."""
        return

    def delete_custom_resources(self, context: Context, datacenter: Datacenter, /, *, has_primary: bool) -> None:
        """Delete the resources that depend on the datacenter's Consul, and wait until they are gone."""
        return

    def delete_remaining(self, context: Context, datacenter: Datacenter, /) -> None:
        """Delete what the chart's Jobs and programs have left after ``helm uninstall``."""
        return

    def find_leftovers(self, kube: Kube, datacenter: Datacenter, /) -> Iterable[str]:
        """Return those objects as kind/name if they still exist."""
        return ()

    def describe_cluster_objects(self, kube: Kube, /) -> str:
        """Return the text for the chart's objects outside its namespace, or an empty string if there are none."""
        return ""

    def revoke_logins(self, context: Context, name: str, /) -> None:
        """Keep the pods of a removed datacenter from logging in to the primary."""
        return


@dataclass(frozen=True, kw_only=True)
class Pods:
    """The pods that a chart runs. A ``part`` is a path in the chart's values, such as ``meshGateway``."""

    workloads: tuple[Workload, ...]
    """A datacenter's workloads in the order in which they become ready. The mesh probe is the last."""
    admitting: tuple[Workload, ...]
    """The workloads that must be ready before the cluster can create further pods of the mesh."""
    restarted_for_tokens: tuple[Workload, ...]
    """The order in which the workloads restart with new ACL tokens."""
    restarted_after_restore: tuple[Workload, ...]
    """The workloads that must register their addresses again at the end of a restore."""
    placed_parts: tuple[str, ...]
    """The parts that have a node selector and tolerations."""
    spread_parts: tuple[str, ...]
    """The parts whose pods each need their own node, unless the user sets an affinity."""
    requests: Mapping[str, tuple[str, str]]
    """The default CPU and memory requests of one pod of each part."""
    reload_ca: bool
    """Whether running pods read changed CA certificates. Otherwise, they must restart."""


@dataclass(frozen=True, kw_only=True)
class Gateways:
    """The behavior of a chart's mesh gateways."""

    pods_service: str
    """The name of the Service that resolves to the gateways' pods, or empty if the chart has none."""
    can_drain: bool
    """Whether a gateway that ends lets its connections finish."""
    are_ready_late: bool
    """Whether new gateways work some time before Kubernetes marks them as ready."""
    can_move: bool
    """Whether the keeper can register a new address, with the token ``mesh-gateway``."""
    registration: GatewayRegistration


@dataclass(frozen=True, kw_only=True)
class ConsulChart:
    """A Consul chart. It has no state, so one object serves all federations and threads."""

    pods: Pods
    gateways: Gateways
    tokens: acl.TokenSet
    metrics_token: str
    """The Secret in which the user stores Prometheus' token for the servers, or empty if it needs none."""
    argocd_values: Mapping[str, Any]
    """The Helm values that the chart needs only with Argo CD."""
    has_jobs: bool
    """Whether Helm waits for Jobs of the chart, and so runs in the background."""
    has_crds: bool
    """Whether the release contains CRDs, whose resources Helm deletes with them."""
    selects_consul: bool
    """Whether the chart's version decides the version of Consul. Otherwise, only the image in the values does."""
    starts_primary_first: bool
    """Whether new secondaries are installed only after the primary's installation has begun."""
    promotion_obstacle: str
    """Why no other datacenter can become the primary, or empty."""

    complete_settings: Callable[[Context], Federation]
    """Return the context's federation with the chart's own settings that the user left out."""
    create_server_rules: Callable[[Datacenter], Sequence[Manifest] | None]
    """Return the rules that admit the chart's clients to the servers, or None if the user wants no NetworkPolicy."""
    source: Source
    values: HelmValues
    preflight: Preflight
    network_test: NetworkTest
    webhook: PodWebhook
    installation: Installation
    config_entries: ConfigEntries
    application_pods: ApplicationPods
    upgrades: Upgrades
    server_tokens: ServerTokens
    restore: Restore
    removal: Removal
