"""Read Helm's revisions of a release in one cluster, and keep their history true.

``Revisions`` reads and changes Helm's Secrets, which is much faster than starting helm. A ``Site`` joins them with
meshkit's record of the release. So it can tell which revision Helm compares with, whether the last rollout was
verified, and whether another program has changed the release.

meshkit waits for pods itself, so Helm calls each revision deployed. The history must still look as ``helm upgrade
--wait`` would leave it. A revision that fails later gets a label, and the status failed. Before the next upgrade it
becomes deployed again, so that Helm removes what that revision has added. The revision that a rollback needs is never
pruned.
"""

from __future__ import annotations

import base64
import gzip
import io
import json
import os
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import cached_property

from meshkit.base.errors import MeshkitError
from meshkit.base.files.inputs import MIB
from meshkit.base.kubernetes import (
    create_release_labels,
    format_helm,
    get_release_description,
    get_value,
    kubectl,
    secret_text,
)
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref, ReleaseName
from meshkit.clusters.cluster import PlainCluster
from meshkit.deploy import release_records, rendered_objects
from meshkit.deploy.release_records import Record

MAX_BYTES = 64 * MIB
UNREADY_LABEL = "meshkit.dev/unready-revision"
"""Marks a revision that failed after Helm had applied it. Labels are inherited, so its value is the number."""


@dataclass(frozen=True)
class Summary:
    """The labels of a revision. ``is_own`` is whether meshkit has created it."""

    status: str
    is_own: bool
    is_unready: bool

    @property
    def is_applied(self) -> bool:
        """Return whether Helm has completed the revision."""
        return self.status in ("deployed", "superseded") or (self.is_unready and self.status == "failed")


@dataclass(frozen=True)
class Revision:
    """A revision of a release. ``mark`` is meshkit's digest of its chart and values, or None for other programs.

    An unready revision has the status deployed here, although Helm's history shows it as failed.
    """

    number: int
    status: str
    mark: str | None
    chart: str
    version: str
    manifest: str = field(repr=False)
    hooks: str = field(default="", repr=False)
    is_unready: bool = False

    @cached_property
    def objects(self) -> Sequence[Manifest]:
        """The objects, without hooks."""
        return rendered_objects.parse(self.manifest.encode())

    @cached_property
    def hook_objects(self) -> Sequence[Manifest]:
        """The hooks."""
        return list(filter(rendered_objects.is_hook, rendered_objects.parse(self.hooks.encode())))

    @property
    def is_pending(self) -> bool:
        """Return whether a helm is working on the revision, or was killed."""
        return self.status.startswith("pending-") or self.status == "uninstalling"


ABSENT = Revision(number=0, status="", mark=None, chart="", version="", manifest="")


