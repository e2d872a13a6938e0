"""Define the steps of ``federate``.

An interrupted run can be repeated, because each step reads the clusters and the state directory instead of
results that earlier steps left in memory.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import takewhile

from meshkit.base.model.changes import Change, StepResult
from meshkit.clusters.procedures import Step, run_steps
from meshkit.clusters.wrappers import shared_reads
from meshkit.mesh.federation import service_failover
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.dns import forwarding
from meshkit.mesh.federation.steps import (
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

STEPS = (
    Step(
        "webhook",
        "only pods with a sidecar need the injector",
        webhook.plan,
        webhook.act,
        expected_s=1,
        is_independent=True,
    ),
    Step(
        "certificates",
        "renewed server certificates",
        certificates.plan,
        certificates.act,
        expected_s=5,
        is_independent=True,
    ),
    Step("preflight", "clusters are ready for Consul", preflight.plan, preflight.act, expected_s=2),
    Step("trust", "wrote settings, certificates, keys and tokens", trust.plan, trust.act, expected_s=2),
    Step("gateways", "mesh gateways have load balancers", gateways.plan, gateways.act, expected_s=3),
    Step("datacenters", "installed Consul", datacenters.plan, datacenters.act, expected_s=10),
    Step(
        "settings",
        "wrote ACLs, proxy defaults and the default-deny intention",
        settings.plan,
        settings.act,
        expected_s=1,
    ),
    Step("proxies", "servers, mesh gateways and probes are ready", proxies.plan, proxies.act, expected_s=15),
    Step("verify", "requests pass between all datacenters", verify.plan, verify.act, expected_s=4),
    Step("dns", "pods resolve names under .consul", forwarding.plan, forwarding.act, expected_s=60),
    Step(
        "failover",
        "services fail over to other datacenters",
        service_failover.plan,
        service_failover.act,
        expected_s=10,
    ),
)


def plan(
    context: Context, steps: Sequence[Step[Context]] = STEPS
) -> tuple[tuple[Step[Context], tuple[Change, ...]], ...]:
    """Return the changes that each step would make now."""
    with shared_reads.shared(context.clock):
        return tuple((step, step.plan(context)) for step in steps)


def run(context: Context, steps: Sequence[Step[Context]] = STEPS) -> tuple[StepResult, ...]:
    """Run the steps. A failure does not undo earlier changes."""
    return run_steps(context, steps)


def run_again(context: Context, steps: Sequence[Step[Context]]) -> tuple[StepResult, ...]:
    """Run all steps for an existing federation, in which those before ``verify`` usually find nothing to do."""
    return run_steps(context, steps, together=list(takewhile(lambda step: step.name != verify.TASK, steps)))


def run_dry(context: Context, steps: Sequence[Step[Context]] = STEPS) -> tuple[StepResult, ...]:
    """Return the plan in the form of results."""
    return tuple(StepResult(step.name, 0.0, changes) for step, changes in plan(context, steps))
