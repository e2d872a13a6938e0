"""Run a connectivity test from its plan to its cleanup, and write its report without secrets.

The test sends real traffic between all datacenters, in a scratch namespace that a Lease reserves. ``Recorder`` runs
the steps of ``connectivity_steps``, shows their progress and keeps their outcomes. A failed step is an outcome, not an
error. The cleanup runs and the report is written also after a failure or an interruption.

Each step that changes the federation connects again. It then has the current desired state, and waits that Ctrl-C has
not canceled.
"""

from __future__ import annotations

import json
import os
import platform
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import replace
from functools import partial
from itertools import permutations, product
from pathlib import Path
from typing import Any, NamedTuple

import meshkit
from meshkit.api import connectivity_steps, health_reports
from meshkit.api.connectivity_steps import STEPS, Direction, DirectionStep
from meshkit.base.errors import CombinedError, MeshkitError, UsageError
from meshkit.base.events import Event, Finished, Note, Observer, Progress, Started, TaskFailed
from meshkit.base.model.exposure import Place
from meshkit.base.model.federation import Datacenter
from meshkit.base.process import invocation
from meshkit.clusters.lease import Lease
from meshkit.diagnosis.connectivity.connectivity_results import ConnectivityReport, Outcome
from meshkit.diagnosis.connectivity.scratch_namespace import NAMESPACE
from meshkit.diagnosis.support.bundle_collection import create_redactor
from meshkit.diagnosis.support.bundle_content import Redactor
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context, find_datacenter
from meshkit.mesh.federation.desired.federation_lookup import FederationChoice
from meshkit.report import connectivity_output, status_output
from meshkit.report.connectivity_output import plan_as_text

Connect = Callable[[], AbstractContextManager[Context]]


class Key(NamedTuple):
    """A step, with its direction if it has one."""

    step: str
    source: str = ""
    destination: str = ""


CLEANUP = Key("cleanup")


class Recorder:
    """The outcomes of all planned steps. A step counts as skipped until it has a result."""

    def __init__(self, observe: Observer, keys: Iterable[Key]) -> None:
        self._observe = observe
        self.outcomes = {key: Outcome("skip", "not run", **key._asdict()) for key in keys}

    def run(self, key: Key, connect: Connect, work: Callable[[Context], Outcome]) -> bool:
        """Run a step, and return whether it passed. A MeshkitError becomes its outcome."""
        scope = self.outcomes[key].direction
        notes: list[str] = []

        def observe(event: Event) -> None:
            text = f"{event.scope}: " if event.scope and not scope else ""
            if isinstance(event, Progress | Note) and event.text:
                self._observe(Progress(key.step, text + event.text, scope))
            if isinstance(event, Note):
                notes.append(text + event.text)

        began = time.monotonic()
        self._observe(Started(key.step, scope))
        try:
            with connect() as context:
                outcome = work(replace(context, observe=observe))
        except MeshkitError as error:
            outcome = _convert_error(error)
        seconds = round(time.monotonic() - began, 3)
        evidence = {**outcome.evidence, "messages": notes}
        hint = invocation.complete_hint(_choose_hint(key, outcome))
        self.outcomes[key] = replace(outcome, **key._asdict(), seconds=seconds, hint=hint, evidence=evidence)
        self._observe(
            Finished(key.step, seconds, scope) if outcome.passed else TaskFailed(key.step, "did not pass", scope)
        )
        return outcome.passed


def _convert_error(error: MeshkitError) -> Outcome:
    parts = error.errors if isinstance(error, CombinedError) else (error,)
    evidence = {"errors": [{"message": each.message, "detail": each.detail, "hint": each.hint} for each in parts]}
    text = "; ".join(each.message for each in parts)
    return Outcome("fail", text, hint=parts[0].hint, code=parts[0].code, evidence=evidence)


def _choose_hint(key: Key, outcome: Outcome) -> str:
    """Return a hint that still works after the cleanup has deleted the scratch namespace."""
    if outcome.verdict == "pass":
        return ""
    if key == CLEANUP:
        return f"{outcome.hint or 'correct that'}; to remove the rest, run: meshkit check --connectivity"
    if outcome.hint and NAMESPACE not in outcome.hint:
        return outcome.hint
    return "read this step's evidence in the report, or look for the cause: meshkit check --deep"


PODS = Key("pods")
PROXIES = Key("proxies")


class ScratchLease(Lease):
    """The Lease that keeps one test from deleting the namespace of another. It doesn't lock the federation."""

    def release(self) -> None:
        """Release and delete the lease, so that the test leaves nothing behind."""
        super().release()
        with suppress(MeshkitError):
            found = self._kube.get(self._ref)
            if found and not found["spec"].get("holderIdentity"):
                self._kube.delete(self._ref, version=found["metadata"]["resourceVersion"])


