"""Create probe specs from probes.yaml, or from the entry that a command's options describe.

Errors list all problems with their lines, including unknown datacenters, entries that can't run from every node, and
schedules that are too large for an agent.

An agent has limits for its series and its probes per second. Each series needs the agent's memory, and adds labels to
Prometheus and a line to every stored time window. Each CronJob starts pods, and the agent reads its results with a
request of its own.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from meshkit.base.config import config_files
from meshkit.base.config.config_files import Problem, Where, create_usage_error
from meshkit.base.config.units import format_duration
from meshkit.base.config.wording import describe_unknown, format_value
from meshkit.base.errors import UsageError
from meshkit.base.files.inputs import MIB
from meshkit.base.yaml.yaml_loader import Limits
from meshkit.probes.evaluation.connection_layers import LAYERS, NETWORK
from meshkit.probes.mechanisms.http_messages import PLACEHOLDER
from meshkit.probes.probe import DEFAULT_TIMEOUT_S, create_target
from meshkit.probes.probe_spec import (
    CRON_INTERVALS_S,
    CRON_JOB_FROM_S,
    LAYER_PROBES,
    LOCAL,
    SERVICE,
    ProbeSpec,
    ScheduleSpec,
)
from meshkit.probes.reasons import format_one_line
from meshkit.probes.specs import probe_schema
from meshkit.probes.specs.probe_schema import KINDS, MECHANISMS

DEFAULT = ProbeSpec(LAYER_PROBES, every_s=20.0)
"""The default schedule: all layers between all datacenters. Its connections hold 18 NAT ports for each destination."""

MIN_PATH_S = 30.0
LIMITS = Limits(size=8 * MIB, values=500_000, expanded=16 * MIB)

WITHOUT_CERTIFICATE = frozenset({"tcp", "udp", "icmp", "path", "dns", "mysql"})
_FOR_CERTIFICATES = "use a tls probe, which also supports starttls"
_EXAMPLE = "show an example: meshkit probe schedule --help"

Expand = Callable[[Mapping[str, Any]], Mapping[str, Any]]
"""A function that replaces the name of an exposure in an entry with its address, or raises UsageError."""


def load(path: Path | str, datacenters: Sequence[str], expand: Expand = dict) -> ScheduleSpec:
    """Read a probes.yaml, or standard input for ``-``. Raise UsageError with all problems and their lines."""
    name, read = config_files.read(path, _EXAMPLE, is_text=probe_schema.is_text, limits=LIMITS)
    refusals = _expand_entries(read.data, expand)
    wanted, problems = _validate(read.data, datacenters, scheduled=True)
    refused = {each.where[:2] for each in refusals}
    problems = [*read.problems, *refusals, *(each for each in problems if each.where[:2] not in refused)]
    if problems:
        raise config_files.create_error(name, read, problems, _EXAMPLE)
    return wanted


def from_arguments(
    entry: Mapping[str, Any], datacenters: Sequence[str], every_s: float, timeout_s: float, hint: str
) -> ProbeSpec:
    """Create a probe from options, to run once. The probe can have any interval and the source ``local``."""
    found, problems = _validate({"probes": [dict(entry)]}, datacenters, scheduled=False)
    if not problems:
        wanted = (replace(found.entries[0], every_s=every_s, timeout_s=timeout_s),)
        problems += find_load_problems(wanted, datacenters)
    if problems:
        raise create_usage_error("arguments", problems, _format_problem, hint)
    return wanted[0]


def find_problems(entries: Sequence[Mapping[str, Any]]) -> list[Problem]:
    """Return the problems of a schedule whose entries name no datacenters."""
    return _validate({"probes": list(entries)}, ("each cluster",), scheduled=True)[1]


def _expand_entries(data: Any, expand: Expand) -> list[Problem]:
    """Replace the entries in place, and return the problems of those that can't be expanded."""
    entries = data.get("probes") if isinstance(data, Mapping) else None
    if not isinstance(entries, list):
        return []
    problems = []
    for place, entry in enumerate(entries):
        try:
            entries[place] = expand(entry) if isinstance(entry, Mapping) else entry
        except UsageError as error:
            problems.append(Problem(("probes", str(place), "to"), format_one_line(error.text), error.hint))
    return problems


