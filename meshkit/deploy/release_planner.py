"""Decide where a release goes, in which order, and which clusters need a new revision. Change nothing.

The ``Planner`` reads what each cluster stores about the release, places the release, and groups the clusters into
waves. An unfinished rollout continues where it stopped. For each cluster, the ``TargetFactory`` combines the values,
and compares their digest with the mark of the current revision. Only an outdated cluster gets a preview. Bad input is
refused here, before any cluster changes.
"""

from __future__ import annotations

import hashlib
import json
import shlex
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

from meshkit.base import kubernetes
from meshkit.base.errors import UsageError
from meshkit.base.events import Note
from meshkit.clusters.backends.client_protocols import Deployer, Installation, Integer
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.session import Session
from meshkit.deploy import (
    readiness,
    release_placement,
    release_preview,
    release_records,
    release_values,
)
from meshkit.deploy.app_yaml import Release
from meshkit.deploy.helm_releases import MARK
from meshkit.deploy.helm_revisions import Site, format_version
from meshkit.deploy.readiness import UNWATCHED
from meshkit.deploy.release_charts import APIS, ChartArchive
from meshkit.deploy.release_placement import Candidates, MeasureLatency
from meshkit.deploy.release_plans import Plan, Target
from meshkit.deploy.release_preview import ChartPreview, Needs
from meshkit.deploy.release_records import Extent, Record
from meshkit.deploy.release_values import Setting
from meshkit.deploy.rendered_objects import get_title
from meshkit.deploy.rollout import get_groups


@dataclass(frozen=True)
class Planner:
    """Plans the releases of one command."""

    found: Candidates
    targets: TargetFactory
    measure: MeasureLatency
    skip_unreachable: bool = False
    is_narrowed: bool = False
    """Whether options select clusters, so that the file may also be about others."""

    def plan(self, release: Release, chart: ChartArchive, needed: Sequence[Plan] = ()) -> Plan:
        """Return the plan for a release, or raise MeshkitError. The run carries out the ``needed`` plans first."""
        session = self.found.open(release.namespace)
        sites, errors = session.try_each(lambda each: Site.read(session.kube[each.name], each, release.name))
        newest = release_records.find_newest(each.record for each in sites.values())
        members = {name for name, each in sites.items() if each.record.is_member}
        members |= {*newest.extent.skipped, *(name for name in newest.extent.clusters if name not in sites)}
        chosen, reasons = release_placement.place(release, self.found, members, self.measure)
        session.raise_errors({name: error for name, error in errors.items() if name in chosen}, len(chosen))
        skipped = tuple(name for name in chosen if name not in sites)
        if not self.skip_unreachable or len(skipped) == len(chosen):
            self.found.require_reachable(skipped)
        for name in sorted(name for name in sites.keys() - chosen if sites[name].record.is_member):
            command = (
                f"meshkit deploy delete {release.name} -n {release.namespace} --context "
                f"{shlex.quote(sites[name].cluster.context)}"
            )
            session.observe(Note(f"no longer chosen, but keeps its release until you run: {command}", name))
        session = self.found.open(release.namespace, chosen)
        self._check_selectors(release, session.clusters)
        version = format_version(chart.name, chart.version, chart.app_version)
        extent = Extent(tuple(chosen), skipped, federation=newest.extent.federation)
        return self._complete(
            Plan(release=release, version=version, session=session, targets={}, reasons=reasons, extent=extent),
            chart,
            sites,
            needed,
        )

    def plan_again(self, plan: Plan, chart: ChartArchive) -> Plan:
        """Return a new plan for the same clusters, after the rollout of the needed releases."""
        session = plan.session
        sites, errors = session.try_each(lambda each: Site.read(session.kube[each.name], each, plan.release.name))
        session.raise_errors(errors, len(session.clusters))
        return self._complete(plan, chart, sites, ())

    def _complete(self, plan: Plan, chart: ChartArchive, sites: Mapping[str, Site], needed: Sequence[Plan]) -> Plan:
        """Add the targets and their waves to a plan that has its clusters."""
        session = plan.session
        order = self._get_order(plan.release, session, sites)
        targets, errors = session.try_each(lambda c: self.targets.create(plan.release, chart, sites[c.name], needed))
        for error in errors.values():
            if isinstance(error, UsageError):  # bad input is usually the same for all clusters
                raise error
        session.raise_errors(errors, len(plan.extent.clusters))
        newest = release_records.find_newest(each.record for each in sites.values())
        needing_work = ([name for name in wave if targets[name].needs_work] for wave in order)
        waves = [wave for wave in needing_work if wave]
        return replace(plan, targets=targets, continued=newest if _continues(newest, targets) else None, waves=waves)

    def _check_selectors(self, release: Release, chosen: Sequence[PlainCluster]) -> None:
        """Refuse a tag or name that matches none of the file's clusters. A misspelled wave would lose its canary."""
        words = [("valuesByTag", each) for each in release.values_by_tag]
        words += [("rollout.waves", each) for wave in release.rollout.waves for each in wave]
        knows_all = not (self.is_narrowed or self.found.selection.unreachable)
        for key, word in words:
            if knows_all:
                self.found.require_match(word, key, release)
            if not any(self.found.matches(word, each, key) for each in chosen):
                self.found.session.observe(Note(f"{key}: {word} matches no chosen cluster of release {release.name}"))

    def _get_order(
        self, release: Release, session: Session[PlainCluster], sites: Mapping[str, Site]
    ) -> list[list[str]]:
        """Return the waves of all chosen clusters. Without waves in the file, begin where the last run stopped."""
        strategy = release.rollout
        left = sorted(session.clusters, key=lambda each: not sites[each.name].is_unverified)
        if not strategy.waves:
            canary = next(
                (c.name for c in left if strategy.canary and self.found.matches(strategy.canary, c, "canary")), ""
            )
            if strategy.canary and not canary:
                hint = f"use one of: {', '.join(each.name for each in left)}"
                raise UsageError(
                    f"the canary {strategy.canary} is not a reachable cluster of release {release.name}", hint
                )
            return [
                [each.name for each in group]
                for group in get_groups(replace(session, canary=canary, parallel=strategy.parallel), left)
            ]
        waves = []
        for words in strategy.waves:
            waves.append([c.name for c in left if any(self.found.matches(word, c, "rollout.waves") for word in words)])
            left = [each for each in left if each.name not in waves[-1]]
        if left:
            hint = "add these clusters to a wave, or end with a wave for all others: ['*']"
            raise UsageError(f"the waves of release {release.name} omit {', '.join(each.name for each in left)}", hint)
        return waves