class Revisions:
    """The revisions of a release in one cluster."""

    def __init__(self, kube: Kube, namespace: str, name: str) -> None:
        self._kube = kube
        self._namespace = namespace
        self._name = name

    def list_statuses(self) -> dict[int, str]:
        """Return Helm's status by revision."""
        return {number: each.status for number, each in self.list_summaries().items()}

    def list_summaries(self) -> dict[int, Summary]:
        """Return the labels by revision."""
        found = self._kube.list_metadata("Secret", self._namespace, selector=f"owner=helm,name={self._name}")
        return {int(each["labels"]["version"]): _summarize(each) for each in found}

    def read(self, number: int) -> Revision:
        """Return a revision, or ABSENT."""
        if not number or not (secret := self._kube.get(self._get_ref(number))):
            return ABSENT
        content = self._decode(secret)
        chart = str(get_value(content, "chart.metadata.name") or "")
        version = str(get_value(content, "chart.metadata.version") or "")
        app_version = str(get_value(content, "chart.metadata.appVersion") or "")
        summary = _summarize(secret["metadata"])
        is_unready = summary.is_unready and summary.status in ("failed", "deployed")
        return Revision(
            number,
            status="deployed" if is_unready else summary.status,
            mark=get_release_description(secret["metadata"]),
            chart=chart,
            version=format_version(chart, version, app_version),
            manifest=content.get("manifest", ""),
            hooks="\n---\n".join(each.get("manifest", "") for each in content.get("hooks") or ()),
            is_unready=is_unready,
        )

    def label(self, number: int, mark: str) -> None:
        """Mark a revision as meshkit's, because ``helm rollback`` can't set labels."""
        self._kube.patch(self._get_ref(number), {"metadata": {"labels": create_release_labels(number, mark)}})

    def abandon(self, number: int) -> None:
        """Mark the revision of a killed helm as failed, as helm does after SIGTERM. Change no object of the release."""
        info = {"status": "failed", "description": "Interrupted"}
        self._rewrite(number, lambda content: {"info": content["info"] | info}, {"status": "failed"})

    def set_status(self, number: int, status: str, *, is_unready: bool = False) -> None:
        """Change the status that Helm reports for a revision."""
        labels = {"status": status, UNREADY_LABEL: str(number) if is_unready else None}
        self._rewrite(number, lambda content: {"info": content["info"] | {"status": status}}, labels)

    @contextmanager
    def extend(self, number: int, objects: Sequence[Manifest]) -> Iterator[None]:
        """Add objects to a revision until the context exits.

        ``helm rollback`` fails if an object of its goal exists but isn't in the last revision, such as a kept claim.
        """
        if not objects:
            yield
            return
        manifest = self.read(number).manifest
        self._rewrite(number, lambda _: {"manifest": "\n---\n".join((manifest, *map(json.dumps, objects)))}, {})
        try:
            yield
        finally:
            with suppress(MeshkitError):  # these objects exist, so the longer revision is true as well
                self._rewrite(number, lambda _: {"manifest": manifest}, {})

    def remove(self, number: int) -> None:
        """Delete a revision from the history."""
        self._kube.delete(self._get_ref(number))

    def _rewrite(self, number: int, change: Callable[[Manifest], Manifest], labels: Manifest) -> None:
        """Replace the fields of a stored revision that ``change`` returns."""
        if secret := self._kube.get(self._get_ref(number)):
            content = self._decode(secret)
            content |= change(content)
            data = base64.b64encode(base64.b64encode(gzip.compress(json.dumps(content).encode()))).decode()
            metadata = {"resourceVersion": secret["metadata"]["resourceVersion"], "labels": labels}
            self._kube.patch(self._get_ref(number), {"metadata": metadata, "data": {"release": data}})

    def _get_ref(self, number: int) -> Ref:
        return Ref("Secret", f"sh.helm.release.v1.{self._name}.v{number}", self._namespace)

    def _decode(self, secret: Manifest) -> Manifest:
        try:
            with gzip.open(io.BytesIO(base64.b64decode(secret_text(secret, "release")))) as packed:
                return dict(json.loads(packed.read(MAX_BYTES)))
        except (OSError, EOFError, zlib.error, ValueError, TypeError, RecursionError):
            name = secret["metadata"]["name"]
            context = self._kube.context
            hint = f"delete this revision: {kubectl(context, self._namespace)} delete secret {name}"
            raise MeshkitError(f"Helm's Secret {name} is damaged", hint, scope=context) from None


def format_version(chart: str, version: str, app_version: str) -> str:
    """Return a text such as ``backend-0.2.0 (1.16.0)``."""
    return f"{chart}-{version}" + (f" ({app_version})" if app_version else "")


def _summarize(metadata: Manifest) -> Summary:
    labels = metadata["labels"]
    return Summary(
        labels["status"],
        is_own=get_release_description(metadata) is not None,
        is_unready=labels.get(UNREADY_LABEL) == labels["version"],
    )


