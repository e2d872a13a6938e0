"""Define the steps of a connectivity test: its installation, the tests of each direction, and its removal.

The test starts a pod in the scratch namespace of each datacenter, and exposes it to all other datacenters. ``STEPS``
then test the calls from one datacenter to another, with the code that ``expose``, ``probe run`` and ``trace`` use.
The test changes no namespace of the user. So it refuses to start while other proxies have pending changes.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from http import HTTPStatus

from meshkit.api import exposing, exposure_probes, probe_runs
from meshkit.api.traces import federated_traces
from meshkit.api.traces.trace_options import parse_options
from meshkit.base.errors import MeshkitError
from meshkit.base.model.changes import Change
from meshkit.base.model.exposure import ExposeRequest, Exposure, Place
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import Verdict
from meshkit.diagnosis.connectivity import scratch_namespace
from meshkit.diagnosis.connectivity.connectivity_results import Outcome
from meshkit.diagnosis.connectivity.pod import download_program
from meshkit.diagnosis.connectivity.pod.download_program import DOWNLOAD_MIB
from meshkit.diagnosis.connectivity.scratch_namespace import NAMESPACE
from meshkit.diagnosis.trace.exposed.collect import exposed_ports
from meshkit.diagnosis.trace.trace_arguments import parse_arguments
from meshkit.mesh.consul.config_entries import Intention
from meshkit.mesh.federation import user_intentions
from meshkit.mesh.federation.context import Context
from meshkit.probes.control.agent_runs import PreparedRun, ProbePlan
from meshkit.probes.specs.probe_request import ProbeRequest, parse_pace
from meshkit.report import trace_output
from meshkit.report.formatting import count, format_duration
from meshkit.report.probes import probe_formats
from meshkit.services.expose import (
    desired_exposures,
    exposure_verification,
    isolation_outcomes,
    proxy_installation,
    proxy_namespaces,
    proxy_status,
    proxy_updates,
)
from meshkit.services.expose.planning.site_configs import get_identity
from meshkit.services.expose.pod.proxy_names import DENIED
from meshkit.services.expose.proxy_config import find_places


def list_exposures(context: Context) -> list[Exposure]:
    """Return the exposures that a test has created."""
    return [
        each
        for each in context.federation.exposures
        if (each.namespace, each.service) == (NAMESPACE, scratch_namespace.NAME)
    ]


def plan(context: Context, chosen: Sequence[Datacenter]) -> Iterator[Change]:
    """Yield what a test does. Raise MeshkitError if it would change a namespace of the user."""
    for name, found in context.each(partial(scratch_namespace.find, context)).items():
        if found:
            yield Change("delete", f"namespace {NAMESPACE}", name, "left by an earlier test")
    _require_current_proxies(context)
    for dc in chosen:
        yield Change("create", f"namespace {NAMESPACE} with a test pod, its exposure and proxies", dc.name)
        for name in scratch_namespace.list_pull_secrets(context.federation, dc):
            yield Change("create", f"a copy of secret/{name} in that namespace", dc.name, "to pull images")
    directions = len(chosen) * (len(chosen) - 1)
    yield Change("verify", f"{directions} directions", why=f"sends {directions * DOWNLOAD_MIB:,} MiB between clusters")
    yield Change("delete", f"the test's exposures, and namespace {NAMESPACE} with its Secrets")


def _require_current_proxies(context: Context) -> None:
    """Refuse pending changes of other proxies, because each change of an exposure would also apply those."""

    def is_outdated(place: Place) -> bool:
        return any(proxy_updates.compare(context, context.get_cluster(place.datacenter), place))

    present = proxy_namespaces.list_present(context, find_places(context.federation.all_exposures))
    found, _ = proxy_namespaces.try_each(context, is_outdated, present)  # a change skips the namespaces with errors too
    pending = [*filter(found.get, present), *proxy_installation.list_unused(context)]
    if others := [str(place) for place in pending if place.namespace != NAMESPACE]:
        text = f"the proxies in {', '.join(others)} are not up to date, and the test must not change them"
        raise MeshkitError(text, hint="update them first: meshkit federate")


def start_pods(chosen: Sequence[Datacenter], context: Context) -> Outcome:
    """Remove what a killed test has left, and start a pod in a new namespace of each datacenter."""
    remove(context)
    context.each(partial(scratch_namespace.create, context), chosen)
    context.each(partial(scratch_namespace.start, context), chosen)
    return Outcome("pass", f"{count(len(chosen), 'test pod')} are ready")


def expose(chosen: Sequence[Datacenter], context: Context) -> Outcome:
    """Expose each datacenter's pod to all others. Each has its own name, so that no failover can hide a fault."""
    for number, dc in enumerate(chosen, 1):
        request = ExposeRequest(
            services=[f"{dc.name}/{NAMESPACE}/{scratch_namespace.NAME}"],
            to=[other.name for other in chosen if other != dc],
            name=f"{scratch_namespace.NAME}-{number}",
        )
        context, _ = desired_exposures.add(context, request, lambda _: ())
    exposing.apply(context, list_exposures(context), dry_run=False)
    return Outcome("pass", f"the proxies of {count(len(chosen), 'exposure')} are ready")


