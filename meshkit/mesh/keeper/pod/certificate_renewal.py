"""Renew the certificate of Consul's servers, and report when the certificates in use end.

meshkit has issued future certificates in advance, so the keeper needs no CA key. It copies the next one to the Secret
that the servers mount, and the servers reload the changed files. Separate tasks read what the servers really present,
and the mesh's root CA. A page serves the certificates without their keys to users who may not read Secrets.

The pod has only the standard library, and ``ssl`` has no public function that reads or verifies a certificate. So
this module reads the dates from DER, and verifies a certificate with a handshake in memory.
"""

from __future__ import annotations

import base64
import re
import socket
import ssl
import tempfile
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from http import HTTPStatus

from meshkit.base.pod import pod_http
from meshkit.base.pod.log import ProgramError, StatusError, log_event
from meshkit.base.pod.pod_consul import ConsulClient
from meshkit.base.pod.pod_kubernetes import ApiClient, Object
from meshkit.base.pod.pod_server import Page, create_json_page, create_text_page
from meshkit.base.pod.prometheus import MetricFamily
from meshkit.mesh.consul import consul_names
from meshkit.mesh.keeper.pod.keeper_tasks import ClusterObjects, Settings, create_gauge

OVERDUE_SHARE = 1 / 4
"""The remaining share of a certificate's lifetime at which a server has missed two renewals."""

LONG_FORM = 0x80
VALIDITY_FIELD = 4
"""The place of ``validity`` in the ``TBSCertificate`` of version 3 (RFC 5280, section 4.1)."""


@dataclass(frozen=True)
class Validity:
    """The start and the end of a certificate in Unix seconds."""

    start: float
    end: float

    @property
    def lifetime_s(self) -> float:
        """Return the seconds from the start to the end."""
        return self.end - self.start

    def is_overdue(self, now: float) -> bool:
        """Return whether the certificate should have been replaced long ago."""
        return self.end - now < self.lifetime_s * OVERDUE_SHARE


@dataclass(frozen=True)
class KeyPair:
    """A certificate and its key as PEM."""

    certificate: str
    key: str = field(repr=False)
    validity: Validity


def read_validity(pem: str) -> Validity:
    """Return the validity of the first certificate in a text. Raise ValueError if the certificate is damaged."""
    first, footer, _ = pem.strip().partition(ssl.PEM_FOOTER)
    try:
        (certificate,) = _split(ssl.PEM_cert_to_DER_cert(first + footer))
        signed, _, _ = _split(certificate)
        start, end = _split(list(_split(signed))[VALIDITY_FIELD])
    except IndexError as error:
        raise ValueError("the certificate is incomplete") from error
    return Validity(_parse_time(start.decode()), _parse_time(end.decode()))


def _split(der: bytes) -> Iterator[bytes]:
    """Yield the contents of consecutive DER values."""
    while der:
        size = der[1]
        start = 2
        if size >= LONG_FORM:
            start += size - LONG_FORM
            size = int.from_bytes(der[2:start])
        yield der[start : start + size]
        der = der[start + size :]


def _parse_time(text: str) -> float:
    year = "%y" if len(text) == len("YYMMDDHHMMSSZ") else "%Y"
    return datetime.strptime(text, f"{year}%m%d%H%M%S%z").timestamp()


def is_accepted(pair: KeyPair, ca: str, server_name: str) -> bool:
    """Return whether a client with these CAs would now accept a server that uses the certificate and key."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        with tempfile.NamedTemporaryFile("w") as file:  # the pod's temporary folder is in memory
            file.write(f"{pair.certificate}\n{pair.key}")
            file.flush()
            context.load_cert_chain(file.name, password="")
        _shake_hands(pod_http.trust_ca_text(ca).context, context, server_name)
    except (ssl.SSLError, ValueError):
        return False
    return True


def _shake_hands(client_context: ssl.SSLContext, server_context: ssl.SSLContext, server_name: str) -> None:
    """Run the client's part of a TLS 1.3 handshake in memory, which takes one round trip. Raise SSLError."""
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    caller = client_context.wrap_bio(to_client, to_server, server_hostname=server_name)
    server = server_context.wrap_bio(to_server, to_client, server_side=True)
    for side in (caller, server):
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    caller.do_handshake()


