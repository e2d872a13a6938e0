"""Run one pass of the controller.

The first write stores all decisions. The others follow from it, so the next pass finishes an interrupted one.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import zip_longest
from typing import Any

from meshkit.base.kubernetes import Manifest
from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_kubernetes import ApiClient
from meshkit.base.redaction import shorten
from meshkit.services.exports.pod import conditions, documents, plans
from meshkit.services.exports.pod.documents import DAMAGE, IMPORT_FAILED, PEERS, Entries, Entry, Problem
from meshkit.services.exports.pod.importer import Attempt, Importer
from meshkit.services.exports.pod.inventory import Inventory, get_full_name
from meshkit.services.exports.pod.memo import Memo
from meshkit.services.exports.pod.writes import Writer
from meshkit.services.expose.planning import configs, objects
from meshkit.services.expose.planning.sites import CONTROLLER_SETTINGS, ControllerSettings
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
        self.has_deferred = False
        """Whether the last pass has left writes to the next one."""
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
        stored = plans.Stored(
            documents.parse_state(old_state), _parse(old_config).get("imports", ()), old_policy, self._memo
        )
        self._memo.start_pass()
        plan = plans.create_plan(settings, found, stored, answers, now)
        state = replace(plan.state, problems=self._list_problems([*others, *plan.state.problems]))
        writer.apply(documents.create_state_object(state), old_state)
        here = settings.site.datacenter
        self._publish(here, state.entries[here])
        if plan.is_held:
            return

        exposures = [each.exposure for each in plan.services.values()]
        writer.apply(objects.create_policy(settings.site, exposures, plan.reserved), old_policy)
        for_metrics = sorted({(each.export, each.reason) for each in state.problems})
        manual = [each.full_name for each in state.entries[here] if each.has_manual_endpoints]
        config = configs.create_config(
            settings.site, exposures, settings=settings.digest, problems=for_metrics, manual_services=manual
        )
        writer.apply(objects.create_document(PROXY, SHARED_NAMESPACE, config), old_config)

        importer = Importer(writer, found)
        self._attempts = importer.write_imports([plan.services[name] for name in state.imported], self._attempts)
        waiting = {each.export: each.text for each in plan.state.problems if each.reason == IMPORT_FAILED}
        importer.write_statuses(self._list_statuses(settings, found, plan, waiting | importer.failures, now))
        importer.delete_unused()
        self.failures = importer.failures
        self.has_deferred = bool(importer.deferred)

    def _list_statuses(
        self, settings: ControllerSettings, found: Inventory, plan: plans.Plan, failures: Mapping[str, str], now: float
    ) -> Iterator[tuple[Manifest, Manifest]]:
        for export in found["exports"]:
            name = get_full_name(export)
            facts = (settings, plan.services.get(name), plan.refusals.get(name), failures.get(name, ""))
            listed = self._memo.call(name, conditions.list_conditions, *facts)
            yield export, conditions.create_status(export, listed, now)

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