def remove(context: Context) -> Outcome:
    """Delete the exposures with their tokens and intentions. Even if that fails, delete the reachable namespaces."""
    try:
        _delete_exposures(context)
    except MeshkitError:
        context.try_each(partial(scratch_namespace.delete, context))
        raise
    context.each(partial(scratch_namespace.delete, context))
    return Outcome("pass", f"deleted the exposures and namespace {NAMESPACE}")


def _delete_exposures(context: Context) -> None:
    own = list_exposures(context)
    if own or any(place.namespace == NAMESPACE for place in proxy_installation.list_unused(context)):
        others = [each for each in context.federation.exposures if each not in own]
        exposing.apply(desired_exposures.with_exposures(context, others), own, dry_run=False)
        proxy_namespaces.raise_all([error for place, error in context.skipped.items() if place.namespace == NAMESPACE])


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
        for each in list_exposures(self.context):
            if self.server in each.servers:
                return replace(each, callers=(self.caller,))
        raise MeshkitError("another run has deleted the test's exposure")

    @property
    def target(self) -> str:
        """Return the destination as an argument of ``trace`` and ``probe run``."""
        return f"{self.server}/{self.exposure.hostname}"

    def fetch(self, path: str) -> download_program.Response:
        """Send a request from the caller's pod."""
        return scratch_namespace.fetch(self.context, self.caller.datacenter, self.exposure.hostname, path)


def _verify_exposure(direction: Direction) -> Outcome:
    answers = exposure_verification.verify(direction.context, [direction.exposure])
    if not answers:
        return Outcome("skip", "no request was sent, because a scratch namespace is gone")
    text = f"HTTP {answers[0].status} after {format_duration(answers[0].seconds)}"
    return Outcome("pass" if answers[0].status == HTTPStatus.OK else "fail", text)


def _probe(direction: Direction) -> Outcome:
    context = direction.context
    source = direction.caller.datacenter
    pace = parse_pace("http", count=PROBES, interval="200ms", timeout="5s")
    spec = exposure_probes.find_spec(context, ProbeRequest((str(direction.caller),), (direction.target,)), pace, ())
    if spec is None:
        return Outcome("skip", "found no exposure to probe")
    probe = spec.create_probe(spec.get_series(source), spec.create_target())
    plan = ProbePlan({source: (probe,)}, pods={source: scratch_namespace.find_pod(context, source)})
    there = context.limit_to(replace(context.get_cluster(source), namespace=NAMESPACE))
    prepared = PreparedRun(there, plan, federation=context.federation.name)
    report = probe_runs.run_with_progress(context.observe, prepared, pace)
    evidence = probe_formats.as_json(report)
    summary = report.summaries.get(probe.series)
    if summary and summary.failed:
        text = f"{summary.failed} of {summary.sent} probes failed: {summary.main_reason}"
        return Outcome("fail", text, evidence=evidence)
    if not (summary and summary.sent and report.succeeded):
        return Outcome("skip", report.missing.get(source, "the agent sent no probe"), evidence=evidence)
    text = f"{summary.sent} probes succeeded, with a median of {format_duration(summary.median_s)}"
    return Outcome("pass", text, evidence=evidence)


def _download(direction: Direction) -> Outcome:
    response = direction.fetch(download_program.DOWNLOAD_PATH)
    expected = hashlib.sha256()
    for block in download_program.generate_download(direction.server.datacenter):
        expected.update(block)
    evidence = {**response, "expected_sha256": expected.hexdigest()}
    if response["status"] != HTTPStatus.OK:
        text = f"the request failed: {_describe(response)}"
    elif response["error"] or response["size"] != download_program.DOWNLOAD_BYTES:
        reason = response["error"] or "the response ended"
        text = f"received {response['size']:,} of {download_program.DOWNLOAD_BYTES:,} bytes: {reason}"
    elif response["sha256"] != expected.hexdigest():
        text = "the received bytes differ from those that the server sent"
    else:
        return Outcome(
            "pass", f"received {download_program.DOWNLOAD_MIB} MiB with the right SHA-256", evidence=evidence
        )
    return Outcome("fail", text, evidence=evidence)


def _trace(direction: Direction) -> Outcome:
    ends = parse_arguments(str(direction.caller), direction.target).get_exposed()
    found = federated_traces.trace_exposure(
        direction.context, exposed_ports.find_paths(direction.context, *ends), parse_options()
    )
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
    user_intentions.write(context, Intention(get_identity(caller), get_identity(direction.server), "deny"))

    def pending() -> str:
        states = proxy_status.get_states(direction.exposure, {caller: proxy_status.read_pods(context, caller)})
        state = states[direction.server.datacenter]
        if state != DENIED:
            return f"the proxies don't report the denial yet, but the state {state}"
        after = direction.fetch("/")
        return "" if after["status"] >= HTTPStatus.BAD_REQUEST else f"the caller is not refused yet: {_describe(after)}"

    context.wait("denial", "", pending, timeout_s=min(exposure_verification.TIMEOUT_S, context.timeout_s))
    return Outcome("pass", "the mesh refuses a caller that an intention denies")


def _describe(response: download_program.Response) -> str:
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
