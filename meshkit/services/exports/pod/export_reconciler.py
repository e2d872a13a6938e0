"""Run one pass of the controller, and explain the state of each ServiceExport in its conditions.

The first write stores all decisions. The others follow from it, so the next pass finishes an interrupted one. The
NetworkPolicy precedes the proxies' configuration, and that precedes the imports, so a name leads only to a port that is
already guarded.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from itertools import zip_longest
from typing import Any, NamedTuple

from meshkit.base.kubernetes import Manifest, get_condition
from meshkit.base.model.exposure import NONE, SHARED_NAMESPACE, SharedExposure
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_kubernetes import ApiClient
from meshkit.base.redaction import shorten
from meshkit.services.exports.pod import controller_plans, export_documents
from meshkit.services.exports.pod.export_documents import DAMAGE, IMPORT_FAILED, PEERS, Entries, Entry, Problem
from meshkit.services.exports.pod.export_entries import CLUSTERS_ANNOTATION, Memo, MergedService, RefusedError
from meshkit.services.exports.pod.import_writer import Attempt, Importer, Writer
from meshkit.services.exports.pod.watched_objects import Inventory, get_full_name
from meshkit.services.expose.planning import exposure_objects, probe_policy, site_configs
from meshkit.services.expose.planning.site_configs import CONTROLLER_SETTINGS, ControllerSettings
from meshkit.services.expose.pod.denials import Denial
from meshkit.services.expose.pod.proxy_names import CONFIG_KEY, PROXY

MAX_PROBLEMS = 50
MAX_TEXT = 400
"""Limits for the stored problems. Each export's conditions are complete."""


class Reconciler:
    """Writes a cluster's objects. ``publish`` gets the cluster's entries as soon as they are stored."""

    def __init__(self, api: ApiClient, publish: Callable[[str, Sequence[Entry]], None]) -> None:
        self._writer = Writer(api)
        self._publish = publish
        self._memo = Memo()
        self._attempts: Mapping[str, Attempt] = {}
        self.denials: Sequence[Denial] | None = None
        """The denials that the next pass applies. Until they are set, it keeps the stored ones."""
        self.has_deferred = False
        """Whether the last pass has left writes to the next one."""
        self.reloads = 0
        """The number of passes in a row that have changed the proxies' configuration."""
        self.failures: Mapping[str, str] = {}
        """The writes that the API server has refused in the last pass. The next pass stores them as problems."""

    def read_settings(self) -> ControllerSettings:
        """Return the operator's settings, or raise ProgramError."""
        try:
            return ControllerSettings.from_json(_parse(self._writer.read("ConfigMap", CONTROLLER_SETTINGS)))
        except DAMAGE as error:
            raise ProgramError(f"ConfigMap {CONTROLLER_SETTINGS} is missing or damaged") from error

    def run(
        self, settings: ControllerSettings, found: Inventory, answers: Entries, others: Sequence[Problem], now: float
    ) -> None:
        """Write everything that differs, and store ``others`` among the problems. Raise ProgramError."""
        writer = self._writer
        old_state = writer.read("ConfigMap", PEERS)
        old_config = writer.read("ConfigMap", PROXY)
        old_policy = writer.read("NetworkPolicy", PROXY)
        stored = controller_plans.Stored(
            state=export_documents.parse_state(old_state),
            imports=_parse(old_config).get("imports", ()),
            policy=old_policy,
            memo=self._memo,
            denials=self.denials,
        )
        self._memo.start_pass()
        plan = controller_plans.create_plan(settings, found, stored, answers, now)
        state = replace(plan.state, problems=self._list_problems([*others, *plan.state.problems]))
        writer.apply(export_documents.create_state_object(state), old_state)
        here = settings.site.datacenter
        self._publish(here, state.entries[here])
        if plan.is_held:
            return

        exposures = [each.exposure for each in plan.services.values()]
        writer.apply(exposure_objects.create_policy(settings.site, exposures, plan.reserved), old_policy)
        if for_probes := writer.read("NetworkPolicy", probe_policy.NAME):
            writer.apply(probe_policy.update_policy(settings.site, exposures, for_probes), for_probes)
        for_metrics = sorted({(each.export, each.reason) for each in state.problems})
        manual = [each.full_name for each in state.entries[here] if each.has_manual_endpoints]
        config = site_configs.create_config(
            settings.site,
            exposures,
            settings=settings.digest,
            problems=for_metrics,
            manual_services=manual,
            denials=state.denials,  # meshkit deny waits for these
        )
        new_config = writer.apply(exposure_objects.create_document(PROXY, SHARED_NAMESPACE, config), old_config)
        self.reloads = 0 if new_config is old_config else self.reloads + 1

        importer = Importer(writer, found)
        self._attempts = importer.write_imports([plan.services[name] for name in state.imported], self._attempts)
        waiting = {each.export: each.text for each in plan.state.problems if each.reason == IMPORT_FAILED}
        importer.write_statuses(self._list_statuses(settings, found, plan, waiting | importer.failures, now))
        importer.delete_unused()
        self.failures = importer.failures
        self.has_deferred = bool(importer.deferred)

    def _list_statuses(
        self,
        settings: ControllerSettings,
        found: Inventory,
        plan: controller_plans.Plan,
        failures: Mapping[str, str],
        now: float,
    ) -> Iterator[tuple[Manifest, Manifest]]:
        for export in found["exports"]:
            name = get_full_name(export)
            facts = (settings, plan.services.get(name), plan.refusals.get(name), failures.get(name, ""))
            listed = self._memo.call(name, _list_conditions, *facts)
            yield export, create_status(export, listed, now)

    def _list_problems(self, known: Sequence[Problem]) -> list[Problem]:
        """Return the first problems of each namespace, starting with the controllers', so that no team hides others."""
        failed = (Problem(name, IMPORT_FAILED, text, is_error=True) for name, text in self.failures.items())
        by_namespace: dict[str, list[Problem]] = {SHARED_NAMESPACE: []}
        for problem in sorted((*known, *failed), key=lambda each: (not each.is_error, each)):
            by_namespace.setdefault(problem.export.partition("/")[0], []).append(problem)
        in_turns = [each for turn in zip_longest(*by_namespace.values()) for each in turn if each]
        return [replace(each, text=shorten(each.text, MAX_TEXT)) for each in in_turns[:MAX_PROBLEMS]]


