"""Derive the state and the history of releases from their records."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from meshkit.clusters.backends.client_protocols import Kube
from meshkit.deploy import records
from meshkit.deploy.outcomes import CURRENT, RUNNING, STANDBY, HistoryEntry, ReleaseStatus
from meshkit.deploy.records import Record, get_last_deploy
from meshkit.deploy.release_lease import ReleaseLease


class Sighting(NamedTuple):
    """A record, and whether a run is working on it."""

    record: Record
    is_active: bool = False


def read_sightings(kube: Kube, namespace: str = "", name: str = "") -> list[Sighting]:
    """Return the releases of a cluster. This needs one request while no rollout runs, and reads no Secret."""
    return [
        Sighting(each, not each.last.is_finished and ReleaseLease.is_active(kube, each))
        for each in records.search(kube, namespace, name)
    ]


def group(seen: Mapping[str, Iterable[Sighting]]) -> dict[tuple[str, str], dict[str, Sighting]]:
    """Return the sightings of clusters by namespace and release, and then by cluster."""
    found = defaultdict[tuple[str, str], dict[str, Sighting]](dict)
    for cluster, sightings in seen.items():
        for each in sightings:
            found[each.record.namespace, each.record.name][cluster] = each
    return dict(sorted(found.items()))


def summarize(seen: Mapping[str, Iterable[Sighting]]) -> list[ReleaseStatus]:
    """Return the state of each release in each cluster, from the sightings by cluster."""
    found = []
    for (namespace, name), sightings in group(seen).items():
        newest = records.find_newest(each.record for each in sightings.values())
        for cluster in seen:
            sighting = sightings.get(cluster) or Sighting(Record(name, namespace))
            last = sighting.record.last
            if sighting.record.is_member or (cluster in newest.extent.skipped and newest.last.action == "deploy"):
                state, detail = _get_state(cluster, sighting, newest)
                found.append(
                    ReleaseStatus(
                        name=name,
                        namespace=namespace,
                        cluster=cluster,
                        version=last.installed,
                        revision=last.revision or last.before,
                        state=state,
                        detail=detail,
                    )
                )
    return found


def list_history(cluster: str, sighting: Sighting) -> Iterator[HistoryEntry]:
    """Yield the entries of a record."""
    record = sighting.record
    for each in record.entries:
        ended = (
            {} if sighting.is_active and each is record.last else {"running": "interrupted", "waiting": "not started"}
        )
        result = ended.get(each.result, each.result) + (f" ({each.stage})" if each.stage else "")
        yield HistoryEntry(
            name=record.name,
            namespace=record.namespace,
            cluster=cluster,
            started=each.started,
            operator=each.operator,
            action=each.action,
            version=each.version,
            revision=each.revision,
            result=result,
        )


def _get_state(cluster: str, sighting: Sighting, newest: Record) -> tuple[str, str]:
    last = sighting.record.last
    run = (
        f"{last.action} {'to ' if last.action == 'rollback' and last.version else ''}{last.version}".strip()
        + f" by {last.operator}"
    )
    if sighting.is_active and last.result != "failed":
        return RUNNING, f"{run}: {last.stage or 'waiting'}"
    if not last.is_finished:
        return {"failed": "failed", "running": "interrupted"}.get(
            last.result, "behind"
        ), f"{run}: {last.stage or 'not started'}"
    if newest.last.action == "deploy" and cluster in newest.extent.skipped:
        return "behind", f"was unreachable during the rollout of {newest.last.version}"
    if newest.last.action == "rollback" and last.revision and last.started == get_last_deploy(newest):
        return "behind", "not rolled back yet"
    return (
        STANDBY if last.action == newest.last.action == "deploy" and cluster in newest.extent.standby else CURRENT,
        "",
    )
