"""Define types for secrets that can't be printed by accident.

Only ``reveal`` returns the value, so code that uses secrets is easy to find.
"""

from __future__ import annotations

import base64
import binascii
import secrets
import uuid
from typing import NoReturn, Self

from meshkit.base.errors import MeshkitError
from meshkit.base.redaction import remember

GOSSIP_BYTES = 32
"""The length of a gossip key. This is the longest key that Serf supports, for AES-256."""

REDACTED = "<redacted>"


class Secret:
    """A secret string. It is compared in constant time and can't be pickled."""

    __slots__ = ("_value",)

    def __init__(self, value: str) -> None:
        self._value = value
        remember(value)

    def reveal(self) -> str:
        """Return the secret as plain text."""
        return self._value

    def __repr__(self) -> str:
        return f"{type(self).__name__}({REDACTED})"

    __str__ = __repr__

    def __format__(self, spec: str) -> str:
        return format(repr(self), spec)

    def __eq__(self, other: object) -> bool:
        # Secrets of different types have different hashes, so they must not be equal.
        if not isinstance(other, Secret) or type(self) is not type(other):
            return False
        return secrets.compare_digest(self._value.encode(), other._value.encode())

    def __hash__(self) -> int:
        return hash((type(self), self._value))

    def __reduce__(self) -> NoReturn:
        raise TypeError("secrets can't be pickled")


class GossipKey(Secret):
    """The gossip encryption key, which is the same in every datacenter."""

    @classmethod
    def create(cls) -> Self:
        """Create a random key."""
        return cls(base64.b64encode(secrets.token_bytes(GOSSIP_BYTES)).decode())

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse a stored key. Raise MeshkitError if it is invalid."""
        try:
            decoded = base64.b64decode(text, validate=True)
        except (binascii.Error, ValueError):
            decoded = b""
        if len(decoded) != GOSSIP_BYTES:
            raise MeshkitError("the gossip key is not 32 bytes in base64")
        return cls(text)


class Token(Secret):
    """The SecretID of an ACL token."""

    @classmethod
    def create(cls) -> Self:
        """Create a random token."""
        return cls(str(uuid.UUID(bytes=secrets.token_bytes(16), version=4)))

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse a stored token. Raise MeshkitError if it is invalid."""
        try:
            return cls(str(uuid.UUID(text)))
        except ValueError:
            # Don't chain the exception, because it may contain the token.
            raise MeshkitError("an ACL token is not a UUID") from None


class PrivateKey(Secret):
    """A private key as PEM."""