def _continues(newest: Record, targets: Mapping[str, Target]) -> bool:
    """Return whether the last rollout is unfinished, or only the clusters that it skipped need work."""
    lasts = [each.site.record.last for each in targets.values()]
    if any(not each.is_finished for each in lasts if each.started == newest.last.started):
        return True
    work = {name for name, each in targets.items() if each.needs_work}
    return bool(work) and work <= {*newest.extent.skipped}


MAX_RENDERINGS = 8
"""The number of helm processes for rendering. Each needs about 50 MB."""

NO_INTEGERS = "the chart fails with the integers of --set, so meshkit passes them as floats, and long ones as texts"


@dataclass(frozen=True)
class TargetFactory:
    """Creates the targets of one command. ``overrides`` and ``settings`` are the values from its options."""

    found: Candidates
    deployer: Deployer
    overrides: Mapping[str, Any] = field(default_factory=dict, repr=False)
    settings: Sequence[Setting] = field(default=(), repr=False)
    adopt: bool = False
    new_revision: bool = False
    federation_id: str = ""
    renderings: threading.Semaphore = field(default_factory=lambda: threading.Semaphore(MAX_RENDERINGS))

    def create(self, release: Release, chart: ChartArchive, site: Site, needed: Sequence[Plan]) -> Target:
        """Return the target for a cluster, or raise MeshkitError."""
        if not self.adopt:
            release_preview.check_owner(site, chart.name)
        site.require_idle()
        merged = kubernetes.merge_values(self.found.get_values(release, site.cluster), self.overrides)
        written = release_values.apply_settings(merged, self.settings)
        values = release_values.resolve(written, site.cluster, placeholders=release.placeholders)
        needs = _find_needs(site.cluster.name, needed)
        try:
            target = self._preview(release, chart, self._describe(release, chart, site, values), needs)
        except UsageError:
            # Some charts need a text, as for an image's tag of only digits.
            if not (plain := self._try_without_integers(release, chart, site, values, needs)):
                raise
            target = plain
        if release.placeholders and target.is_outdated:
            target = target.warn(*release_values.describe_placeholders(written))
        if target.is_previewed:
            for check in release.checks:
                readiness.find_checked_port(check, target.objects, site.cluster.name)
        return target

    def _try_without_integers(
        self, release: Release, chart: ChartArchive, site: Site, values: release_values.Values, needs: Needs
    ) -> Target | None:
        if any(isinstance(each.value, Integer) for each in self.settings):
            target = self._describe(release, chart, site, release_values.remove_integers(values))
            with suppress(UsageError):
                return self._preview(release, chart, target, needs).warn(NO_INTEGERS)
        return None

    def _describe(self, release: Release, chart: ChartArchive, site: Site, values: release_values.Values) -> Target:
        """Return a target without objects."""
        exposed = {each.service: self.federation_id for each in release.expose}
        digest = hashlib.sha256(json.dumps([chart.digest, values, exposed], sort_keys=True).encode()).hexdigest()[:16]
        is_watched = release.wait == "pods"
        wanted = Installation(
            chart.path,
            values,
            site.current.number + 1,
            MARK + digest + ("" if is_watched else UNWATCHED),
            waits=release.wait == "helm",
            is_upgrade=bool(site.current.chart),
        )
        # Helm waits only during an upgrade, and only a new mark tells a rollback not to wait.
        return Target(site, wanted, is_forced=self.new_revision or (site.is_unverified and not is_watched))

    def _preview(self, release: Release, chart: ChartArchive, target: Target, needs: Needs) -> Target:
        kube = self.found.session.kube[target.site.cluster.name]
        with self.renderings:
            self.found.session.clock.sleep(0)  # ends the queue after Ctrl-C
            rendering = ChartPreview(self.deployer, kube, chart.contents, target, needs)
            if not target.is_outdated and not rendering.has_new_apis():
                is_provisional = bool(needs.names) and chart.contents.can_read(target.wanted.values, APIS)
                unchanged = replace(target, objects=target.site.current.objects, is_provisional=is_provisional)
                text = f"the chart may need an upgrade when the rollout has deployed {', '.join(needs.names)}"
                return unchanged.warn(text) if is_provisional else unchanged
            target = replace(rendering.render(), is_forced=True)
        release_preview.check_objects(kube, target, release, chart.contents, needs.leaving)
        return release_preview.validate_objects(kube, target, has_needs=bool(needs.names))


def _find_needs(cluster: str, needed: Sequence[Plan]) -> Needs:
    targets = {each.release.name: each.targets[cluster] for each in needed if cluster in each.targets}
    changed = {name: each for name, each in targets.items() if each.needs_work or each.is_provisional}
    objects = [each for target in changed.values() for each in (*target.objects, *target.hooks)]
    installed = {get_title(each) for target in changed.values() for each in target.site.current.objects}
    return Needs(tuple(changed), objects, frozenset(installed - {*map(get_title, objects)}))
