"""Define the results of operations. docs/guides/python.md lists their public attributes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.model.changes import READ_ONLY, Change, DatacenterUpgrade, StepResult
from meshkit.base.model.federation import Federation
from meshkit.base.model.federation_state import CheckResult, Deadline, ListedProblem

if TYPE_CHECKING:
    from meshkit.diagnosis.trace.issues import DoctorReport, Issue
    from meshkit.services.expose.exposure_verification import Answer


@dataclass(frozen=True)
class Result:
    """What an operation has changed, or after a dry run, would change. ``gateways`` are addresses by datacenter."""

    desired: Federation = field(repr=False)  # Helm values can contain secrets
    steps: tuple[StepResult, ...]
    gateways: Mapping[str, str] = field(default_factory=dict)
    upgrades: Sequence[DatacenterUpgrade] = field(default=(), repr=False)
    datacenters: tuple[str, ...] = ()
    """The datacenters that a backup, a restore, a removal or a schedule covers."""
    answers: tuple[Answer, ...] = ()
    deadline: Deadline | None = None
    """When the mesh stops without a further command, after ``federate`` and ``adopt``."""

    @property
    def federation(self) -> str:
        """Return the federation's name."""
        return self.desired.name

    @property
    def changes(self) -> tuple[Change, ...]:
        """Return the changes of all steps, without waits and verifications."""
        return tuple(change for step in self.steps for change in step.changes if change.action not in READ_ONLY)


@dataclass(frozen=True)
class CheckReport:
    """The result of health checks. ``healthy`` is whether all checks ran and found at most warnings."""

    healthy: bool
    issues: tuple[Issue, ...]
    checks: Sequence[CheckResult] = field(default=(), repr=False)
    deep: DoctorReport | None = field(default=None, repr=False)


@dataclass(frozen=True)
class ExposedService:
    """An exposure. ``ports`` are protocols by port. ``states``, ``weights`` and ``hosts`` are by datacenter.

    ``name`` is unique, and ``hostname`` is what callers use. ``isolation`` and ``proxies`` are by namespace.
    """

    name: str
    namespace: str
    service: str
    ports: Mapping[int, str]
    states: Mapping[str, str]
    callers: tuple[str, ...]
    weights: Mapping[str, int]
    hosts: Mapping[str, str]
    hostname: str = ""
    allow_namespaces: tuple[str, ...] = ()
    allow_ranges: tuple[str, ...] = ()
    survive_outage_s: float | None = None
    overflow_on: tuple[int, ...] = ()
    isolation: Mapping[str, str] = field(default_factory=dict)
    proxies: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    headless: bool = False
    members: Mapping[str, str] = field(default_factory=dict)
    """The state of each member of a headless Service, by hostname."""
    problems: tuple[ListedProblem, ...] = ()
    exported: bool = False
    """Whether a ServiceExport shares the Service."""
    session_affinity: bool = False
    avoid_failing_pods: bool = True
    offers: tuple[str, ...] = ()
    """The serving sites as ``SITE/OFFER``. ``states`` then has their hubs."""


@dataclass(frozen=True)
class NamespaceProxies:
    """The proxies of a ``CLUSTER/NAMESPACE``. ``settings`` are the values that apply, and ``changed`` the user's."""

    namespace: str
    exposures: tuple[str, ...]
    settings: Mapping[str, str]
    changed: Mapping[str, str]


class IncompleteError(CombinedError):
    """An operation has a result, but a program must not take it for a success."""

    def __init__(self, text: str, errors: tuple[MeshkitError, ...], result: Result) -> None:
        super().__init__(f"{text}: {'; '.join(error.message for error in errors)}", errors, errors[0].hint)
        self.result = result
