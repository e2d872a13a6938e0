"""Detect requests that the destination's proxies deny, and a destination that the user may not examine."""

from __future__ import annotations

from meshkit.base.errors import ForbiddenError
from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.common import catalog
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence
from meshkit.services.expose.planning.site_configs import get_identity
from meshkit.services.expose.pod.proxy_names import NO_KEYS

JWT_REQUIRED = "jwt_required"
CONTINUES = "path_continues"
JWT_DENIED = "destination jwt_authn_access_denied"
CAUSES = Causes[ExposedEvidence]("destination sidecar")


@CAUSES.add(
    "exposure_denied",
    "intentions deny connections between the proxies of two namespaces",
    symptom="requests get HTTP status 403, or go to another datacenter",
    evidence="the intention in the destination's datacenter is missing or denies the connection",
    fix="allow the connection: meshkit allow {source} {destination}",
)
def _detect_denied(evidence: ExposedEvidence) -> Problems:
    path = evidence.path
    entries = evidence.destination.intentions
    if entries is None or not path.is_exposed:
        return
    rule = catalog.find_rule(entries, get_identity(path.caller), get_identity(path.server), allowed=None)
    if rule is None or (rule.action == "deny" and rule.source == rule.destination == "*"):
        text = f"no intention allows connections from {path.caller} to {path.server}"
        yield Problem(text, fix="restore the intention: {restore}")
    elif rule.action == "deny":  # a user has written this intention
        yield Problem(f"the intention from {rule.source} to {rule.destination} denies {path.caller}")


@CAUSES.add(
    JWT_REQUIRED,
    "the exposure requires a JWT",
    symptom="requests without a valid JWT get HTTP status 401",
    evidence="the destination's proxy rejects the trace's request, which has no JWT",
    fix="send a JWT in the Authorization header of your requests. To trace with one, add --header @FILE",
    severity="note",
)
def _detect_jwt(evidence: ExposedEvidence) -> Problems:
    if evidence.needs_jwt and (jwt := evidence.path.exposure.jwt):
        yield Problem(f"requests need a JWT of {jwt.issuer}, so the request ended at the destination's proxy")


@CAUSES.add(
    "jwt_rejected",
    "the destination's proxy rejects the request's JWT",
    symptom="requests get HTTP status 401 or 403",
    evidence="the proxy reports why it rejects the JWT that you passed with --header",
    fix="send a valid JWT of {issuer}",
)
def _detect_rejected_jwt(evidence: ExposedEvidence) -> Problems:
    jwt = evidence.path.exposure.jwt
    if jwt and evidence.error.startswith(JWT_DENIED) and not evidence.needs_jwt and NO_KEYS not in evidence.states:
        reason = evidence.error.removeprefix(JWT_DENIED).strip("{}").replace("_", " ")
        audience = f" for the audience {' or '.join(jwt.audiences)}" if jwt.audiences else ""
        yield Problem(f"the proxy in {evidence.path.server} reports: {reason}", names={"issuer": jwt.issuer + audience})


@CAUSES.add(
    CONTINUES,
    "the path continues behind meshkit's proxies, where this trace can't follow it",
    symptom="a problem of the other cluster appears as a closed connection or an error of a proxy",
    evidence="the destination is an imported Service, and you can't read the federation or the serving namespace",
    fix="repeat the trace with access to the federation and the serving cluster",
    severity="note",
)
def _detect_unreadable_destination(evidence: ExposedEvidence) -> Problems:
    if evidence.answer and isinstance(evidence.destination.error, ForbiddenError):
        yield Problem(f"the path continues in {evidence.path.server}, which you may not read")
