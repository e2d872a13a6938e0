"""Detect problems of certificates and TLS handshakes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from http import HTTPStatus

from cryptography import x509

from meshkit.base.kubernetes import get_name
from meshkit.base.model.federation import is_address
from meshkit.base.model.problems import Hop, Problem, Problems
from meshkit.base.protocols.urls import SCHEMES
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.path_record import Variation
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.pod.trace_messages import WANTS_CERTIFICATE, WANTS_TLS

CERTIFICATES = Causes[PlainEvidence]("application")
HANDSHAKES = Causes[PlainEvidence]("application")
EXPIRING = timedelta(days=7)


def _list_certificates(e: PlainEvidence) -> Iterator[tuple[x509.Certificate, datetime]]:
    """Yield each certificate that the destination presented, with the time on the source's node."""
    for text, time in {each.certificate: each.time for each in e.attempts if each.certificate}.items():
        with suppress(ValueError, x509.InvalidVersion):
            yield x509.load_der_x509_certificate(bytes.fromhex(text)), datetime.fromtimestamp(time, UTC)


def _get_hop(e: PlainEvidence) -> Hop | None:
    return "load balancer" if e.route else None


def _has_extension(certificate: x509.Certificate, kind: type[x509.ExtensionType]) -> bool:
    with suppress(x509.DuplicateExtension, ValueError):
        return any(isinstance(each.value, kind) for each in certificate.extensions)
    return False


def _get_names(certificate: x509.Certificate) -> list[str]:
    with suppress(x509.ExtensionNotFound, x509.DuplicateExtension, ValueError):
        return [
            str(n.value).lower()
            for n in certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        ]
    return [str(each.value).lower() for each in certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)]


@CERTIFICATES.add(
    "tls_certificate_expired",
    "the destination's certificate has expired or is not valid yet",
    symptom="clients reject the handshake",
    evidence="the time on the source's node is outside the certificate's validity",
    fix="renew the certificate and reload the server",
)
def _detect_tls_certificate_expired(e: PlainEvidence) -> Problems:
    for certificate, now in _list_certificates(e):
        start = certificate.not_valid_before_utc
        end = certificate.not_valid_after_utc
        if not start <= now <= end:
            yield Problem(
                f"valid from {start:%Y-%m-%d %H:%M} to {end:%Y-%m-%d %H:%M}; it is {now:%Y-%m-%d %H:%M} UTC",
                hop=_get_hop(e),
                fix="correct the clock of node {node} or of the certificate's issuer" if now < start else "",
            )


@CERTIFICATES.add(
    "tls_name_mismatch",
    "the destination's certificate is for other names",
    symptom="clients reject the handshake",
    evidence="no name in the certificate matches the host; this is only a note unless you trace a URL",
    fix="add {host} to the certificate, or use one of its names",
)
def _detect_tls_name_mismatch(e: PlainEvidence) -> Problems:
    host = e.target.host.rstrip(".")
    accepted = {host} if is_address(host) else {host, f"*.{host.partition('.')[2]}"}
    for certificate, _ in _list_certificates(e):
        if accepted.isdisjoint(names := _get_names(certificate)):
            text = f"the certificate is for {', '.join(names[:8]) or 'no name'}, not for {host}"
            fix = ""
            if (route := e.route) and route.missing_certificate:
                name = f"{route.kind} {get_name(route.manifest)}"
                text = f"{name} {route.missing_certificate}, so the controller uses its default; {text}"
                fix = "put a Secret with the host's certificate into the Ingress's namespace, and name it in spec.tls"
            yield Problem(text, hop=_get_hop(e), fix=fix, severity="error" if e.target.scheme else "note")
        elif e.target.scheme in ("https", "h2", "grpcs") and not _has_extension(
            certificate, x509.SubjectAlternativeName
        ):
            text = f"the certificate has {host} only as its common name, which Go and browsers ignore"
            yield Problem(text, hop=_get_hop(e), fix="add {host} as a subject alternative name", severity="warning")


@CERTIFICATES.add(
    "tls_untrusted",
    "the destination's certificate doesn't lead to a trusted CA",
    symptom="clients without this CA reject the handshake",
    evidence="verification fails; without --ca-file this is only a note, because the application may have other CAs",
    fix="add the issuer's CA to the application's trusted CAs; to test that, pass those CAs with --ca-file",
)
def _detect_tls_untrusted(e: PlainEvidence) -> Problems:
    failed = next((each for each in e.variations.get(Variation.VERIFIED, ()) if "VERIFY_FAILED" in each.error), None)
    if not failed or not (presented := list(_list_certificates(e))):
        return
    certificate, now = presented[0]
    text = f"{failed.error}; the issuer is {certificate.issuer.rfc4514_string()}"
    fix = ""
    is_certain = bool(e.options.ca)
    if certificate.issuer == certificate.subject:
        fix = "add this self-signed certificate to the application's trusted CAs; to test that, pass it with --ca-file"
    elif "expired" in failed.error and now <= certificate.not_valid_after_utc:
        fix = "replace the expired CA certificate in the chain"
        is_certain = True
    elif failed.chain_length == 1 and "local issuer" in failed.error:
        text += "; the server sent only its own certificate, without the issuer's"
        # Only public CAs log their certificates, and their roots never sign a server's certificate.
        is_certain |= _has_extension(certificate, x509.PrecertificateSignedCertificateTimestamps)
        if is_certain:
            fix = "append the issuer's intermediate certificate to the server's; if the issuer is a root, trust it"
    elif failed.chain_length > 1:
        text += f"; the server sent a chain of {failed.chain_length} certificates"
    yield Problem(text, hop=_get_hop(e), fix=fix, severity="error" if is_certain else "note")


