"""Issue and read a datacenter's future server certificates, which follow each other for years.

Each has its own key. Three overlap at any time, so that a server can miss one renewal.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import lru_cache
from typing import Self

from meshkit.mesh.pki import inspect
from meshkit.mesh.pki.authority import Authority
from meshkit.mesh.pki.material import PrivateKey
from meshkit.mesh.pki.profiles import CertProfile, Sans

OVERLAP = 3
PAIR = re.compile(
    r"(-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----\n)(-----BEGIN [A-Z ]+KEY-----[^-]+-----END .+\n)"
)


@dataclass(frozen=True)
class Series:
    """Certificates as PEM with their keys, in the order of their starts."""

    pairs: tuple[tuple[str, PrivateKey], ...] = ()

    @classmethod
    def issue(cls, authority: Authority, profile: CertProfile, sans: Sans, common_name: str, now: datetime) -> Self:
        """Issue the profile's number of certificates, or fewer if the CA expires. The first one starts now."""
        starts = (now + profile.validity * number / OVERLAP for number in range(profile.future))
        possible = (start for start in starts if start < authority.not_after)
        return cls(tuple(authority.issue(profile, sans, common_name, start) for start in possible))

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read the output of ``dump``, without pairs whose certificate or key is damaged."""
        return cls(tuple((pem, PrivateKey(key)) for pem, key in _find_pairs(text)))

    def dump(self) -> str:
        """Return all certificates and keys as PEM."""
        return "".join(f"{pem}{key.reveal()}" for pem, key in self.pairs)

    def find_current(self, now: datetime) -> tuple[str, PrivateKey] | None:
        """Return the newest certificate that has started, with its key."""
        return next((pair for pair in reversed(self.pairs) if inspect.inspect(pair[0]).not_before <= now), None)


def find_end(text: str, ca: str, now: datetime) -> datetime | None:
    """Return until when a dumped series of these CAs is valid without a gap, or None if it is not valid now."""
    return find_last_end(list_certificates(text), ca, now)


def list_certificates(text: str) -> list[str]:
    """Return the certificates of a dumped series that have their keys.

    This creates no ``PrivateKey``, because redacting the keys of hundreds of clusters would slow down each message.
    """
    return [pem for pem, _ in _find_pairs(text)]


def find_last_end(certificates: Sequence[str], ca: str, now: datetime) -> datetime | None:
    """Return the result of ``find_end`` for the certificates of a series."""
    if not certificates or not inspect.is_issued_by(certificates[-1], ca):  # one CA signs a whole series
        return None
    end = now
    for info in map(inspect.inspect, certificates):
        if info.not_before <= end:
            end = max(end, info.not_after)
    return end if end > now else None


def compute_end(profile: CertProfile, now: datetime) -> datetime:
    """Return the end of a series that starts now, unless its CA expires before."""
    return now + profile.validity * (profile.future - 1) / OVERLAP + profile.validity


@lru_cache(maxsize=256)
def _find_pairs(text: str) -> tuple[tuple[str, str], ...]:
    return tuple((pem, key) for pem, key in PAIR.findall(text) if inspect.is_pair(pem, key))
