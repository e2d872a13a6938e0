"""List the certificates of all datacenters."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Literal

from meshkit.base import denials
from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import Datacenter
from meshkit.mesh.consul import consul_names, envoy_admin
from meshkit.mesh.federation import certificate_deadlines
from meshkit.mesh.federation.context import Context
from meshkit.mesh.pki import certs

OVERDUE = 0.1
"""The remaining share of a proxy certificate's lifetime below which the renewal is overdue.

Consul renews these certificates when 10% to 40% of the lifetime is left (``agent/leafcert/util.go``).
"""

Kind = Literal["ca", "server", "mesh-ca", "mesh-intermediate", "proxy"]


@dataclass(frozen=True)
class Certificate:
    """A certificate that a datacenter uses. ``owner`` is the component or pod that has its key."""

    datacenter: str
    owner: str
    kind: Kind
    serial: str
    not_before: datetime
    not_after: datetime

    def expires_within(self, seconds: float, now: datetime) -> bool:
        """Return whether the certificate expires within this time. Ignore proxies unless their renewal is overdue."""
        left = timedelta(seconds=seconds)
        if self.kind == "proxy":
            left = min(left, OVERDUE * (self.not_after - self.not_before))
        return self.not_after - now <= left


def list_certificates(context: Context) -> tuple[list[Certificate], list[MeshkitError]]:
    """Return the certificates of all datacenters, and the errors of clusters, servers and pods that can't be read."""
    found = [item for items in context.each(lambda dc: tuple(_read(context, dc))).values() for item in items]
    errors = {item.message: item for item in found if isinstance(item, MeshkitError)}
    denials.require_none(("the certificates", message) for message in errors)
    return [item for item in found if isinstance(item, Certificate)], list(errors.values())


def _read(context: Context, dc: Datacenter) -> Iterator[Certificate | MeshkitError]:
    for read in (_read_secrets, _read_mesh_authorities, _read_proxies):
        try:
            yield from read(context, dc)
        except MeshkitError as error:
            yield error


def _read_secrets(context: Context, dc: Datacenter) -> Iterator[Certificate]:
    """Yield the CAs that the datacenter trusts, and the certificate of its Consul servers."""
    stored = certificate_deadlines.read_stored(context.kube[dc.name], dc)
    yield from _parse(dc, "meshkit", "ca", stored.ca)
    yield from _parse(dc, consul_names.SERVERS, "server", stored.server)


def _read_mesh_authorities(context: Context, dc: Datacenter) -> Iterator[Certificate]:
    """Yield Consul's CAs for sidecars and gateways. Secondary datacenters have an intermediate CA."""
    for root in context.consul(dc.name).ca_roots().get("Roots") or ():
        yield from _parse(dc, consul_names.CONSUL_RELEASE, "mesh-ca", root["RootCert"])
        for intermediate in root.get("IntermediateCerts") or ():
            yield from _parse(dc, consul_names.CONSUL_RELEASE, "mesh-intermediate", intermediate)


def _read_proxies(context: Context, dc: Datacenter) -> Iterator[Certificate | MeshkitError]:
    """Yield the certificates of the Envoys in Consul's namespace except mesh gateways, which have none."""
    kube = context.kube[dc.name]
    for pod in kube.list("Pod", dc.namespace):
        name = str(pod["metadata"]["name"])
        # Pods that are being deleted keep running for a while after their Envoy has ended.
        is_running = pod["status"].get("phase") == "Running" and not pod["metadata"].get("deletionTimestamp")
        if not envoy_admin.has_envoy(pod) or not is_running:
            continue
        try:
            (text,) = kube.loopback_get(name, dc.namespace, envoy_admin.ADMIN_PORT, (envoy_admin.CERTS,))
            leaf = envoy_admin.parse_leaf(envoy_admin.parse_document(text))
        except MeshkitError as error:
            yield error
        else:
            if leaf:
                yield Certificate(
                    datacenter=dc.name,
                    owner=name,
                    kind="proxy",
                    serial=leaf.serial,
                    not_before=leaf.not_before,
                    not_after=leaf.not_after,
                )


def _parse(dc: Datacenter, owner: str, kind: Kind, text: str) -> Iterator[Certificate]:
    """Yield each certificate in a PEM text."""
    for info in certs.inspect_all(text):
        yield Certificate(
            datacenter=dc.name,
            owner=owner,
            kind=kind,
            serial=info.serial,
            not_before=info.not_before,
            not_after=info.not_after,
        )
