"""Find the regions of clusters, and the minimum possible round-trip times between them."""

from __future__ import annotations

import json
import math
from collections.abc import Mapping
from functools import cache
from importlib import resources

from meshkit.base.platforms import platform_catalog
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession

EARTH_RADIUS_KM = 6371.0
MIN_RTT_S_PER_KM = 9.8e-6
"""The minimum round-trip time for each kilometer, in seconds. Light travels 204,000 km/s in fiber."""


def detect_region(session: AnySession, cluster: Cluster) -> str:
    """Return a cluster's region according to its nodes, or an empty string."""
    nodes = session.kube[cluster.name].list("Node", only=("metadata.labels",))
    return platform_catalog.detect_region(nodes, get_platform(cluster.platform))


@cache
def load_coordinates() -> Mapping[str, tuple[float, float]]:
    """Return latitude and longitude in degrees by region. No two providers use the same region name."""
    text = (resources.files(__package__) / "regions.json").read_text()
    return {name: (lat, lon) for places in json.loads(text).values() for name, (lat, lon) in places.items()}


def get_distance_km(a: tuple[float, float], b: tuple[float, float]) -> float:
    """Return the great-circle distance in km between two points (haversine formula).

    A point is a pair of latitude and longitude in degrees.
    """
    lat_a, lon_a = map(math.radians, a)
    lat_b, lon_b = map(math.radians, b)
    half = math.sin((lat_b - lat_a) / 2) ** 2
    half += math.cos(lat_a) * math.cos(lat_b) * math.sin((lon_b - lon_a) / 2) ** 2
    return 2 * EARTH_RADIUS_KM * math.asin(min(1.0, math.sqrt(half)))


def get_min_rtts(regions: Mapping[str, str]) -> dict[tuple[str, str], float]:
    """Return the minimum round-trip time in seconds for each ordered pair of clusters in known regions."""
    known = {name: load_coordinates()[region] for name, region in regions.items() if region in load_coordinates()}
    return {
        (a, b): get_distance_km(known[a], known[b]) * MIN_RTT_S_PER_KM
        for a in known
        for b in known
        if a != b and known[a] != known[b]
    }
