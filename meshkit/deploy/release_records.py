"""Store the history of a release in a ConfigMap next to it, and derive the release's state from these records.

Each run adds an ``Entry`` to the ``Record`` in each of its clusters, and updates it as it goes. The history contains no
values, and no digest of them. A ``ReleaseLease`` next to the record keeps two runs from changing a release at the same
time.

``summarize`` compares the records of all clusters with the newest one. An unfinished entry is in progress while its
lease is held, and interrupted afterwards. This reads no Secret, so any user can see the state.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime, timedelta
from typing import Literal, NamedTuple

from pydantic import TypeAdapter

from meshkit.base.errors import MeshkitError
from meshkit.base.files import formats
from meshkit.base.kubernetes import MANAGED, kubectl
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.lease import Lease
from meshkit.deploy import release_outcomes
from meshkit.deploy.release_outcomes import CURRENT, RUNNING, STANDBY, HistoryEntry, ReleaseStatus

LABEL = "meshkit.dev/release"
PREFIX = "meshkit-deploy-"
KEY = "history.json"
MAX_ENTRIES = 50

Action = Literal["deploy", "rollback", "heal", "delete"]
Outcome = Literal["waiting", "running", "failed", "done", "unchanged"]


@dataclass(frozen=True)
class Entry:
    """One cluster's part in a run. ``started`` is the same in all clusters, and orders the runs.

    ``before`` is the revision to which a rollback returns, and ``revision`` the one that meshkit has begun to install.
    ``installed`` is the version in the cluster, and ``version`` the one of the run.
    """

    action: Action
    version: str = ""
    installed: str = ""
    before: int = 0
    revision: int = 0
    result: Outcome = "waiting"
    stage: str = ""
    started: str = ""
    operator: str = ""

    @property
    def is_finished(self) -> bool:
        """Return whether the cluster needs no more work."""
        return self.result in ("done", "unchanged")


@dataclass(frozen=True)
class Extent:
    """The clusters of the last rollout. ``gated`` are exposures, and ``standby`` the old clusters of blue/green."""

    clusters: tuple[str, ...] = ()
    skipped: tuple[str, ...] = ()
    standby: tuple[str, ...] = ()
    federation: str = ""
    gated: tuple[str, ...] = ()


@dataclass(frozen=True)
class Record:
    """The history of a release in one cluster, oldest first."""

    name: str
    namespace: str
    entries: tuple[Entry, ...] = ()
    extent: Extent = field(default_factory=Extent)

    @property
    def ref(self) -> Ref:
        """Return the ConfigMap."""
        return Ref("ConfigMap", PREFIX + self.name, self.namespace)

    @property
    def last(self) -> Entry:
        """Return the last entry that is not a repair. Without one, return a finished deletion."""
        return next((each for each in reversed(self.entries) if each.action != "heal"), Entry("delete", result="done"))

    @property
    def is_member(self) -> bool:
        """Return whether the cluster has the release, or is about to get it."""
        return bool(self.last.installed) or not self.last.is_finished

    @property
    def has_failed_install(self) -> bool:
        """Return whether the last rollout has upgraded what an unfinished installation or deletion had left."""
        for each in reversed([each for each in self.entries if each.action != "heal"]):
            if each.before or (each.action != "deploy" and each.is_finished):
                return False
            if 0 < each.revision < self.last.revision:
                return not each.is_finished
        return False

    def add(self, entry: Entry) -> Record:
        """Return the record with a new entry. Old repairs go first, so that they never displace the rollouts."""
        entries = list(self.entries)
        if len(entries) >= MAX_ENTRIES:
            entries.remove(next((each for each in entries if each.action == "heal"), entries[0]))
        return replace(self, entries=(*entries, entry))


_JSON = TypeAdapter(Record)


def read(kube: Kube, namespace: str, name: str) -> Record:
    """Return a release's record, which is empty if meshkit has not deployed the release here."""
    found = kube.get(Record(name, namespace).ref)
    return _parse(kube, found) if found else Record(name, namespace)