def run(
    caller: Caller, choice: FederationChoice, names: Sequence[str], file: Path | None, *, dry_run: bool
) -> ConnectivityReport:
    """Test all directions between the named datacenters (default: all). A failed step is a result, not an error."""
    with caller.connect(*choice.find(caller)) as context:
        context.state.require_complete()
        chosen = _choose_datacenters(context, names)
        target = choose_report_file(context, file) if file else None
        keys = [Key(step.name, here.name, there.name) for here, there in permutations(chosen, 2) for step in STEPS]
        recorder = Recorder(caller.observe, (PODS, PROXIES, *keys, CLEANUP))
        changes = tuple(connectivity_steps.plan(context, chosen))
        report = ConnectivityReport(context.federation.name, tuple(recorder.outcomes.values()), changes)
        if dry_run:
            return report
        lease = ScratchLease(context, context.federation.primary, NAMESPACE, f"namespace {NAMESPACE}")
        lease.check_free()
        caller.say(plan_as_text(report))
        caller.confirm(f"test federation {report.federation}?")
        report = replace(report, environment=read_environment(context))
        redactor, _ = create_redactor(context)
        lease.require()
        try:
            _run_steps(caller, partial(_connect, caller, choice, lease), recorder, chosen)
        except (KeyboardInterrupt, MeshkitError):
            if target:
                caller.observe(Note(f"writing the report of the unfinished test to {target}"))
            raise
        finally:
            lease.release()
            report = redact_report(replace(report, steps=tuple(recorder.outcomes.values())), redactor)
            if target:
                report = write_report(context, report, target)
        return report


def _choose_datacenters(context: Context, names: Sequence[str]) -> Sequence[Datacenter]:
    chosen = [find_datacenter(context, name) for name in dict.fromkeys(names)] or context.clusters
    if len(chosen) == 1:
        hint = "repeat --datacenter, or remove it" if names else "add a cluster: meshkit federate CONTEXT"
        raise UsageError("a connectivity test needs at least two datacenters", hint)
    return chosen


@contextmanager
def _connect(caller: Caller, choice: FederationChoice, lease: Lease) -> Iterator[Context]:
    """Connect unless another test has taken over the scratch namespace, as it can while this machine is suspended."""
    lease.require()
    with caller.connect(*choice.find(caller)) as context:
        yield context


def _run_steps(caller: Caller, connect: Connect, recorder: Recorder, chosen: Sequence[Datacenter]) -> None:
    try:
        has_pods = recorder.run(PODS, connect, partial(connectivity_steps.start_pods, chosen))
        if has_pods and recorder.run(PROXIES, connect, partial(connectivity_steps.expose, chosen)):
            with connect() as context:
                _test_directions(context, recorder, chosen)
    except KeyboardInterrupt:
        caller.observe(Note("cleaning up; if you press Ctrl-C again, the next test removes the rest"))
        raise
    finally:
        recorder.run(CLEANUP, connect, connectivity_steps.remove)


def _test_directions(context: Context, recorder: Recorder, chosen: Sequence[Datacenter]) -> None:
    """Run one step at a time, because a download or a denial would disturb the probes and traces of others."""
    for step, (here, there) in product(STEPS, permutations(chosen, 2)):
        key = Key(step.name, here.name, there.name)
        if not step.needs or recorder.outcomes[key._replace(step=step.needs)].passed:
            recorder.run(key, lambda: nullcontext(context), partial(_run_step, step, key))


def _run_step(step: DirectionStep, key: Key, context: Context) -> Outcome:
    return step.run(Direction(context, caller=Place(key.source, NAMESPACE), server=Place(key.destination, NAMESPACE)))


def choose_report_file(context: Context, given: Path) -> Path:
    """Return the path of a new file, or raise UsageError. In a directory, the name has the federation and the time."""
    name = f"meshkit-connectivity-{context.federation.name}-{context.clock.now():%Y%m%d-%H%M%S}.json"
    file = given / name if os.path.isdir(given) else given  # noqa: PTH112 - Path raises PermissionError
    if os.path.lexists(file):
        raise UsageError(f"--write: {file} already exists", hint="delete the file or choose another name")
    if not os.access(file.parent, os.W_OK | os.X_OK):
        raise UsageError(f"can't write the report to directory {file.parent}", hint="choose another one with --write")
    return file


def read_environment(context: Context) -> dict[str, Any]:
    """Return the versions and the federation's status. Leave out Helm values, which can contain secrets."""
    return {
        "meshkit": meshkit.__version__,
        "python": platform.python_version(),
        "system": platform.system(),
        "chart": context.federation.chart,
        "chart_version": context.federation.chart_version,
        "status": status_output.as_json(health_reports.read_status(context)),
    }


def redact_report(report: ConnectivityReport, redactor: Redactor) -> ConnectivityReport:
    """Return a report without secrets. Clean each text by itself, because a replacement in JSON could break it."""

    def clean(value: Any) -> Any:
        if isinstance(value, Mapping):
            return {key: clean(each) for key, each in value.items()}
        if isinstance(value, list | tuple):
            return [clean(each) for each in value]
        return redactor.clean(value) if isinstance(value, str) else value

    steps = tuple(Outcome(**clean(vars(each))) for each in report.steps)
    return replace(report, steps=steps, environment=clean(report.environment))


def write_report(context: Context, report: ConnectivityReport, file: Path) -> ConnectivityReport:
    """Write the report, and return it with its path. After an error, only warn, so that the results aren't lost."""
    try:
        file.touch(mode=0o600, exist_ok=False)
        file.write_text(json.dumps(connectivity_output.as_json(report), indent=2) + "\n", encoding="utf-8")
    except OSError as error:
        context.observe(Note(f"warning: can't write the report to {file}: {error.strerror}"))
        return report
    return replace(report, file=str(file))
