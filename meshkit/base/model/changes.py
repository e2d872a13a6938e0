"""Describe what a command changes and deletes, before and after it acts.

The plan of each step is a list of ``Change`` values, which a dry run shows. Data needs more care: a plan names each
``Deletion``, and adds it to the run's ``Approvals`` after the user has seen it. The clients refuse any other deletion,
so a plan that is outdated or incomplete stops the run instead of losing data.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Literal

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import Datacenter

READ_ONLY = frozenset({"await", "verify"})
"""The actions that change nothing."""


@dataclass(frozen=True)
class Change:
    """A difference between the desired and the current state."""

    action: Literal["create", "update", "replace", "delete", "keep", "await", "verify"]
    what: str
    datacenter: str = ""
    why: str = ""


@dataclass(frozen=True)
class StepResult:
    """The changes that a step made, and the step's duration in seconds."""

    name: str
    seconds: float
    changes: tuple[Change, ...]


@dataclass(frozen=True)
class ProvisionedCluster:
    """What ``up`` or ``down`` does to a cluster. ``nodes`` are texts such as ``3 t3.medium``."""

    datacenter: str
    action: str
    cloud: str
    name: str
    why: str = ""
    region: str = ""
    account: str = ""
    nodes: tuple[str, ...] = ()
    usd_per_hour: float = 0.0
    unpriced_sizes: tuple[str, ...] = ()
    outbound_addresses: tuple[str, ...] = ()
    changes: tuple[Change, ...] = ()


@dataclass(frozen=True)
class UpgradeTarget:
    """The version to install. ``chart`` is the official chart's version, and ``path`` its local archive or folder."""

    consul: str
    chart: str = ""
    path: str = ""


@dataclass(frozen=True)
class InstalledVersion:
    """The versions of a datacenter's servers and chart, and the revision of its Helm release.

    ``error`` is the reason why the versions are unknown, or empty.
    """

    consul: str
    chart: str
    revision: int
    error: str = ""


@dataclass(frozen=True)
class DatacenterUpgrade:
    """The upgrade of one datacenter. ``wanted`` is the datacenter's desired state after the upgrade."""

    datacenter: Datacenter
    wanted: Datacenter
    before: InstalledVersion
    target: UpgradeTarget
    stops: tuple[UpgradeTarget, ...] = ()
    """The versions that the datacenter runs on its way to the target."""

    @property
    def is_done(self) -> bool:
        """Return whether the datacenter already has the target version."""
        same_chart = not self.target.chart or self.before.chart == self.target.chart
        return self.before.consul == self.target.consul and same_chart


@dataclass(frozen=True)
class ComparedFact:
    """A row of the table that compares Consul installations before their adoption, such as their versions.

    ``values`` has one value for each installation. ``differs`` is True if these values prevent the adoption.
    """

    fact: str
    values: tuple[str, ...]
    differs: bool = False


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
