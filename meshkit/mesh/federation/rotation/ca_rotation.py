"""Replace the certificates of Consul's servers, or the CA that signs them. Servers reload both without a restart.

All datacenters trust a new CA before the first server uses a certificate from it. They trust the old CA until all
servers have new certificates. The rotation doesn't need the old CA's key, so it also works if that key was lost.

If the chart's pods read the CA only when they start, the rotation restarts the chart's own pods. It then stops
until the user has restarted the pods of applications.
"""

from __future__ import annotations

import base64
from dataclasses import replace

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.kubernetes import secret_text
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.procedures import Step
from meshkit.clusters.protected_objects import is_own_secret
from meshkit.deploy.rollout import roll_out
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation import mesh_manifests, secret_reload, shared_state, state_directory
from meshkit.mesh.federation.backup_creation import BACKUP
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import mesh_workloads
from meshkit.mesh.federation.probe_targets import mesh_schedules
from meshkit.mesh.federation.rotation.secret_replacement import CHECK
from meshkit.mesh.federation.runner import STEPS as FEDERATE_STEPS
from meshkit.mesh.federation.state_files import AUTHORITY
from meshkit.mesh.federation.steps import certificate_step
from meshkit.mesh.federation.steps.certificate_step import read_time
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import Authority, examine_key


def _plan_certificates(context: Context) -> tuple[Change, ...]:
    context.state.require_ca_key()
    return tuple(Change("replace", "server certificate", dc.name) for dc in context.federation.datacenters)


def _replace_certificates(context: Context) -> None:
    """Replace the certificates of one datacenter after the other."""

    def replace(dc: Datacenter) -> None:
        certificate_step.replace_certificate(context, dc, certificate_step.read_time(context))
        secret_reload.reload_servers(context, certificate_step.TASK, dc)

    roll_out(context, replace, keep_going=True)


REPLACE_CERTIFICATES = Step(
    certificate_step.TASK, "replaced server certificates", _plan_certificates, _replace_certificates, expected_s=5
)
CERTIFICATE_STEPS = (CHECK, BACKUP, REPLACE_CERTIFICATES)

DUE_STEPS = tuple(step for step in FEDERATE_STEPS if step.name == certificate_step.TASK)
"""The step that renews only invalid certificates and those that expire soon. It skips unreachable datacenters."""


TASK = state_directory.CA_ROTATION


def _plan(context: Context) -> tuple[Change, ...]:
    """Return the creation of a new CA. An earlier run may have saved one without publishing it."""
    context.state.require_passphrase()
    what = "new CA, which all datacenters trust in addition to the old one"
    return (Change("update" if _is_created(context) else "create", what),)


def _plan_with_key(context: Context) -> tuple[Change, ...]:
    """Refuse to create a third CA, for which the user would have to restart all applications again."""
    if _is_unfinished(context) and not context.state.has_ca_key():
        raise MeshkitError(
            "can't continue the rotation of the CA, because the new CA key is not on this machine",
            hint="continue on the machine that began the rotation, or copy its key with meshkit ca export and "
            "meshkit ca import. If the key is lost, create another CA: meshkit rotate ca --ca-key-lost",
            code="ca_key_missing",
        )
    return _plan(context)


def _is_unfinished(context: Context) -> bool:
    return len(certs.inspect_all(context.state.ca_certificate() or "")) > 1


def _is_created(context: Context) -> bool:
    return _is_unfinished(context) and context.state.has_ca_key()


def _create(context: Context) -> None:
    saved = context.state.ca_certificate() or ""
    if _is_created(context):
        # Use the first run's order, so that the Secrets change only if they lack the new CA.
        new, end, old = saved.partition("-----END CERTIFICATE-----\n")
        _distribute(context, old + new + end)
    else:
        created = Authority.create(certs.load_profile("ca"), context.federation.name, read_time(context))
        _distribute(context, saved + created.certificate_pem)
        if context.state.passphrase and not context.state.is_ca_key_encrypted():
            context.observe(Note("encrypting the new CA key with your passphrase, which later commands will need"))
        context.state.save_authority(created, trusted=saved)
    shared_state.publish_everywhere(context)


def _restart(context: Context, trusted: str = "") -> None:
    """Restart the chart's pods, unless they already have these CA certificates (default: the saved ones)."""
    found = certs.inspect_all(trusted or context.state.ca_certificate() or "")
    reason = " ".join(certificate.fingerprint for certificate in found)
    roll_out(context, lambda dc: mesh_workloads.restart_clients(context, TASK, dc, reason), keep_going=True)


