"""Find the day on which a federation needs a person, because a certificate expires that nothing renews.

A working keeper installs the future server certificates, so the deadline is the end of the last one. Without it, the
current certificate's end counts. Nothing renews the CA or the mesh CA.

The certificates come from each cluster's Secrets. If the user may not read Secrets, the keeper reports them.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from http import HTTPStatus

from meshkit.base import denials
from meshkit.base.errors import DeadlineError, ForbiddenError, MeshkitError, UnreachableError
from meshkit.base.events import Note
from meshkit.base.kubernetes import get_name, get_value, is_ready, kubectl, secret_text
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import Deadline, RenewalState, find_first_deadline
from meshkit.clusters.backends.client_protocols import Consul, Kube, Ref
from meshkit.clusters.concurrent_calls import call_each, call_together
from meshkit.clusters.pod_problems import PodError
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation.context import Context
from meshkit.mesh.pki import authority, certs
from meshkit.mesh.pki.authority import find_last_end

KEEPER_PORT = 9100
SECRETS = (consul_names.CA, consul_names.SERVER_CERT, consul_names.FUTURE_CERTS)


class NoKeeperError(MeshkitError):
    """The user may not read Secrets, and no keeper reports their certificates."""


@dataclass(frozen=True)
class StoredCertificates:
    """The CAs, the server certificate and the future ones as PEM. Those of a missing Secret are empty."""

    ca: str
    server: str
    future: Sequence[str]


def read_stored(kube: Kube, datacenter: Datacenter) -> StoredCertificates:
    """Return a cluster's certificates, or raise MeshkitError."""
    try:
        ca, server, future = call_each(kube.get, [Ref("Secret", name, datacenter.namespace) for name in SECRETS])
    except ForbiddenError as error:
        if not denials.is_denial(error):
            raise
        return _ask_keeper(kube, datacenter)
    pairs = "".join(secret_text(future, key) for key in sorted(get_value(future, "data") or ()))
    return StoredCertificates(
        ca=secret_text(ca, "tls.crt"), server=secret_text(server, "tls.crt"), future=authority.list_certificates(pairs)
    )


def _ask_keeper(kube: Kube, datacenter: Datacenter) -> StoredCertificates:
    """Also ask a keeper that is not ready, because an invalid certificate has that effect."""
    pods = kube.list("Pod", datacenter.namespace, selector=f"app={consul_names.KEEPER}")
    running = [pod for pod in pods if get_value(pod, "status.phase") == "Running"]
    if not running:
        raise _create_error(datacenter, "no keeper is running")
    pod = get_name(max(running, key=is_ready))
    try:
        status, body = kube.pod_get(pod, datacenter.namespace, KEEPER_PORT, "/certificates")
    except ForbiddenError:
        raise
    except MeshkitError as error:
        raise _create_error(datacenter, error.text) from error
    if status != HTTPStatus.OK:
        raise _create_error(datacenter, f"the keeper returned HTTP status {status}")
    try:
        page = json.loads(body)
        ca, server, future = ([str(pem) for pem in page[name]] for name in SECRETS)
    except (ValueError, KeyError, TypeError) as error:
        raise _create_error(datacenter, "can't parse the keeper's response") from error
    return StoredCertificates(ca="".join(ca), server="".join(server), future=future)


def _create_error(datacenter: Datacenter, reason: str) -> NoKeeperError:
    command = f"{kubectl(datacenter.context, datacenter.namespace)} describe pods -l app={consul_names.KEEPER}"
    return NoKeeperError(
        f"can't read the certificates without the permission to get Secrets: {reason}",
        hint=f"find out why the keeper doesn't report them: {command}",
        scope=datacenter.name,
    )


KEEPER_START_S = 30.0
"""Seconds that ``federate`` waits for a keeper at its end. The mesh works without it, also without its image."""


