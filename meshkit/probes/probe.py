"""Define probes, and convert them to and from JSON for agents."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field, fields
from typing import Any, ClassVar, Protocol

from meshkit.probes import mechanisms
from meshkit.probes.loop import Steps
from meshkit.probes.sample import Sample

DEFAULT_TIMEOUT_S = 3.0
DEFAULT_INTERVAL_S = 10.0

# Minimum and maximum of intervals and timeouts in seconds.
MIN_S = 1e-5
MAX_S = 7 * 86400.0

PEERS = "other nodes"
"""The destination of a node's probes to the agents of its own cluster."""

OPTIONAL_FIELDS = frozenset({"matches", "redirects"})
"""Fields of targets that some released agents refuse. JSON contains them only if they are set."""


class ProbeTarget(Protocol):
    """The settings of one mechanism, in a frozen dataclass of JSON values."""

    mechanism: ClassVar[str]

    def observe(self, resources: Any, record: Sample) -> Steps:
        """Probe the target once, and write the results to ``record``.

        Raise ProbeFailed or OSError if the probe fails. At the deadline, the loop raises Expired in this generator.
        """


@dataclass(frozen=True)
class Series:
    """The labels that group samples in summaries and metrics. They never contain addresses.

    ``source`` and ``destination`` are datacenters (or ``local``). ``probe`` is a layer or a name from the user.
    """

    source: str
    destination: str
    service: str
    probe: str

    @property
    def target(self) -> str:
        """The destination and the service. Addresses outside the mesh have the same name in both."""
        return self.service if self.destination == self.service else f"{self.destination}/{self.service}"

    def __str__(self) -> str:
        """Return the series as text for users."""
        return f"{self.source} to {self.target}: {self.probe}"


@dataclass(frozen=True)
class Probe:
    """A target with a schedule and expectations."""

    id: str
    series: Series
    target: ProbeTarget
    interval_s: float = DEFAULT_INTERVAL_S
    timeout_s: float = DEFAULT_TIMEOUT_S
    expect: tuple[str, ...] = field(default=())

    def as_json(self) -> dict[str, Any]:
        """Return the probe as a JSON object."""
        target = asdict(self.target)  # type: ignore[call-overload]
        return {
            "id": self.id,
            "series": asdict(self.series),
            "mechanism": self.target.mechanism,
            "target": {key: value for key, value in target.items() if value or key not in OPTIONAL_FIELDS},
            "interval_s": self.interval_s,
            "timeout_s": self.timeout_s,
            "expect": list(self.expect),
        }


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
                target=_target(data["mechanism"], data["target"]),
                interval_s=_seconds(data["interval_s"], "interval_s"),
                timeout_s=_seconds(data["timeout_s"], "timeout_s"),
                expect=tuple(_text(entry, "expect") for entry in data["expect"]),
            )
        except ValueError as error:
            raise ValueError(f"{name}: {error}") from error
    except KeyError as error:
        raise ValueError(f"invalid probe: {error} is missing") from error
    except (TypeError, AttributeError) as error:
        raise ValueError(f"invalid probe: {error}") from error


def _target(mechanism: str, values: Mapping[str, Any]) -> ProbeTarget:
    kind = mechanisms.get_target_class(mechanism)
    unknown = sorted(set(values) - {f.name for f in fields(kind)})
    if unknown:
        raise ValueError(f"unknown field of {mechanism}: {', '.join(unknown)}")
    target: ProbeTarget = kind(
        **{key: tuple(value) if isinstance(value, list) else value for key, value in values.items()}
    )
    return target


def _text(value: Any, key: str) -> str:
    if not isinstance(value, str):
        raise TypeError(f"{key} is not a string")
    return value


def _seconds(value: Any, key: str) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float) or not MIN_S <= value < MAX_S:
        raise ValueError(f"{key} is not a number of seconds from {MIN_S} to {MAX_S:.0f}")
    return float(value)
