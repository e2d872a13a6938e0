"""Copy the state directory to a Secret in each cluster, so that every operator can use any machine.

If copies differ, the primary's copy applies. The primary's copy contains the desired state, the CA certificate, the
gossip key and the ACL tokens, and each change increments its generation. Copies in other clusters contain only the
desired state, which can include secrets in Helm values.
"""

from __future__ import annotations

import base64
import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base import kubernetes
from meshkit.base.errors import ConflictError, MeshkitError
from meshkit.base.files import formats
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.federation import manifests, markers, public_state
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.state.secrets import FederationSecrets
from meshkit.mesh.federation.state.state_directory import (
    AUTHORITY,
    DAMAGE,
    IDENTITY,
    SECRETS,
    FederationIdentity,
    create_conflict_error,
)
from meshkit.mesh.federation.state.unfinished import find_unfinished
from meshkit.mesh.pki import certs

TIMEOUT_S = 8.0
"""The timeout in seconds for reading copies and finding federations. It is longer than the timeout of a connection."""

FILES = (IDENTITY, AUTHORITY, SECRETS)
"""The only files that meshkit accepts from a cluster."""

Open = Callable[[Datacenter], Kube]


@dataclass(frozen=True)
class Copy:
    """The copy of the state directory in a cluster. ``identity`` has no kubeconfig contexts."""

    identity: FederationIdentity
    files: Mapping[str, bytes]
    version: str
    is_from_primary: bool = False
    """Whether ``refresh`` has read the copy from the cluster that it took for the primary's."""


def read(kube: Kube, namespace: str) -> Copy | None:
    """Return a cluster's copy of the state directory, or None if the cluster has no copy."""
    found = kube.get(Ref("Secret", manifests.STATE_SECRET, namespace))
    if found is None:
        return None
    formats.STATE.check_object(found, "Secret", kube.context)
    try:
        files = {name: base64.b64decode(content) for name, content in found["data"].items() if name in FILES}
        _refuse_unencrypted_key(kube, namespace, manifests.STATE_SECRET, files.get(AUTHORITY, b""))
        return Copy(FederationIdentity.parse(files[IDENTITY]), files, str(found["metadata"]["resourceVersion"]))
    except DAMAGE:
        # Don't chain the exception, because it can contain the Secret's content.
        raise _create_damage_error(kube, namespace, manifests.STATE_SECRET, "meshkit federate") from None


def _create_damage_error(kube: Kube, namespace: str, secret: str, command: str) -> MeshkitError:
    return MeshkitError(
        f"Secret {secret} is damaged",
        hint=f"delete the Secret, then run {command} on a machine that has the state directory: "
        f"{kubectl(kube.context, namespace)} delete secret {secret}",
        scope=kube.context,
    )


def _refuse_unencrypted_key(kube: Kube, namespace: str, secret: str, authority: bytes) -> None:
    """Raise MeshkitError if a cluster supplies a CA key that needs no passphrase, so that it can't choose the key."""
    if set(re.findall(rb"-----BEGIN (.*?)-----", authority, re.DOTALL)) - {b"CERTIFICATE", b"ENCRYPTED PRIVATE KEY"}:
        raise MeshkitError(
            f"Secret {secret} contains an unencrypted CA key, which meshkit never stores in a cluster",
            hint=f"find out who changed the Secret, then delete it: {kubectl(kube.context, namespace)} "
            f"delete secret {secret}",
            scope=kube.context,
        )


def publish(context: Context) -> None:
    """Store the desired state on this machine and in the primary's cluster.

    Raise MeshkitError if another run changed the desired state after this run read it.
    """
    state = context.state
    primary = context.federation.primary
    kube = context.kube[primary.name]
    context.acquire_lease()
    identity = state.save_identity(context.federation)
    if not identity.generation:
        _claim(context, identity)
    found = read(kube, primary.namespace)
    if found is None and find_generation(identity, lambda dc: context.kube[dc.name]) > identity.generation:
        # With outdated tokens, the secondaries would delete theirs.
        raise MeshkitError(
            "the primary has lost its data, and the other clusters have newer settings than this machine",
            hint="use the machine that last changed the federation, or restore a backup: meshkit restore FILE",
            scope=primary.name,
        )
    before = found.identity if found else replace(identity, generation=0)
    wanted = replace(identity.with_contexts({}), generation=before.generation)
    files = state.shared_files(wanted, primary=True)
    if found is None or wanted != before or _has_other_secrets(found, files):
        if before.id != identity.id or before.generation > identity.generation:
            raise create_conflict_error()
        wanted = replace(wanted, generation=max(before.generation, identity.generation) + 1)
        files = state.shared_files(wanted, primary=True)
    secret = manifests.create_state_secret(manifests.STATE_SECRET, primary, files)
    try:
        if found is None:
            kube.create(secret)
        elif found.files != files:
            change = {"metadata": {"resourceVersion": found.version}, "data": secret["data"]}
            kube.patch(Ref("Secret", manifests.STATE_SECRET, primary.namespace), change)
    except ConflictError as error:
        raise create_conflict_error() from error
    state.save_identity(context.federation, wanted.generation)
    if found and _has_other_secrets(found, files) and markers.read_marker(kube, primary.namespace):
        kube.apply(next(create_manifests(context, primary)))  # the marker lists unfinished rotations


def publish_everywhere(context: Context) -> None:
    """Store the desired state in every cluster, starting with the primary's."""
    publish(context)

    def store(dc: Datacenter) -> None:
        require_readable(context, dc)
        for manifest in create_manifests(context, dc):
            context.kube[dc.name].apply(manifest)

    context.each(store)