def read_renewal(kube: Kube, datacenter: Datacenter, stored: StoredCertificates, now: datetime) -> RenewalState:
    """Return when a datacenter's last usable server certificate ends. ``now`` is the cluster's time."""
    future_end = find_last_end(stored.future, stored.ca, now)
    problem = find_keeper_problem(kube, datacenter)
    if not stored.ca or not stored.server:
        return RenewalState(keeper_problem=problem)
    end = certs.inspect(stored.server).not_after
    if future_end and datacenter.has_keeper and not problem:
        end = max(end, future_end)
    if any(end == each.not_after for each in certs.inspect_all(stored.ca)):
        deadline = Deadline(end, "the CA", "meshkit rotate ca")
    else:
        deadline = Deadline(end, f"the last server certificate of {datacenter.name}", "meshkit rotate certificates")
    return RenewalState(deadline, problem, lacks_certificates=datacenter.has_keeper and future_end is None)


def limit_to_served(state: RenewalState, consul: Consul, datacenter: Datacenter) -> RenewalState:
    """Limit the deadline to the certificate in use while the keeper fails, because it can be older than the Secret."""
    if not state.keeper_problem or state.deadline is None:
        return state
    try:
        end = certs.inspect(consul.certificate()).not_after
    except MeshkitError:
        return replace(state, deadline=None)
    served = Deadline(end, f"the running servers' certificate in {datacenter.name}", "meshkit federate")
    return replace(state, deadline=find_first_deadline(state.deadline, served))


def read_mesh_ca_deadline(consul: Consul) -> Deadline | None:
    """Return the end of the root CA of proxies and sidecars, or None if Consul has none yet."""
    try:
        roots = consul.ca_roots().get("Roots") or ()
    except UnreachableError:  # also while a new secondary waits for the primary
        return None
    for root in roots:
        if root["Active"]:
            return Deadline(certs.inspect(root["RootCert"]).not_after, "the mesh CA", "meshkit rotate mesh-ca")
    return None


def find_deadline(context: Context) -> Deadline | None:
    """Return the deadline of a federation that was just updated, with a note about each obstacle to renewals."""
    try:
        found, of_mesh = call_together(
            partial(context.each, partial(_find_datacenter_deadline, context)),
            lambda: read_mesh_ca_deadline(context.consul(context.federation.primary.name)),
        )
        return find_first_deadline(*found.values(), of_mesh)
    except MeshkitError as error:
        context.observe(Note(f"can't read when the certificates expire: {error.text}", error.scope))
        return None


def _find_datacenter_deadline(context: Context, datacenter: Datacenter) -> Deadline | None:
    kube = context.kube[datacenter.name]
    with suppress(DeadlineError, PodError):
        context.wait(
            "keeper",
            datacenter.name,
            lambda: find_keeper_problem(kube, datacenter),
            timeout_s=min(KEEPER_START_S, context.timeout_s),
            pods={datacenter.name: f"app={consul_names.KEEPER}"},
        )
    state = read_renewal(kube, datacenter, read_stored(kube, datacenter), kube.clock())
    if state.keeper_problem:
        command = f"{kubectl(datacenter.context, datacenter.namespace)} logs deploy/{consul_names.KEEPER}"
        text = f"{state.keeper_problem}, so nothing renews the server certificate. To find the cause, run: {command}"
        context.observe(Note(text, datacenter.name))
    if state.lacks_certificates:
        text = "to issue future server certificates, run this with the CA key and its passphrase: meshkit federate"
        context.observe(Note(text, datacenter.name))
    return state.deadline


def find_keeper_problem(kube: Kube, datacenter: Datacenter) -> str:
    """Return why the keeper renews no certificates, unless the user has turned it off."""
    if not datacenter.has_keeper:
        return ""
    keeper = kube.get(Ref("Deployment", consul_names.KEEPER, datacenter.namespace))
    if keeper is None:
        return "the keeper is not installed"
    if get_value(keeper, "spec.replicas") == 0:
        return "the keeper has 0 replicas"
    return "" if get_value(keeper, "status.readyReplicas") else "the keeper is not ready"