def _validate(data: Any, datacenters: Sequence[str], *, scheduled: bool) -> tuple[ScheduleSpec, list[Problem]]:
    form, problems = probe_schema.parse(data)
    problems += _check_entries(data, datacenters, scheduled=scheduled)
    if problems:
        return ScheduleSpec(()), problems
    wanted: list[ProbeSpec] = []
    for place, entry in enumerate(form.probes):
        where = ("probes", str(place))
        try:
            wanted.append(_create_spec(entry))
        except (ValueError, TypeError) as error:
            kind = next(name for name in MECHANISMS if name in entry.model_fields_set)
            problems.append(Problem((*where, kind), format_one_line(str(error))))
        else:
            problems += _check_spec(wanted[-1], where, scheduled=scheduled)
    if scheduled and not problems:
        problems += find_load_problems(wanted, datacenters)
    return ScheduleSpec(tuple(wanted), form.webhook.convert() if form.webhook else None, form.nearby), problems


def _check_entries(data: Any, datacenters: Sequence[str], *, scheduled: bool) -> Iterator[Problem]:
    """Yield problems that the schema can't detect."""
    entries = data.get("probes") if isinstance(data, Mapping) else None
    names: dict[str, int] = {}
    for place, entry in enumerate(entries if isinstance(entries, list) else ()):
        if not isinstance(entry, Mapping):
            continue
        where = ("probes", str(place))
        yield from _check_kind(entry, where, scheduled=scheduled)
        name = entry.get("name")
        if isinstance(name, str):
            if name in names:
                yield Problem((*where, "name"), f"entry {names[name]} already has the name {name}")
            names.setdefault(name, place)
            if name in LAYERS and LAYER_PROBES not in entry:
                text = f"{name} is the name of a layer"
                yield Problem((*where, "name"), text, f"choose another name, such as my-{name}")
        for key in ("from", "to"):
            yield from _check_datacenters(entry.get(key), (*where, key), datacenters, scheduled=scheduled)


def _check_kind(entry: Mapping[str, Any], where: Where, *, scheduled: bool) -> Iterator[Problem]:
    """Check that the entry has exactly one of the keys in ``KINDS``, and that the key ``as`` is allowed."""
    kinds = [kind for kind in KINDS if kind in entry]
    if not kinds:
        yield Problem(where, f"expected one of the keys {', '.join(KINDS)}")
    elif len(kinds) > 1:
        yield Problem((*where, kinds[1]), f"can't be combined with {kinds[0]}", "create a separate entry for each key")
    if "as" in entry and SERVICE not in entry:
        yield Problem((*where, "as"), "only service probes can use another service's identity")
    elif "as" in entry and scheduled:
        text = "scheduled probes can't use another service's identity"
        yield Problem((*where, "as"), text, "run the probe once: meshkit probe run aks/frontend eks/backend")


def _check_datacenters(given: Any, where: Where, datacenters: Sequence[str], *, scheduled: bool) -> Iterator[Problem]:
    names = given if isinstance(given, list) else [given]
    for name in names:
        if not isinstance(name, str) or name in datacenters:
            continue
        if name == LOCAL and where[-1] == "from":
            if scheduled:
                text = "scheduled probes run in the clusters, not on this machine"
                yield Problem(where, text, "run the probe once from this machine: meshkit probe run --from local")
        else:
            yield Problem(where, f"{format_value(name)}: {describe_unknown(name, datacenters, 'datacenter')}")


def _create_spec(entry: Any) -> ProbeSpec:
    """Create a probe spec. Raise ValueError if the mechanism doesn't support the combination of values."""
    given = entry.model_fields_set
    kind = next(kind for kind in KINDS if kind in given)
    target: dict[str, Any] = {}
    if kind == SERVICE:
        target = {"service": entry.service} | ({"as": entry.as_} if entry.as_ else {})
    elif kind != LAYER_PROBES:
        target = probe_schema.get_values(getattr(entry, kind))
        create_target(kind, target)
        if kind == "http" and "secret" not in target and PLACEHOLDER in target["url"]:
            raise ValueError(f"{PLACEHOLDER} needs the key secret with a reference")
    return ProbeSpec(
        name=entry.name,
        kind=kind,
        sources=tuple(dict.fromkeys(entry.from_)),
        destinations=tuple(dict.fromkeys(entry.to)),
        layers=tuple(layer for layer in LAYERS if layer in entry.layers) if kind == LAYER_PROBES else tuple(LAYERS),
        target=target,
        every_s=entry.every,
        timeout_s=entry.timeout,
        expect=entry.expect,
        by=entry.by,
        retries=entry.retries,
        labels=entry.labels,
    )


