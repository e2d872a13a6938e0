"""Store the history of a release in a ConfigMap next to it. The history contains no values, and no digest of them."""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime
from typing import Literal

from pydantic import TypeAdapter

from meshkit.base.errors import MeshkitError
from meshkit.base.files import formats
from meshkit.base.kubernetes import MANAGED, kubectl
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref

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
