"""Read the configuration of an agent or a CronJob from a JSON file.

The charts create the file, and values.schema.json in the charts validates the values.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from meshkit.base.errors import UsageError
from meshkit.base.files import formats
from meshkit.probes.reasons import format_one_line

MAX_SEGMENT = 700_000
"""Maximum segment size in bytes. A segment of this size fits into a ConfigMap (1 MiB) in base64 and with metadata."""

SERVICE_ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"


@dataclass(frozen=True)
class CertificateSource:
    """The Consul API that issues the mesh certificate, and the directory where the agent stores the certificate."""

    server: str
    server_name: str
    ca: str
    token_file: str
    service: str
    directory: str = "/identity"
    interval_s: float = 10.0
    """Seconds between two fetches of the certificate and the roots."""


@dataclass(frozen=True)
class ConfigMapSource:
    """Settings for the agent's ConfigMaps. If ``server`` is empty, the agent uses the API server of its own cluster."""

    namespace: str
    schedule: str = "mesh-probe-schedule"
    results: str = "mesh-probe-results"
    segments: int = 8
    segment_bytes: int = 131072
    schedule_s: float = 10.0
    server: str = ""
    service_account: str = SERVICE_ACCOUNT


@dataclass(frozen=True)
class Otlp:
    """Settings for sending metrics to a collector. If ``endpoint`` is empty, no metrics are sent."""

    endpoint: str = ""
    interval_s: float = 60.0


@dataclass(frozen=True)
class Config:
    """The agent's configuration. If ``listen`` is 0, the agent listens on any free port."""

    source: str
    kubernetes: ConfigMapSource
    federation: str = ""
    address: str = ""
    listen: int = 9100
    identity: CertificateSource | None = None
    peers: Mapping[str, str] = field(default_factory=dict)
    peers_s: float = 30.0
    otlp: Otlp = field(default_factory=Otlp)
    data: str = "/data"
    respond: int | None = None
    """The port for other agents, if there is no mesh. The peers are then the destinations of the schedule."""


@dataclass(frozen=True)
class JobConfig:
    """The configuration of a CronJob. Each job runs each probe ``count`` times."""

    probes: Sequence[Mapping[str, Any]]
    count: int
    kubernetes: ConfigMapSource
    identity: CertificateSource | None = None


SECTIONS = {"kubernetes": ConfigMapSource, "identity": CertificateSource, "otlp": Otlp}
UNUSED_JOB_KEYS = ("source", "federation")
"""Keys that a job's configuration has only in format 0."""


def load_config(path: Path, kind: type[Any], access: str = "") -> Any:
    """Read a ``Config`` or ``JobConfig`` from a file. Raise MeshkitError if the file is invalid or too new.

    ``access`` is a JSON object that replaces the file's sections. They name tokens and the servers that get them, so
    they must not come from the schedule's ConfigMaps.
    """
    try:
        given = json.loads(path.read_bytes())
        formats.AGENT_CONFIG.check(given.pop("format", None), str(path))
        if kind is JobConfig:
            given = {key: value for key, value in given.items() if key not in UNUSED_JOB_KEYS}
        if access:
            given = {key: value for key, value in given.items() if key not in SECTIONS} | json.loads(access)
        return kind(**given | {name: section(**given[name]) for name, section in SECTIONS.items() if given.get(name)})
    except (OSError, ValueError, TypeError, AttributeError) as error:
        raise UsageError(format_one_line(f"can't read {path}: {error}")) from error
