"""Define the steps that test the calls from one datacenter to another."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import dataclass, replace
from http import HTTPStatus

from meshkit.api import probe_runs
from meshkit.api.connectivity import installation
from meshkit.api.exposure_probes import single_runs
from meshkit.api.traces import federated
from meshkit.api.traces.options import parse_options
from meshkit.base.errors import MeshkitError
from meshkit.base.model.exposure import Exposure, Place
from meshkit.base.model.federation_state import Verdict
from meshkit.diagnosis.connectivity import workload
from meshkit.diagnosis.connectivity.pod import program
from meshkit.diagnosis.connectivity.results import Outcome
from meshkit.diagnosis.connectivity.scratch import NAMESPACE
from meshkit.diagnosis.trace.arguments.readings import parse_arguments
from meshkit.diagnosis.trace.exposed.collect import ports
from meshkit.mesh.consul.config_entries import Intention
from meshkit.mesh.federation.config_entries import service_intentions
from meshkit.mesh.federation.context import Context
from meshkit.probes.control.runs import ProbePlan
from meshkit.probes.plain.prepared_run import PreparedRun
from meshkit.probes.specs.request import ProbeRequest, parse_pace
from meshkit.report import trace_output
from meshkit.report.formatting import format_duration
from meshkit.report.probes import json_report
from meshkit.services.expose import isolation_outcomes, proxy_status, verification
from meshkit.services.expose.planning.configs import get_identity
from meshkit.services.expose.pod.names import DENIED

PROBES = 10
TRACE_VERDICTS: dict[str, Verdict] = {"healthy": "pass", "degraded": "warn", "broken": "fail", "unknown": "skip"}


@dataclass(frozen=True)
class Direction:
    """The calls from the scratch namespace ``caller`` to the pod in ``server``."""

    context: Context
    caller: Place
    server: Place

    @property
    def exposure(self) -> Exposure:
        """Return the server's exposure with only this caller."""
        for each in installation.list_exposures(self.context):
            if self.server in each.servers:
                return replace(each, callers=(self.caller,))
        raise MeshkitError("another run has deleted the test's exposure")

    @property
    def target(self) -> str:
        """Return the destination as an argument of ``trace`` and ``probe run``."""
        return f"{self.server}/{self.exposure.hostname}"

    def fetch(self, path: str) -> program.Response:
        """Send a request from the caller's pod."""
        return workload.fetch(self.context, self.caller.datacenter, self.exposure.hostname, path)


def _verify_exposure(direction: Direction) -> Outcome:
    answers = verification.verify(direction.context, [direction.exposure])
    if not answers:
        return Outcome("skip", "no request was sent, because a scratch namespace is gone")
    text = f"HTTP {answers[0].status} after {format_duration(answers[0].seconds)}"
    return Outcome("pass" if answers[0].status == HTTPStatus.OK else "fail", text)


def _probe(direction: Direction) -> Outcome:
    context = direction.context
    source = direction.caller.datacenter
    pace = parse_pace("http", count=PROBES, interval="200ms", timeout="5s")
    spec = single_runs.find_spec(context, ProbeRequest((str(direction.caller),), (direction.target,)), pace, ())
    if spec is None:
        return Outcome("skip", "found no exposure to probe")
    probe = spec.create_probe(spec.get_series(source), spec.create_target())
    plan = ProbePlan({source: (probe,)}, pods={source: workload.find_pod(context, source)})
    there = context.limit_to(replace(context.get_cluster(source), namespace=NAMESPACE))
    prepared = PreparedRun(there, plan, missing={}, federation=context.federation.name)
    report = probe_runs.run_with_progress(context.observe, plan, pace, prepared.run)
    evidence = json_report.as_json(report)
    summary = report.summaries.get(probe.series)
    if summary and summary.failed:
        text = f"{summary.failed} of {summary.sent} probes failed: {summary.main_reason}"
        return Outcome("fail", text, evidence=evidence)
    if not (summary and summary.sent and report.succeeded):
        return Outcome("skip", report.missing.get(source, "the agent sent no probe"), evidence=evidence)
    text = f"{summary.sent} probes succeeded, with a median of {format_duration(summary.median_s)}"
    return Outcome("pass", text, evidence=evidence)


