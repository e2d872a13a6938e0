"""Render a chart as Helm will render it during the rollout, and say what can't be known before. Change nothing."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError, UsageError
from meshkit.clusters.backends.client_protocols import Deployer, Kube, Manifest
from meshkit.deploy import preview, rendered_objects
from meshkit.deploy.chart_contents import APIS, LOOKUP, REVISION, ChartContents, list_kinds
from meshkit.deploy.rendered_objects import get_title, is_hook
from meshkit.deploy.target import Target

NO_KIND = re.compile(r'no matches for kind "([^"]*)" in version "([^"]*)"')
OWNER_ANSWERS = ("cannot be imported", "could not get information about")
"""Errors of Helm about existing objects. ``preview.check_objects`` decides about them."""

FINAL_ANSWERS = ("parse error at", "don't meet the specifications", "requires kubeVersion", "are not installable")
"""Errors of Helm that no object in a cluster can prevent."""

OLD_MANIFEST = "current release manifest"


@dataclass(frozen=True)
class Needs:
    """The needed releases that this run changes in a cluster before a release, and their objects.

    ``leaving`` has the titles of the objects that they remove.
    """

    names: Sequence[str] = ()
    objects: Sequence[Manifest] = field(default=(), repr=False)
    leaving: frozenset[str] = frozenset()


@dataclass(frozen=True)
class ChartPreview:
    """The preview of a target."""

    deployer: Deployer
    kube: Kube
    chart: ChartContents
    target: Target
    needs: Needs

    def render(self) -> Target:
        """Return the target with its objects, hooks and warnings. Raise UsageError if Helm is certain to fail."""
        site = self.target.site
        crds = self._find_new_crds()
        expected = self._list_missing([*crds, *self.needs.objects])
        target = replace(self.target, wanted=replace(self.target.wanted, adds_crds=bool(crds)))
        try:
            with preview.explain_failure(site.record.name, site.cluster, dict(self.target.wanted.values)):
                objects, is_simulated = self._render(expected)
        except UsageError as error:
            if self._is_final(error, expected):
                raise self._explain_kind(error) from None
            text = f"the objects are unknown until {self._describe_wait(crds)}, so Helm decides. Now, {error.text}"
            return replace(target, is_previewed=False, is_provisional=bool(self.needs.names)).warn(text)
        if is_simulated and not self.needs.names:
            self._check_kinds(objects, expected)
        preview.remember_secrets(site, objects)
        target = replace(
            target,
            objects=[*crds, *(each for each in objects if not is_hook(each) and each not in self.chart.crds)],
            hooks=list(filter(self._is_running_hook, objects)),
            is_provisional=bool(self.needs.names) and (is_simulated or self._can_read(APIS, LOOKUP)),
        )
        return target.warn(*self._list_doubts(crds, is_simulated=is_simulated))

    def has_new_apis(self) -> bool:
        """Return whether an unchanged chart now renders objects of an API that its current revision doesn't use."""
        if not self._can_read(APIS):
            return False
        try:
            objects = rendered_objects.parse(self.deployer.render(self.target.site.release, self.target.wanted))
        except UnreachableError:
            raise
        except MeshkitError:  # the installed revision stays
            return False
        used = {each["apiVersion"] for each in self.target.site.current.objects}
        return any(each["apiVersion"] not in used for each in objects if not is_hook(each))

    def _render(self, expected: Sequence[tuple[str, str]]) -> tuple[list[Manifest], bool]:
        """Return the objects and hooks, and whether Helm's own dry run could not provide them."""
        if expected and self._can_read(APIS):
            return self._simulate(expected), True
        try:
            return rendered_objects.parse(self.deployer.render(self.target.site.release, self.target.wanted)), False
        except MeshkitError as error:
            unknown = {(api, kind) for kind, api in NO_KIND.findall(f"{error.text}\n{error.detail}")}
            can_appear = unknown and (self.needs.names or unknown <= {*expected})
            if not can_appear and not any(words in error.text for words in OWNER_ANSWERS):
                raise
        return self._simulate(expected), True

    def _simulate(self, kinds: Sequence[tuple[str, str]]) -> list[Manifest]:
        apis = sorted({text for api, kind in kinds for text in (api, f"{api}/{kind}")})
        return rendered_objects.parse(self.deployer.render(self.target.site.release, self.target.wanted, assumed=apis))

    def _find_new_crds(self) -> list[Manifest]:
        """Return the objects in crds/ that Helm will create. Values can turn off a subchart with its CRDs."""
        candidates = () if self.target.wanted.is_upgrade else self.chart.crds
        missing = list(filter(self._is_absent, candidates))
        if not missing:
            return []
        with suppress(MeshkitError):  # the next rendering reports the error
            enabled = self._simulate(self._list_missing(missing))
            missing = [each for each in missing if each in enabled]
        return list({get_title(each): each for each in missing}.values())

    def _is_absent(self, crd: Manifest) -> bool:
        """Return whether the cluster lacks a CRD. Helm leaves an existing CRD as it is, even with other versions."""
        if len(self._list_missing([crd])) < len(list_kinds(crd)):
            return False
        ref = self.kube.locate(crd, self.target.site.cluster.namespace)
        try:
            return not (ref and self.kube.get(ref))
        except ForbiddenError:
            return True

    def _list_missing(self, objects: Iterable[Manifest]) -> list[tuple[str, str]]:
        """Return the API versions and kinds of CRDs that the cluster doesn't serve yet."""
        return [
            (api, kind)
            for each in objects
            for api, kind in list_kinds(each)
            if not self.kube.locate({"apiVersion": api, "kind": kind, "metadata": {"name": ""}}, "")
        ]

    def _check_kinds(self, objects: Sequence[Manifest], expected: Sequence[tuple[str, str]]) -> None:
        """Raise UsageError for an unknown custom kind. A simulation also assumes removed APIs of Kubernetes."""
        for each in objects:
            api = each["apiVersion"]
            kind = each["kind"]
            is_custom = "." in api and ".k8s.io/" not in api and not is_hook(each)
            if is_custom and (api, kind) not in expected and not self.kube.locate(each, ""):
                raise preview.create_kind_error(self.target, self.chart, api, kind)

    def _is_final(self, error: UsageError, expected: Sequence[tuple[str, str]]) -> bool:
        if any(words in error.text for words in FINAL_ANSWERS):
            return True
        if self.needs.names:  # their pods can create any CRD or object
            return not self._can_read(APIS, LOOKUP)
        return not (expected and self._can_read(LOOKUP)) or bool(NO_KIND.search(error.text))

    def _explain_kind(self, error: UsageError) -> UsageError:
        if found := NO_KIND.search(error.text):
            kind, api = found.groups()
            if OLD_MANIFEST not in error.text:
                return preview.create_kind_error(self.target, self.chart, api, kind)
            error.hint = f"install the CRD of {kind} again, or update the stored revision with the plugin mapkubeapis"
        return error

    def _is_running_hook(self, manifest: Manifest) -> bool:
        action = "upgrade" if self.target.wanted.is_upgrade else "install"
        return not rendered_objects.get_events(manifest).isdisjoint((f"pre-{action}", f"post-{action}"))

    def _list_doubts(self, crds: Sequence[Manifest], *, is_simulated: bool) -> Iterable[str]:
        current = self.target.site.current
        if (is_simulated or self.needs.names) and self._can_read(APIS, LOOKUP):
            yield f"the chart reads the cluster, so its objects can differ when {self._describe_wait(crds)}"
        if (is_simulated or current.is_pending) and current.chart and self._can_read(REVISION):
            yield "the preview can't set .Release.Revision, so the objects can differ"
        if current.chart and (ignored := [each for each in self.chart.crds if self._list_missing([each])]):
            names = ", ".join(map(get_title, ignored))
            yield f"Helm ignores crds/ in an upgrade, so it doesn't create or update {names}"

    def _describe_wait(self, crds: Sequence[Manifest]) -> str:
        if self.needs.names:
            return f"the rollout has deployed {', '.join(self.needs.names)}"
        return "Helm has installed crds/" if crds else "Helm renders it"

    def _can_read(self, *inputs: str) -> bool:
        return self.chart.can_read(self.target.wanted.values, *inputs)
