"""Copy the next of the future certificates to the Secret that the Consul servers mount.

meshkit has issued these certificates in advance, so the keeper needs no CA key. The servers reload changed files.
"""

from __future__ import annotations

import base64
import time
from collections import deque
from collections.abc import Iterator, Sequence

from meshkit.base.pod.log import ProgramError, StatusError, log_event
from meshkit.base.pod.pod_kubernetes import ApiClient, Object
from meshkit.base.pod.prometheus import MetricFamily
from meshkit.mesh.consul import names
from meshkit.mesh.keeper.pod.certificates import KeyPair, is_accepted, read_validity
from meshkit.mesh.keeper.pod.objects import ClusterObjects
from meshkit.mesh.keeper.pod.settings import Settings
from meshkit.mesh.keeper.pod.tasks import create_gauge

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
        secret = self._api.request("GET", self._get_path(names.SERVER_CERT))
        ca = _decode(self._api.request("GET", self._get_path(names.CA)), "tls.crt")
        future = _read_pairs(self._objects.find("secrets", names.FUTURE_CERTS))  # missing without the CA key
        usable = self._select_accepted(future, ca)
        current = next(iter(self._select_accepted(_read_pairs(secret), ca)), None)
        chosen = choose(current, usable, time.time())
        if chosen is None:
            raise ProgramError(f"neither Secret {names.SERVER_CERT} nor {names.FUTURE_CERTS} has a valid certificate")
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
            raise ProgramError(f"another program keeps reverting Secret {names.SERVER_CERT}; remove it from GitOps")

    def _select_accepted(self, pairs: Sequence[KeyPair], ca: str) -> list[KeyPair]:
        now = time.time()
        valid = [pair for pair in pairs if pair.validity.start <= now < pair.validity.end]
        return [pair for pair in valid if is_accepted(pair, ca, self._settings.server_name)]

    def _write(self, secret: Object, pair: KeyPair, options: str = "") -> None:
        data = {**secret["data"], "tls.crt": _encode(pair.certificate), "tls.key": _encode(pair.key)}
        path = f"{self._get_path(names.SERVER_CERT)}?fieldManager={names.KEEPER}{options}"
        try:
            self._api.request("PUT", path, {**secret, "data": data})
        except StatusError as error:  # the message of an admission webhook can quote the key
            raise ProgramError(f"can't update Secret {names.SERVER_CERT}: HTTP {error.status}") from None

    def _get_path(self, secret: str) -> str:
        return f"/api/v1/namespaces/{self._settings.namespace}/secrets/{secret}"


def choose(current: KeyPair | None, usable: Sequence[KeyPair], now: float) -> KeyPair | None:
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
