"""Compare workloads that a cluster changes on admission. GKE Autopilot and AKS's Safeguards raise their requests."""

from __future__ import annotations

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.kubernetes import find_difference
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref


def is_admitted_as(kube: Kube, wanted: Manifest, found: Manifest | None) -> bool:
    """Return whether ``found`` is the Deployment that the cluster makes of ``wanted``."""
    if not found or wanted["kind"] != "Deployment" or find_difference(wanted["metadata"], found["metadata"]):
        return False
    return is_unchanged_by(kube, found, wanted["spec"])


def is_unchanged_by(kube: Kube, deployment: Manifest, spec: Manifest) -> bool:
    """Return whether a server-side dry run with these fields leaves a Deployment as it is.

    A refused dry run counts as a change, so that the real write reports the refusal.
    """
    ref = Ref("Deployment", deployment["metadata"]["name"], deployment["metadata"]["namespace"])
    try:
        return bool(kube.preview_patch(ref, {"spec": spec})["spec"] == deployment["spec"])
    except UnreachableError:
        raise
    except MeshkitError:
        return False
