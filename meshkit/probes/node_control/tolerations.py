"""Choose the tolerations of the agents on nodes.

An agent should run on every node, so it tolerates all taints. Policies such as those of AKS Automatic refuse that
wildcard. The agents then name each taint of the nodes that the policy lets them tolerate.
"""

from __future__ import annotations

import uuid
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from meshkit.base.errors import ForbiddenError, NotFoundError
from meshkit.base.events import Note
from meshkit.clusters.backends.client_protocols import Kube, Manifest
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.session import AnySession
from meshkit.probes.nodes import inventory

WILDCARD: Sequence[Manifest] = ({"operator": "Exists"},)
TEST_POD = "mesh-probe-node-dry-run"


@dataclass(frozen=True)
class Tolerations:
    """The agents' tolerations, and the keys of the taints that they may not tolerate."""

    allowed: Sequence[Manifest] = WILDCARD
    reserved: Sequence[str] = ()


def choose(session: AnySession, cluster: Cluster, template: Manifest) -> Tolerations:
    """Return the widest tolerations with which the cluster admits a pod of this template in a dry run."""
    kube = session.kube[cluster.name]
    is_admitted = partial(_is_admitted, kube, cluster.namespace, template)
    # If the pod is also refused without tolerations, they aren't the reason, and the real pods report it.
    if is_admitted(WILDCARD) or not is_admitted(()):
        return Tolerations()
    nodes = kube.list("Node", only=inventory.NODE_FIELDS)
    keys = sorted({key for node in nodes for key in inventory.list_taints(node)})
    wanted = [{"key": key, "operator": "Exists"} for key in keys]
    answers = call_each(lambda each: is_admitted([each]), wanted)
    reserved = [key for key, is_allowed in zip(keys, answers, strict=True) if not is_allowed]
    text = "the cluster refuses pods that tolerate all taints, so the agents tolerate only the nodes' current taints"
    exception = f", except {', '.join(reserved)}" if reserved else ""
    session.observe(Note(text + exception, cluster.name))
    return Tolerations(allowed=[each for each in wanted if each["key"] not in reserved], reserved=reserved)


def _is_admitted(kube: Kube, namespace: str, template: Manifest, tolerations: Sequence[Manifest]) -> bool:
    pod = pod_specs.create_pod(TEST_POD, template, namespace=namespace)
    # Many policies refuse pods without a controller.
    owner = {"apiVersion": "apps/v1", "kind": "DaemonSet", "name": TEST_POD, "uid": str(uuid.uuid4())}
    pod["metadata"]["ownerReferences"] = [owner | {"controller": True}]
    try:
        kube.validate(pod | {"spec": pod["spec"] | {"tolerations": list(tolerations)}})
    except (ForbiddenError, NotFoundError):
        return False
    return True
