"""Change the primary for scripts/bench-rotate, and send requests to exposures meanwhile."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from pathlib import Path

from bench import exposure, lost_cluster, plain_app
from bench.command import Figures
from bench.exposure import NAMESPACE, Bench
from bench.plain_app import CLIENT, PORT, SERVER
from bench.pooled_traffic import Request, Route
from bench.traffic import Pod, meshkit
from meshkit.base.model.federation import Datacenter
from meshkit.cli.shared_options import ExistingFederation

PLANNED = "promote"
FORCED = "promote-unreachable"
RATE = 5
"""Requests per second to the exposure of each direction. Each request has a new connection."""


def promote(name: str, pair: Sequence[Datacenter]) -> str:
    """Promote a secondary of the pair, and return the output. A forced promotion first cuts the primary off."""
    old = ExistingFederation().find()[0].primary
    new = next(dc for dc in pair if dc.name != old.name)
    if name == PLANNED:
        return meshkit("promote", new.name, "--yes")
    for dc in pair:
        meshkit("lab", "cut", old.context, dc.context)
    with lost_cluster.create_kubeconfig(Path(os.environ["KUBECONFIG"]), old.context) as kubeconfig:
        return meshkit("promote", new.name, "--unreachable", "--yes", "--kubeconfig", str(kubeconfig))


@contextmanager
def expose_servers(pair: Sequence[Datacenter]) -> Iterator[list[Route]]:
    """Expose a server of each datacenter to a client in the other one, and yield the clients' routes."""
    here, there = pair
    bench = Bench(ExistingFederation().find()[0].name, here, there, RATE, quick=False)
    with exposure.install(bench):
        with bench.connect() as (_, context):
            context.kube[there.name].apply(plain_app.create_deployment(NAMESPACE, plain_app.create_client()))
        bench.wait_for(there, CLIENT)
        routes = []
        for source, target in ((here, there), (there, here)):
            name = f"{SERVER}-{target.name}"
            bench.meshkit("expose", f"{target.name}/{NAMESPACE}/{SERVER}", "--to", source.name, "--as", name)
            routes.append(Route(Pod(source, NAMESPACE, CLIENT, CLIENT), f"{name}:{PORT}", keeps_connections=False))
        yield routes


@contextmanager
def send(routes: Sequence[Route]) -> Iterator[list[list[Request]]]:
    """Send requests on all routes. Each route's list has its requests after the context exits."""
    with ExitStack() as stack:
        yield [stack.enter_context(route.send(RATE)) for route in routes]


def summarize_exposures(directions: Sequence[Sequence[Request]], began: float, ended: float) -> Figures:
    """Return the numbers of all and of failed requests, and the longest time without an answer in one direction."""
    requests = [each for direction in directions for each in direction if each.began >= began]
    answers = ([each.began + each.seconds for each in direction if not each.error] for direction in directions)
    return {
        "requests": len(requests),
        "failed": sum(bool(each.error) for each in requests),
        "longest_gap_s": find_longest_gap(answers, began, ended),
    }


def find_longest_gap(directions: Iterable[Iterable[float]], began: float, ended: float) -> float:
    """Return the most seconds without an answer in one direction. A direction has the times of its answers."""
    gaps = (
        after - before
        for times in directions
        for before, after in pairwise([began, *sorted(each for each in times if began < each < ended), ended])
    )
    return round(max(gaps), 1)
