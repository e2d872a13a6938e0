"""Decide whether a cluster needs a new revision, and preview that revision. Change nothing."""

from __future__ import annotations

import hashlib
import json
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

from meshkit.base import kubernetes
from meshkit.base.errors import UsageError
from meshkit.clusters.backends.client_protocols import Deployer, Installation, Integer
from meshkit.deploy import object_validation, preview, release_checks, release_values, value_settings
from meshkit.deploy.candidates import Candidates
from meshkit.deploy.chart_contents import APIS
from meshkit.deploy.chart_preview import ChartPreview, Needs
from meshkit.deploy.helm_releases import MARK
from meshkit.deploy.readiness import UNWATCHED
from meshkit.deploy.release import Release
from meshkit.deploy.release_charts import ChartArchive
from meshkit.deploy.rendered_objects import get_title
from meshkit.deploy.site import Site
from meshkit.deploy.target import Plan, Target
from meshkit.deploy.value_settings import Setting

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
            preview.check_owner(site, chart.name)
        site.require_idle()
        merged = kubernetes.merge_values(self.found.get_values(release, site.cluster), self.overrides)
        written = value_settings.apply(merged, self.settings)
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
                release_checks.find_port(check, target.objects, site.cluster.name)
        return target

    def _try_without_integers(
        self, release: Release, chart: ChartArchive, site: Site, values: release_values.Values, needs: Needs
    ) -> Target | None:
        if any(isinstance(each.value, Integer) for each in self.settings):
            target = self._describe(release, chart, site, value_settings.remove_integers(values))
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
        preview.check_objects(kube, target, release, chart.contents, needs.leaving)
        return object_validation.validate(kube, target, has_needs=bool(needs.names))


def _find_needs(cluster: str, needed: Sequence[Plan]) -> Needs:
    targets = {each.release.name: each.targets[cluster] for each in needed if cluster in each.targets}
    changed = {name: each for name, each in targets.items() if each.needs_work or each.is_provisional}
    objects = [each for target in changed.values() for each in (*target.objects, *target.hooks)]
    installed = {get_title(each) for target in changed.values() for each in target.site.current.objects}
    return Needs(tuple(changed), objects, frozenset(installed - {*map(get_title, objects)}))
