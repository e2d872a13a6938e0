"""Find and undo changes by hand to the objects of a release. This needs neither the chart nor helm.

Each live object is compared with its manifest in Helm's current revision. The object's managedFields tell which fields
people have edited, and which fields controllers own. A dry run of the repair decides what counts, so that defaults,
units and the changes of webhooks are no drift. A repair keeps settings that protect data, and discards values in
Secrets only on request.

``inspect`` adds the drift to a release's status. ``heal`` repairs one cluster after the other, except where a rollout
is unfinished or another program has run Helm.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.events import Finished, Note
from meshkit.base.kubernetes import create_patch, get_value, merge_values
from meshkit.base.model.changes import Deletion
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.protected_objects import KEEP_ANNOTATION
from meshkit.clusters.session import Session
from meshkit.deploy import field_managers, readiness, release_losses, rendered_objects, routed_services
from meshkit.deploy.helm_revisions import Site
from meshkit.deploy.release_outcomes import DRIFTED, NOT_READY, RUNNING, SECRET_DRIFT, ReleaseStatus
from meshkit.deploy.release_records import Entry
from meshkit.deploy.release_run import Run
from meshkit.deploy.rollout import roll_out

KEPT = re.compile(r"kubectl\.kubernetes\.io/.*|kubernetes\.io/change-cause|status|finalizers")
TEMPORARY = ("Job", "Pod")
PROTECTIONS = (
    ("metadata", "annotations", KEEP_ANNOTATION, "keep"),
    ("spec", "persistentVolumeReclaimPolicy", "Retain"),
    ("spec", "persistentVolumeClaimRetentionPolicy", "whenDeleted", "Retain"),
    ("spec", "persistentVolumeClaimRetentionPolicy", "whenScaled", "Retain"),
)
"""Paths with the values that protect data. These values are never drift."""

UNSET_IF_ZERO = frozenset(
    {
        # The API server fills these in.
        *("nodePort", "healthCheckNodePort", "targetPort", "hostPort"),
        *("timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold"),
        # The API server omits these.
        *("initialDelaySeconds", "minReadySeconds", "paused", "publishNotReadyAddresses", "readOnly"),
        *("hostNetwork", "hostPID", "hostIPC", "stdin", "stdinOnce", "tty"),
    }
)
"""The fields of Services and workloads in which 0 or false means "not set", because their Go types are no pointers.