@CERTIFICATES.add(
    "tls_certificate_expiring",
    "the destination's certificate expires soon",
    symptom="none yet",
    evidence="less than 7 days and less than a tenth of the certificate's lifetime are left",
    fix="renew the certificate",
    severity="warning",
)
def _detect_tls_certificate_expiring(e: PlainEvidence) -> Problems:
    for certificate, now in _list_certificates(e):
        end = certificate.not_valid_after_utc
        if timedelta() < end - now < min(EXPIRING, (end - certificate.not_valid_before_utc) / 10):
            yield Problem(f"the certificate expires at {end:%Y-%m-%d %H:%M} UTC")


@HANDSHAKES.add(
    "tls_expected",
    "the port expects TLS, but the request has none",
    symptom="requests get status 400, or the connection is closed",
    evidence="a TLS handshake with the same port succeeds",
    fix="use TLS, as with https://, grpcs:// or rediss://, or connect to the plain port",
)
def _detect_tls_expected(e: PlainEvidence) -> Problems:
    is_plain = e.scheme and not SCHEMES[e.scheme].has_tls
    if is_plain and not e.works and any(a.tls_s for a in e.variations.get(Variation.OTHER_SCHEME, ())):
        fix = "add tls=true to the URL" if e.protocol == "mongodb" else ""
        yield Problem(f"without TLS: {e.failure}; a TLS handshake succeeds", fix=fix)
    elif e.failure and e.failure.marker == WANTS_TLS:
        yield Problem(
            str(e.failure), fix="use TLS on the connection to the application, also from proxies in front of it"
        )


@HANDSHAKES.add(
    "tls_not_offered",
    "the port has no TLS, but the request uses TLS",
    symptom="clients report a wrong version number",
    evidence="the handshake fails, and a plain request to the same port succeeds",
    fix="turn TLS off, as with http://, grpc:// or redis://, or connect to the TLS port",
)
def _detect_tls_not_offered(e: PlainEvidence) -> Problems:
    plain = [
        a for a in e.variations.get(Variation.OTHER_SCHEME, ()) if a.is_answer and a.status != HTTPStatus.BAD_REQUEST
    ]
    if plain and e.always_fails("tls") and plain[0].ok:
        fix = "add tls=false to the URL; mongodb+srv:// uses TLS by default" if e.protocol == "mongodb" else ""
        yield Problem(f"{e.failure}; without TLS: {plain[0]}", fix=fix)


@HANDSHAKES.add(
    "tls_client_certificate_required",
    "the destination requires a client certificate",
    symptom="clients without a certificate are rejected; the trace has none",
    evidence="the server asks for a certificate during the handshake, and then sends an error page about it; "
    "if it only ends the connection, the verdict is unknown",
    fix="give the application a client certificate that the destination trusts",
    severity="suspected",
)
def _detect_tls_client_certificate_required(e: PlainEvidence) -> Problems:
    if e.failure and e.failure.marker == WANTS_CERTIFICATE:
        text = (
            f"the server asks for a client certificate, and answers requests without one with status {e.failure.status}"
        )
        yield Problem(text, hop=_get_hop(e), severity="error")
    elif e.needs_certificate:
        yield Problem("the path works up to the TLS handshake; the trace has no client certificate")


@HANDSHAKES.add(
    "tls_handshake_rejected",
    "the destination rejects the TLS version or the server name",
    symptom="the handshake fails at once",
    evidence="the server sends the alert protocol_version or unrecognized_name, or offers only TLS 1.1 or older",
    fix="enable TLS 1.2 or later and the name {host} in the server",
)
def _detect_tls_handshake_rejected(e: PlainEvidence) -> Problems:
    if e.always_fails("tls", "TLSV1_ALERT_PROTOCOL_VERSION", "UNSUPPORTED_PROTOCOL"):
        yield Problem(str(e.failure), fix="enable TLS 1.2 or later in the server")
    elif e.always_fails("tls", "TLSV1_UNRECOGNIZED_NAME"):
        yield Problem(str(e.failure), fix="give the server a certificate for the name {host}")