def _download(direction: Direction) -> Outcome:
    response = direction.fetch(program.DOWNLOAD_PATH)
    expected = hashlib.sha256()
    for block in program.generate_download(direction.server.datacenter):
        expected.update(block)
    evidence = {**response, "expected_sha256": expected.hexdigest()}
    if response["status"] != HTTPStatus.OK:
        text = f"the request failed: {_describe(response)}"
    elif response["error"] or response["size"] != program.DOWNLOAD_BYTES:
        reason = response["error"] or "the response ended"
        text = f"received {response['size']:,} of {program.DOWNLOAD_BYTES:,} bytes: {reason}"
    elif response["sha256"] != expected.hexdigest():
        text = "the received bytes differ from those that the server sent"
    else:
        return Outcome("pass", f"received {program.DOWNLOAD_MIB} MiB with the right SHA-256", evidence=evidence)
    return Outcome("fail", text, evidence=evidence)


def _trace(direction: Direction) -> Outcome:
    ends = parse_arguments(str(direction.caller), direction.target).get_exposed()
    found = federated.trace_exposure(direction.context, ports.find_paths(direction.context, *ends), parse_options())
    outcome = Outcome(TRACE_VERDICTS[found.verdict], found.verdict, evidence=trace_output.as_json(found))
    if cause := found.cause:
        return replace(outcome, detail=f"{found.verdict} at {cause.hop}: {cause.text}", hint=cause.fix, code=cause.code)
    return outcome


def _read_isolation(direction: Direction) -> Outcome:
    """Return what the verification of the exposure has found. As in ``check``, an open port is only a warning."""
    stored = isolation_outcomes.read(direction.context, direction.caller)
    found = isolation_outcomes.get_outcome(direction.exposure, direction.caller, stored)
    if found == isolation_outcomes.ISOLATED:
        return Outcome("pass", "a pod in another namespace can't connect")
    if found == isolation_outcomes.OPEN:
        hint = f"turn on the enforcement of NetworkPolicies in {direction.caller.datacenter}"
        return Outcome("warn", "a pod in another namespace can connect", hint, code="exposure_not_isolated")
    return Outcome("skip", "the mesh probe could not test the NetworkPolicy")


def _deny(direction: Direction) -> Outcome:
    """Deny the caller. The proxies must name the denial, because a request also fails on a broken path."""
    context = direction.context
    caller = direction.caller
    before = direction.fetch("/")
    if before["status"] != HTTPStatus.OK:
        return Outcome("fail", f"the request failed even before the denial: {_describe(before)}")
    service_intentions.write(context, Intention(get_identity(caller), get_identity(direction.server), "deny"))

    def pending() -> str:
        states = proxy_status.get_states(direction.exposure, {caller: proxy_status.read_pods(context, caller)})
        state = states[direction.server.datacenter]
        if state != DENIED:
            return f"the proxies don't report the denial yet, but the state {state}"
        after = direction.fetch("/")
        return "" if after["status"] >= HTTPStatus.BAD_REQUEST else f"the caller is not refused yet: {_describe(after)}"

    context.wait("denial", "", pending, timeout_s=min(verification.TIMEOUT_S, context.timeout_s))
    return Outcome("pass", "the mesh refuses a caller that an intention denies")


def _describe(response: program.Response) -> str:
    return response["error"] or f"HTTP {response['status']}"


@dataclass(frozen=True)
class DirectionStep:
    """A step that runs for each direction. ``needs`` names a step that must have passed in the same direction."""

    name: str
    run: Callable[[Direction], Outcome]
    needs: str = ""


STEPS = (
    DirectionStep("exposure", _verify_exposure),
    DirectionStep("download", _download, needs="exposure"),
    DirectionStep("probe", _probe, needs="exposure"),
    DirectionStep("trace", _trace),  # finds the cause if an earlier step has failed
    DirectionStep("isolation", _read_isolation, needs="exposure"),
    DirectionStep("denial", _deny, needs="exposure"),  # last, because the denial stays until the cleanup
)
