"""Define probes, and convert them to and from JSON for agents."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field
from typing import Any, ClassVar, Protocol

from meshkit.base.pod.prometheus import Labels
from meshkit.probes import mechanisms, target_json
from meshkit.probes.labels import parse_labels
from meshkit.probes.sample import Sample
from meshkit.probes.secret_references import SecretReference
from meshkit.probes.series import Series
from meshkit.probes.transport.http_fields import MAX_BYTES
from meshkit.probes.transport.loop import Steps

DEFAULT_TIMEOUT_S = 3.0
DEFAULT_INTERVAL_S = 10.0

# Minimum and maximum of intervals and timeouts in seconds.
MIN_S = 1e-5
MAX_S = 7 * 86400.0


MAX_RETRIES = 5
RETRY_PAUSE_S = 0.2

NEW_FIELDS = frozenset({"auth", "checks", "client", "rcodes", "route", "starttls", "steps", "tls_versions"})
RECENT_FIELDS = frozenset({"secret", "ttl", "dont_fragment", "query_class", "iterative"})
OPTIONAL_FIELDS = NEW_FIELDS | RECENT_FIELDS | {"matches", "redirects"}
"""Fields of targets that some released agents refuse. JSON contains them only if they are set."""

AGENT_LEVEL = 1
"""Agents report this number. It rises when they accept further options."""

USUAL_REDIRECTS = "usual_redirects"
"""The key for an HTTP target without a number of redirects. It is outside the target, where released agents ignore it.

Stored probes without this key follow no redirects, as when they were scheduled.
"""

ANY_SIZE = "any_size"
"""The key for an HTTP target without ``max_bytes``. Released agents ignore it, and use the number in the target."""


class ProbeTarget(Protocol):
    """The settings of one mechanism, in a frozen dataclass of JSON values."""

    mechanism: ClassVar[str]

    def observe(self, resources: Any, record: Sample) -> Steps:
        """Probe the target once, and write the results to ``record``.

        Raise ProbeFailed or OSError if the probe fails. At the deadline, the loop raises Expired in this generator.
        """


@dataclass(frozen=True, slots=True)
class Probe:
    """A target with a schedule and expectations."""

    id: str
    series: Series
    target: ProbeTarget
    interval_s: float = DEFAULT_INTERVAL_S
    timeout_s: float = DEFAULT_TIMEOUT_S
    expect: tuple[str, ...] = field(default=())
    retries: int = 0
    labels: Labels = ()

    @property
    def longest_s(self) -> float:
        """The seconds that the probe can take with all retries."""
        return get_longest_s(self.timeout_s, self.retries)

    @property
    def uses_tls(self) -> bool:
        """Whether the probe asks for a TLS handshake. Only the targets that support TLS have this property."""
        return getattr(self.target, "uses_tls", False)

    def as_json(self) -> dict[str, Any]:
        """Return the probe as a JSON object."""
        names = target_json.get_field_types(mechanisms.get_target_class(self.target.mechanism))
        target = {name: target_json.dump(getattr(self.target, name)) for name in names}
        optional = {
            "retries": self.retries,
            "labels": dict(self.labels),
            USUAL_REDIRECTS: target.get("redirects", 0) is None,
            ANY_SIZE: target.get("max_bytes", 0) is None,
        }
        if optional[ANY_SIZE]:
            target["max_bytes"] = MAX_BYTES
        return {
            "id": self.id,
            "series": asdict(self.series),
            "mechanism": self.target.mechanism,
            "target": {key: value for key, value in target.items() if value or key not in OPTIONAL_FIELDS},
            "interval_s": self.interval_s,
            "timeout_s": self.timeout_s,
            "expect": list(self.expect),
            **{key: value for key, value in optional.items() if value},
        }


def get_longest_s(timeout_s: float, retries: int) -> float:
    """Return the seconds that a probe can take with all retries."""
    return timeout_s + retries * (RETRY_PAUSE_S + timeout_s)


def list_references(probes: Iterable[Probe]) -> frozenset[SecretReference]:
    """Return the secrets that probes need."""
    return frozenset(reference for probe in probes for _, reference in target_json.find_references(probe.target))


def group_labels(probes: Iterable[Probe]) -> dict[Series, Labels]:
    """Return the user's labels of each series that has any. If entries share a series, the first value counts."""
    found: dict[Series, dict[str, str]] = {}
    for probe in probes:
        for name, value in probe.labels:
            found.setdefault(probe.series, {}).setdefault(name, value)
    return {series: tuple(labels.items()) for series, labels in found.items()}


def group_expectations(probes: Iterable[Probe]) -> dict[Series, tuple[str, ...]]:
    """Return the expectations of each series. Several entries can probe the same layer, and so share a series."""
    found: dict[Series, tuple[str, ...]] = {}
    for probe in probes:
        texts = (part.strip() for text in probe.expect for part in text.split(","))
        found[probe.series] = tuple(dict.fromkeys((*found.get(probe.series, ()), *texts)))
    return found


def parse_probe(data: Mapping[str, Any]) -> Probe:
    """Create a probe from a JSON object. Raise ValueError with the name of an invalid key."""
    try:
        name = _text(data["id"], "id")
        try:
            return Probe(
                id=name,
                series=Series(**{key: _text(value, key) for key, value in data["series"].items()}),
                target=_parse_target(data),
                interval_s=_seconds(data["interval_s"], "interval_s"),
                timeout_s=_seconds(data["timeout_s"], "timeout_s"),
                expect=tuple(_text(entry, "expect") for entry in data["expect"]),
                retries=_retries(data.get("retries", 0)),
                labels=parse_labels(data.get("labels", {})),
            )
        except ValueError as error:
            raise ValueError(f"{name}: {error}") from error
    except KeyError as error:
        raise ValueError(f"invalid probe: {error} is missing") from error
    except (TypeError, AttributeError) as error:
        raise ValueError(f"invalid probe: {error}") from error


def create_target(mechanism: str, values: Mapping[str, Any]) -> ProbeTarget:
    """Create a mechanism's target from the user's values, or raise ValueError."""
    usual = {"redirects": None, "max_bytes": None} if mechanism == "http" else {}
    target: ProbeTarget = target_json.load(mechanisms.get_target_class(mechanism), {**usual, **values})
    return target


def _parse_target(data: Mapping[str, Any]) -> ProbeTarget:
    values = {**data["target"]}
    if data.get(USUAL_REDIRECTS):
        values.setdefault("redirects", None)
    if data.get(ANY_SIZE):
        values["max_bytes"] = None
    target: ProbeTarget = target_json.load(mechanisms.get_target_class(data["mechanism"]), values)
    return target


def _retries(value: Any) -> int:
    if value not in range(MAX_RETRIES + 1):
        raise ValueError(f"retries is not a number from 0 to {MAX_RETRIES}")
    return int(value)


def _text(value: Any, key: str) -> str:
    if not isinstance(value, str):
        raise TypeError(f"{key} is not a string")
    return value


def _seconds(value: Any, key: str) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float) or not MIN_S <= value < MAX_S:
        raise ValueError(f"{key} is not a number of seconds from {MIN_S} to {MAX_S:.0f}")
    return float(value)
