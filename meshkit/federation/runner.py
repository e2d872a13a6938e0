"""Define the steps of ``federate``, and run steps in order.

Steps that need no changes are skipped. An interrupted run can be repeated, because each step reads the clusters and the
state directory instead of results that earlier steps left in memory.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from meshkit.changes import Change, StepResult
from meshkit.errors import MeshkitError
from meshkit.events import Finished, Started, TaskFailed
from meshkit.federation.config_entries import service_failover
from meshkit.federation.context import Context
from meshkit.federation.dns import forwarding
from meshkit.federation.steps import (
    certificates,
    datacenters,
    gateways,
    preflight,
    proxies,
    settings,
    trust,
    verify,
    webhook,
)


@dataclass(frozen=True)
class Step:
    """A step of a command such as ``federate``.

    ``plan`` returns the necessary changes. ``act`` makes the changes and waits until they are in effect.
    """

    name: str
    result: str
    plan: Callable[[Context], tuple[Change, ...]]
    act: Callable[[Context], None]
    expected_s: float
    is_independent: bool = False
    """Whether the step handles each datacenter separately. Such a step prints a line only for changes."""


STEPS = (
    Step("webhook", "only pods with a sidecar need the injector", webhook.plan, webhook.act, 1, is_independent=True),
    Step("certificates", "renewed server certificates", certificates.plan, certificates.act, 5, is_independent=True),
    Step("preflight", "clusters are ready for Consul", preflight.plan, preflight.act, 2),
    Step("trust", "wrote settings, certificates, keys and tokens", trust.plan, trust.act, 2),
    Step("gateways", "mesh gateways have load balancers", gateways.plan, gateways.act, 3),
    Step("datacenters", "installed Consul", datacenters.plan, datacenters.act, 10),
    Step("settings", "wrote ACLs, proxy defaults and the default-deny intention", settings.plan, settings.act, 1),
    Step("proxies", "servers, mesh gateways and probes are ready", proxies.plan, proxies.act, 15),
    Step("verify", "requests pass between all datacenters", verify.plan, verify.act, 4),
    Step("dns", "pods resolve names under .consul", forwarding.plan, forwarding.act, 60),
    Step("failover", "services fail over to other datacenters", service_failover.plan, service_failover.act, 10),
)


def plan(context: Context, steps: Sequence[Step] = STEPS) -> tuple[tuple[Step, tuple[Change, ...]], ...]:
    """Return the changes that each step would make now."""
    return tuple((step, step.plan(context)) for step in steps)


def run(context: Context, steps: Sequence[Step] = STEPS) -> tuple[StepResult, ...]:
    """Run the steps. A failure does not undo earlier changes."""
    try:
        return tuple(_run_step(context, step) for step in steps)
    finally:
        context.installs.stop()


def _run_step(context: Context, step: Step) -> StepResult:
    begin = context.clock.monotonic()
    context.observe(Started(step.name, expected_s=step.expected_s))
    try:
        changes = step.plan(context)
        if changes:
            step.act(context)
    except MeshkitError as error:
        context.observe(TaskFailed(step.name, error.message))
        raise
    seconds = context.clock.monotonic() - begin
    text = step.result if changes else "already up to date"
    if changes or not step.is_independent:
        context.observe(Finished(step.name, seconds, changed=bool(changes), text=text))
    return StepResult(step.name, seconds, changes)
