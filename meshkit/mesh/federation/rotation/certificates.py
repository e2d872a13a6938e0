"""Replace the certificates of all Consul servers, which reload them without a restart."""

from __future__ import annotations

from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.procedures import Step
from meshkit.deploy.rollout import roll_out
from meshkit.mesh.federation import server_reload
from meshkit.mesh.federation.backup.create import STEP as BACKUP
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.rotation.replacement import CHECK
from meshkit.mesh.federation.runner import STEPS as FEDERATE_STEPS
from meshkit.mesh.federation.steps import certificates


def _plan(context: Context) -> tuple[Change, ...]:
    context.state.require_ca_key()
    return tuple(Change("replace", "server certificate", dc.name) for dc in context.federation.datacenters)


def _act(context: Context) -> None:
    """Replace the certificates of one datacenter after the other."""

    def replace(dc: Datacenter) -> None:
        certificates.replace_certificate(context, dc, certificates.read_time(context))
        server_reload.reload_servers(context, certificates.TASK, dc)

    roll_out(context, replace, keep_going=True)


REPLACE = Step(certificates.TASK, "replaced server certificates", _plan, _act, expected_s=5)
STEPS = (CHECK, BACKUP, REPLACE)

DUE_STEPS = tuple(step for step in FEDERATE_STEPS if step.name == certificates.TASK)
"""The step that renews only invalid certificates and those that expire soon. It skips unreachable datacenters."""
