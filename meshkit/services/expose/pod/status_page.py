"""Define the pages ``/status`` and ``/hops`` of a proxy's agent, and the causes of the errors on them.

``/status`` has what Envoy has applied, the state of each port in each datacenter, and what the agent's own tests have
found. Commands wait on it after a change, and checks and traces evaluate it without sending a request. The agent
derives its metrics from the same page with the same functions, so that metrics and commands report the same codes.

On ``/hops``, a proxy reports its test connections to gateways and to other proxies, as a ``Series`` for each address.
"""

# Without the import of annotations, TypedDict can tell which keys are required.
from typing import NotRequired, TypedDict

from meshkit.services.expose.pod.proxy_names import (
    BLOCKED,
    DENIED,
    DRAINED,
    NO_HOST,
    NO_KEYS,
    NO_PODS,
    ON_PURPOSE,
    RETIRED,
    UNKNOWN,
    UNREACHABLE,
)

REASONS = {
    NO_PODS: "application_no_pods",
    DRAINED: "exposure_drained",
    UNREACHABLE: "proxies_no_response",
    DENIED: "exposure_denied",
    UNKNOWN: "proxies_outdated",
    NO_KEYS: "jwt_keys_missing",
    NO_HOST: "application_unreachable",
}
"""The cause for each state of a serving datacenter."""

FAILING_SHARE = 0.2
MIN_FAILURES = 3
"""A port is failing if at least this share and this number of its recent requests have failed."""


class DestinationStatus(TypedDict):
    """An imported port in one serving datacenter.

    ``detail`` is why that datacenter's proxies don't respond, and ``failure`` why they can't reach the application.
    """

    state: str
    rtt_s: float | None
    detail: str
    weight: int
    failure: str
    is_retired: NotRequired[bool]
    """Whether the datacenter can't serve, but needn't either, because it has no weight."""


class Outcomes(TypedDict):
    """The recent requests or TCP connections to an imported port.

    ``failed`` includes ``unanswered``, which are requests that their clients ended before any response.
    """

    requests: int
    failed: int
    unanswered: int
    by_callers: NotRequired[int]
    """The part of ``failed`` that callers have caused, such as malformed requests and early cancellations."""
    slow: NotRequired[int]
    period_s: NotRequired[float]
    reason: NotRequired[str]
    """The most common reason of the failures. It contains no text of a caller."""


class AvoidedPod(TypedDict):
    """A pod that gets no requests, except for trials. ``outcomes`` are those that have led to that decision."""

    address: str
    outcomes: Outcomes


class DifferingPod(TypedDict):
    """A pod that rejects or redirects requests that its siblings accept. An endpoint without a pod has no name."""

    address: str
    name: str
    status: str
    """The usual answer to these requests, such as ``status 401``."""
    is_rejecting: bool
    requests: int
    unusual: int
    """The pod's requests since the first unusual answer, and those among them that got this answer."""
    age_s: float
    """The time since the latest unusual answer."""


class Trust(TypedDict):
    """The IDs of the root CAs that a proxy trusts. Both fields are empty until Consul has responded."""

    roots: list[str]
    issuer: str
    """The active root, if the proxy's certificate is from its current signing key."""


class Series(TypedDict):
    """The test connections to one address."""

    faults: dict[str, int]
    times_s: list[float]
    """How long each connection without a fault waited for its answer."""
    rtt_s: float
    """The shortest round trip that the kernel has measured, or 0."""


