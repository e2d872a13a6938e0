"""Copy the state directory to a Secret in each cluster, so that every operator can use any machine.

The primary's copy contains the desired state, the CA certificate, the gossip key and the ACL tokens. Each change
increments its generation, and fails if another run has changed the copy. Copies in other clusters contain only the
desired state, which can include secrets in Helm values.

``publish`` writes the copies, and ``refresh`` reads them at the start of a command. The primary's copy decides,
because the administrator of a secondary could have changed another one. So another copy serves only commands that
change nothing, and only a primary can name its successor. Users who may not read Secrets get the marker's public copy.
"""

from __future__ import annotations

import base64
import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base import denials, kubernetes
from meshkit.base.errors import ConflictError, ForbiddenError, MeshkitError
from meshkit.base.files import formats
from meshkit.base.files.formats import NewerVersionError
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.federation import markers, mesh_manifests
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.markers import PublicCopy
from meshkit.mesh.federation.state_directory import State, create_conflict_error, find_unfinished
from meshkit.mesh.federation.state_files import (
    AUTHORITY,
    DAMAGE,
    IDENTITY,
    SECRETS,
    FederationIdentity,
    FederationSecrets,
    has_key,
)
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import combine_copies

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
    found = kube.get(Ref("Secret", mesh_manifests.STATE_SECRET, namespace))
    if found is None:
        return None
    formats.STATE.check_object(found, "Secret", kube.context)
    try:
        files = {name: base64.b64decode(content) for name, content in found["data"].items() if name in FILES}
        _refuse_unencrypted_key(kube, namespace, mesh_manifests.STATE_SECRET, files.get(AUTHORITY, b""))
        return Copy(FederationIdentity.parse(files[IDENTITY]), files, str(found["metadata"]["resourceVersion"]))
    except DAMAGE:
        # Don't chain the exception, because it can contain the Secret's content.
        raise _create_damage_error(kube, namespace, mesh_manifests.STATE_SECRET, "meshkit federate") from None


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
    secret = mesh_manifests.create_state_secret(mesh_manifests.STATE_SECRET, primary, files)
    try:
        if found is None:
            kube.create(secret)
        elif found.files != files:
            change = {"metadata": {"resourceVersion": found.version}, "data": secret["data"]}
            kube.patch(Ref("Secret", mesh_manifests.STATE_SECRET, primary.namespace), change)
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
    marker = mesh_manifests.create_marker(context.federation, datacenter, identity.id, fingerprint)
    marker["data"] |= markers.create_public_data(identity, find_unfinished(context.state))
    yield marker
    files = context.state.shared_files(identity, primary=datacenter.primary)
    yield mesh_manifests.create_state_secret(mesh_manifests.STATE_SECRET, datacenter, files)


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
    secret = mesh_manifests.create_state_secret(mesh_manifests.CA_KEY_SECRET, primary, {AUTHORITY: content})
    context.kube[primary.name].apply(secret)


def read_ca_key(primary: Datacenter, open_cluster: Open) -> bytes:
    """Return the CA with its encrypted key from the primary's cluster.

    Return an empty value if no operator shared the key.
    """
    kube = open_cluster(primary)
    found = kube.get(Ref("Secret", mesh_manifests.CA_KEY_SECRET, primary.namespace))
    formats.STATE.check_object(found, "Secret", kube.context)
    try:
        content = base64.b64decode(found["data"][AUTHORITY]) if found else b""
    except DAMAGE:
        command = "meshkit federate --share-ca-key"
        raise _create_damage_error(kube, primary.namespace, mesh_manifests.CA_KEY_SECRET, command) from None
    _refuse_unencrypted_key(kube, primary.namespace, mesh_manifests.CA_KEY_SECRET, content)
    return content


def find_generation(known: FederationIdentity, open_cluster: Open) -> int:
    """Return the newest generation in the secondaries' clusters, or 0. Ignore clusters that can't be read."""
    copies = _read_copies(known.federation.secondaries, open_cluster)[0].values()
    return max((copy.identity.generation for copy in copies if copy and copy.identity.id == known.id), default=0)


