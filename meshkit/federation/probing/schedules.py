"""Install scheduled probes as a separate Helm release, so that ``federate`` doesn't change them.

The agent runs probes with intervals under five minutes. CronJobs run the other probes.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from copy import deepcopy
from dataclasses import asdict, dataclass, replace
from functools import partial
from http import HTTPStatus
from typing import Any

from meshkit import formats
from meshkit.backends.base import Manifest, Ref
from meshkit.consul import values
from meshkit.consul.intention_owners import SCHEDULE, Owner
from meshkit.consul.names import AGENT_PORT, PROBE_RELEASE, PROBE_SELECTOR, SCHEDULE_RELEASE, SERVER_API
from meshkit.errors import MeshkitError
from meshkit.federation.config_entries import temporary_intentions
from meshkit.federation.context import Context
from meshkit.federation.install import charts, probe_agent, releases
from meshkit.federation.install.charts import ReleaseSpec
from meshkit.federation.probing import sources, targets
from meshkit.model import Datacenter
from meshkit.probes import expect
from meshkit.probes.layers import MESH
from meshkit.probes.mechanisms.echo import EchoTarget
from meshkit.probes.probe import Probe, parse_probe
from meshkit.probes.probe_spec import CRON_JOB_FROM_S, LAYER_PROBES, ProbeSpec

TASK = "schedule"
JOB_COUNT, JOB_INTERVAL_S = 20, 1.0
MINUTES_PER_HOUR, HOURS_PER_DAY = 60, 24
OLD_KEYS, OLD_KINDS = {"rungs": "layers"}, {"ladder": LAYER_PROBES}
"""Today's names for the keys and kinds in schedule format 0."""


@dataclass(frozen=True)
class InstalledSchedule:
    """The schedule that is installed in a datacenter's cluster."""

    wanted: tuple[ProbeSpec, ...]
    probes: tuple[Probe, ...]


def deploy_schedule(context: Context, wanted: Sequence[ProbeSpec]) -> None:
    """Install the schedule in all clusters and wait until the agents use it.

    An error in one cluster does not affect the other clusters. Run the command again to complete the schedule.
    """
    resolved = targets.resolve_probes(context, wanted)
    wished = {dc.name: _create_release(context, dc, wanted, resolved) for dc in context.federation.datacenters}
    primary = context.federation.primary

    def install(dc: Datacenter) -> None:
        release = wished[dc.name]
        _read_config_map(context, dc)  # don't replace a schedule of a newer format
        holding = (
            temporary_intentions.replace_pairs(context, resolved.pairs, Owner(SCHEDULE))
            if dc == primary
            else nullcontext()
        )
        with holding:
            if release is None:
                context.helm(dc.name).uninstall(SCHEDULE_RELEASE, dc.namespace)
                return
            if release.values["jobs"]:
                probe_agent.ensure_archive(context, dc)
            releases.install(context, TASK, dc, release)
            pending = partial(_find_agent_problem, context, dc)
            context.wait(
                TASK, dc.name, pending, hint="run all health checks: meshkit check", pods={dc.name: PROBE_SELECTOR}
            )

    context.each(install)


def update_ca(context: Context, task: str, dc: Datacenter, trusted: str) -> None:
    """Make a datacenter's scheduled requests to its Consul servers trust these CA certificates."""
    if _read_config_map(context, dc) is None:
        return
    found = deepcopy(dict(context.helm(dc.name).values(SCHEDULE_RELEASE, dc.namespace)))
    probes = [probe for part in (found, *found.get("jobs", ())) for probe in part.get("probes", ())]
    requests = [probe["target"] for probe in probes if probe["target"].get("connect_host") == SERVER_API]
    for target in requests:
        target["roots"] = trusted
    if requests:
        if found.get("jobs"):  # an older program can't read the configuration that this chart writes
            found["archive"] = probe_agent.ensure_archive(context, dc)
        releases.install(context, task, dc, ReleaseSpec(SCHEDULE_RELEASE, charts.get_schedule_chart(), found))


def read_schedules(context: Context) -> dict[str, InstalledSchedule]:
    """Return the schedules by datacenter. Skip clusters that are unavailable or have no schedule."""

    def read(dc: Datacenter) -> InstalledSchedule | None:
        try:
            found = _read_config_maps(context, dc)
        except formats.NewerVersionError:
            raise
        except MeshkitError:
            return None
        return _parse_schedule(dc, *found)

    return {name: found for name, found in context.each(read).items() if found is not None}


def read_schedule(context: Context, dc: Datacenter) -> InstalledSchedule | None:
    """Return a datacenter's schedule, or None if the datacenter has no schedule.

    Raise MeshkitError if the schedule can't be read.
    """
    return _parse_schedule(dc, *_read_config_maps(context, dc))


def remove_schedule(context: Context) -> bool:
    """Remove the schedule and its intentions from all clusters. Return False if no cluster has a schedule.

    An error in one cluster does not affect the other clusters. After an error, run the command again.
    """
    primary = context.federation.primary

    def uninstall(dc: Datacenter) -> bool:
        there = context.helm(dc.name).release(SCHEDULE_RELEASE, dc.namespace) is not None
        context.helm(dc.name).uninstall(SCHEDULE_RELEASE, dc.namespace)
        if dc == primary:
            temporary_intentions.remove(context, SCHEDULE)
        return there

    return any(context.each(uninstall).values())