SETTLING_SHARE = 1 / 365
"""The share of its lifetime for which a certificate waits after its start, because the clocks of clusters differ."""

TRIAL_INTERVAL_S = 600.0
"""Seconds between dry runs, which find a missing permission or an admission policy months before a renewal."""

REVERTS = 3
REVERT_WINDOW_S = 4 * 3600.0
"""So many installations of one certificate in this time mean that a tool such as Sealed Secrets undoes them."""


class Renewal:
    """Replaces the servers' certificate if a newer one is due, or if clients would refuse it."""

    name = "renewal"

    def __init__(self, settings: Settings, api: ApiClient) -> None:
        self._settings = settings
        self._api = api
        self._objects = ClusterObjects(api, settings.namespace)
        self._next_trial = 0.0
        self._installed: deque[tuple[float, str]] = deque(maxlen=REVERTS)

    def run(self) -> Iterator[MetricFamily]:
        """Renew the certificate if needed, and yield the end of the last one."""
        # Read this Secret first. If a rotation then changes it, the API server refuses the write.
        secret = self._api.request("GET", self._get_path(consul_names.SERVER_CERT))
        ca = _decode(self._api.request("GET", self._get_path(consul_names.CA)), "tls.crt")
        future = _read_pairs(self._objects.find("secrets", consul_names.FUTURE_CERTS))  # missing without the CA key
        usable = self._select_accepted(future, ca)
        current = next(iter(self._select_accepted(_read_pairs(secret), ca)), None)
        chosen = choose_certificate(current, usable, time.time())
        if chosen is None:
            raise ProgramError(
                f"neither Secret {consul_names.SERVER_CERT} nor {consul_names.FUTURE_CERTS} has a valid certificate"
            )
        remaining = [chosen, *future] if usable else [chosen]
        yield create_gauge(
            "meshkit_keeper_certificates_end_timestamp_seconds",
            "End of the last server certificate that the keeper can install.",
            max(pair.validity.end for pair in remaining),
        )
        if chosen is not current:
            self._write(secret, chosen)
            self._installed.append((time.monotonic(), chosen.certificate))
            log_event("certificate_installed", not_before=chosen.validity.start, not_after=chosen.validity.end)
        elif usable and time.monotonic() >= self._next_trial:
            self._write(secret, future[-1], "&dryRun=All")
            self._next_trial = time.monotonic() + TRIAL_INTERVAL_S
        recent = [certificate for at, certificate in self._installed if time.monotonic() - at < REVERT_WINDOW_S]
        if recent.count(chosen.certificate) == REVERTS:
            raise ProgramError(
                f"another program keeps reverting Secret {consul_names.SERVER_CERT}; remove it from GitOps"
            )

    def _select_accepted(self, pairs: Sequence[KeyPair], ca: str) -> list[KeyPair]:
        now = time.time()
        valid = [pair for pair in pairs if pair.validity.start <= now < pair.validity.end]
        return [pair for pair in valid if is_accepted(pair, ca, self._settings.server_name)]

    def _write(self, secret: Object, pair: KeyPair, options: str = "") -> None:
        data = {**secret["data"], "tls.crt": _encode(pair.certificate), "tls.key": _encode(pair.key)}
        path = f"{self._get_path(consul_names.SERVER_CERT)}?fieldManager={consul_names.KEEPER}{options}"
        try:
            self._api.request("PUT", path, {**secret, "data": data})
        except StatusError as error:  # the message of an admission webhook can quote the key
            raise ProgramError(f"can't update Secret {consul_names.SERVER_CERT}: HTTP {error.status}") from None

    def _get_path(self, secret: str) -> str:
        return f"/api/v1/namespaces/{self._settings.namespace}/secrets/{secret}"