def _read_copies(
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


def refresh(
    state: State, known: FederationIdentity, open_cluster: Open, find_contexts: Callable[[], Mapping[str, str]]
) -> None:
    """Use the clusters' copy of the state if it is newer than this machine's.

    ``known`` contains the known datacenters with their kubeconfig contexts. ``find_contexts`` returns the contexts of
    datacenters that joined later, or whose cluster was replaced.
    """
    known, found = _follow_promotions(state, known, open_cluster, find_contexts)
    datacenters = known.federation.datacenters
    contexts = known.federation.contexts
    local = state.identity()
    if found and not any(dc.name == found.identity.federation.primary.name and dc.primary for dc in datacenters):
        # Another first run was faster. After the first run, no secondary may name another primary.
        is_first_run = not (local and local.generation)
        found = _find_newest(state, found.identity.with_contexts(contexts), open_cluster) if is_first_run else None
    is_outdated = local and found and found.identity.generation > local.generation
    if is_outdated and found and AUTHORITY not in found.files and (moved := _find_recovered(known, find_contexts)):
        contexts |= moved
        found = _find_newest(state, known.with_contexts(contexts), open_cluster)
    if found and local and local.id != found.identity.id and local.generation:
        found = None  # preflight reports that the cluster belongs to another federation
    files = {name: content for name, content in found.files.items() if name != IDENTITY} if found else {}
    newest = found.identity if found else None
    if local and (newest is None or (local.id == newest.id and local.generation >= newest.generation)):
        newest = local
    if newest is None:
        return
    if any(dc.name not in contexts for dc in newest.federation.datacenters):
        contexts = {**find_contexts(), **contexts}
    newest = newest.with_contexts(contexts)
    if AUTHORITY in files:
        if local and local.id == newest.id:
            files[AUTHORITY] = combine_copies(files[AUTHORITY], state.export_files().get(AUTHORITY, b""))
        if not has_key(files[AUTHORITY]):
            with_key = read_ca_key(newest.federation.primary, open_cluster)
            files[AUTHORITY] = combine_copies(files[AUTHORITY], with_key)
    files |= {} if newest == local else {IDENTITY: newest.dump()}
    state.use(files, is_confirmed=found is None or AUTHORITY in found.files)


def _follow_promotions(
    state: State, known: FederationIdentity, open_cluster: Open, find_contexts: Callable[[], Mapping[str, str]]
) -> tuple[FederationIdentity, Copy | None]:
    """Return the datacenters with today's primary, and the newest copy. Only a primary can name its successor."""
    while (found := _find_newest(state, known, open_cluster)) and _names_successor(found, known):
        contexts = known.federation.contexts
        if any(dc.name not in contexts for dc in found.identity.federation.datacenters):
            contexts = {**find_contexts(), **contexts}
        known = found.identity.with_contexts(contexts)
    return known, found


def _names_successor(found: Copy, known: FederationIdentity) -> bool:
    if not found.is_from_primary or found.identity.id != known.id or found.identity.generation <= known.generation:
        return False
    return found.identity.federation.primary.name != known.federation.primary.name


def _find_recovered(known: FederationIdentity, find_contexts: Callable[[], Mapping[str, str]]) -> dict[str, str]:
    """Return the primary's name and new kubeconfig context if another machine has recovered the primary.

    Return an empty dict if there is no new context. Ignore contexts that the federation's datacenters already use.
    """
    primary = known.federation.primary.name
    context = find_contexts().get(known.federation.primary.name, "")
    return {} if context in ("", *(dc.context for dc in known.federation.datacenters)) else {primary: context}


def _find_newest(state: State, known: FederationIdentity, open_cluster: Open) -> Copy | None:
    """Return the primary's copy, or else the newest of the others. If none can be read, set ``state.read_error``."""
    errors: list[MeshkitError] = []
    for datacenters in ([dc for dc in known.federation.datacenters if dc.primary], known.federation.secondaries):
        copies, failed = _read_copies(datacenters, open_cluster)
        errors += failed
        if copies:
            state.read_error = None
            newest: Copy | None = max(copies.values(), key=lambda copy: copy.identity.generation if copy else 0)
            return newest
    state.read_error = max(errors, key=denials.is_denial, default=None)
    return None


NO_COPY = (
    "the clusters have no copy of the desired state without secrets, because an older meshkit has changed them.\n"
    "An administrator of the mesh creates that copy with: meshkit federate"
)


def use_public_copy(state: State, known: FederationIdentity, open_cluster: Open) -> None:
    """Use the public copy if ``refresh`` could read no Secret. ``known`` has the kubeconfig contexts.

    Raise MeshkitError if the desired state is unknown, or if a missing permission hides whether it is up to date.
    """
    local = state.identity()
    if state.read_error is None or (local and not denials.is_denial(state.read_error)):
        return
    found = _find_newest_public(known, open_cluster)
    if found is None:
        if denials.is_denial(state.read_error):
            state.read_error.detail = NO_COPY
        raise state.read_error
    if local is None or local.id != found.identity.id or local.generation < found.identity.generation:
        state.use_public(found.identity.with_contexts(known.federation.contexts), found.rotations)


def read_identity(kube: Kube, namespace: str) -> FederationIdentity | None:
    """Return one cluster's desired state, or None if it has none. Never save the result, which can lack values."""
    found: Copy | PublicCopy | None
    try:
        found = read(kube, namespace)
    except ForbiddenError:
        found = markers.read_public_copy(kube, namespace)
        if found is None:
            raise
    return found.identity if found else None


def _find_newest_public(known: FederationIdentity, open_cluster: Open) -> PublicCopy | None:
    """Return the primary's copy, or the newest of the others if the primary's can't be read."""

    def read(dc: Datacenter) -> PublicCopy | None:
        return markers.read_public_copy(open_cluster(dc), dc.namespace)

    errors: Mapping[str, MeshkitError] = {}
    for is_primary in (True, False):
        calls = {dc.name: partial(read, dc) for dc in known.federation.datacenters if dc.primary == is_primary}
        copies, failed = call_all(calls, TIMEOUT_S)
        errors = {**errors, **failed}
        for error in failed.values():
            if isinstance(error, NewerVersionError):
                raise error
        if not all(copy and copy.identity.id == known.id for copy in copies.values()):
            return None  # the other copies may have missed the change that has removed this one
        if copies:
            newest: PublicCopy = max(copies.values(), key=lambda copy: copy.identity.generation)
            return newest
    raise next(iter(errors.values()))
