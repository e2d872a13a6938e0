"""Define the version of each stored format, and refuse data of newer versions.

Versions are stored beside the data, where older releases ignore them. Data without a version has format 0 or 1.
Increment a version if the previous release would misread the new data, and keep reading all earlier versions.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from meshkit.base.errors import MeshkitError

ANNOTATION = "meshkit.dev/format"
UPGRADE_HINT = "install the newest version of meshkit"


class NewerVersionError(MeshkitError):
    """A newer version of meshkit stored the data. This version could misread it, or undo changes."""


@dataclass(frozen=True)
class Format:
    """A kind of stored data, and the newest version that this meshkit reads and writes."""

    name: str
    version: int

    @property
    def annotations(self) -> dict[str, str]:
        """The annotations of a Kubernetes object with data of this format."""
        return {ANNOTATION: str(self.version)}

    def check(self, found: object, place: str, scope: str = "") -> None:
        """Raise MeshkitError unless meshkit can read version ``found``, which is None for data without a version."""
        if found is None:
            return
        text = (found.decode(errors="replace") if isinstance(found, bytes) else str(found)).strip()
        if not re.fullmatch(r"[0-9]{1,6}", text):
            raise MeshkitError(
                f"{place} has an invalid format version",
                hint=f"restore the version, which is {self.version} if this meshkit wrote the data",
                scope=scope,
            )
        if int(text) > self.version:
            raise NewerVersionError(
                f"a newer version of meshkit wrote {place}: it has {self.name} format {int(text)}, "
                f"and this version reads formats up to {self.version}",
                hint=UPGRADE_HINT,
                scope=scope,
            )

    def check_object(self, found: Mapping[str, Any] | None, kind: str, scope: str = "") -> None:
        """Raise MeshkitError if a Kubernetes object exists, and meshkit can't read the version in its annotation."""
        metadata = (found or {}).get("metadata") or {}
        self.check((metadata.get("annotations") or {}).get(ANNOTATION), f"{kind} {metadata.get('name')}", scope)


STATE = Format("state", 1)
"""The state directory, and its copies in the Secrets meshkit-state and meshkit-ca-key."""

MARKER = Format("membership", 1)
SCHEDULE = Format("schedule", 2)
"""Only a compressed schedule has format 2."""

RESULTS = Format("results", 1)
AGENT_CONFIG = Format("agent configuration", 1)
DEPLOYMENTS = Format("deployments", 1)
PROXIES = Format("proxies", 1)
EXPORTS = Format("exports", 1)
"""The ConfigMap meshkit-peers, and the documents that the controllers of ServiceExports exchange."""

SITE = Format("site", 1)
"""The file with which a site connects."""

LAB = Format("lab", 2)