def _check_spec(wanted: ProbeSpec, where: Where, *, scheduled: bool) -> Iterator[Problem]:
    """Yield problems that involve two keys of an entry."""
    if wanted.kind != "dns" and any(text.startswith("resolves") for text in wanted.expect):
        yield Problem((*where, "expect"), 'only dns probes support the expectation "resolves to"')
    if wanted.kind in WITHOUT_CERTIFICATE and any(text.startswith("certificate") for text in wanted.expect):
        yield Problem((*where, "expect"), f"{wanted.kind} probes don't receive a certificate", _FOR_CERTIFICATES)
    if wanted.kind in MECHANISMS and len(wanted.destinations) > 1:
        yield Problem((*where, "to"), "a target can be in only one datacenter", "keep only one datacenter")
    if wanted.kind == LAYER_PROBES and len(wanted.sources) == 1 and wanted.sources == wanted.destinations:
        yield Problem(
            (*where, "to"),
            "probes of layers need two different datacenters",
            "choose another destination, or specify only the source to probe all other datacenters",
        )
    if wanted.by and (obstacle := find_node_obstacle(wanted, scheduled=scheduled)):
        yield Problem((*where, "by"), obstacle, "remove the key by")
    yield from _check_references(wanted, where, scheduled=scheduled)
    if scheduled:
        yield from _check_times(wanted, where)


def _check_references(wanted: ProbeSpec, where: Where, *, scheduled: bool) -> Iterator[Problem]:
    for keys, reference in wanted.find_references().items():
        inner = (*where, wanted.kind, *keys)
        if scheduled and not reference.secret:
            hint = "store the value in a Secret in the agent's namespace, and use {secret: NAME, key: KEY}"
            yield Problem(inner, "scheduled probes can't read files or variables", hint)
        elif reference.secret and LOCAL in wanted.sources:
            yield Problem(inner, "this machine has no Secrets", "use {file: PATH} or {env: NAME}")


def _check_times(wanted: ProbeSpec, where: Where) -> Iterator[Problem]:
    longest_s = max(wanted.every_s, DEFAULT_TIMEOUT_S)
    if wanted.timeout_s > longest_s:
        text = f"the timeout is longer than the interval, expected at most {format_duration(longest_s)}"
        yield Problem((*where, "timeout"), text)
    if wanted.kind == "path" and wanted.every_s < MIN_PATH_S:
        text = f"expected at least {format_duration(MIN_PATH_S)}, because path probes send many packets"
        yield Problem((*where, "every"), text, "use a longer interval")
    if wanted.every_s >= CRON_JOB_FROM_S and wanted.every_s not in CRON_INTERVALS_S:
        text = (
            f"intervals from {format_duration(CRON_JOB_FROM_S)} use a CronJob and must divide an hour or a day evenly"
        )
        yield Problem((*where, "every"), text, f"use one of {', '.join(map(format_duration, CRON_INTERVALS_S))}")


def _format_problem(problem: Problem) -> str:
    """Return a problem's text after the name of the command-line option."""
    inner = problem.where[2:]
    if not inner:
        return problem.text
    if len(inner) > 1:
        return f"--target {'.'.join(key for key in inner[1:] if not key.isdigit())}: {problem.text}"
    if inner[0] in MECHANISMS:
        return f"{inner[0]} probe: {problem.text.removeprefix(f'{inner[0]}: ')}"
    return f"--{'layer' if inner[0] == LAYER_PROBES else inner[0]}: {problem.text}"


MAX_SERIES = 2500
MAX_JOBS = 200
MAX_PER_SECOND = 1000.0


