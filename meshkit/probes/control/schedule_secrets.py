"""Check the Secrets to which a schedule or a run refers."""

from __future__ import annotations

from contextlib import suppress

from meshkit.base.errors import ForbiddenError, MeshkitError, NotFoundError, UsageError
from meshkit.base.kubernetes import kubectl
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession
from meshkit.probes.secret_references import CONSENT, SecretReference, check_consent


def require(session: AnySession, cluster: Cluster, reference: SecretReference, *, then: str = "") -> Manifest:
    """Return the Secret. Raise UsageError if it or its key is missing. ``then`` ends the hint that creates it."""
    kube = session.kube[cluster.name]
    found = kube.get(Ref("Secret", reference.secret, cluster.namespace))
    if found is None:
        command = _create_command(cluster, reference) + then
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


def require_for_probes(session: AnySession, cluster: Cluster, reference: SecretReference) -> Manifest:
    """Like ``require``, but also raise UsageError unless probes may send the Secret's values."""
    label = f"{kubectl(cluster.context, cluster.namespace)} label secret {reference.secret} {CONSENT}=true --overwrite"
    found = require(session, cluster, reference, then=f" && {label}")
    try:
        check_consent(reference.secret, found)
    except MeshkitError as error:
        hint = f"if everyone who edits probes may have all of its values, run: {label}"
        raise UsageError(error.text, hint, scope=cluster.name) from None
    return found


def read(session: AnySession, source: str, name: str) -> Manifest:
    """Return a Secret in the namespace of a cluster's agent, or raise NotFoundError."""
    found = session.kube[source].get(Ref("Secret", name, session.get_cluster(source).namespace))
    if found is None:
        raise NotFoundError(f"Secret {name} does not exist", scope=source)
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
