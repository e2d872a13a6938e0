"""Read which version of meshkit has installed the programs in pods, and check that none is too old.

The agent has the version of its chart, and the proxies have theirs in an annotation of their Deployment. A controller
of ServiceExports has none, because only ``federate`` updates it, together with the agent and the shared proxies.

``status`` lists all older programs, but they are a problem only before ``OLDEST_VERSION``. Commands can't read the
pages of such pods, so other checks then lack their data.
"""

from __future__ import annotations

from functools import partial
from typing import Literal

import meshkit
from meshkit.base.kubernetes import get_value
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import FederationState, ProgramState
from meshkit.base.model.problems import Problem, Problems
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.concurrent_calls import MAX_CALLS, Call, call_all
from meshkit.mesh.checks.health_check import Check
from meshkit.mesh.consul import versions
from meshkit.mesh.federation.context import Context
from meshkit.probes.control.agent_names import PROBE_RELEASE
from meshkit.services.expose import proxy_config
from meshkit.services.expose.pod.proxy_names import PROXY
from meshkit.services.expose.proxy_status import OLDEST_VERSION, get_version, is_too_old

CALLS_PER_CLUSTER = 2
UPDATE = "replace the pods, although calls may fail meanwhile: meshkit federate"


def read_programs(context: Context) -> dict[str, tuple[ProgramState, ...]]:
    """Return the programs by datacenter. Omit Deployments that are missing, or that the user can't read."""
    calls: dict[tuple[str, str, str], Call] = {}
    programs: dict[str, tuple[ProgramState, ...]] = {}
    for dc in context.clusters:
        programs[dc.name] = ()
        calls[dc.name, PROBE_RELEASE, dc.namespace] = partial(_read_agent, context, dc)
        for place in proxy_config.find_places(context.federation.all_exposures, dc.name):
            calls[dc.name, PROXY, place.namespace] = partial(_read_proxies, context, dc, place.namespace)
    # Each simultaneous request needs its own TLS handshake, and the other reads of the status take longer anyway.
    results, _ = call_all(calls, limit=min(MAX_CALLS, CALLS_PER_CLUSTER * len(programs)))
    for (datacenter, _, _), program in results.items():
        if program:
            programs[datacenter] += (program,)
    return programs


def _read_agent(context: Context, dc: Datacenter) -> ProgramState | None:
    found = context.kube[dc.name].get(Ref("Deployment", PROBE_RELEASE, dc.namespace))
    if found is None:
        return None
    version = (get_value(found, "metadata.labels.chart") or "").removeprefix(f"{PROBE_RELEASE}-")
    return _create_state("agent", namespace=dc.namespace, version=version)


def _read_proxies(context: Context, dc: Datacenter, namespace: str) -> ProgramState | None:
    found = context.kube[dc.name].get(Ref("Deployment", PROXY, namespace))
    return _create_state("proxies", namespace=namespace, version=get_version(found)) if found else None


def _create_state(kind: Literal["agent", "proxies"], *, namespace: str, version: str) -> ProgramState:
    own = versions.parse_release(meshkit.__version__)
    found = versions.parse_release(version) or own
    return ProgramState(kind, namespace=namespace, version=version, is_older=found < own, is_newer=found > own)


def _find_too_old(state: FederationState) -> Problems:
    fix = f"commit new files from meshkit render, then {UPDATE}" if state.is_gitops else ""
    for dc in state.datacenters:
        for each in dc.programs:
            if is_too_old(each.version):
                pods = "the mesh probe runs" if each.kind == "agent" else f"the proxies in {each.namespace} run"
                yield Problem(f"{dc.name}: {pods} meshkit {each.version}", dc.name, fix=fix)


CHECKS = (
    Check[FederationState](
        code="pods_too_old",
        category="versions",
        fact=f"mesh probes, proxies and controllers run meshkit {OLDEST_VERSION} or later",
        fix=UPDATE,
        detect=_find_too_old,
        needs="nothing",
        applies=lambda state: any(_find_too_old(state)),
    ),
)
