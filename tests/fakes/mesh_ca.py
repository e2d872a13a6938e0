"""Simulate Consul's CA for sidecars and gateways."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cache, cached_property

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from fakes.clock import START
from fakes.objects import copied
from meshkit.base.errors import RejectedError
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import Authority

KEY_SETTINGS = ("PrivateKey", "RootCert", "PrivateKeyBits")


@dataclass(frozen=True)
class Root:
    """A root CA. Proxies accept each other during a change only if it ``is_cross_signed``."""

    authority: Authority
    number: int
    is_cross_signed: bool = True

    @cached_property
    def pem(self) -> str:
        return self.authority.certificate_pem

    @cached_property
    def intermediate(self) -> str:
        return _create_intermediate(self.authority, self.number)


class FakeMeshCa:
    """The CA of one datacenter. In a primary, a change of the key's settings creates a new root certificate."""

    def __init__(self) -> None:
        self.settings: Manifest = {"Provider": "consul", "Config": {"LeafCertTTL": "72h"}}
        self.known = [Root(_create_root(0), 0)]
        self._own = self.known[0]

    def replicate(self, primary: FakeMeshCa) -> None:
        """Copy a primary's root certificates, without their keys."""
        self.known = list(primary.known)
        self._own = None

    def has_root_key(self) -> bool:
        config = self.settings["Config"]
        pem = self.known[-1].pem
        is_given = config.get("RootCert") == pem and certs.is_pair(pem, config.get("PrivateKey", ""))
        return self._own is self.known[-1] or is_given

    def change(self, settings: Manifest, *, primary: bool) -> None:
        config = settings["Config"]
        if primary and any(config.get(key) != self.settings["Config"].get(key) for key in KEY_SETTINGS):
            is_cross_signed = not settings.get("ForceWithoutCrossSigning")
            if is_cross_signed and not self.has_root_key():
                raise RejectedError("can't cross-sign without the key of the active root")
            number = len(self.known)
            self._own = Root(_create_root(number, config.get("PrivateKey", "")), number, is_cross_signed)
            self.known.append(self._own)
        self.settings = copied(settings)

    def roots(self, *, primary: bool) -> list[Manifest]:
        """Return all root certificates as a datacenter's API returns them. Secondaries add their intermediate CA."""
        return [
            {
                "ID": str(root.number),
                "RootCert": root.pem,
                "Active": root is self.known[-1],
                "IntermediateCerts": [] if primary else [root.intermediate],
            }
            for root in self.known
        ]


@cache
def _create_root(number: int, key_pem: str = "") -> Authority:
    key = ec.generate_private_key(ec.SECP256R1())
    if key_pem:
        key = serialization.load_pem_private_key(key_pem.encode(), None)
    name = x509.Name.from_rfc4514_string(f"CN=Consul CA {number}")
    begin = _get_time(number) - timedelta(minutes=5)
    builder = x509.CertificateBuilder(name, name, key.public_key(), number + 1, begin, begin + timedelta(days=3650))
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    return Authority(builder.sign(key, hashes.SHA256()), key)


@cache
def _create_intermediate(root: Authority, number: int) -> str:
    return root.issue(certs.load_profile("server"), certs.Sans(), "intermediate", _get_time(number))[0]


def _get_time(number: int) -> datetime:
    return START + timedelta(hours=number)