@dataclass(frozen=True)
class Site:
    """What a cluster stores about a release."""

    cluster: PlainCluster
    record: Record
    revisions: Revisions
    current: Revision
    summaries: Mapping[int, Summary]

    @classmethod
    def read(cls, kube: Kube, cluster: PlainCluster, name: str) -> Site:
        """Read a release in the cluster's namespace."""
        stored = Revisions(kube, cluster.namespace, name)
        return cls(
            cluster=cluster,
            record=release_records.read(kube, cluster.namespace, name),
            revisions=stored,
            current=ABSENT,
            summaries={},
        ).read_again()

    def read_again(self) -> Site:
        """Read Helm's revisions again."""
        summaries = self.revisions.list_summaries()
        current = self.revisions.read(max(summaries, default=0))
        if current.status == "uninstalled":  # with --keep-history
            return replace(self, current=replace(ABSENT, number=current.number), summaries={})
        return replace(self, current=current, summaries=summaries)

    @property
    def deployed(self) -> int:
        """Return the revision with which Helm compares the next one: the last completed one, or else the last."""
        applied = max((number for number, each in self.summaries.items() if each.is_applied), default=0)
        if applied and self.summaries[applied].status != "superseded":
            return applied
        return max(self.summaries, default=0)

    def read_applied(self) -> Revision:
        """Return the revision ``deployed``."""
        return self.current if self.deployed == self.current.number else self.revisions.read(self.deployed)

    def is_own(self, number: int) -> bool:
        """Return whether meshkit has created a revision."""
        return number in self.summaries and self.summaries[number].is_own

    def find_goal(self) -> int:
        """Return the revision to which a rollback returns, or 0 if the rollout has installed the release.

        In older records, ``before`` can come from any unfinished entry, even if later revisions had worked.
        """
        last = self.record.last
        if last.action != "deploy" or not (last.before or self.record.has_failed_install):
            return last.before
        between = [number for number in self.summaries if last.before < number < last.revision]
        applied = [number for number in between if self.summaries[number].status == "superseded"]
        if last.before:
            return max((number for number in applied if not self.is_own(number)), default=last.before)
        return max(applied or between, default=last.revision - 1)

    @property
    def release(self) -> ReleaseName:
        """Return the release as Helm needs it."""
        return ReleaseName(self.cluster.context, self.cluster.namespace, self.record.name)

    @property
    def history_command(self) -> str:
        """Return the command that lists the revisions, for a hint."""
        context, namespace, name = self.release
        return f"{format_helm(context, namespace)} history {name}"

    @property
    def is_overwritten(self) -> bool:
        """Return whether another program has created a revision after meshkit's last one."""
        return self.current.mark is None and self.current.number > self.record.last.revision

    @property
    def is_changed(self) -> bool:
        """Return whether the last rollout has changed the cluster."""
        last = self.record.last
        return bool(last.revision) and self.current.number != last.before

    @property
    def is_unverified(self) -> bool:
        """Return whether a rollout changed the cluster, and then failed or was interrupted."""
        return self.current.is_unready or (self.is_changed and not self.record.last.is_finished)

    @property
    def is_left_unverified(self) -> bool:
        """Return whether the cluster is unverified, and no other program has completed a revision or an uninstall."""
        is_unchanged = self.is_own(self.deployed) or self.deployed == self.record.last.before
        return self.is_unverified and bool(self.current.chart) and is_unchanged

    def require_idle(self) -> None:
        """Raise MeshkitError if another program is changing the release.

        Under the lease, meshkit's own helm has ended.
        """
        last = self.record.last
        current = self.current
        name = self.record.name
        if current.status == "uninstalling":
            is_own = last.action != "deploy" and not last.is_finished
        elif current.status == "pending-rollback":
            is_own = (last.action, last.revision) == ("rollback", current.number)
        else:
            is_own = current.mark is not None
        if current.is_pending and not is_own:
            raise MeshkitError(
                f"another program is changing Helm release {name} (status {current.status})",
                "wait until that program ends. If it was interrupted, recover the release: "
                f"{format_helm(self.cluster.context, self.cluster.namespace)} rollback {name} {self.deployed}",
                scope=self.cluster.name,
            )


MAX_REVISIONS = 10
"""Helm's default, which HELM_MAX_HISTORY changes."""


def mark_failed(site: Site) -> None:
    """Mark the revision of a failed rollout as failed, and the revision before it as deployed."""
    last = site.record.last
    if last.action != "deploy" or not site.is_changed or not site.is_own(site.deployed):
        return
    working = site.summaries.get(last.before)
    if working and working.status == "superseded":
        site.revisions.set_status(last.before, "deployed")
    if site.deployed != last.before and site.summaries[site.deployed].is_applied:
        site.revisions.set_status(site.deployed, "failed", is_unready=True)
    tidy_history(site.read_again())


def mark_verified(site: Site) -> None:
    """Undo ``mark_failed`` after a revision has passed its checks."""
    if site.current.is_unready:
        _make_deployed(site, is_unready=False)


def prepare_upgrade(site: Site, *, is_unready: bool) -> None:
    """Make Helm compare with the revision that it has applied last. ``is_unready`` is whether that revision failed."""
    summary = site.summaries.get(site.deployed)
    if summary and summary.is_applied and (is_unready or summary.is_unready):
        _make_deployed(site, is_unready=is_unready)


def tidy_history(site: Site) -> None:
    """Restore the status of failed revisions that Helm has superseded, and remove the oldest revisions."""
    setting = os.environ.get("HELM_MAX_HISTORY", "")
    limit = int(setting) if setting.isdecimal() else MAX_REVISIONS
    needed = {site.record.last.before, site.deployed, site.current.number}
    needed |= {number for number, each in site.summaries.items() if each.status == "deployed"}
    others = sorted(site.summaries.keys() - needed)
    surplus = others[: max(0, len(site.summaries) - limit)] if limit else []
    for number, each in site.summaries.items():
        if number in surplus:
            site.revisions.remove(number)
        elif each.is_unready and each.status == "superseded":
            site.revisions.set_status(number, "failed", is_unready=True)


def _make_deployed(site: Site, *, is_unready: bool) -> None:
    site.revisions.set_status(site.deployed, "deployed", is_unready=is_unready)
    for number, each in site.summaries.items():
        if each.status == "deployed" and number != site.deployed:
            site.revisions.set_status(number, "superseded")
