"""Create the objects for the dry runs of ``admission``, as Helm and Kubernetes' controllers would send them."""

from __future__ import annotations

import math
import uuid
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from meshkit.base.kubernetes import get_value, merge_values
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.programs import pod_specs
from meshkit.mesh.consul.consul_names import GATEWAY
from meshkit.mesh.federation.install import releases
from meshkit.mesh.federation.preflight.capacity import parse_quantity

OWNERS = {"StatefulSet": "StatefulSet", "Deployment": "ReplicaSet", "Job": "Job"}
"""The kinds of the objects that own pods, by the kind of the workload."""

DEFAULT_ACCOUNT = "default"
CLAIM = "PersistentVolumeClaim"
MIB = 2**20


@dataclass(frozen=True)
class Workload:
    """A rendered workload, and the object that it replaces."""

    manifest: Manifest
    existing: Manifest | None = None

    @property
    def ref(self) -> Ref:
        """Return the workload's reference."""
        return get_ref(self.manifest)

    @property
    def is_gateway(self) -> bool:
        """Return whether the pods are mesh gateways, which meshkit also replaces in ``rotate`` and ``restore``."""
        return self.ref.name == GATEWAY

    @property
    def account(self) -> str:
        """Return the name of the pods' ServiceAccount."""
        return str(get_value(self.manifest, "spec.template.spec.serviceAccountName") or DEFAULT_ACCOUNT)

    @property
    def is_changed(self) -> bool:
        """Return whether the workload is new, or gets further or other pods."""
        return self.existing is None or self.added > 0 or self._is_replaced

    @property
    def added(self) -> int:
        """Return the number of pods that the workload lacks. Jobs don't count, because their pods soon end."""
        return 0 if self.ref.kind == "Job" else max(self.replicas - self._running, 0)

    @property
    def surges(self) -> bool:
        """Return whether the rollout needs one more pod, because it can't stop an old pod first."""
        if self.ref.kind != "Deployment" or not 0 < self._running <= self.replicas or not self._is_replaced:
            return False
        strategy = self.manifest["spec"].get("strategy") or {}
        # The default of 25% is rounded down, so four replicas are the first to allow an unavailable pod.
        unavailable = get_value(strategy, "rollingUpdate.maxUnavailable")
        can_stop_first = self.replicas // 4 > 0 if unavailable is None else unavailable not in (0, "0%")
        return strategy.get("type") != "Recreate" and not can_stop_first

    @property
    def replicas(self) -> int:
        """Return the wanted number of pods."""
        return int(self.manifest["spec"].get("replicas", 1))

    @property
    def _running(self) -> int:
        return int(get_value(self.existing, "status.replicas") or 0)

    @property
    def _is_replaced(self) -> bool:
        """Return whether the pods get other annotations or containers. API servers reformat the other fields."""
        if self.existing is None:
            return False
        unscaled = merge_values(self.manifest, {"spec": {"replicas": self.existing["spec"].get("replicas")}})
        changed = releases.find_changed_field(unscaled, self.existing)
        return bool(changed) or _has_other_resources(self.manifest, self.existing)


def get_ref(manifest: Manifest) -> Ref:
    """Return the reference of a manifest that names its namespace."""
    return Ref(manifest["kind"], manifest["metadata"]["name"], manifest["metadata"]["namespace"])


def select_workloads(rendered: Iterable[Manifest], release: str, namespace: str) -> list[Manifest]:
    """Return the workloads that an installation or upgrade creates, with the metadata that Helm adds."""
    added = {
        "namespace": namespace,
        "labels": {"app.kubernetes.io/managed-by": "Helm"},
        "annotations": {"meta.helm.sh/release-name": release, "meta.helm.sh/release-namespace": namespace},
    }
    selected = []
    for manifest in rendered:
        events = (manifest["metadata"].get("annotations") or {}).get(releases.HOOK, "install")
        if manifest["kind"] in OWNERS and ("install" in events or "upgrade" in events):
            selected.append(merge_values(manifest, {"metadata": added}))
    return selected


