"""Define the steps of ``federate``, and run steps.

An interrupted run can be repeated, because each step reads the clusters and the state directory instead of
results that earlier steps left in memory.

Two steps precede preflight, and skip clusters that they can't read. A webhook without conditions may be blocking all
pods of a cluster right now, and Helm would limit it only until a datacenter fails. A certificate may expire soon.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import takewhile

from meshkit.base.model.changes import Change, StepResult
from meshkit.clusters.procedures import Step, run_steps
from meshkit.clusters.wrappers import shared_reads
from meshkit.mesh.federation import service_failover
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.dns import dns_forwarding
from meshkit.mesh.federation.steps import (
    certificate_step,
    datacenter_step,
    gateway_step,
    preflight_step,
    proxy_step,
    settings_step,
    trust_step,
    verify_step,
)


def _plan_webhook(context: Context) -> tuple[Change, ...]:
    """Return a change for each cluster in which all pods depend on the webhook."""
    return get_chart(context.federation).webhook.plan(context)


def _limit_webhook(context: Context) -> None:
    """Add the conditions to the webhooks."""
    get_chart(context.federation).webhook.act(context)


STEPS = (
    Step(
        "webhook",
        "only pods with a sidecar need the injector",
        _plan_webhook,
        _limit_webhook,
        expected_s=1,
        is_independent=True,
    ),
    Step(
        "certificates",
        "renewed server certificates",
        certificate_step.plan,
        certificate_step.act,
        expected_s=5,
        is_independent=True,
    ),
    Step("preflight", "clusters are ready for Consul", preflight_step.plan, preflight_step.act, expected_s=2),
    Step("trust", "wrote settings, certificates, keys and tokens", trust_step.plan, trust_step.act, expected_s=2),
    Step("gateways", "mesh gateways have load balancers", gateway_step.plan, gateway_step.act, expected_s=3),
    Step("datacenters", "installed Consul", datacenter_step.plan, datacenter_step.act, expected_s=10),
    Step(
        "settings",
        "wrote ACLs, proxy defaults and the default-deny intention",
        settings_step.plan,
        settings_step.act,
        expected_s=1,
    ),
    Step("proxies", "servers, mesh gateways and probes are ready", proxy_step.plan, proxy_step.act, expected_s=15),
    Step("verify", "requests pass between all datacenters", verify_step.plan, verify_step.act, expected_s=4),
    Step("dns", "pods resolve names under .consul", dns_forwarding.plan, dns_forwarding.act, expected_s=60),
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
    return run_steps(context, steps, together=list(takewhile(lambda step: step.name != verify_step.TASK, steps)))


def run_dry(context: Context, steps: Sequence[Step[Context]] = STEPS) -> tuple[StepResult, ...]:
    """Return the plan in the form of results."""
    return tuple(StepResult(step.name, 0.0, changes) for step, changes in plan(context, steps))
