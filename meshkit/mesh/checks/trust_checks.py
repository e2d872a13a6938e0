"""Check the CA, the certificates of Consul's servers, and the secrets on this machine.

A certificate must be valid now, and something must renew it in time. That is the keeper while it has future
certificates, and a command afterwards. Secrets that may have leaked are an error until a rotation has replaced them.
"""

from __future__ import annotations

from datetime import datetime, timedelta

from meshkit.base.model.federation_state import CertificateState, FederationState
from meshkit.base.model.problems import Problem, Problems
from meshkit.mesh.checks.health_check import Check
from meshkit.mesh.consul.consul_names import CA, FUTURE_CERTS, KEEPER, SERVER_CERT
from meshkit.mesh.pki.authority import RESTORE_HINT
from meshkit.mesh.pki.certs import RENEW_BELOW

NOTICE = timedelta(days=120)


def _find_different_ca(state: FederationState) -> Problems:
    found = {dc.name: c.fingerprint for dc in state.datacenters for c in dc.certificates if c.name == CA}
    if len(set(found.values())) > 1:
        yield Problem(", ".join(f"{name} trusts {fingerprint[:16]}" for name, fingerprint in found.items()))


def _find_unreadable(state: FederationState) -> Problems:
    fix = f"find out why the keeper doesn't report the certificates: {{kubectl}} describe deploy/{KEEPER}"
    for dc in state.datacenters:
        if dc.certificates_error:
            text = f"{dc.name}: {dc.certificates_error}"
            yield Problem(text, dc.name, fix=fix, code="certificate_missing", is_unreadable=True)


def _find_missing(state: FederationState) -> Problems:
    yield from _find_unreadable(state)
    for dc in state.datacenters:
        missing = {CA, SERVER_CERT} - {c.name for c in dc.certificates}
        if not dc.error and not dc.certificates_error and missing:
            yield Problem(f"{dc.name}: no valid certificate in Secret {', '.join(sorted(missing))}", dc.name)


def _find_invalid(state: FederationState) -> Problems:
    for dc in state.datacenters:
        for certificate in dc.certificates:
            for fault in certificate.faults:
                yield Problem(f"{dc.name}: {certificate.name}: {fault}", dc.name)


def _find_expiring(state: FederationState) -> Problems:
    for dc in state.datacenters:
        for certificate in dc.certificates:
            now = state.seen_at + timedelta(seconds=dc.skew_s)
            if _get_share_left(certificate, now) < RENEW_BELOW:
                text = f"{dc.name}: {certificate.name} expires on {certificate.not_after:%Y-%m-%d %H:%M} UTC"
                yield Problem(text, dc.name)


def _find_stopped_renewal(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if dc.renewal.keeper_problem:
            yield Problem(f"{dc.name}: {dc.renewal.keeper_problem}", dc.name)
        elif dc.renewal.lacks_certificates:
            text = f"{dc.name}: Secret {FUTURE_CERTS} has no usable certificate"
            yield Problem(text, dc.name, fix="issue them on a machine with the CA key: meshkit federate")


def _find_near_deadline(state: FederationState) -> Problems:
    yield from _find_unreadable(state)
    if (deadline := state.deadline) and timedelta() < deadline.at - state.seen_at < NOTICE:
        text = f"{deadline.subject} expires on {deadline.at:%Y-%m-%d %H:%M} UTC"
        yield Problem(text, fix=f"replace it: {deadline.command}")


def _find_damaged_files(state: FederationState) -> Problems:
    if state.ca_key == "damaged":
        yield Problem("the CA key on this machine is damaged", fix=RESTORE_HINT)
    elif state.ca_key == "locked":
        text = "the CA key on this machine has another passphrase, or is damaged"
        yield Problem(text, fix=f"correct the passphrase, or {RESTORE_HINT}", severity="warning")
    for path in state.damaged_files:
        yield Problem(f"{path} is damaged")


def _find_leaked_secrets(state: FederationState) -> Problems:
    if state.due_rotations:
        command = f"meshkit rotate {' '.join(state.due_rotations)} --federation {state.federation}"
        text = "secrets that a former member or an attacker may have copied are still valid"
        yield Problem(text, fix=f"to replace them, run: {command}")


def _get_share_left(certificate: CertificateState, now: datetime) -> float:
    return (certificate.not_after - now) / (certificate.not_after - certificate.not_before)


CHECKS = (
    Check(
        code="certificate_missing",
        category="trust",
        fact="all datacenters have a CA and a server certificate",
        fix="restore the certificates: meshkit federate",
        detect=_find_missing,
        needs="cluster",
    ),
    Check(
        code="ca_differs",
        category="trust",
        fact="all datacenters trust the same CA",
        fix="restore the state directory from which the federation was created, then run: meshkit federate",
        detect=_find_different_ca,
        needs="certificates",
        codes=frozenset({"server_ca_differs"}),
    ),
    Check(
        code="certificate_invalid",
        category="trust",
        fact="all server certificates are valid and signed by the CA",
        fix="replace the certificates: meshkit federate",
        detect=_find_invalid,
        needs="certificates",
    ),
    Check(
        code="certificate_expiring",
        category="trust",
        fact="all certificates have at least a third of their lifetime left",
        fix="renew the CA with meshkit rotate ca, and server certificates with: meshkit federate",
        detect=_find_expiring,
        needs="certificates",
        severity="warning",
    ),
    Check(
        code="state_damaged",
        category="trust",
        fact="the keys and tokens on this machine are intact",
        fix="replace the files with the clusters' copies: meshkit federate",
        detect=_find_damaged_files,
        needs="nothing",
    ),
    Check(
        code="secrets_leaked",
        category="trust",
        fact="the secrets were replaced after each cluster that left, and after each version that leaked them",
        fix="replace the secrets: meshkit rotate ca gossip-key tokens mesh-ca",
        detect=_find_leaked_secrets,
        caused_by=("consul_vulnerable",),
        needs="nothing",
    ),
    Check(
        code="renewal_stopped",
        category="trust",
        fact="all keepers can renew the server certificates",
        fix=f"restore the keeper with meshkit federate, or find the cause: {{kubectl}} logs deploy/{KEEPER}",
        detect=_find_stopped_renewal,
        needs="cluster",
        severity="warning",
    ),
    Check(
        code="deadline_near",
        category="trust",
        fact=f"no certificate needs a command in the next {NOTICE.days} days",
        fix="find the certificate and its command: meshkit status",
        detect=_find_near_deadline,
        severity="warning",
    ),
)
