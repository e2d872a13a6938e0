"""Define the ConfigMap of a schedule, and read an agent's schedule from it.

The ConfigMap has the schedule's documents as text. If they are too large for that, they are compressed, and the
schedule has format 2. Invalid probes are listed in ``rejected`` and don't affect valid probes.

An agent keeps a copy on the pod's disk in case the API server is unavailable. The copy is compressed, because the
kubelet evicts a pod whose volume exceeds its limit.
"""

from __future__ import annotations

import base64
import gzip
import hashlib
import json
import zlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from meshkit.base.errors import MeshkitError, NotFoundError
from meshkit.base.files import formats
from meshkit.base.pod import keeper_addresses
from meshkit.base.pod.prometheus import Labels
from meshkit.probes.evaluation import expect
from meshkit.probes.outages.outage_settings import OutageSettings
from meshkit.probes.pod import gateway_targets
from meshkit.probes.pod.config_map_client import ConfigMapClient
from meshkit.probes.probe import Probe, group_expectations, group_labels, list_references, parse_probe
from meshkit.probes.reasons import format_one_line
from meshkit.probes.sample import Series
from meshkit.probes.secret_references import SecretReference

PROBES_KEY = "probes.json"
WANTED_KEY = "wanted.json"

MAX_PLAIN_BYTES = 700_000
"""A ConfigMap holds 1 MiB. Smaller schedules stay in format 1, which earlier releases read."""

MAX_UNPACKED_BYTES = 15 << 20
"""The limit protects agents from damaged ConfigMaps. Their probers accept requests of 16 MiB."""


def pack_text(text: str) -> str:
    """Return a document as a value for ``binaryData``."""
    return base64.b64encode(gzip.compress(text.encode(), mtime=0)).decode()


def read_document(config_map: Mapping[str, Any] | None, key: str, default: str | None = None) -> str:
    """Return a document of a schedule. Raise KeyError if it is missing, or ValueError if it is damaged."""
    plain = (config_map or {}).get("data") or {}
    packed = ((config_map or {}).get("binaryData") or {}).get(f"{key}.gz")
    if key in plain or packed is None:
        return str(plain[key] if default is None else plain.get(key) or default)
    return unpack_text(packed)


def unpack_text(packed: str) -> str:
    """Return the document in a value of ``binaryData``. Raise ValueError if it is damaged."""
    stream = zlib.decompressobj(wbits=16 + zlib.MAX_WBITS)
    try:
        content = stream.decompress(base64.b64decode(packed), MAX_UNPACKED_BYTES)
    except zlib.error as error:
        raise ValueError("the compressed schedule is damaged") from error
    if not stream.eof:
        raise ValueError("the compressed schedule is incomplete or too large")
    return content.decode()


MIN_WINDOW_S = 0.5


@dataclass(frozen=True)
class ProbeSchedule:
    """Valid probes as JSON objects. ``rejected`` maps the IDs or positions of invalid probes to the reason.

    ``refused_series`` are series that should be refused. A successful probe of these series counts as a failure.
    ``mesh_series`` receive certificates that Consul renews. ``expected`` has only series with expectations.
    """

    digest: str = ""
    window_s: float = 60.0
    probes: Sequence[Mapping[str, Any]] = ()
    series: frozenset[Series] = frozenset()
    refused_series: frozenset[Series] = frozenset()
    rejected: Mapping[str, str] = field(default_factory=dict)
    mesh_series: frozenset[Series] = frozenset()
    expected: Mapping[Series, Sequence[str]] = field(default_factory=dict)
    by_series: Mapping[Series, Sequence[Probe]] = field(default_factory=dict)
    outages: OutageSettings = field(default_factory=OutageSettings)
    references: frozenset[SecretReference] = frozenset()
    labels: Mapping[Series, Labels] = field(default_factory=dict)

    def has_same_probes(self, series: Series, other: ProbeSchedule) -> bool:
        """Return whether both schedules probe a series in the same way."""
        return self.by_series.get(series) == other.by_series.get(series)

    def list_current(self, addresses: Mapping[str, keeper_addresses.Address]) -> list[Mapping[str, Any]]:
        """Return ``probes`` with the gateways' current addresses."""
        return [gateway_targets.update_address(parse_probe(entry), addresses).as_json() for entry in self.probes]


