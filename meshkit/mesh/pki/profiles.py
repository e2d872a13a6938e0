"""Read the certificate profiles in ``certs/*.toml``. Settings that affect security are in ``authority``."""

from __future__ import annotations

import re
import tomllib
from dataclasses import dataclass
from datetime import timedelta
from functools import cache
from pathlib import Path

from meshkit.base.errors import UsageError

DNS_NAME = re.compile(r"(\*\.)?[A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?")


@dataclass(frozen=True)
class Sans:
    """Subject alternative names."""

    dns: tuple[str, ...] = ()
    ip: tuple[str, ...] = ()


@dataclass(frozen=True)
class CertProfile:
    """A certificate profile. ``common_name`` and ``dns`` may contain placeholders such as {datacenter}."""

    common_name: str
    curve: str
    validity: timedelta
    skew: timedelta
    dns: tuple[str, ...] = ()
    ip: tuple[str, ...] = ()
    future: int = 0
    """The number of certificates to issue in advance."""

    def sans(self, *, datacenter: str, namespace: str) -> Sans:
        """Return the subject alternative names for a datacenter's certificate."""
        filled = tuple(name.format(datacenter=datacenter, namespace=namespace) for name in self.dns)
        return Sans(filled, self.ip)


@cache
def load(name: str) -> CertProfile:
    """Read the profile ``<name>.toml`` from the installed package or the source tree."""
    package = Path(__file__).parents[2]
    installed = package / "_certs"
    path = (installed if installed.exists() else package.parent / "certs") / f"{name}.toml"
    try:
        content = tomllib.loads(path.read_text(encoding="utf-8"))
        return CertProfile(
            common_name=content["common_name"],
            curve=content["curve"],
            validity=timedelta(days=content["validity_days"]),
            skew=timedelta(minutes=content["skew_minutes"]),
            dns=tuple(content.get("dns", ())),
            ip=tuple(content.get("ip", ())),
            future=content.get("future", 0),
        )
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise UsageError(f"certificate profile {path}: {error}", hint="see certs/README.md") from error
