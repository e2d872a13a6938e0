"""Run a connectivity test from its plan to its cleanup.

Each step that changes the federation connects again. It then has the current desired state, and waits that Ctrl-C has
not canceled.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from functools import partial
from itertools import permutations, product
from pathlib import Path

from meshkit.api.connectivity import installation, reports
from meshkit.api.connectivity.directions import STEPS, Direction, DirectionStep
from meshkit.api.connectivity.recorder import CLEANUP, Connect, Key, Recorder
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note
from meshkit.base.model.exposure import Place
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.lease import Lease
from meshkit.diagnosis.connectivity.results import ConnectivityReport, Outcome
from meshkit.diagnosis.connectivity.scratch import NAMESPACE
from meshkit.diagnosis.support.gather import create_redactor
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context, find_datacenter
from meshkit.mesh.federation.desired.lookup import FederationChoice
from meshkit.report.connectivity_output import plan_as_text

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
        target = reports.choose_file(context, file) if file else None
        keys = [Key(step.name, here.name, there.name) for here, there in permutations(chosen, 2) for step in STEPS]
        recorder = Recorder(caller.observe, (PODS, PROXIES, *keys, CLEANUP))
        changes = tuple(installation.plan(context, chosen))
        report = ConnectivityReport(context.federation.name, tuple(recorder.outcomes.values()), changes)
        if dry_run:
            return report
        lease = ScratchLease(context, context.federation.primary, NAMESPACE, f"namespace {NAMESPACE}")
        lease.check_free()
        caller.say(plan_as_text(report))
        caller.confirm(f"test federation {report.federation}?")
        report = replace(report, environment=reports.read_environment(context))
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
            report = reports.redact(replace(report, steps=tuple(recorder.outcomes.values())), redactor)
            if target:
                report = reports.write(context, report, target)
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
        has_pods = recorder.run(PODS, connect, partial(installation.start_pods, chosen))
        if has_pods and recorder.run(PROXIES, connect, partial(installation.expose, chosen)):
            with connect() as context:
                _test_directions(context, recorder, chosen)
    except KeyboardInterrupt:
        caller.observe(Note("cleaning up; if you press Ctrl-C again, the next test removes the rest"))
        raise
    finally:
        recorder.run(CLEANUP, connect, installation.remove)


def _test_directions(context: Context, recorder: Recorder, chosen: Sequence[Datacenter]) -> None:
    """Run one step at a time, because a download or a denial would disturb the probes and traces of others."""
    for step, (here, there) in product(STEPS, permutations(chosen, 2)):
        key = Key(step.name, here.name, there.name)
        if not step.needs or recorder.outcomes[key._replace(step=step.needs)].passed:
            recorder.run(key, lambda: nullcontext(context), partial(_run_step, step, key))


def _run_step(step: DirectionStep, key: Key, context: Context) -> Outcome:
    return step.run(Direction(context, caller=Place(key.source, NAMESPACE), server=Place(key.destination, NAMESPACE)))
