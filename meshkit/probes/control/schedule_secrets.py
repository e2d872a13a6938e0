"""Check the Secrets to which a schedule refers."""

from __future__ import annotations

from contextlib import suppress

from meshkit.backends.base.kube import Manifest, Ref
from meshkit.errors import ForbiddenError, MeshkitError, UsageError
from meshkit.fleet.cluster import Cluster
from meshkit.fleet.session import AnySession
from meshkit.kubernetes import kubectl
from meshkit.probes.secret_references import SecretReference


def require(session: AnySession, cluster: Cluster, reference: SecretReference) -> Manifest:
    """Return the Secret. Raise UsageError if it or its key is missing."""
    kube = session.kube[cluster.name]
    found = kube.get(Ref("Secret", reference.secret, cluster.namespace))
    if found is None:
        command = _create_command(cluster, reference)
        with suppress(ForbiddenError):
            if kube.get(Ref("Namespace", cluster.namespace)) is None:
                command = f"{kubectl(cluster.context)} create namespace {cluster.namespace} && {command}"
        text = f"Secret {reference.secret} does not exist in namespace {cluster.namespace}"
        raise UsageError(text, f"save the value in a file, then run: {command}", scope=cluster.name)
    try:
        reference.get_text(found)
    except MeshkitError as error:
        raise UsageError(error.text, create_hint(cluster, reference), scope=cluster.name) from None
    return found


def create_hint(cluster: Cluster, reference: SecretReference) -> str:
    """Return how to replace one value. The Secret keeps its other keys."""
    patch = f"{kubectl(cluster.context, cluster.namespace)} patch secret {reference.secret} --patch-file /dev/stdin"
    return (
        f"save the value in a file, then run: {_create_command(cluster, reference)} --dry-run=client -o json | {patch}"
    )


def _create_command(cluster: Cluster, reference: SecretReference) -> str:
    create = f"create secret generic {reference.secret} --from-file={reference.key}=FILE"
    return f"{kubectl(cluster.context, cluster.namespace)} {create}"
