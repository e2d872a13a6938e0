"""Read Helm's revisions from their Secrets, which is much faster than starting helm."""

from __future__ import annotations

import base64
import gzip
import io
import json
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import cached_property

from meshkit.base.errors import MeshkitError
from meshkit.base.files.inputs import MIB
from meshkit.base.kubernetes import create_release_labels, get_release_description, get_value, kubectl, secret_text
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.deploy import rendered_objects
from meshkit.deploy.release_charts import format_version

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


def _summarize(metadata: Manifest) -> Summary:
    labels = metadata["labels"]
    return Summary(
        labels["status"],
        is_own=get_release_description(metadata) is not None,
        is_unready=labels.get(UNREADY_LABEL) == labels["version"],
    )
