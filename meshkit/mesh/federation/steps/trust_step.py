"""Create the CA, server certificates, gossip key and ACL tokens, and write them to Secrets in each cluster.

meshkit saves them in the state directory first, so that a later run can continue after an interruption. This step does
not write the CA's key to the clusters.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from functools import partial
from itertools import chain

from meshkit.base import kubernetes
from meshkit.base.errors import ForbiddenError, MeshkitError
from meshkit.base.kubernetes import MANAGED_SELECTOR, secret_text
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.concurrent_calls import write_each
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation import mesh_manifests, server_certificates, server_policy, shared_state
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.state_files import get_certificate_file
from meshkit.mesh.federation.steps import certificate_step
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import Series


def plan(context: Context) -> tuple[Change, ...]:
    """Return what is missing or not up to date in the state directory and the clusters."""
    state = context.state
    federation = context.federation
    if state.ca_certificate() is None or state.secrets() is None:
        created = (Change("create", "Secrets and server certificate", dc.name) for dc in federation.datacenters)
        return (Change("create", f"CA, gossip key and ACL tokens in {state.path}"), *created)
    identity = state.identity()
    is_saved = identity is not None and identity.federation == federation
    saved = () if is_saved else (Change("update", f"desired state in {state.path}"),)
    now = certificate_step.read_time(context)
    found = context.each(lambda dc: tuple(find_changes(context, dc, now)))
    if any(_find_certificate_faults(context, dc, now) for dc in federation.datacenters):
        state.require_ca_key()
    future = context.each(lambda dc: server_certificates.find_future_change(context, dc, now))
    return (*saved, *chain.from_iterable(found.values()), *filter(None, future.values()))


def act(context: Context) -> None:
    """Create what is missing, first in the state directory, then in all clusters at the same time."""
    context.acquire_lease()
    create_credentials(context)
    shared_state.publish(context)
    now = certificate_step.read_time(context)
    context.each(lambda dc: _apply(context, dc, now))


def create_credentials(context: Context) -> None:
    """Create missing or invalid certificates, keys and tokens in the state directory."""
    state = context.state
    now = certificate_step.read_time(context)
    state.save_identity(context.federation)
    state.ensure_authority(certs.load_profile("ca"), now)
    state.ensure_secrets()
    for datacenter in context.federation.datacenters:
        if _find_certificate_faults(context, datacenter, now):
            certificate_step.issue(context, datacenter, now)


def find_changes(context: Context, datacenter: Datacenter, now: datetime) -> Iterator[Change]:
    """Yield a change for each outdated object of a datacenter, or one for a missing or invalid certificate.

    ``now`` is the clusters' time.
    """
    kube = context.kube[datacenter.name]
    listed: Sequence[Manifest] = ()
    with suppress(ForbiddenError):  # read each Secret instead
        listed = kube.list("Secret", datacenter.namespace, selector=MANAGED_SELECTOR)
    # API servers omit the kind of listed objects.
    secrets = {secret["metadata"]["name"]: {"apiVersion": "v1", "kind": "Secret"} | secret for secret in listed}
    server = secrets.get(consul_names.SERVER_CERT) or kube.get(
        Ref("Secret", consul_names.SERVER_CERT, datacenter.namespace)
    )
    _use_certificate(context, datacenter, now, pem=secret_text(server, "tls.crt"), key=secret_text(server, "tls.key"))
    if server is None or not context.state.has_ca_key():
        use_future_certificate(context, datacenter, now, server_certificates.read_future(kube, datacenter))
    faults = _find_certificate_faults(context, datacenter, now)
    if faults:
        is_issued = context.state.server_certificate(datacenter.name) is not None
        yield Change("replace" if is_issued else "create", "server certificate", datacenter.name, faults)
        return
    for manifest in create_manifests(context, datacenter):
        secret = secrets.get(manifest["metadata"]["name"]) if manifest["kind"] == "Secret" else None
        found = secret or kube.get(mesh_manifests.get_ref(manifest))
        if mesh_manifests.needs_apply(manifest, found):
            what = f"{manifest['kind']} {manifest['metadata']['name']}"
            yield Change("update" if found else "create", what, datacenter.name)
    if change := server_policy.find_change(context, datacenter):
        yield change


def _apply(context: Context, datacenter: Datacenter, now: datetime) -> None:
    shared_state.require_readable(context, datacenter)
    secrets = []
    for manifest in create_manifests(context, datacenter):
        if manifest["kind"] == "Secret" and manifest["metadata"]["name"] != mesh_manifests.STATE_SECRET:
            secrets.append(manifest)  # no other object depends on these
        else:
            _apply_object(context, datacenter, manifest)
    write_each(partial(_apply_object, context, datacenter), secrets)
    server_policy.update(context, datacenter)
    if server_certificates.find_future_change(context, datacenter, now):
        server_certificates.replace_future(context, datacenter, now)


def _apply_object(context: Context, datacenter: Datacenter, manifest: Manifest) -> None:
    if mesh_manifests.needs_apply(manifest, context.kube[datacenter.name].get(mesh_manifests.get_ref(manifest))):
        context.kube[datacenter.name].apply(manifest)


def create_manifests(context: Context, datacenter: Datacenter) -> Iterator[Manifest]:
    """Yield the objects that must exist before the chart is installed.

    The namespace and the marker come first, so that the objects of an interrupted run can be identified. Apply each
    object before requesting the next object, because later objects can depend on existing ones.
    """
    state = context.state
    certificate = state.ca_certificate()
    held = state.secrets()
    server = state.server_certificate(datacenter.name)
    if certificate is None or held is None or server is None:
        text = f"the state directory {state.path} changed while meshkit used it"
        raise MeshkitError(text, hint="run the command again")
    kube = context.kube[datacenter.name]
    # Don't label an existing namespace, because destroy would delete it.
    if kube.get(Ref("Namespace", datacenter.namespace)) is None:
        yield kubernetes.create_namespace(datacenter.namespace)
    yield from shared_state.create_manifests(context, datacenter)
    chart = get_chart(context.federation)
    yield from mesh_manifests.create_secrets(datacenter, certificate, server, held, chart.tokens)
    yield from chart.values.create_objects(datacenter, kube.get)


def use_future_certificate(context: Context, datacenter: Datacenter, now: datetime, series: Series) -> None:
    """Use the current certificate of a series if this machine's is outdated. This needs no CA key."""
    if _find_certificate_faults(context, datacenter, now) and (current := series.find_current(now)):
        pem, key = current
        _use_certificate(context, datacenter, now, pem=pem, key=key.reveal())


def _use_certificate(context: Context, datacenter: Datacenter, now: datetime, *, pem: str, key: str) -> None:
    """Use a server certificate if it is valid and newer, because the keeper or another machine renewed it."""
    ours = context.state.server_certificate(datacenter.name)
    if not certs.is_pair(pem, key) or server_certificates.find_faults(context, datacenter, pem, now):
        return
    is_valid = not _find_certificate_faults(context, datacenter, now)
    if ours and is_valid and certs.inspect(pem).not_before <= certs.inspect(ours[0]).not_before:
        return
    context.state.use({get_certificate_file(datacenter.name): f"{pem}{key}".encode()})


def _find_certificate_faults(context: Context, datacenter: Datacenter, now: datetime) -> str:
    """Return why the datacenter needs a new server certificate, or an empty string."""
    server = context.state.server_certificate(datacenter.name)
    if server is None or context.state.ca_certificate() is None:
        return "there is no certificate yet"
    return server_certificates.find_faults(context, datacenter, server[0], now)