def search(kube: Kube, namespace: str = "", name: str = "") -> list[Record]:
    """Return the records in a namespace (default: all) with a name (default: any)."""
    return [
        _parse(kube, each) for each in kube.list("ConfigMap", namespace, selector=f"{LABEL}={name}" if name else LABEL)
    ]


def write(kube: Kube, record: Record) -> None:
    """Store a record. The caller holds the release's lease."""
    metadata = {
        "name": record.ref.name,
        "namespace": record.namespace,
        "labels": MANAGED | {LABEL: record.name},
        "annotations": formats.DEPLOYMENTS.annotations,
    }
    kube.apply(
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {KEY: json.dumps(asdict(record))}}
    )


def find_newest(found: Iterable[Record]) -> Record:
    """Return a record of the newest rollout."""
    return max(found, key=lambda each: (each.last.started, len(each.extent.skipped)), default=Record("", ""))


def get_last_deploy(record: Record) -> str:
    """Return when the last rollout of a record started."""
    return max((each.started for each in record.entries if each.action == "deploy"), default="")


def _parse(kube: Kube, found: Manifest) -> Record:
    formats.DEPLOYMENTS.check_object(found, "ConfigMap", kube.context)
    name = found["metadata"]["name"]
    namespace = found["metadata"]["namespace"]
    try:
        record = _JSON.validate_json(found["data"][KEY])
        for each in record.entries:
            datetime.fromisoformat(each.started)
    except (KeyError, ValueError):
        hint = f"delete it, then deploy with --adopt: {kubectl(kube.context, namespace)} delete configmap {name}"
        raise MeshkitError(f"ConfigMap {name} is damaged", hint, scope=kube.context) from None
    # A team that can write this ConfigMap must not direct an administrator's command to another namespace.
    return replace(record, name=name.removeprefix(PREFIX), namespace=namespace)


class ReleaseLease(Lease):
    """The Lease of a release in one cluster. Each cluster has one, because operators can select different clusters."""

    duration = timedelta(seconds=30)

    @classmethod
    def is_active(cls, kube: Kube, record: Record) -> bool:
        """Return whether a run is changing a release."""
        found = kube.get(replace(record.ref, kind="Lease"))
        return found is not None and cls.is_held(found["spec"], kube.clock())

    def acquire(self) -> None:
        """Acquire the lease.

        Wait for a killed run's lease to expire, but raise MeshkitError when its holder renews it.
        """
        renewals = set()

        def pending() -> str:
            spec = (self._kube.get(self._ref) or {}).get("spec", {})
            renewals.add(spec.get("renewTime"))
            if len(renewals) > 1 or not spec.get("holderIdentity") or not self.is_held(spec, self._kube.clock()):
                return ""
            return f"lease of {spec['holderIdentity'].partition('/')[0]} not expired yet"

        self._session.wait(
            release_outcomes.TASK, self._cluster.name, pending, timeout_s=2 * self.duration.total_seconds()
        )
        self.require()


class Sighting(NamedTuple):
    """A record, and whether a run is working on it."""

    record: Record
    is_active: bool = False


def read_sightings(kube: Kube, namespace: str = "", name: str = "") -> list[Sighting]:
    """Return the releases of a cluster. This needs one request while no rollout runs, and reads no Secret."""
    return [
        Sighting(each, not each.last.is_finished and ReleaseLease.is_active(kube, each))
        for each in search(kube, namespace, name)
    ]


def group_sightings(seen: Mapping[str, Iterable[Sighting]]) -> dict[tuple[str, str], dict[str, Sighting]]:
    """Return the sightings of clusters by namespace and release, and then by cluster."""
    found = defaultdict[tuple[str, str], dict[str, Sighting]](dict)
    for cluster, sightings in seen.items():
        for each in sightings:
            found[each.record.namespace, each.record.name][cluster] = each
    return dict(sorted(found.items()))


def summarize(seen: Mapping[str, Iterable[Sighting]]) -> list[ReleaseStatus]:
    """Return the state of each release in each cluster, from the sightings by cluster."""
    found = []
    for (namespace, name), sightings in group_sightings(seen).items():
        newest = find_newest(each.record for each in sightings.values())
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
