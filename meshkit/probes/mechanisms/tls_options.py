"""Define the settings that all mechanisms with TLS share."""

from __future__ import annotations

import ssl
from dataclasses import dataclass

from meshkit.probes.secret_references import SecretReference
from meshkit.probes.transport.identity import TLS_VERSIONS, ContextOptions
from meshkit.probes.transport.probe_resources import ProbeResources

VERIFICATIONS = ("system", "mesh", "none")


@dataclass(frozen=True)
class ClientCertificate:
    """A certificate with its chain, and its key, both in PEM format."""

    cert: SecretReference
    key: SecretReference


@dataclass(frozen=True, kw_only=True)
class TlsOptions:
    """Settings for TLS. ``server_name`` is the SNI (default: the host).

    ``verify`` is ``system`` (chain and name), ``mesh`` (chain to the mesh's roots, and a SPIFFE ID) or ``none``.
    ``roots`` (PEM) replace the default roots. ``identity`` is a mesh certificate: none, ``mesh`` or a name in
    ``ProbeResources.identities``. ``spiffe`` is the expected SPIFFE ID, or its path for any trust domain.
    """

    server_name: str = ""
    verify: str = "system"
    roots: str | SecretReference = ""
    identity: str = ""
    spiffe: str = ""
    client: ClientCertificate | None = None
    tls_versions: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        if self.verify not in VERIFICATIONS:
            raise ValueError(
                f"verify must be {', '.join(VERIFICATIONS[:-1])} or {VERIFICATIONS[-1]}, not {self.verify!r}"
            )
        if self.spiffe and not self.spiffe.startswith(("spiffe://", "/")):
            raise ValueError(f"spiffe must start with spiffe:// or /, not {self.spiffe!r}")
        if self.client and self.identity:
            raise ValueError("client can't be combined with identity")
        versions = set(self.tls_versions)
        if versions and versions != {each for each in TLS_VERSIONS if min(versions) <= each <= max(versions)}:
            raise ValueError(f"tls_versions must be consecutive versions of {', '.join(TLS_VERSIONS)}")

    def require_tls(self, setting: str) -> None:
        """Raise ValueError if a probe without TLS would ignore an option. ``setting`` turns TLS on."""
        if self.client or self.tls_versions:
            raise ValueError(f"client and tls_versions need {setting}")

    def get_context(self, resources: ProbeResources, alpn: tuple[str, ...] = ()) -> ssl.SSLContext:
        """Return the TLS context with the current certificates, or raise ProbeFailed."""
        secrets = resources.secrets
        wanted = ContextOptions(self.verify, self.identity, alpn, self.tls_versions, (self.roots, self.client))
        client = (secrets.get(self.client.cert), secrets.get(self.client.key)) if self.client else None
        return resources.contexts.context(wanted, secrets.get(self.roots), client)
