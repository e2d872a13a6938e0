"""Refer to a secret without containing it."""

from __future__ import annotations

import base64
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from meshkit.errors import MeshkitError


@dataclass(frozen=True)
class SecretReference:
    """A key of a Secret in the agent's namespace."""

    secret: str
    key: str

    def __str__(self) -> str:
        """Return a description for users."""
        return f"key {self.key} of Secret {self.secret}"

    def get_text(self, found: Mapping[str, Any]) -> str:
        """Return the value in a Secret without its last line break. Raise MeshkitError if there is none."""
        data = found.get("data") or {}
        if not data.get(self.key):
            others = ", ".join(sorted(key for key in data if key != self.key))
            raise MeshkitError(f"{self} is missing or empty" + (f"; the Secret has {others}" if others else ""))
        try:
            return base64.b64decode(data[self.key]).decode("utf-8-sig").rstrip("\r\n")
        except ValueError:
            raise MeshkitError(f"{self} is not text in UTF-8") from None
