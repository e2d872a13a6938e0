"""Read Consul's management token and CA certificate.

Without a state directory, they are read from the primary's cluster. So any machine with access to the clusters can
inspect the federation and change intentions. Only adding a datacenter and renewing certificates need the CA's key,
which clusters don't contain unless an operator shared it.
"""

from __future__ import annotations

import base64
from collections.abc import Mapping
from dataclasses import dataclass

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation.state.state_directory import State
from meshkit.mesh.pki.secret_types import Token


@dataclass(frozen=True)
class Credentials:
    """The management token and the CA certificate in PEM."""

    token: Token
    ca_certificate: str


def find_credentials(state: State) -> Credentials | None:
    """Read the credentials from the state directory, or return None."""
    certificate = state.ca_certificate()
    held = state.secrets()
    if certificate and held and "bootstrap" in held.tokens:
        return Credentials(held.tokens["bootstrap"], certificate)
    return None


def read_credentials(state: State, federation: Federation, kube: Mapping[str, Kube]) -> Credentials:
    """Read the credentials from the state directory or from the primary's cluster."""
    if found := find_credentials(state):
        return found
    primary = federation.primary
    try:
        token = _read(kube[primary.name], consul_names.TOKENS["bootstrap"], primary.namespace, "token")
    except UnreachableError as error:
        error.hint = (
            "copy the state directory to this machine, or restore the connection to the primary's cluster, "
            "which stores Consul's management token"
        )
        raise
    certificate = _read(kube[primary.name], consul_names.CA, primary.namespace, "tls.crt")
    return Credentials(Token.parse(token), certificate)


def read_ca_certificate(state: State, datacenter: Datacenter, kube: Mapping[str, Kube]) -> str:
    """Read the CA certificate from the state directory or from any datacenter's cluster."""
    return state.ca_certificate() or _read(kube[datacenter.name], consul_names.CA, datacenter.namespace, "tls.crt")


def _read(kube: Kube, name: str, namespace: str, key: str) -> str:
    found = kube.get(Ref("Secret", name, namespace))
    if found is None or key not in found.get("data", {}):
        raise MeshkitError(
            f"Secret {name} does not exist or has no key {key}",
            hint="create the Secret again on a machine that has the state directory: meshkit federate",
            scope=kube.context,
        )
    return base64.b64decode(found["data"][key]).decode()
