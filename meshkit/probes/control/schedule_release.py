"""Read and write the Helm values of a schedule, which are compressed if the schedule is large."""

from __future__ import annotations

import json
from copy import deepcopy
from typing import Any

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.files.inputs import format_size
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession
from meshkit.deploy import helm_releases
from meshkit.deploy.helm_releases import ReleaseSpec
from meshkit.probes import packed_schedule
from meshkit.probes.control.agent_names import SCHEDULE_RELEASE

CHART = helm_releases.get_charts_directory() / "mesh-probe-schedule"
WINDOW_S = 60
"""The default of the chart's ``windowSeconds``."""


def wrap_values(values: dict[str, Any]) -> ReleaseSpec:
    """Return the schedule's Helm release for these values. Compress a large schedule."""
    return ReleaseSpec(SCHEDULE_RELEASE, CHART, _pack_if_large(values))


def read_values(session: AnySession, cluster: Cluster) -> dict[str, Any]:
    """Return a copy of the values of a cluster's schedule, without compression."""
    values = deepcopy(dict(session.helm(cluster.name).values(SCHEDULE_RELEASE, cluster.namespace)))
    if packed := values.pop("packed", None):
        try:
            values["probes"] = json.loads(packed_schedule.unpack_text(packed["probes"]))["probes"]
            values["wanted"] = packed_schedule.unpack_text(packed["wanted"])
        except (ValueError, KeyError, TypeError) as error:
            text = f"can't parse the values of Helm release {SCHEDULE_RELEASE}"
            raise MeshkitError(
                text, "replace the schedule: meshkit probe schedule -f probes.yaml", scope=cluster.name
            ) from error
    return values


def _pack_if_large(values: dict[str, Any]) -> dict[str, Any]:
    document = {
        "probes": values.get("probes", []),
        "window_s": values.get("windowSeconds", WINDOW_S),
        "outages": values.get("outages", {}),
    }
    texts = {
        "probes": json.dumps(document, sort_keys=True, separators=(",", ":")),
        "wanted": values.get("wanted", "[]"),
    }
    if sum(map(len, texts.values())) <= packed_schedule.MAX_PLAIN_BYTES:
        return values
    if max(map(len, texts.values())) > packed_schedule.MAX_UNPACKED_BYTES:
        text = f"the schedule has more than {format_size(packed_schedule.MAX_UNPACKED_BYTES)} for one cluster"
        raise UsageError(text, "move long bodies and roots into a Secret, and refer to them")
    packed = {name: packed_schedule.pack_text(text) for name, text in texts.items()}
    return values | {"probes": [], "wanted": "[]", "packed": packed}