def create_cron_expression(every_s: float, name: str) -> str:
    """Return the crontab expression for an interval in seconds. The interval must divide an hour or a day.

    The minute depends on the job's name, so that jobs start at different times.
    """
    spread = int.from_bytes(hashlib.sha256(name.encode()).digest()[:4], "big")
    minutes = int(every_s) // 60
    if minutes < MINUTES_PER_HOUR:
        return f"{spread % minutes}-59/{minutes} * * * *"
    hours, first = minutes // 60, spread // 60
    if hours < HOURS_PER_DAY:
        return f"{spread % 60} {first % hours}-23/{hours} * * *"
    return f"{spread % 60} {first % 24} * * *"


def _create_release(
    context: Context, dc: Datacenter, wanted: Sequence[ProbeSpec], resolved: targets.ProbePlan
) -> ReleaseSpec | None:
    """Return the schedule's Helm release for a datacenter, or None if no probes run there."""
    probes = resolved.probes.get(dc.name, ())
    if not probes:
        return None
    by_entry = {entry.name: [probe for probe in probes if resolved.entries[probe.id] == entry.name] for entry in wanted}
    loop = [probe.as_json() for probe in probes if probe.interval_s < CRON_JOB_FROM_S]
    jobs = [
        _create_job(entry, by_entry[entry.name])
        for entry in wanted
        if entry.every_s >= CRON_JOB_FROM_S and by_entry[entry.name]
    ]
    given = values.schedule_values(context.federation, dc, probe_agent.get_archive_name())
    chosen = [asdict(entry) for entry in wanted if by_entry[entry.name]]
    raw = any(probe.target.mechanism == "path" for probe in probes)
    return ReleaseSpec(
        SCHEDULE_RELEASE,
        charts.get_schedule_chart(),
        {**given, "probes": loop, "jobs": jobs, "wanted": json.dumps(chosen, sort_keys=True), "netRaw": raw},
    )


def _create_job(entry: ProbeSpec, probes: Sequence[Probe]) -> dict[str, Any]:
    """Return the chart's values for a CronJob. Its pods reach other datacenters through the agent's Service."""
    there = [
        replace(probe, target=EchoTarget(PROBE_RELEASE, probe.target.port), interval_s=JOB_INTERVAL_S)
        if probe.series.probe == MESH and isinstance(probe.target, EchoTarget)
        else replace(probe, interval_s=JOB_INTERVAL_S)
        for probe in probes
    ]
    return {
        "name": entry.name,
        "schedule": create_cron_expression(entry.every_s, entry.name),
        "count": JOB_COUNT,
        "probes": [probe.as_json() for probe in there],
    }


def _find_agent_problem(context: Context, dc: Datacenter) -> str:
    """Return why an agent does not use the installed schedule yet, or an empty string."""
    found = context.kube[dc.name].get(Ref("ConfigMap", SCHEDULE_RELEASE, dc.namespace))
    if found is None:
        return f"ConfigMap {SCHEDULE_RELEASE} not created yet"
    digest = hashlib.sha256(found["data"]["probes.json"].encode()).hexdigest()
    pod = sources.find_agent_pod(context, dc)
    status, body = context.kube[dc.name].pod_get(pod, dc.namespace, AGENT_PORT, "/health")
    try:
        used = json.loads(body)["schedule"]
    except (ValueError, KeyError, TypeError):
        return f"the probe agent returned HTTP status {status}"
    if not digest.startswith(used["digest"] or "-"):
        return "the probe agent has not loaded the schedule yet"
    if used["rejected"]:
        name, why = next(iter(used["rejected"].items()))
        return f"the probe agent rejected {name}: {why}"
    return "" if status == HTTPStatus.OK else f"the probe agent is unhealthy: HTTP status {status}"


def _read_config_map(context: Context, dc: Datacenter) -> Manifest | None:
    """Return the ConfigMap with the schedule. Raise MeshkitError if it has a newer format."""
    found = context.kube[dc.name].get(Ref("ConfigMap", SCHEDULE_RELEASE, dc.namespace))
    formats.SCHEDULE.check_object(found, "ConfigMap", dc.name)
    return found


def _read_config_maps(context: Context, dc: Datacenter) -> tuple[Manifest | None, Manifest | None]:
    """Return the ConfigMaps of the agent and of the CronJobs."""
    jobs = Ref("ConfigMap", f"{SCHEDULE_RELEASE}-jobs", dc.namespace)
    return _read_config_map(context, dc), context.kube[dc.name].get(jobs)


def _parse_schedule(dc: Datacenter, found: Manifest | None, jobs: Manifest | None) -> InstalledSchedule | None:
    if found is None:
        return None
    data = found.get("data") or {}
    documents = [data.get("probes.json", "{}"), *((jobs or {}).get("data") or {}).values()]
    try:
        wanted = tuple(_parse_spec(entry) for entry in json.loads(data.get("wanted.json", "[]")))
        probes = tuple(parse_probe(wire) for text in documents for wire in json.loads(text).get("probes", ()))
        for text in {text for probe in probes for text in probe.expect}:
            expect.parse(text)
    except (ValueError, TypeError, KeyError, AttributeError, MeshkitError) as error:
        raise MeshkitError(
            "can't parse the schedule in the cluster",
            hint="replace the schedule: meshkit probe schedule -f probes.yaml",
            scope=dc.name,
        ) from error
    return InstalledSchedule(wanted, probes)


def _parse_spec(entry: Mapping[str, Any]) -> ProbeSpec:
    renamed = {OLD_KEYS.get(key, key): value for key, value in entry.items()}
    values: dict[str, Any] = {key: tuple(value) if isinstance(value, list) else value for key, value in renamed.items()}
    spec = ProbeSpec(**values)
    return replace(spec, kind=OLD_KINDS.get(spec.kind, spec.kind))
