"""Define the evidence that the tracers of sidecars and of exposures share."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest
from meshkit.base.model.federation_state import LostNode

# The lowest HTTP status of client errors and of server errors.
CLIENT_ERROR = 400
SERVER_ERROR = 500


class DataSource(NamedTuple):
    """A source of evidence, such as an API. ``datacenter`` is empty if the name already implies the datacenter.

    The name of an Envoy is its hop, such as ``source gateway``.
    """

    name: str
    datacenter: str = ""

    def __str__(self) -> str:
        return f"{self.datacenter}: {self.name}" if self.datacenter else self.name


def describe_errors(errors: Mapping[DataSource, MeshkitError]) -> tuple[tuple[str, str], ...]:
    """Return the unavailable data sources with the reasons, sorted by name."""
    shown = {str(key): error.text if error.scope == key.datacenter else error.message for key, error in errors.items()}
    return tuple(sorted(shown.items()))


@dataclass(frozen=True)
class Pod:
    """A pod on the path. ``listening`` is None if its sockets could not be read."""

    name: str
    namespace: str
    address: str
    ready: bool
    not_ready_reasons: tuple[str, ...] = ()
    containers: tuple[str, ...] = ()
    listening: frozenset[tuple[str, int]] | None = None
    lost_node: LostNode | None = None
    manifest: Manifest = field(default_factory=dict, compare=False, repr=False)


def list_manifests(pods: Iterable[Pod | None]) -> list[Manifest]:
    """Return the manifests of the pods that were found."""
    return [pod.manifest for pod in pods if pod and pod.manifest]
