"""Define a schedule's settings for outages. Agents read them from the key ``outages`` of probes.json."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from typing import Any, Literal

from meshkit.probes.secret_references import SecretReference

RESOLVE_AFTER_S = 300.0
MAX_NEARBY = 12
Relevance = Literal["all", "targets", "nodes"]
"""Whether a namespace's changes matter for all probes, only for its own targets, or only if they concern nodes."""


@dataclass(frozen=True)
class Webhook:
    """The receiver of notifications. An outage's last message follows after ``resolve_after_s`` without a relapse."""

    url: SecretReference
    format: Literal["slack", "alertmanager"]
    resolve_after_s: float = RESOLVE_AFTER_S
    warnings: bool = True

    def __str__(self) -> str:
        """Return a description for users."""
        return f"the {self.format} webhook in {self.url}"


@dataclass(frozen=True)
class OutageSettings:
    """The webhook, the namespaces whose changes an agent records, and the options that select the clusters."""

    webhook: Webhook | None = None
    nearby: Mapping[str, Relevance] = field(default_factory=dict)
    selection: str = ""

    @classmethod
    def from_json(cls, data: Mapping[str, Any]) -> OutageSettings:
        """Parse the settings. Raise KeyError, TypeError or ValueError if they are invalid."""
        known = {each.name for each in fields(cls)}  # a newer key must not stop the probes
        values = {name: value for name, value in dict(data).items() if name in known}
        if webhook := values.get("webhook"):
            values["webhook"] = Webhook(**webhook | {"url": SecretReference(**webhook["url"])})
        return cls(**values)