def require_readable(context: Context, datacenter: Datacenter) -> None:
    """Raise MeshkitError if ``create_manifests`` would overwrite an object that is damaged or has a newer format."""
    markers.read_marker(context.kube[datacenter.name], datacenter.namespace)
    read(context.kube[datacenter.name], datacenter.namespace)


def create_manifests(context: Context, datacenter: Datacenter) -> Iterator[Manifest]:
    """Yield the ConfigMap that marks the cluster as part of the federation, and the cluster's copy of the state."""
    identity = context.state.identity()
    certificate = context.state.ca_certificate()
    if identity is None or certificate is None:
        raise create_conflict_error()
    fingerprint = certs.inspect(certificate).fingerprint
    marker = manifests.create_marker(context.federation, datacenter, identity.id, fingerprint)
    marker["data"] |= public_state.create_data(identity, find_unfinished(context.state))
    yield marker
    files = context.state.shared_files(identity, primary=datacenter.primary)
    yield manifests.create_state_secret(manifests.STATE_SECRET, datacenter, files)


def _has_other_secrets(found: Copy, files: Mapping[str, bytes]) -> bool:
    return any(found.files.get(name) != content for name, content in files.items() if name != IDENTITY)


def _claim(context: Context, identity: FederationIdentity) -> None:
    """Mark the clusters of a new federation, so that no other federation can use the clusters.

    Raise MeshkitError if another run has just marked one of these clusters for its own federation. All runs mark
    clusters in the same order. So if two runs have clusters in common, only one run can mark them all.
    """

    def get_uid(dc: Datacenter) -> str:
        found = context.kube[dc.name].get(Ref("Namespace", "kube-system"))
        return str(found["metadata"].get("uid")) if found else ""

    uids = context.each(get_uid)
    for dc in sorted(context.federation.datacenters, key=lambda dc: uids[dc.name]):
        kube = context.kube[dc.name]
        if kube.get(Ref("Namespace", dc.namespace)) is None:
            kube.apply(kubernetes.create_namespace(dc.namespace))
        try:
            kube.create(next(create_manifests(context, dc)))
        except ConflictError as error:
            found = markers.read_marker(kube, dc.namespace)
            if found and found.federation_id != identity.id:
                if found.federation == context.federation.name:
                    raise create_conflict_error() from error
                raise MeshkitError(
                    f"another run has just added the cluster to federation {found.federation}",
                    hint="remove the cluster from that federation first: "
                    f"meshkit leave --federation {shlex.quote(found.federation)} {shlex.quote(found.datacenter)}",
                    scope=dc.name,
                ) from error


def share_ca_key(context: Context, content: bytes) -> None:
    """Store the CA with its encrypted key in the primary's cluster. ``content`` comes from ``State.export_ca``."""
    primary = context.federation.primary
    read_ca_key(primary, lambda dc: context.kube[dc.name])  # don't overwrite a key that can't be read
    secret = manifests.create_state_secret(manifests.CA_KEY_SECRET, primary, {AUTHORITY: content})
    context.kube[primary.name].apply(secret)


def read_ca_key(primary: Datacenter, open_cluster: Open) -> bytes:
    """Return the CA with its encrypted key from the primary's cluster.

    Return an empty value if no operator shared the key.
    """
    kube = open_cluster(primary)
    found = kube.get(Ref("Secret", manifests.CA_KEY_SECRET, primary.namespace))
    formats.STATE.check_object(found, "Secret", kube.context)
    try:
        content = base64.b64decode(found["data"][AUTHORITY]) if found else b""
    except DAMAGE:
        command = "meshkit federate --share-ca-key"
        raise _create_damage_error(kube, primary.namespace, manifests.CA_KEY_SECRET, command) from None
    _refuse_unencrypted_key(kube, primary.namespace, manifests.CA_KEY_SECRET, content)
    return content


def find_generation(known: FederationIdentity, open_cluster: Open) -> int:
    """Return the newest generation in the secondaries' clusters, or 0. Ignore clusters that can't be read."""
    copies = read_copies(known.federation.secondaries, open_cluster)[0].values()
    return max((copy.identity.generation for copy in copies if copy and copy.identity.id == known.id), default=0)


def read_copies(
    datacenters: Iterable[Datacenter], open_cluster: Open
) -> tuple[dict[str, Copy | None], list[MeshkitError]]:
    """Return the copies and the errors of clusters. Raise NewerVersionError if a copy needs a newer meshkit.

    Ignore a CA and secrets in the copies of secondaries, whose administrators could otherwise replace them.
    """

    def read_from(dc: Datacenter) -> Copy | None:
        copy = read(open_cluster(dc), dc.namespace)
        if copy is None:
            return None
        return (
            replace(copy, is_from_primary=True) if dc.primary else replace(copy, files={IDENTITY: copy.files[IDENTITY]})
        )

    copies, errors = call_all({dc.name: partial(read_from, dc) for dc in datacenters}, TIMEOUT_S)
    for error in errors.values():
        if isinstance(error, formats.NewerVersionError):
            raise error
    return copies, list(errors.values())


def read_secrets(context: Context) -> FederationSecrets:
    """Return the secrets in the state directory, or raise MeshkitError."""
    secrets = context.state.secrets()
    if secrets is None:
        raise MeshkitError(
            f"the state directory {context.state.path} contains no secrets",
            hint="check that this machine can reach the primary's cluster, which has a copy",
            code="state_unavailable",
        )
    return secrets
