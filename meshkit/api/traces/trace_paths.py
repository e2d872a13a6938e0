"""Define the three kinds of path that the arguments of a trace can name."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from meshkit.clusters.cluster import PlainCluster
from meshkit.diagnosis.trace.engine.hops import ServicePath
from meshkit.diagnosis.trace.plain.plain_arguments import ObjectName, Target

if TYPE_CHECKING:
    from meshkit.diagnosis.trace.exposed.exposed_path import ExposedPath
    from meshkit.mesh.federation.context import Context


@dataclass(frozen=True)
class SidecarPath:
    """A path between two services in Consul."""

    context: Context
    ends: ServicePath


@dataclass(frozen=True)
class ExposurePath:
    """A path from a namespace to the named ports of an exposed or exported Service."""

    context: Context
    ports: Sequence[ExposedPath]


@dataclass(frozen=True)
class PlainPath:
    """A path from a workload to any destination. ``title`` has the user's words for the contexts."""

    title: str
    source: ObjectName
    destination: ObjectName | Target
    clusters: Sequence[PlainCluster]
    """The clusters of both ends, and others to search for the destination."""


TracePath = SidecarPath | ExposurePath | PlainPath