In other fields, such as ``replicas`` and ``allowPrivilegeEscalation``, these values are settings.
"""


@dataclass(frozen=True)
class Drift:
    """An object's changes. ``repair`` is a merge patch, or the whole object if that is missing.

    ``spared`` are the changes that the repair leaves alone, and ``deletions`` the data that it discards.
    """

    ref: Ref
    lines: Sequence[str]
    repair: Manifest = field(repr=False)
    is_missing: bool = False
    spared: Sequence[str] = ()
    deletions: Sequence[Deletion] = ()

    def heal(self, kube: Kube) -> None:
        """Undo the changes."""
        if self.is_missing:
            kube.create(self.repair)
        else:
            kube.patch(self.ref, self.repair)


def find_drift(kube: Kube, site: Site, *, secrets: bool = False) -> list[Drift]:
    """Return the drift of a release. Only with ``secrets``, the repairs discard values in Secrets."""
    objects = [each for each in site.current.objects if each["kind"] not in TEMPORARY]
    return list(filter(None, call_each(partial(_compare, kube, site, secrets=secrets), objects, limit=4)))


def _compare(kube: Kube, site: Site, manifest: Manifest, *, secrets: bool) -> Drift | None:
    wanted = merge_values(manifest, rendered_objects.get_ownership(site.record.name, site.cluster.namespace))
    wanted.pop("status", None)
    is_secret = (wanted["apiVersion"], wanted["kind"]) == ("v1", "Secret")
    if is_secret and wanted.pop("stringData", None):
        wanted["data"] = release_losses.read_data(manifest)
    ref = kube.locate(wanted, site.cluster.namespace)
    title = rendered_objects.get_title(wanted)
    wanted["metadata"]["namespace"] = ref.namespace if ref else ""
    if not ref or not (live := kube.get(ref)):
        return Drift(ref or Ref("", ""), [f"{title}: deleted"], wanted, is_missing=True)
    wanted = field_managers.accept_controllers(wanted, live)
    healed = restore(wanted, live, field_managers.get_edited(live))
    if get_value(wanted, "spec.replicas") is None and (replicas := get_value(live, "spec.replicas")) is not None:
        healed = merge_values(
            healed, {"spec": {"replicas": replicas}}
        )  # without the field, Kubernetes would scale to 1
    healed = _keep_protections(healed, live)
    keys = _find_discarded_keys(healed, live) if is_secret else []
    spared = []
    if keys and not secrets:
        spared = [
            f"{title}: data.{key} changed {SECRET_DRIFT}" for key in keys if release_losses.read_data(wanted).get(key)
        ]
        healed = merge_values(healed, {"data": {key: live["data"][key] for key in keys}})
        keys = []
    patch = create_patch(live, healed)
    lines = [f"{title}: {line}" for line in _describe_repair(kube, ref, live, healed)] if patch else []
    if is_secret:  # a key can be filled in at any time
        patch = patch | {
            "metadata": patch.get("metadata", {}) | {"resourceVersion": live["metadata"]["resourceVersion"]}
        }
    why = "its value is not from the chart"
    deletions = [
        Deletion(cluster=site.cluster.name, kind="Secret", name=ref.name, namespace=ref.namespace, key=key, why=why)
        for key in keys
    ]
    return Drift(ref, lines, patch, spared=spared, deletions=deletions) if lines or spared else None


def _describe_repair(kube: Kube, ref: Ref, live: Manifest, healed: Manifest) -> Iterator[str]:
    try:
        healed = kube.preview_patch(ref, create_patch(live, healed))
    except UnreachableError:
        raise
    except MeshkitError:
        pass  # the user may only read, or the field can't be changed back
    return rendered_objects.compare(_get_content(healed), _get_content(live))


def _keep_protections(healed: Manifest, live: Manifest) -> Manifest:
    """Return a repaired object that deletes no data which the live object keeps."""
    for *path, value in PROTECTIONS:
        if _get_nested(live, path) == value:
            healed = merge_values(healed, _nest(path, value))
    if release_losses.deletes_claims_when_scaled(healed):
        replicas = max(get_value(each, "spec.replicas") or 0 for each in (healed, live))
        healed = merge_values(healed, {"spec": {"replicas": replicas, "ordinals": get_value(live, "spec.ordinals")}})
    return healed


def _get_nested(value: Any, path: Sequence[str]) -> Any:
    """Return the value at a path, or None. Unlike in ``get_value``, keys can contain dots."""
    for key in path:
        value = value.get(key) if isinstance(value, dict) else None
    return value


def _nest(path: Sequence[str], value: Any) -> Any:
    """Return an object that has only this value at a path."""
    for key in reversed(path):
        value = {key: value}
    return value


def _find_discarded_keys(healed: Manifest, live: Manifest) -> list[str]:
    kept = release_losses.read_data(healed)
    return [key for key, value in release_losses.read_data(live).items() if value and kept.get(key) != value]


def restore(wanted: Any, live: Any, edited: Manifest | None) -> Any:
    """Return a live value with all wanted fields, and without the others among the ``edited`` managedFields."""
    if wanted in (None, "", [], {}):  # servers and controllers fill empty fields
        if edited is None:
            return live
        if not edited or not (isinstance(live, dict) or rendered_objects.find_key(live)):
            return wanted
    fields = edited or {}
    if isinstance(live, dict) and isinstance(wanted, dict | None) and edited != {}:
        given = {name: value for name, value in (wanted or {}).items() if value != 0 or name not in UNSET_IF_ZERO}
        found = {
            name: restore(given.get(name), live.get(name), None if KEPT.fullmatch(name) else fields.get(f"f:{name}"))
            for name in live | given
        }
        return {name: value for name, value in found.items() if value is not None} or (wanted and given)
    if live and edited != {} and (key := rendered_objects.find_key(wanted, live)):
        return _restore_items(wanted or [], live, fields, key)
    return wanted


def _restore_items(wanted: list[Any], live: list[Any], edited: Manifest, key: str) -> list[Any]:
    by_key = {each[key]: each for each in wanted}
    items = []
    for item in live:
        own = field_managers.find_item(edited, item)
        if item[key] in by_key:
            items.append(restore(by_key.pop(item[key]), item, own))
        elif own is None:
            items.append(item)
    for item in by_key.values():
        items.insert(wanted.index(item), item)
    return items


def _get_content(found: Manifest) -> Manifest:
    return found | {"status": None, "metadata": {key: found["metadata"].get(key) for key in ("labels", "annotations")}}


def inspect(kube: Kube, cluster: PlainCluster, status: ReleaseStatus) -> ReleaseStatus:
    """Add what Helm and the objects of a release report."""
    site = Site.read(kube, replace(cluster, namespace=status.namespace), status.name)
    found = replace(status, version=site.current.version, revision=site.current.number)
    if status.state == RUNNING or site.is_unverified or not site.record.last.installed:
        return found
    if foreign := _find_foreign_change(site):
        return replace(found, state=DRIFTED, detail=foreign)
    if drift := tuple(line for each in find_drift(kube, site) for line in (*each.lines, *each.spared)):
        return replace(found, drift=drift, state=DRIFTED if status.healthy else status.state)
    reason = status.healthy and readiness.find_unready(kube, status.namespace, site.current.objects)
    return replace(found, state=NOT_READY, detail=reason) if reason else found


def _find_foreign_change(site: Site) -> str:
    """Return what another program has done with Helm since the last rollout, or an empty string."""
    current = site.current
    if not current.chart:
        return "another program has uninstalled the release"
    if current.is_pending or (current.mark is None and current.number != site.record.last.before):
        return f"another program has created revision {current.number} (status {current.status})"
    return ""


def find_repairs(session: Session[PlainCluster], sites: Mapping[str, Site], *, secrets: bool) -> dict[str, list[Drift]]:
    """Return the drift by cluster. Leave out clusters in which a rollout or another program has the last word."""

    def find(cluster: PlainCluster) -> list[Drift]:
        site = sites[cluster.name]
        kube = session.kube[cluster.name]
        reason = (
            "its rollout is not finished"
            if site.is_unverified or not site.record.last.installed
            else _find_foreign_change(site)
        )
        if routed_services.find_routes(site.current.objects) and not routed_services.has_proxies(
            kube, cluster.namespace
        ):
            reason = "its Services would select proxies that don't exist"
        if reason:
            session.observe(
                Note(f"release {site.record.name} needs a rollout instead of a repair, because {reason}", cluster.name)
            )
            return []
        found = find_drift(kube, site, secrets=secrets)
        for line in (line for each in found for line in each.spared):
            session.observe(Note(f"release {site.record.name}: {line}", cluster.name))
        return [each for each in found if each.lines]

    return {name: found for name, found in session.each(find).items() if found}


def list_deletions(repairs: Mapping[str, list[Drift]]) -> tuple[Deletion, ...]:
    """Return the data that the repairs would delete in all clusters."""
    drifts = [drift for found in repairs.values() for drift in found]
    return tuple(deletion for drift in drifts for deletion in drift.deletions)


def heal(run: Run, *, secrets: bool) -> None:
    """Repair one cluster after the other, and wait for its pods. A failure doesn't stop the other clusters."""
    session = run.session
    sites = session.each(lambda each: run.read(each.name))
    repairs = find_repairs(session, sites, secrets=secrets)  # the confirmation may have taken long
    session.approvals.require(list_deletions(repairs))
    entries = {
        name: Entry("heal", sites[name].current.version, revision=sites[name].current.number, result="running")
        for name in repairs
    }
    session.raise_errors(run.start(entries), len(entries))

    def repair(cluster: PlainCluster) -> None:
        began = session.clock.monotonic()
        try:
            call_each(lambda each: each.heal(session.kube[cluster.name]), repairs[cluster.name], limit=1)
            current = sites[cluster.name].current
            if readiness.is_watched(current.mark):
                readiness.wait_until_ready(session, cluster, current.objects)
        except MeshkitError:
            run.record_failure(cluster.name)
            raise
        run.update(cluster.name, result="done")
        session.observe(Finished("heal", session.clock.monotonic() - began, cluster.name, text=f"repaired {run.name}"))

    roll_out(session, repair, map(session.get_cluster, repairs), keep_going=True)
