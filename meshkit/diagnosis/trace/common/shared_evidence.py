"""Define the evidence that the tracers of sidecars and of exposures share: data sources and pods.

A trace goes on if it can't read a data source, and lists that source with the reason. A ``Pod`` has the few fields
that causes need, and keeps its manifest for follow-ups.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, get_condition, get_value, is_ready
from meshkit.base.model.federation_state import LostNode
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.node_states import get_lost_node
from meshkit.clusters.pod_problems import find_unready_containers
from meshkit.mesh.consul import envoy_admin

# The lowest HTTP status of client errors and of server errors.
CLIENT_ERROR = 400
SERVER_ERROR = 500


class DataSource(NamedTuple):
    """A source of evidence, such as an API. ``datacenter`` is empty if the name already implies the datacenter.

    The name of an Envoy is its hop, such as ``source gateway``.
    """

    name: str
    datacenter: str = ""
    part: str = ""
    """The words after the name that tell several sources of one kind apart."""

    def __str__(self) -> str:
        title = f"{self.name} {self.part}" if self.part else self.name
        return f"{self.datacenter}: {title}" if self.datacenter else title


def describe_errors(errors: Mapping[DataSource, MeshkitError]) -> tuple[tuple[str, str], ...]:
    """Return the unavailable data sources with the reasons, sorted by name."""
    shown = {str(key): error.text if error.scope == key.datacenter else error.message for key, error in errors.items()}
    return tuple(sorted(shown.items()))


@dataclass(frozen=True)
class Pod:
    """A pod on the path. ``listening`` is None if its sockets could not be read."""

    name: str
    namespace: str
    address: str
    ready: bool
    not_ready_reasons: tuple[str, ...] = ()
    containers: tuple[str, ...] = ()
    unready_containers: tuple[str, ...] = ()
    listening: frozenset[tuple[str, int]] | None = None
    lost_node: LostNode | None = None
    manifest: Manifest = field(default_factory=dict, compare=False, repr=False)


def list_manifests(pods: Iterable[Pod | None]) -> list[Manifest]:
    """Return the manifests of the pods that were found."""
    return [pod.manifest for pod in pods if pod and pod.manifest]


def list_pods(kube: Kube, namespace: str, selector: str) -> list[Manifest]:
    """Return the matching pods that are not being deleted. Ended pods, such as evicted ones, count only if all are."""
    found = [
        pod for pod in kube.list("Pod", namespace, selector=selector) if "deletionTimestamp" not in pod["metadata"]
    ]
    return [pod for pod in found if get_value(pod, "status.phase") not in ("Failed", "Succeeded")] or found


def parse_pod(found: Manifest) -> Pod:
    """Return the fields of a pod that a trace needs."""
    scheduled = get_condition(found, "PodScheduled")
    node = get_lost_node(found)
    unready = [] if node else list(find_unready_containers(found))
    reasons = (
        *([f"not scheduled: {scheduled.get('message', '')}"] if scheduled.get("status") == "False" else ()),
        *(f"{container}: {reason}" for container, reason in unready),
    )
    return Pod(
        name=str(found["metadata"]["name"]),
        namespace=str(found["metadata"]["namespace"]),
        address=str(found.get("status", {}).get("podIP", "")),
        ready=is_ready(found) and not found["metadata"].get("deletionTimestamp"),
        not_ready_reasons=(f"{node} doesn't respond",) if node else reasons,
        containers=envoy_admin.list_containers(found),
        unready_containers=tuple(container for container, _ in unready),
        lost_node=node,
        manifest=found,
    )