def create_pod(workload: Workload, accounts: Collection[str]) -> Manifest:
    """Return a workload's pod. It has the default ServiceAccount unless its own is among ``accounts``."""
    ref = workload.ref
    template = workload.manifest["spec"]["template"]
    claims = [each["metadata"]["name"] for each in workload.manifest["spec"].get("volumeClaimTemplates") or ()]
    volumes = [{"name": name, "persistentVolumeClaim": {"claimName": f"{name}-{ref.name}-0"}} for name in claims]
    spec = template["spec"] | {
        "serviceAccountName": workload.account if workload.account in accounts else DEFAULT_ACCOUNT,
        "volumes": [*(template["spec"].get("volumes") or ()), *volumes],
    }
    # Many policies refuse pods without a controller.
    owner = {
        "apiVersion": workload.manifest["apiVersion"],
        "kind": OWNERS[ref.kind],
        "name": ref.name,
        "uid": str(uuid.uuid4()),
        "controller": True,
    }
    metadata = (template.get("metadata") or {}) | {"ownerReferences": [owner]}
    return pod_specs.create_pod(f"{ref.name}-dry-run", {"metadata": metadata, "spec": spec}, namespace=ref.namespace)


def create_combined_pods(workloads: Sequence[Workload], accounts: Collection[str]) -> list[Manifest]:
    """Return pods that need the resources of one pod for each entry, because dry runs don't add up in a quota.

    Each PriorityClass gets its own pod, because a quota can apply to only one of them.
    """
    groups = defaultdict(list)
    for workload in workloads:
        groups[get_value(workload.manifest, "spec.template.spec.priorityClassName")].append(workload)
    pods = []
    for first, *others in groups.values():
        pod = create_pod(first, accounts)
        further = [each for other in others for each in other.manifest["spec"]["template"]["spec"]["containers"]]
        renamed = [
            each | {"name": f"{each['name']}-{number}", "ports": [], "volumeMounts": []}
            for number, each in enumerate(further)
        ]
        pods.append(merge_values(pod, {"spec": {"containers": [*pod["spec"]["containers"], *renamed]}}))
    return pods


def create_claims(workload: Workload, existing: Collection[str]) -> list[Manifest]:
    """Return the volume claims that a StatefulSet's controller creates, without those whose names exist."""
    ref = workload.ref
    claims = []
    for template in workload.manifest["spec"].get("volumeClaimTemplates") or ():
        for number in range(workload.replicas):
            name = f"{template['metadata']['name']}-{ref.name}-{number}"
            if name not in existing:
                metadata = template["metadata"] | {"name": name, "namespace": ref.namespace}
                claims.append({"apiVersion": "v1", "kind": CLAIM, "metadata": metadata, "spec": template["spec"]})
    return claims


def combine_claims(claims: Sequence[Manifest]) -> Manifest:
    """Return one claim for the storage of all these claims, because dry runs don't add up in a quota."""
    total = sum(parse_quantity(get_value(claim, "spec.resources.requests.storage")) for claim in claims)
    return merge_values(claims[0], {"spec": {"resources": {"requests": {"storage": f"{math.ceil(total / MIB)}Mi"}}}})


def _has_other_resources(wanted: Manifest, existing: Manifest) -> bool:
    """Return whether a container gets another request or limit."""
    old = _list_resources(existing)
    return any(old.get(key) != amount for key, amount in _list_resources(wanted).items())


def _list_resources(workload: Manifest) -> dict[tuple[str, str, str], float]:
    return {
        (container["name"], part, name): parse_quantity(amount)
        for container in workload["spec"]["template"]["spec"]["containers"]
        for part in ("requests", "limits")
        for name, amount in (get_value(container, f"resources.{part}") or {}).items()
        if amount is not None
    }
