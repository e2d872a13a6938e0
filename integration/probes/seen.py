"""Run ``meshkit probe`` and read its exit code, JSON document, progress output and duration."""

from __future__ import annotations

import json
import time
from collections.abc import Collection
from dataclasses import dataclass
from itertools import permutations
from typing import Any

from federation.mesh import Mesh, wait_for

from meshkit.probes.evaluation.connection_layers import LAYERS

Series = tuple[str, str, str]
"""The key of a series: source, destination and probe."""


@dataclass(frozen=True)
class Seen:
    """The exit code, JSON document, stderr and duration in seconds of one command."""

    code: int
    document: dict[str, Any]
    said: str
    took_s: float

    @property
    def series(self) -> dict[Series, dict[str, Any]]:
        """Return each series of the document by its source, destination and probe."""
        return {(one["from"], one["to"], one["probe"]): one for one in self.document["series"]}

    @property
    def links(self) -> dict[tuple[str, str], dict[str, Any]]:
        """Return the links by source and destination."""
        return {(link["from"], link["to"]): link for link in self.document["links"]}

    @property
    def sent(self) -> dict[Series, int]:
        """Return the number of samples of each series."""
        return {series: int(one["sent"]) for series, one in self.series.items()}

    def reasons(self, *series: str) -> dict[str, int]:
        """Return how many samples of a series have each reason."""
        return dict(self.series[series[0], series[1], series[2]]["reasons"])

    def count(self, series: Series, reason: str) -> int:
        """Return how many samples of a series have a reason, or 0 if the series is missing."""
        return self.reasons(*series).get(reason, 0) if series in self.series else 0

    def verdicts(self, source: str, destination: str) -> dict[str, bool]:
        """Return each expectation between two datacenters, and whether it is met."""
        return {
            one["condition"]: one["is_met"]
            for one in self.document["expectations"]
            if (one["from"], one["to"]) == (source, destination)
        }


def probe(mesh: Mesh, *arguments: str) -> Seen:
    """Run ``meshkit probe`` and accept any exit code, because it always prints the results."""
    began = time.monotonic()
    done = mesh.meshkit("probe", *arguments, "--output", "json", check=False)
    took_s = time.monotonic() - began
    assert done.stdout, done.stderr
    return Seen(done.returncode, json.loads(done.stdout), done.stderr, took_s)


def results(mesh: Mesh) -> Seen:
    """Return the results of scheduled probes in the last two hours, including the results of earlier modules."""
    return probe(mesh, "results", "--since", "2h")


def wait_for_probes(mesh: Mesh, reason: str = "ok", count: int = 1, layers: Collection[str] = LAYERS) -> None:
    """Wait for ``count`` new results whose reason is ``reason``, on each of ``layers`` and in both directions."""
    before = results(mesh)
    wanted = [(source, destination, layer) for source, destination in permutations(mesh.names, 2) for layer in layers]

    def has_enough() -> bool:
        now = results(mesh)
        return all(now.count(series, reason) >= before.count(series, reason) + count for series in wanted)

    wait_for(has_enough, f"{count} more probes with the reason {reason}")