def parse(text: str) -> ProbeSchedule:
    """Parse probes.json. Raise ValueError, KeyError or TypeError if the document is invalid."""
    data = json.loads(text)
    window_s = float(data["window_s"])
    if not window_s >= MIN_WINDOW_S:
        raise ValueError(f"window_s must be at least {MIN_WINDOW_S}")
    digest = hashlib.sha256(text.encode()).hexdigest()[:12]
    outages = OutageSettings.from_json(data.get("outages", {}))
    return replace(create_schedule(data["probes"]), digest=digest, window_s=window_s, outages=outages)


def create_schedule(entries: Iterable[Any]) -> ProbeSchedule:
    """Create a schedule from the JSON objects of probes."""
    valid: dict[str, Mapping[str, Any]] = {}
    probes: dict[str, Probe] = {}
    rejected: dict[str, str] = {}
    for place, entry in enumerate(entries, 1):
        try:
            probe = parse_probe(entry)
            for text in probe.expect:
                expect.parse(text)
        except ValueError as error:
            name = entry.get("id") if isinstance(entry, dict) else None
            rejected[format_one_line(str(name or f"number {place}"))] = format_one_line(str(error))
            continue
        valid[probe.id] = entry
        probes[probe.id] = probe
    by_series: dict[Series, list[Probe]] = {}
    for probe in probes.values():
        by_series.setdefault(probe.series, []).append(probe)
    expected = group_expectations(probes.values())
    return ProbeSchedule(
        probes=tuple(valid.values()),
        series=frozenset(by_series),
        refused_series=frozenset(series for series, texts in expected.items() if expect.REFUSED in texts),
        rejected=rejected,
        mesh_series=frozenset(each.series for each in probes.values() if getattr(each.target, "verify", "") == "mesh"),
        expected={series: texts for series, texts in expected.items() if texts},
        by_series=by_series,
        references=list_references(probes.values()),
        labels=group_labels(probes.values()),
    )


class ScheduleSource:
    """Reads the probe schedule from its ConfigMap. After a failure, the last valid schedule stays in use."""

    def __init__(self, api: ConfigMapClient, name: str, data: Path) -> None:
        self._api = api
        self._name = name
        self._copy = data / "schedule.packed"
        self._stored: object = None

    def read_copy(self) -> ProbeSchedule:
        """Return the schedule from the copy on disk, or an empty schedule if there is no valid copy."""
        try:
            return parse(unpack_text(self._copy.read_text(encoding="ascii")))
        except (OSError, ValueError, KeyError, TypeError):  # missing or damaged
            return ProbeSchedule()

    def read(self) -> ProbeSchedule | None:
        """Return the schedule from the ConfigMap, or None if the schedule has not changed.

        Raise MeshkitError if the ConfigMap is unavailable or invalid.
        """
        try:
            item = self._api.get(self._name)
            formats.SCHEDULE.check_object(item, "ConfigMap")
            # Compare and keep the stored form, because the text can have 15 MiB.
            stored = (item.get("data"), item.get("binaryData"))
            if stored == self._stored:
                return None
            text = read_document(item, PROBES_KEY)
            found = parse(text)
        except NotFoundError:
            self._copy.unlink(missing_ok=True)
            self._stored = None
            return ProbeSchedule()
        except (KeyError, TypeError, ValueError) as error:
            raise MeshkitError(
                format_one_line(f"ConfigMap {self._name} contains no valid schedule: {error}")
            ) from error
        self._stored = stored
        partial = self._copy.with_suffix(".new")
        partial.parent.mkdir(parents=True, exist_ok=True)
        partial.write_text(pack_text(text), encoding="ascii")
        partial.replace(self._copy)
        return found


class AddressSource:
    """Reads the gateways' addresses. ``current`` outlasts a restart of the agent and a re-created ConfigMap."""

    def __init__(self, api: ConfigMapClient, data: Path) -> None:
        self._api = api
        self._copy = data / keeper_addresses.KEY
        try:
            self.current = keeper_addresses.parse_addresses(self._copy.read_text(encoding="utf-8"))
        except (OSError, ValueError):  # missing or damaged
            self.current = {}

    def refresh(self) -> None:
        """Update ``current``. Raise MeshkitError if the API server is unavailable."""
        found = self.current | keeper_addresses.get_addresses(self._api.find(keeper_addresses.CONFIG_MAP))
        if found != self.current:
            self.current = found
            self._copy.parent.mkdir(parents=True, exist_ok=True)
            self._copy.write_text(keeper_addresses.format_addresses(found), encoding="utf-8")
