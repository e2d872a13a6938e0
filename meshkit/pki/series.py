"""Issue and read a datacenter's future server certificates, which follow each other for years.

Each has its own key. Three overlap at any time, so that a server can miss one renewal.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import datetime
from typing import Self

from meshkit.pki import inspect
from meshkit.pki.authority import Authority
from meshkit.pki.material import PrivateKey
from meshkit.pki.profiles import CertProfile, Sans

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
        found = PAIR.findall(text)
        return cls(tuple((pem, PrivateKey(key)) for pem, key in found if inspect.is_pair(pem, key)))

    def dump(self) -> str:
        """Return all certificates and keys as PEM."""
        return "".join(f"{pem}{key.reveal()}" for pem, key in self.pairs)

    def find_current(self, now: datetime) -> tuple[str, PrivateKey] | None:
        """Return the newest certificate that has started, with its key."""
        return next((pair for pair in reversed(self.pairs) if inspect.inspect(pair[0]).not_before <= now), None)

    def find_end(self, ca: str, now: datetime) -> datetime | None:
        """Return until when certificates of these CAs follow each other without a gap, or None if none is valid now."""
        if not self.pairs or not inspect.is_issued_by(self.pairs[-1][0], ca):  # one CA signs a whole series
            return None
        end = now
        for pem, _ in self.pairs:
            info = inspect.inspect(pem)
            if info.not_before <= end:
                end = max(end, info.not_after)
        return end if end > now else None


def compute_end(profile: CertProfile, now: datetime) -> datetime:
    """Return the end of a series that starts now, unless its CA expires before."""
    return now + profile.validity * (profile.future - 1) / OVERLAP + profile.validity
