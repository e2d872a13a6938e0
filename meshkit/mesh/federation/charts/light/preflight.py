"""Check what the light chart needs from the clusters. It has only namespaced objects, and a schema for its values."""

from __future__ import annotations

from collections.abc import Iterator

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.clusters.backends.client_protocols import Permission
from meshkit.mesh.federation.charts.chart_interface import StaleFindings
from meshkit.mesh.federation.charts.official import network_cleanup
from meshkit.mesh.federation.context import Context


def list_permissions(_: str) -> tuple[Permission, ...]:
    """Return nothing, because the permissions of every federation are enough."""
    return ()


def check_platform_permissions(*_: object) -> tuple[MeshkitError, ...]:
    """Return nothing, because the chart has no objects for particular platforms."""
    return ()


def create_notes(_federation: Federation, datacenter: Datacenter, _kubernetes: str) -> Iterator[Note]:
    """Yield a note if the datacenter's platform runs the chart only after a preparation."""
    platform = get_platform(datacenter.platform)
    if platform and platform.light_chart:
        yield Note(platform.light_chart.replace("NAMESPACE", datacenter.namespace), datacenter.name)


def check_values(*_: object) -> tuple[MeshkitError, ...]:
    """Return nothing, because Helm compares the values with the chart's schema."""
    return ()


def check_rendering(*_: object) -> None:
    """Do nothing, because the chart needs no download, and has no webhook or CRDs."""


def find_stale(*_: object) -> StaleFindings:
    """Return no findings, because the chart has no hooks or cluster-wide objects that could conflict."""
    return StaleFindings()


def find_obstacles(*_: object) -> tuple[MeshkitError, ...]:
    """Return nothing, like ``find_stale``."""
    return ()


def delete_stale(_: Context) -> None:
    """Do nothing, because ``find_stale`` finds nothing."""


def plan_network_test(context: Context) -> tuple[Change, ...]:
    """Return no tests, but the webhooks of a killed run that has tested the network for the official chart."""
    return network_cleanup.plan(context, network_cleanup.find_new(context))


def run_network_test(context: Context) -> None:
    """Delete what ``plan_network_test`` returns. The chart needs no connections except those of its gateways."""
    network_cleanup.act(context, network_cleanup.find_new(context))
