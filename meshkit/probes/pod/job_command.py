"""Run the probes of a CronJob and store the results. The exit code shows whether all expectations are met.

Each job has one ConfigMap. If it is full, the oldest results are deleted.
"""

from __future__ import annotations

import re
import signal
import threading
from collections.abc import Sequence
from pathlib import Path
from time import time

from meshkit.base.errors import ConflictError, MeshkitError, NotFoundError, UsageError
from meshkit.base.pod import keeper_addresses
from meshkit.base.pod.log import log_event
from meshkit.base.pod.pod_kubernetes import Object
from meshkit.base.pod.pod_tasks import log_failure
from meshkit.probes.engine import Engine
from meshkit.probes.evaluation import expect
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.pod import agent_config, gateway_targets, mesh_certificate, result_store
from meshkit.probes.pod.config_map_client import ConfigMapClient
from meshkit.probes.pod.result_store import create_chunk, create_config_map, read_results
from meshkit.probes.pod.run_command import Collector
from meshkit.probes.probe import Probe, list_references, parse_probe
from meshkit.probes.sample import Series
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.secret_values import Readings, SecretReader

LABELS = {"app": "mesh-probe", "component": "results-job"}
TRIES = 5


def run(settings: agent_config.JobConfig, name: str) -> int:
    """Run the job and store its results. Return 0 if all expectations are met, or else 1."""
    if not re.fullmatch(r"[a-z0-9]([-a-z0-9]{0,98}[a-z0-9])?", name):
        raise UsageError(
            f"invalid job name {name!r}",
            hint="use up to 100 characters from a-z, 0-9 and -, without - at the start or end",
        )
    probes, conditions = _parse_probes(settings)
    api = ConfigMapClient(settings.kubernetes)
    if settings.identity:
        probes = _follow_gateways(api, probes)
        try:
            mesh_certificate.fetch(settings.identity)
        except MeshkitError as error:  # probes that need the certificate fail with no_identity
            log_failure("identity", error.message)
    identity = Path(settings.identity.directory) if settings.identity else None
    secrets = SecretReader(api.read_secret, interval_s=0.0).refresh(list_references(probes))
    windows = _run_probes(probes, settings.count, identity, secrets)
    found = {summary.series: summary for summary in windows}
    verdicts = expect.add_implied(
        verdict
        for series, expected in conditions.items()
        for verdict in expect.evaluate(found.get(series) or Summary(series, time(), 0.0), expected)
    )
    for verdict in verdicts:
        log_event(
            "verdict",
            series=str(verdict.summary.series),
            condition=verdict.condition,
            is_met=verdict.is_met,
            observed=verdict.observed,
        )
    _store(api, settings, f"{settings.kubernetes.results}-job-{name}", windows)
    return 0 if all(verdict.is_met for verdict in verdicts) else 1


def _follow_gateways(api: ConfigMapClient, probes: list[Probe]) -> list[Probe]:
    """Return the probes with the gateways' current addresses. Raise MeshkitError if the API server is unavailable."""
    if not any(map(gateway_targets.is_for_gateway, probes)):
        return probes
    try:
        addresses = keeper_addresses.get_addresses(api.get(keeper_addresses.CONFIG_MAP))
    except NotFoundError:
        return probes
    return [gateway_targets.update_address(probe, addresses) for probe in probes]


def _run_probes(probes: Sequence[Probe], count: int, identity: Path | None, secrets: Readings) -> list[Summary]:
    """Run each probe ``count`` times, and return one window per series. SIGTERM stops the run early.

    Each job starts without memory, so a server that counts connections gets only one probe.
    """
    stopped = threading.Event()
    collector = Collector()
    resources = ProbeResources(identity, may_repeat=False)
    resources.secrets.readings = secrets
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())
    try:
        Engine(resources, collector.add, collector.skip).run(probes, count=count, stop=stopped.is_set)
    finally:
        resources.close()
    return collector.close()


def _parse_probes(settings: agent_config.JobConfig) -> tuple[list[Probe], dict[Series, tuple[expect.Condition, ...]]]:
    """Return the probes, and the expectations of each series."""
    probes: list[Probe] = []
    conditions: dict[Series, tuple[expect.Condition, ...]] = {}
    try:
        for entry in settings.probes:
            probe = parse_probe(entry)
            probes.append(probe)
            for text in probe.expect or (expect.REACHABLE,):
                known = conditions.get(probe.series, ())
                new = [c for c in expect.parse(text) if c.text not in {k.text for k in known}]
                conditions[probe.series] = (*known, *new)
    except ValueError as error:
        raise UsageError(str(error)) from error
    if not probes:
        raise UsageError("can't run the job: no probes configured")
    return probes, conditions


def _store(api: ConfigMapClient, settings: agent_config.JobConfig, name: str, windows: Sequence[Summary]) -> None:
    """Add the results to the job's ConfigMap. If another job changes the ConfigMap at the same time, try again."""
    digest = result_store.calculate_job_digest(settings.probes)
    for attempt in range(TRIES):
        try:
            item = api.get(name)
        except NotFoundError:
            item = {}
        changed = append_results(item, name, settings.kubernetes, windows)
        if windows:
            changed["metadata"]["annotations"] |= result_store.create_job_annotation(item, digest, windows[0].begin)
        try:
            api.put(changed)
        except ConflictError:
            if attempt == TRIES - 1:
                raise
        else:
            return


def append_results(
    item: Object, name: str, settings: agent_config.ConfigMapSource, windows: Sequence[Summary]
) -> Object:
    """Return the ConfigMap with the results of these windows added.

    Keep the labels and annotations, because Helm identifies its resources by them. Raise MeshkitError if the
    ConfigMap contains data that can't be read.
    """
    stored = read_results(item)
    if stored.problem:
        raise MeshkitError(
            f"can't store the results: {stored.problem}", hint="to see how to continue, run: meshkit probe results"
        )
    summaries = [*stored.summaries, *(summary.as_json() for summary in windows)]
    while len((chunk := create_chunk(summaries)).data) > settings.segment_bytes:
        summaries = summaries[max(1, len(summaries) // 8) :]
    held = item.get("metadata", {})
    metadata = {"name": name, "namespace": settings.namespace, "labels": {**(held.get("labels") or {}), **LABELS}}
    metadata |= {key: held[key] for key in ("annotations", "resourceVersion") if held.get(key)}
    return create_config_map(metadata, chunk.data)