class ProxyStatus(TypedDict):
    """What a proxy has applied and observed. Ports have the key ``NAME.PORT``."""

    config: str
    """The digest of the applied configuration."""
    rules: int
    """The version of the applied traffic rules."""
    unapplied: list[str]
    """The files that Envoy has not loaded, and ``relay`` if the relay doesn't respond or has not applied its own."""
    errors: dict[str, str]
    """The current error of each task."""
    certificate_expires: str
    exports: dict[str, str]
    """The state of each served port."""
    imports: dict[str, dict[str, DestinationStatus]]
    """Each called port, by serving datacenter."""
    open: dict[str, int]
    """The open requests and connections by Envoy's cluster."""
    silent_pods: list[str]
    detours: list[str]
    limits: dict[str, int]
    reached_limits: list[str]
    """The limits that were reached in the last minute."""
    name_failures: dict[str, str]
    """Why the names that callers use don't work, by called port."""
    entrance_tests: list[dict[str, Series]]
    """The recent rounds of test connections to the proxies by ``HOST:PORT``, if any of them had a fault."""
    stalls: dict[str, dict[str, int]]
    """The recent connections that have opened but carried no data, by called port and caller's address."""
    undelivered: dict[str, int]
    """The recent connections to pods whose kernel didn't confirm a request, by served port."""
    outcomes: dict[str, Outcomes]
    """The called ports with recent failed or slow requests."""
    avoided_pods: dict[str, list[AvoidedPod]]
    """The pods that hang or fail while their siblings work, by served port."""
    withdrawn: str
    """Why this proxy leaves the calls to its siblings, or an empty string."""
    failing_handshakes: list[str]
    """The datacenters on whose path one of several gateways or proxies fails."""
    trust: NotRequired[Trust]
    error_causes: NotRequired[dict[str, str]]
    """The code of each error's cause, by task. Proxies of 0.4.0 lack this key, ``trust`` and ``denied``."""
    denied: NotRequired[list[str]]
    """The sources of the applied intentions that deny."""
    exclusive: NotRequired[dict[str, str]]
    """The only datacenter that may serve, by service. Proxies that lack this key ignore that rule."""
    differing_pods: NotRequired[dict[str, list[DifferingPod]]]
    """The pods that differ from their siblings, by served port. Proxies that lack this key don't compare statuses."""


REQUIRED_KEYS = ProxyStatus.__required_keys__


def is_blocked(report: DestinationStatus) -> bool:
    """Return whether a user has denied the calls to a datacenter."""
    return report["detail"] == ON_PURPOSE


def get_shown_state(report: DestinationStatus) -> str:
    """Return the state for metrics and for the traffic, which tells what a user has chosen from a fault."""
    if is_blocked(report):
        return BLOCKED
    return RETIRED if report.get("is_retired") else report["state"]


def describe_difference(pod: DifferingPod) -> str:
    """Return a pod, and how it differs from its siblings."""
    subject = f"pod {pod['name']}" if pod["name"] else f"endpoint {pod['address']}"
    answers = f"{pod['unusual']} of its last {pod['requests']} requests with {pod['status']}"
    return f"{subject} answered {answers}, although other pods accept such requests"


def is_failing(outcomes: Outcomes) -> bool:
    """Return whether so many requests fail that the port counts as broken. Callers' own faults don't count."""
    return outcomes["failed"] - outcomes.get("by_callers", 0) >= max(MIN_FAILURES, FAILING_SHARE * outcomes["requests"])


CANNOT_SIGN = "proxies_cannot_renew"
TOKEN_REJECTED = "proxies_token_rejected"  # noqa: S105 - the code of a cause
CONSUL_FAILED = "proxies_consul_failed"
OBJECT_MISSING = "proxies_object_missing"
ACCOUNT_REJECTED = "proxies_account_rejected"
RELAY_SILENT = "proxies_relay_silent"
TASK_FAILED = "proxies_task_failed"
"""The causes of the errors of the agent's tasks."""

CONSUL_TASKS = ("consul", "registration")


def get_error_cause(status: ProxyStatus, task: str) -> str:
    """Return the code of the cause for a task's error. Without a reported one, only the task tells it."""
    return status.get("error_causes", {}).get(task, CONSUL_FAILED if task in CONSUL_TASKS else TASK_FAILED)


HOPS_PAGE = "/hops"
CALLING = "calling"
SERVING = "serving"

# How a test connection can go wrong. Each text completes "3 of 100 connections".
REFUSED = "were refused"
UNANSWERED = "timed out"
RESET = "were reset or closed"
SILENT = "opened, but got no answer"
DAMAGED = "got a damaged answer"
RESENT = "lost a packet"


class HopsPage(TypedDict):
    """The series by ``HOST:PORT``. ``hop_tester.run`` describes the groups."""

    proxies: dict[str, Series]
    gateways: dict[str, Series]
    through: dict[str, Series]
    pods: dict[str, Series]
    back: dict[str, Series]