def _parse(config_map: Manifest | None) -> dict[str, Any]:
    """Return the document in a ConfigMap, or nothing if it is missing or damaged."""
    try:
        return dict(json.loads((config_map or {})["data"][CONFIG_KEY]))
    except DAMAGE:
        return {}


MAX_LISTED = 5


class Condition(NamedTuple):
    """A condition without its time."""

    type: str
    is_true: bool
    reason: str
    message: str


def _list_conditions(
    settings: ControllerSettings, merged: MergedService | None, refusal: RefusedError | None, failure: str
) -> list[Condition]:
    """Return the conditions of this cluster's export. ``failure`` is why this cluster can't import the Service."""
    here = settings.site.datacenter
    own = next((each for each in merged.entries if each.cluster == here), None) if merged else None
    if refusal:
        rest = ". The last valid version stays in effect" if own else ""
        valid = Condition("Valid", is_true=False, reason=refusal.reason, message=refusal.text + rest)
    else:
        valid = Condition("Valid", is_true=True, reason="Valid", message="")
    if not merged or not own:
        return [valid, Condition("Ready", is_true=False, reason="Failed", message="the export is not valid")]
    if here not in merged.exposure.datacenters:
        failure = "this cluster gets no calls, because of a conflict"
    elif not merged.exposure.callers:
        failure = f"{CLUSTERS_ANNOTATION} admits none of these clusters: {', '.join(settings.clusters)}"
    failure = failure or own.describe_gap()
    text = failure or _describe_names(merged.exposure, here)
    return [
        valid,
        Condition("Ready", is_true=not failure, reason="Failed" if failure else "Exported", message=text),
        _join("Conflict", list(merged.conflicts.items()), otherwise="NoConflicts"),
        _join("Limited", list(_find_limits(settings, own)), otherwise="NoLimits"),
    ]


def create_status(export: Manifest, conditions: Sequence[Condition], now: float) -> Manifest:
    """Return an export's status. A condition keeps its time while it stays true or false."""

    def describe(condition: Condition) -> Manifest:
        before = get_condition(export, condition.type)
        status = str(condition.is_true)
        since = before.get("lastTransitionTime") if before.get("status") == status else None
        return {
            "type": condition.type,
            "status": status,
            "reason": condition.reason,
            "message": condition.message,
            "observedGeneration": export["metadata"]["generation"],
            "lastTransitionTime": since or f"{datetime.fromtimestamp(now, UTC):%Y-%m-%dT%H:%M:%SZ}",
        }

    return {"conditions": list(map(describe, conditions))}


def _describe_names(exposure: SharedExposure, here: str) -> str:
    members = [each for each in exposure.split() if each.member and here in each.datacenters]
    shown = members[0] if members else exposure
    names = f"{shown.import_name}.{SHARED_NAMESPACE}.svc"
    if exposure.zone != NONE:
        names = f"{shown.dns_name} or {names}"
    if not exposure.allowed:
        return "an operator has denied all calling namespaces in this cluster"
    return f"pods in namespace {' and '.join(exposure.allowed)} call {'members such as ' if members else ''}{names}"


def _find_limits(settings: ControllerSettings, entry: Entry) -> Iterator[tuple[str, str]]:
    """Yield what the export or its ServiceImport lists, but the mesh doesn't provide."""
    if others := [str(port) for port in entry.ports if port.protocol != "TCP"]:
        yield "OnlyTCP", f"the mesh carries only TCP, so calls to {', '.join(others[:MAX_LISTED])} fail"
    if entry.properties.get("internalTrafficPolicy") == "Local" or entry.properties.get("trafficDistribution"):
        yield "NoTopology", "calls reach all nodes and zones despite internalTrafficPolicy and trafficDistribution"
    if unknown := [name for name in entry.clusters if name not in settings.clusters]:
        yield "UnknownCluster", f"the federation has no cluster {', '.join(unknown)}"


def _join(kind: str, findings: Sequence[tuple[str, str]], *, otherwise: str) -> Condition:
    reason = ",".join(reason for reason, _ in findings) or otherwise
    return Condition(kind, is_true=bool(findings), reason=reason, message="; ".join(text for _, text in findings))
