"""Render the fix of each cause and the hint of each check for a real federation, and paste their commands.

This works with both charts. It finds new causes and checks by itself.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

import pytest
from federation.mesh import NAME, wait_for
from lab_clusters import Lab
from pasting import shell

from hint_commands import QUOTED, ROOT, VALUE, find_commands, read_texts
from meshkit.base.events import ignore
from meshkit.base.model.problems import Problem
from meshkit.base.process import invocation
from meshkit.diagnosis.health.health_evaluator import CHECKS
from meshkit.diagnosis.trace.engine.cause import Cause
from meshkit.diagnosis.trace.engine.hops import ServicePath, ServiceRef
from meshkit.diagnosis.trace.mesh.causes import MESH_CAUSES
from meshkit.diagnosis.trace.mesh.collect.sidecar_tracer import Trace
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import MESH_PATH
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence
from meshkit.mesh.checks.health_check import fill_fix
from meshkit.mesh.consul.consul_names import GATEWAY_SERVICE, probe_service
from meshkit.mesh.federation import consul_connections
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_observation import observe
from meshkit.mesh.federation.state_directory import State

TIMEOUT_S = 60.0


def find_problems(lab: Lab) -> dict[str, str]:
    """Return the commands that don't work, with the reasons. The probe of the secondary connects to the primary's."""
    with _connect(lab) as context:
        secondary, primary = context.federation.secondaries[0].name, context.federation.primary.name
        path = ServicePath(*(ServiceRef(name, probe_service(name)) for name in (secondary, primary)))
        texts = [*_render_fixes(context, path), *_render_hints(context, path)]
        commands = {command: code for code, text in texts for command in find_commands(text)}
        assert len(commands) > len(shell.RUNS)
        problems = {f"{code}: {each}": shell.find_problem(lab, context, each) for each, code in commands.items()}
    return {command: problem for command, problem in problems.items() if problem}


@contextmanager
def _connect(lab: Lab) -> Iterator[Context]:
    """Connect to the federation, and select it as the command line does on a machine with several federations."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("KUBECONFIG", str(lab.kubeconfig))
        patch.setenv("MESHKIT_STATE_DIR", str(lab.state))
        patch.setattr(invocation.get(), "federation", NAME)
        state = State(NAME)
        identity = state.identity()
        assert identity
        with consul_connections.connect(identity.federation, state, ignore, TIMEOUT_S) as context:
            yield context


def _render_fixes(context: Context, path: ServicePath) -> Iterator[tuple[str, str]]:
    """Yield each fix for both datacenters, as if a trace had detected its cause there."""
    traces = []

    def has_pods() -> bool:
        traces.append(Trace(context, path)())
        return all(side.pod for side in traces[-1].sides)

    wait_for(has_pods, "a trace that finds both pods")
    for cause in _list_causes(path.destination.service):
        service = GATEWAY_SERVICE if "gateway" in cause.hop else path.destination.service
        names = {"service": service, "name": service, "kind": "service-resolver", "address": "192.0.2.1"}
        found = [
            Problem("", end.datacenter, names=names | _name_node(context, cause, end.datacenter))
            for end in (path.source, path.destination)
        ]
        detected = replace(cause, detect=lambda _, found=found: found)  # type: ignore[misc]
        yield from ((cause.code, finding.fix) for finding in MESH_PATH.evaluate(traces[-1], detected))


def _name_node(context: Context, cause: Cause[Evidence], datacenter: str) -> dict[str, str]:
    """Return the Kubernetes node for the cause that names one. A lab's only node has its cluster's name."""
    return {"node": context.get_cluster(datacenter).context} if cause.code == "node_lost" else {}


def _list_causes(value: str) -> Iterator[Cause[Evidence]]:
    """Yield all causes, and a cause for each other text in their modules, because detections can replace the fix."""
    yield from MESH_CAUSES
    known = {text for cause in MESH_CAUSES for text in (cause.fact, cause.symptom, cause.evidence, cause.fix)}
    sample = next(cause for cause in MESH_CAUSES if cause.hop == "destination sidecar")
    for path in sorted((ROOT / "meshkit/diagnosis/trace/mesh/causes").glob("*.py")):
        for line, text in read_texts(path):
            if text not in known:
                yield replace(sample, code=f"{path.name}:{line}", fix=text.replace(VALUE, value).replace(QUOTED, value))


def _render_hints(context: Context, path: ServicePath) -> Iterator[tuple[str, str]]:
    """Yield the hint of each check for both datacenters."""
    state = observe(context)
    for check in CHECKS:
        for end in (path.source, path.destination):
            hint = fill_fix(
                check.fix, [Problem("", end.datacenter, names={"service": path.destination.service})], state
            )
            # Only the user knows which service may connect.
            yield (
                check.code,
                hint.replace("SOURCE", path.source.service) if check.code == "failover_not_allowed" else hint,
            )
