"""Run the arguments of ``federate``, and fall back to the light chart if the network blocks the official chart."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from meshkit.api import discovery, federations
from meshkit.api.results import Result
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.model.federation import LIGHT_CHART, Federation
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.charts.official.network import BlockedError
from meshkit.mesh.federation.desired import desired_state
from meshkit.mesh.federation.desired.desired_state import DesiredState
from meshkit.mesh.federation.desired.merge import switch_exports, switch_observer

Offer = Callable[[MeshkitError], None]
"""A function that shows the error and offers the light chart. It raises an exception unless the user accepts."""

_CHART_SETTINGS = ("chart", "chart_version", "chart_repo")


@dataclass(frozen=True)
class FederateRequest:
    """The arguments of ``federate``. ``shared`` is the passphrase for sharing the CA key."""

    clusters: Sequence[str]
    file: str
    name: str
    tags: Sequence[str]
    gitops: bool
    dns: bool
    shared: bytes | None = field(repr=False)
    canary: str
    parallel: int
    settings: Mapping[str, Any]
    service_exports: bool | None = None
    observer: bool | None = None
    other_options: Sequence[str] = ()
    """Words of the command line that the fields above don't contain, for the command in a hint."""


def federate(caller: Caller, request: FederateRequest, *, dry_run: bool, offer: Offer | None = None) -> Result:
    """Join the clusters. If the light chart can replace the blocked default chart, call ``offer`` without a lock."""
    found = _read_desired_state(caller, request)
    run = partial(
        federations.federate,
        caller,
        canary=request.canary,
        parallel=request.parallel,
        shared=request.shared,
        dry_run=dry_run,
    )
    try:
        return run(found, is_ambiguous=bool(request.tags or found.guessed))
    except BlockedError as error:
        error.hint = _create_hint(request, found.federation)
        if offer is None or not error.allows_light_chart or _needs_official_chart(found.federation):
            raise
        offer(error)
    light = replace(found.federation, chart=LIGHT_CHART)
    return run(replace(found, federation=light), is_ambiguous=False)  # the user has confirmed these clusters already


def _read_desired_state(caller: Caller, request: FederateRequest) -> DesiredState:
    if request.tags and (request.file or request.clusters):
        raise UsageError("--tag can't be combined with clusters or --file", "list all tags: meshkit discover")
    clusters = request.clusters
    if request.tags:
        clusters = discovery.find_contexts(caller, request.tags, request.name, request.settings)
    found = desired_state.read(caller, clusters, request.file, request.name, request.settings)
    wanted = found.federation
    wanted = replace(wanted, gitops=request.gitops or wanted.gitops, dns=request.dns or wanted.dns)
    wanted = switch_observer(wanted, is_wanted=request.observer)
    return replace(found, federation=switch_exports(wanted, is_wanted=request.service_exports))


def _needs_official_chart(wanted: Federation) -> bool:
    """Return whether the user chose the chart, or wrote Helm values or files in git for it."""
    return bool(wanted.chart) or wanted.gitops or _has_values(wanted)


def _has_values(wanted: Federation) -> bool:
    return any(dc.values for dc in wanted.datacenters)


def _create_hint(request: FederateRequest, wanted: Federation) -> str:
    """Return a hint with everything that the user must do to install the light chart instead."""
    steps = []
    if request.file:
        steps.append(f"set 'chart: light' in {'the mesh.yaml' if request.file == '-' else request.file}")
        if wanted.chart_repo or (wanted.chart_version and not wanted.chart_path):
            steps.append("remove chartVersion and chartRepo")
        if _has_values(wanted):
            steps.append("remove the values that only the official chart has")
    if wanted.gitops:
        steps.append("render and commit the light chart's files")
    preparation = f"{', '.join(steps)}, then " if steps else ""
    command = shlex.join(["meshkit", "federate", *_list_arguments(request), *request.other_options])
    return (
        "fix this and run the command again. Or use the light chart, which doesn't need these connections but injects "
        f"no sidecars. To do so, {preparation}run: {command}"
    )


def _list_arguments(request: FederateRequest) -> Iterator[str]:
    """Yield the request as words of a command line, with the light chart."""
    yield from request.clusters
    options = {
        "file": request.file,
        "federation": request.name,
        "tag": request.tags,
        **{name: value for name, value in request.settings.items() if name not in _CHART_SETTINGS},
        "chart": "" if request.file else LIGHT_CHART,
        "gitops": request.gitops,
        "dns": request.dns,
        "service_exports": request.service_exports,
        "observer": request.observer,
        "share_ca_key": bool(request.shared),
        "canary": request.canary,
        "parallel": request.parallel if request.parallel > 1 else None,
    }
    for name, value in options.items():
        yield from _format_option(name, value)


def _format_option(name: str, value: Any) -> list[str]:
    """Return the words for an option of a new federation, or nothing if the option has its default."""
    flags = {"gateway_internal": "--internal-gateways", "gateway_source_ranges": "--gateway-source-range"}
    flag = flags.get(name, f"--{name.replace('_', '-')}")
    if not value:
        return []
    if value is True:
        return [flag]
    values = value if isinstance(value, list | tuple) else [value]
    return [word for each in values for word in (flag, str(each))]