def choose_certificate(current: KeyPair | None, usable: Sequence[KeyPair], now: float) -> KeyPair | None:
    """Return the certificate that the servers should use. Pass only certificates that clients accept now."""
    settled = [pair for pair in usable if now >= pair.validity.start + pair.validity.lifetime_s * SETTLING_SHARE]
    kept = [current] if current else []
    preferred = [pair for pair in (*kept, *settled) if not pair.validity.is_overdue(now)]
    candidates = preferred or [*kept, *usable]
    return max(candidates, key=lambda pair: (pair.validity.end, pair.validity.start), default=None)


def _read_pairs(secret: Object) -> list[KeyPair]:
    """Return each ``NAME.crt`` of a Secret with its ``NAME.key``, except for damaged certificates."""
    pairs = []
    for name in secret.get("data") or ():
        if not name.endswith(".crt"):
            continue
        certificate = _decode(secret, name)
        try:
            validity = read_validity(certificate)
        except ValueError:
            continue
        pairs.append(KeyPair(certificate, _decode(secret, f"{name.removesuffix('.crt')}.key"), validity))
    return pairs


def _decode(secret: Object, key: str) -> str:
    data = secret.get("data") or {}
    return base64.b64decode(data.get(key) or "").decode("ascii", errors="ignore")


def _encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


TIMEOUT_S = 3.0


class ServedCertificates:
    """Reads the certificate of each server, which differs from that in the Secret if the server doesn't reload it."""

    name = "server-certificates"

    def __init__(self, host: str = consul_names.SERVERS, port: int = consul_names.HTTPS_PORT) -> None:
        self._host = host
        self._port = port

    def run(self) -> Iterator[MetricFamily]:
        """Yield the first end. Skip servers that are down, because they read the Secret when they start."""
        first = min(self._read_validities(), key=lambda validity: validity.end, default=None)
        if first is None:
            return
        yield create_gauge(
            "meshkit_keeper_served_certificate_end_timestamp_seconds",
            "First end of a certificate that a running Consul server presents.",
            first.end,
        )
        if first.is_overdue(time.time()):
            end = time.strftime("%Y-%m-%d", time.gmtime(first.end))
            raise ProgramError(f"a Consul server still uses a certificate that is valid only until {end}")

    def _read_validities(self) -> Iterator[Validity]:
        try:
            found = socket.getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM)
        except OSError:
            return
        for *_, address in found:
            try:
                pem = ssl.get_server_certificate((str(address[0]), self._port), timeout=TIMEOUT_S)
            except OSError:
                continue
            yield read_validity(pem)


class MeshCa:
    """Reads the root CA of proxies and sidecars, which Consul never renews. This needs no token."""

    name = "mesh-ca"

    def __init__(self, consul: ConsulClient) -> None:
        self._consul = consul

    def run(self) -> Iterator[MetricFamily]:
        """Yield the end of the active root."""
        for root in self._consul.request("GET", "/v1/connect/ca/roots?stale")["Roots"] or ():
            if root["Active"]:
                yield create_gauge(
                    "meshkit_keeper_mesh_ca_end_timestamp_seconds",
                    "End of the root CA of proxies and sidecars.",
                    read_validity(root["RootCert"]).end,
                )


CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")


def create_certificates_page(objects: ClusterObjects) -> Page:
    """Return the certificates as PEM by the name of their Secret, as the cluster has them now."""
    try:
        secrets = {
            name: objects.find("secrets", name)
            for name in (consul_names.CA, consul_names.SERVER_CERT, consul_names.FUTURE_CERTS)
        }
    except ProgramError:
        return create_text_page("can't read the Secrets\n", HTTPStatus.SERVICE_UNAVAILABLE)
    return create_json_page({name: _list_certificates(secret) for name, secret in secrets.items()})


def _list_certificates(secret: Object) -> list[str]:
    """Return only certificates, also if a user has put a key into the same file."""
    data = secret.get("data") or {}
    keys = ["tls.crt"] if "tls.crt" in data else sorted(key for key in data if key.endswith(".crt"))
    text = "".join(_decode(secret, key) for key in keys)
    return [f"{each}\n" for each in CERTIFICATE.findall(text)]