def find_load_problems(wanted: Sequence[ProbeSpec], datacenters: Sequence[str]) -> Iterator[Problem]:
    """Yield a problem for each exceeded limit."""
    for source, (series, per_second) in calculate_load(wanted, datacenters).items():
        if series > MAX_SERIES:
            text = f"{series} series from {source}, but an agent stores at most {MAX_SERIES}"
            yield Problem(("probes",), text, 'select fewer pairs of datacenters with "from" and "to"')
        if per_second > MAX_PER_SECOND:
            text = f"{per_second:.0f} probes per second from {source}, but at most {MAX_PER_SECOND:.0f} are allowed"
            yield Problem(("probes",), text, "use longer intervals, or select fewer pairs of datacenters")
    if (jobs := sum(entry.every_s >= CRON_JOB_FROM_S for entry in wanted)) > MAX_JOBS:
        text = f"{jobs} entries need a CronJob, but at most {MAX_JOBS} are allowed"
        yield Problem(("probes",), text, "use intervals below 5m, which the agent runs")


def calculate_load(wanted: Sequence[ProbeSpec], datacenters: Sequence[str]) -> dict[str, tuple[int, float]]:
    """Return the number of series and of probes per second for each source."""
    load = dict.fromkeys(datacenters, (0, 0.0))
    for entry in wanted:
        for source in entry.sources or datacenters:
            count = _count_series(entry, source, datacenters)
            (series, per_second) = load.get(source, (0, 0.0))
            load[source] = series + count, per_second + count / entry.every_s
    return load


def _count_series(entry: ProbeSpec, source: str, datacenters: Sequence[str]) -> int:
    """Return the number of series that an entry creates in one datacenter."""
    others = sum(destination != source for destination in entry.destinations or datacenters)
    if entry.kind == LAYER_PROBES:
        return len(entry.layers) * others
    if entry.kind == SERVICE:
        return len(entry.destinations) or others
    return 1


BY_CHOICES = ("node", "zone")


def check_by(by: str) -> None:
    """Raise UsageError unless this is a value of ``--by``."""
    if by not in BY_CHOICES:
        raise UsageError(f"--by: unknown value {by!r}", hint=f"use {' or '.join(BY_CHOICES)}")


def find_node_obstacle(spec: ProbeSpec, *, scheduled: bool) -> str:  # noqa: PLR0911 - one for each obstacle
    """Return why the agents of nodes can't run an entry, or an empty string."""
    if spec.kind == SERVICE or spec.target.get("identity") or spec.target.get("verify") == "mesh":
        return "the agents of nodes have no identity in the mesh"
    if spec.find_references():
        return "the agents of nodes get no secrets"
    if spec.target.get("route", {}).get("source"):
        return "each node has another source address"
    if spec.kind == "path":
        return "path probes need privileges that the agents of nodes don't have"
    if spec.kind == LAYER_PROBES and NETWORK not in spec.layers:
        return f"the agents of nodes probe only the layer {NETWORK}"
    if scheduled and spec.every_s >= CRON_JOB_FROM_S:
        return f"the agents of nodes need an interval below {format_duration(CRON_JOB_FROM_S)}"
    return ""


def require_for_nodes(spec: ProbeSpec, by: str) -> ProbeSpec:
    """Return the probes of one run from every node, or raise UsageError."""
    obstacle = find_node_obstacle(spec, scheduled=False)
    if spec.kind == LAYER_PROBES and spec.layers not in (tuple(LAYERS), (NETWORK,)):
        obstacle = f"the agents of nodes probe only the layer {NETWORK}"
    if obstacle:
        raise UsageError(f"--by: {obstacle}", hint="remove --by, or probe a cluster or an address")
    return replace(spec, by=by)


def apply_by(wanted: Sequence[ProbeSpec], by: str) -> tuple[ProbeSpec, ...]:
    """Return a schedule in which all suitable entries also run from every node. An empty ``by`` changes nothing."""
    if not by:
        return tuple(wanted)
    check_by(by)
    obstacles = [find_node_obstacle(spec, scheduled=True) for spec in wanted]
    if all(obstacles):
        raise UsageError(f"--by: no entry can run from nodes: {obstacles[0]}", hint="remove --by, or add an entry")
    return tuple(spec if why else replace(spec, by=spec.by or by) for spec, why in zip(wanted, obstacles, strict=True))
