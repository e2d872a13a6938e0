"""Read the certificates in a cluster's Secrets. Ask the keeper if the user may not read Secrets."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from http import HTTPStatus

from meshkit.base import denials
from meshkit.base.errors import ForbiddenError, MeshkitError
from meshkit.base.kubernetes import get_name, get_value, is_ready, kubectl, secret_text
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.clusters.concurrent_calls import call_each
from meshkit.mesh.consul import consul_names
from meshkit.mesh.pki import authority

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


def read(kube: Kube, datacenter: Datacenter) -> StoredCertificates:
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