def _plan_applications(context: Context) -> tuple[Change, ...]:
    return get_chart(context.federation).application_pods.plan_restarts(context, has_new_ca=_is_created(context))


def _check_applications(context: Context) -> None:
    get_chart(context.federation).application_pods.require_new_ca(context, context.federation.datacenters)


def _revoke(context: Context) -> None:
    authority = context.state.authority()
    assert authority  # noqa: S101 - the step before has used it
    _distribute(context, authority.certificate_pem)
    chart = get_chart(context.federation)
    if not chart.pods.reload_ca:
        _restart(context, authority.certificate_pem)
        chart.application_pods.report_old_ca(context)
    secrets = context.state.secrets()
    # A user who asks for the rotation may distrust the passphrase. Otherwise, this machine may be a short-lived one.
    passphrase = find_shared_passphrase(context) if secrets and TASK in secrets.due else None
    if passphrase:
        shared_state.share_ca_key(context, authority.dump(passphrase))
    context.state.save_authority(authority)
    shared_state.publish_everywhere(context)
    primary = context.federation.primary
    if not passphrase and context.kube[primary.name].delete(
        Ref("Secret", mesh_manifests.CA_KEY_SECRET, primary.namespace)
    ):
        context.observe(Note("to share the new CA key too, run: meshkit federate --share-ca-key", primary.name))


def find_shared_passphrase(context: Context) -> bytes | None:
    """Return this run's passphrase if it opens the CA key that the primary's cluster has, or None."""
    primary = context.federation.primary
    found = context.kube[primary.name].get(Ref("Secret", mesh_manifests.CA_KEY_SECRET, primary.namespace))
    passphrase = context.state.passphrase
    return passphrase if examine_key(secret_text(found, AUTHORITY).encode(), [passphrase]) == "verified" else None


def _distribute(context: Context, trusted: str) -> None:
    """Make the servers, and the clients that reload changed files, trust these CA certificates. Wait until they do."""
    gateways = [consul_names.GATEWAY_SELECTOR] if get_chart(context.federation).pods.reload_ca else []

    def write(dc: Datacenter) -> None:
        kube = context.kube[dc.name]
        kube.apply(mesh_manifests.create_ca_secret(dc, trusted))
        for copy in mesh_manifests.CA_COPIES:
            if (found := kube.get(copy)) and is_own_secret(found["metadata"]):
                kube.patch(copy, {"data": {"ca.crt": base64.b64encode(trusted.encode()).decode()}})
        secret_reload.reload_ca(context, TASK, dc)
        secret_reload.wait_for_files(context, TASK, dc, [consul_names.CA], [*secret_reload.PROGRAMS, *gateways])
        try:
            mesh_schedules.update_ca(context, TASK, dc, trusted)
        except MeshkitError as error:  # probes must not prevent the replacement of a stolen key
            hint = "Apply your schedule again after the rotation: meshkit probe schedule -f FILE"
            context.observe(Note(f"can't update the CA of scheduled probes: {error.text}. {hint}", dc.name))

    context.each(write)


TRUST = Step("trust", "all datacenters trust a new CA", _plan, _create, expected_s=5)
REVOKE = Step("revoke", "revoked the old CA", lambda _: (Change("delete", "old CA"),), _revoke, expected_s=5)
RESTART = Change("update", "injectors and gateways, which restart one after the other")
STEPS = (CHECK, BACKUP, TRUST, REPLACE_CERTIFICATES, REVOKE)
STEPS_WITH_RESTARTS = (
    CHECK,
    BACKUP,
    replace(TRUST, plan=_plan_with_key),
    Step("restart", "restarted injectors and gateways", lambda _: (RESTART,), _restart, expected_s=60),
    Step("applications", "all applications trust the new CA", _plan_applications, _check_applications, expected_s=1),
    REPLACE_CERTIFICATES,
    replace(REVOKE, expected_s=60),
)
LOST_KEY_STEPS = tuple(TRUST if step.name == TRUST.name else step for step in STEPS_WITH_RESTARTS)


def get_steps(federation: Federation, *, is_key_lost: bool) -> tuple[Step[Context], ...]:
    """Return the steps for the federation's chart. With ``is_key_lost``, an unfinished rotation starts again."""
    if get_chart(federation).pods.reload_ca:
        return STEPS
    return LOST_KEY_STEPS if is_key_lost else STEPS_WITH_RESTARTS
