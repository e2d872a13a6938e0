"""Find and repair the objects of a release that differ from its current revision.

A dry run of the repair decides what counts, so that defaults, units and the changes of webhooks are no drift.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.kubernetes import get_value, merge_values
from meshkit.base.model.changes import Deletion
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_each
from meshkit.deploy import differences, field_owners, losses, rendered_objects
from meshkit.deploy.outcomes import SECRET_DRIFT
from meshkit.deploy.site import Site

KEPT = re.compile(r"kubectl\.kubernetes\.io/.*|kubernetes\.io/change-cause|status|finalizers")
TEMPORARY = ("Job", "Pod")
PROTECTIONS = (
    ("metadata", "annotations", losses.POLICY, "keep"),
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


def find(kube: Kube, site: Site, *, secrets: bool = False) -> list[Drift]:
    """Return the drift of a release. Only with ``secrets``, the repairs discard values in Secrets."""
    objects = [each for each in site.current.objects if each["kind"] not in TEMPORARY]
    return list(filter(None, call_each(partial(_compare, kube, site, secrets=secrets), objects, limit=4)))


def _compare(kube: Kube, site: Site, manifest: Manifest, *, secrets: bool) -> Drift | None:
    wanted = merge_values(manifest, rendered_objects.get_ownership(site.record.name, site.cluster.namespace))
    wanted.pop("status", None)
    is_secret = (wanted["apiVersion"], wanted["kind"]) == ("v1", "Secret")
    if is_secret and wanted.pop("stringData", None):
        wanted["data"] = losses.read_data(manifest)
    ref = kube.locate(wanted, site.cluster.namespace)
    title = rendered_objects.get_title(wanted)
    wanted["metadata"]["namespace"] = ref.namespace if ref else ""
    if not ref or not (live := kube.get(ref)):
        return Drift(ref or Ref("", ""), [f"{title}: deleted"], wanted, is_missing=True)
    wanted = field_owners.accept_controllers(wanted, live)
    healed = restore(wanted, live, field_owners.get_edited(live))
    if get_value(wanted, "spec.replicas") is None and (replicas := get_value(live, "spec.replicas")) is not None:
        healed = merge_values(
            healed, {"spec": {"replicas": replicas}}
        )  # without the field, Kubernetes would scale to 1
    healed = _keep_protections(healed, live)
    keys = _find_discarded_keys(healed, live) if is_secret else []
    spared = []
    if keys and not secrets:
        spared = [f"{title}: data.{key} changed {SECRET_DRIFT}" for key in keys if losses.read_data(wanted).get(key)]
        healed = merge_values(healed, {"data": {key: live["data"][key] for key in keys}})
        keys = []
    patch = _create_patch(live, healed)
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
        healed = kube.preview_patch(ref, _create_patch(live, healed))
    except UnreachableError:
        raise
    except MeshkitError:
        pass  # the user may only read, or the field can't be changed back
    return differences.compare(_get_content(healed), _get_content(live))


def _keep_protections(healed: Manifest, live: Manifest) -> Manifest:
    """Return a repaired object that deletes no data which the live object keeps."""
    for *path, value in PROTECTIONS:
        if _get_nested(live, path) == value:
            healed = merge_values(healed, _nest(path, value))
    if losses.deletes_claims_when_scaled(healed):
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
    kept = losses.read_data(healed)
    return [key for key, value in losses.read_data(live).items() if value and kept.get(key) != value]


def restore(wanted: Any, live: Any, edited: Manifest | None) -> Any:
    """Return a live value with all wanted fields, and without the others among the ``edited`` managedFields."""
    if wanted in (None, "", [], {}):  # servers and controllers fill empty fields
        if edited is None:
            return live
        if not edited or not (isinstance(live, dict) or differences.find_key(live)):
            return wanted
    fields = edited or {}
    if isinstance(live, dict) and isinstance(wanted, dict | None) and edited != {}:
        given = {name: value for name, value in (wanted or {}).items() if value != 0 or name not in UNSET_IF_ZERO}
        found = {
            name: restore(given.get(name), live.get(name), None if KEPT.fullmatch(name) else fields.get(f"f:{name}"))
            for name in live | given
        }
        return {name: value for name, value in found.items() if value is not None} or (wanted and given)
    if live and edited != {} and (key := differences.find_key(wanted, live)):
        return _restore_items(wanted or [], live, fields, key)
    return wanted


def _restore_items(wanted: list[Any], live: list[Any], edited: Manifest, key: str) -> list[Any]:
    by_key = {each[key]: each for each in wanted}
    items = []
    for item in live:
        own = field_owners.find_item(edited, item)
        if item[key] in by_key:
            items.append(restore(by_key.pop(item[key]), item, own))
        elif own is None:
            items.append(item)
    for item in by_key.values():
        items.insert(wanted.index(item), item)
    return items


def _create_patch(old: Any, new: Any) -> Any:
    if not (isinstance(old, dict) and isinstance(new, dict)):
        return new
    return {key: _create_patch(old.get(key), new.get(key)) for key in old | new if old.get(key) != new.get(key)}


def _get_content(found: Manifest) -> Manifest:
    return found | {"status": None, "metadata": {key: found["metadata"].get(key) for key in ("labels", "annotations")}}
