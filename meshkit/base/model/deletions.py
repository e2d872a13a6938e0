"""Describe the data that a plan deletes, and refuse each deletion that the plan did not name."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from meshkit.base.errors import MeshkitError

RELEASE = "HelmRelease"
"""The kind of a Helm release, with all its revisions."""

PROTECTED_KINDS = ("PersistentVolume", "PersistentVolumeClaim", "Namespace", "CustomResourceDefinition", "Secret")
"""The kinds of objects that hold data, or take other objects with them."""


@dataclass(frozen=True, order=True)
class Deletion:
    """An object that a command deletes. With ``key``, the command removes or overwrites only this key of a Secret.

    ``is_final`` is whether nothing can bring the data back. ``why`` never contains the data.
    """

    cluster: str
    kind: str
    name: str
    namespace: str = ""
    key: str = ""
    why: str = field(default="", compare=False)
    is_final: bool = field(default=True, compare=False)

    @property
    def title(self) -> str:
        """Return a text such as ``key password of secret/db in namespace shop``."""
        key = f"key {self.key} of " if self.key else ""
        what = f"Helm release {self.name}" if self.kind == RELEASE else f"{self.kind.lower()}/{self.name}"
        place = f" in namespace {self.namespace}" if self.namespace else ""
        return f"{key}{what}{place}"


class Approvals:
    """The deletions that the plans of one run have named. All sessions of the run share them."""

    def __init__(self) -> None:
        self._is_final: dict[Deletion, bool] = {}

    def __contains__(self, deletion: Deletion) -> bool:
        """Return whether a plan has named this deletion, or the whole Secret of a key, as final if it is final."""
        whole = Deletion(deletion.cluster, deletion.kind, deletion.name, deletion.namespace)
        named = [self._is_final[each] for each in (deletion, whole) if each in self._is_final]
        return any(named) if deletion.is_final else bool(named)

    def add(self, deletions: Iterable[Deletion]) -> None:
        """Allow deletions. Call this only after the user has seen them."""
        for each in deletions:
            self._is_final[each] = each.is_final or self._is_final.get(each, False)

    def require(self, deletions: Iterable[Deletion]) -> None:
        """Raise MeshkitError unless a plan has named all these deletions."""
        if unnamed := sorted(each for each in deletions if each not in self):
            raise MeshkitError(
                f"refusing to delete {', '.join(each.title for each in unnamed)}, which the plan did not name",
                hint="run the command again to get a current plan",
                scope=unnamed[0].cluster,
            )


def format_deletions(deletions: Iterable[Deletion], heading: str = "deletes") -> list[str]:
    """Return the first lines of a plan. Clusters with the same deletion share a line, and final deletions are first."""
    clusters: dict[str, list[str]] = {}
    for each in sorted(deletions, key=lambda each: (not each.is_final, each)):
        remarks = [each.why] if each.why else []
        remarks.append("can't be undone" if each.is_final else "can be undone")
        clusters.setdefault(f"{each.title} ({'; '.join(remarks)})", []).append(each.cluster)
    lines = [f"  {', '.join(names)}: {text}" for text, names in clusters.items()]
    return [f"{heading}:", *lines] if lines else []
