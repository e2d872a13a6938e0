"""Decide where a release goes and in which order, and refuse bad input. Change nothing."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from meshkit.base.errors import UsageError
from meshkit.base.events import Note
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.session import Session
from meshkit.deploy import placement, records, release_charts
from meshkit.deploy.candidates import Candidates
from meshkit.deploy.placement import MeasureLatency
from meshkit.deploy.records import Extent, Record
from meshkit.deploy.release import Release
from meshkit.deploy.release_charts import ChartArchive
from meshkit.deploy.rollout import get_groups
from meshkit.deploy.site import Site
from meshkit.deploy.target import Plan, Target
from meshkit.deploy.target_factory import TargetFactory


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
        newest = records.find_newest(each.record for each in sites.values())
        members = {name for name, each in sites.items() if each.record.is_member}
        members |= {*newest.extent.skipped, *(name for name in newest.extent.clusters if name not in sites)}
        chosen, reasons = placement.place(release, self.found, members, self.measure)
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
        version = release_charts.format_version(chart.name, chart.version, chart.app_version)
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
        newest = records.find_newest(each.record for each in sites.values())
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
