"""Refer to a secret without containing it."""

from __future__ import annotations

import base64
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from meshkit.base.errors import MeshkitError

CONSENT = "meshkit.dev/probe-credentials"
"""The label without which probes can't send a Secret's values. The namespace also has the mesh's keys and tokens."""

MAX_BYTES = 1 << 20
"""Maximum size of a value, which is the limit of a Kubernetes Secret."""


@dataclass(frozen=True)
class SecretReference:
    """A key of a Secret in the agent's namespace, or a file or a variable on the user's machine."""

    secret: str = ""
    key: str = ""
    file: str = ""
    env: str = ""

    def __post_init__(self) -> None:
        if not all(isinstance(each, str) for each in (self.secret, self.key, self.file, self.env)):
            raise TypeError("a reference to a secret contains only strings")
        if sum(map(bool, (self.secret, self.file, self.env))) != 1 or bool(self.secret) != bool(self.key):
            raise ValueError("expected {secret: NAME, key: KEY}, {file: PATH} or {env: NAME}")

    def __str__(self) -> str:
        """Return a description for users, which also identifies the value in requests to agents."""
        if self.secret:
            return f"key {self.key} of Secret {self.secret}"
        return f"file {self.file}" if self.file else f"variable {self.env}"

    def get_text(self, found: Mapping[str, Any]) -> str:
        """Return the value in a Secret. Raise MeshkitError if there is none."""
        data = found.get("data") or {}
        if not data.get(self.key):
            others = ", ".join(sorted(key for key in data if key != self.key))
            raise MeshkitError(f"{self} is missing or empty" + (f"; the Secret has {others}" if others else ""))
        try:
            return base64.b64decode(data[self.key]).decode("utf-8-sig")
        except ValueError:
            raise MeshkitError(f"{self} is not text in UTF-8") from None


def check_consent(name: str, found: Mapping[str, Any]) -> None:
    """Raise MeshkitError unless probes may send the values of a Secret."""
    if (found.get("metadata", {}).get("labels") or {}).get(CONSENT) != "true":
        raise MeshkitError(f"probes may not send Secret {name}, because it lacks the label {CONSENT}=true")
