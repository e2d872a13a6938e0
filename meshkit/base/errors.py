"""Define the errors that the command line prints with an optional hint and an exit code.

A subclass exists only where a caller handles it differently. Messages start in lower case and have no final period.
"""

from __future__ import annotations

from meshkit.base.redaction import escape_breaks, redact

PULL_CHART = "helm pull consul --repo https://helm.releases.hashicorp.com --version VERSION"
"""A command that downloads the official chart."""

PAGES = {
    "permission_denied": (
        "a server rejected your credentials, or does not allow the request",
        (
            "log in again, or ask a cluster administrator to allow the request. "
            "To list your permissions, run: kubectl --context CONTEXT auth can-i --list"
        ),
    ),
    "server_unreachable": (
        "a server can't be reached, does not respond in time, or has an invalid certificate",
        "check your VPN, proxy and firewall. Then test the connection: kubectl --context CONTEXT get nodes",
    ),
    "timed_out": (
        "a cluster did not reach the expected state before the timeout; the error names what is missing",
        "if the cluster is only slow, use a longer --timeout. Otherwise, find the reason: meshkit check",
    ),
    "helm_failed": (
        "a Helm command failed; the error contains Helm's message",
        "correct what Helm reports, such as values in mesh.yaml or a policy of the cluster, then run the command again",
    ),
    "chart_unavailable": (
        "the official Consul chart can't be downloaded",
        (
            "check the chart's version, use a mirror with --chart-repo, or download the chart on another machine "
            f"and pass it with --chart: {PULL_CHART}"
        ),
    ),
    "pod_not_started": (
        "a pod is refused, can't be scheduled, can't pull an image or crashes; the error names the reason",
        (
            "read the pod's events and logs. If the nodes can't reach the image's registry, use a mirror with "
            "--image-registry"
        ),
    ),
    "node_unreachable": (
        "a change needs pods on a node that doesn't respond; the error names the node, its zone and the pods",
        (
            "start the node, then run the command again. If the node is gone for good, delete it, so that Kubernetes "
            "replaces its pods: kubectl --context CONTEXT delete node NODE"
        ),
    ),
    "gate_failed": (
        "a new release had more errors or slower responses than the old one, or too few requests; it was rolled back",
        "correct the release, or change rollout.gate in app.yaml. For a Service without traffic, use no steps",
    ),
    "ca_key_locked": (
        "the CA key is encrypted, and the passphrase is missing or wrong",
        "set MESHKIT_CA_PASSPHRASE or use --ca-passphrase-file",
    ),
    "ca_key_missing": (
        "this machine doesn't have the CA key, which signs certificates when a cluster joins or a certificate expires",
        "on a machine that has the key, run meshkit ca export FILE, and then run here: meshkit ca import FILE",
    ),
    "federation_locked": (
        "another run is changing the federation",
        "wait until that run ends. If that run was killed, wait 60 seconds",
    ),
    "state_unavailable": (
        "the federation's state is damaged, or missing on this machine and in the clusters of your kubeconfig",
        "add the clusters to your kubeconfig, or find damaged files and their repair: meshkit check",
    ),
}
"""The meaning and the fix of each error code."""


class _Redacted:
    """A text attribute that is redacted when it is read, because errors also end up in reports and in the UI."""

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = f"_{name}"

    def __set__(self, error: object, text: str) -> None:
        setattr(error, self._name, text)

    def __get__(self, error: object, owner: type | None = None) -> str:
        return redact(getattr(error, self._name))


class _RedactedLine(_Redacted):
    """A redacted text that stays one line, even if it quotes a name with a line break."""

    def __get__(self, error: object, owner: type | None = None) -> str:
        return escape_breaks(super().__get__(error, owner))


class MeshkitError(Exception):
    """An error with a hint. ``scope`` is the datacenter or kubeconfig context in which the error occurred.

    ``detail`` is printed indented below the message: a command's output or a pod's last log lines. ``code`` is a key of
    PAGES, which ``meshkit explain`` shows.
    """

    exit_code = 1
    code = ""
    text = _RedactedLine()
    hint = _RedactedLine()
    detail = _Redacted()

    def __init__(self, text: str, hint: str = "", detail: str = "", *, scope: str = "", code: str = "") -> None:
        super().__init__(text)
        self.code = code or self.code
        self.text = text
        self.hint = hint
        self.detail = detail
        self.scope = scope

    @property
    def message(self) -> str:
        """Return the error's text, with the scope in front of it."""
        return f"{escape_breaks(self.scope)}: {self.text}" if self.scope else self.text

    def __str__(self) -> str:
        return self.message

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.text!r})"


class UsageError(MeshkitError):
    """An invalid argument, option or line of a configuration file. Nothing was changed."""

    exit_code = 2


class NotFoundError(MeshkitError):
    """The requested object does not exist (HTTP 404)."""


class ConflictError(MeshkitError):
    """The object already exists, or has changed since it was read (HTTP 409). Read it again before writing it."""


class ForbiddenError(MeshkitError):
    """A server rejected the credentials, or does not allow the request (HTTP 401 or 403)."""

    code = "permission_denied"


class RejectedError(MeshkitError):
    """Consul rejected the request as invalid. ``reason`` is Consul's message."""

    def __init__(self, reason: str, *, scope: str = "") -> None:
        super().__init__(f"consul: {reason}", scope=scope)
        self.reason = reason


class UnreachableError(MeshkitError):
    """A server can't be reached, times out or fails TLS verification. ``Context.wait`` retries after this error."""

    exit_code = 3
    code = "server_unreachable"


class NoResponseError(UnreachableError):
    """A pod accepted a connection and closed it without a response. Envoy does this if the mesh denies a connection."""


class LostConnectionError(UnreachableError):
    """The other side closed or reset a connection before its response.

    ``was_sent`` is whether the request may have arrived. ``is_final`` is whether repeating it has not helped.
    """

    was_sent = True
    is_final = False


class ElectionError(UnreachableError):
    """Consul's servers have lost their leader. A write may or may not have been applied. Steps start again."""


class DeadlineError(MeshkitError):
    """A condition was not met before its deadline. After a wait, ``reason`` is what was still missing."""

    code = "timed_out"
    reason = ""


class CombinedError(MeshkitError):
    """Several independent errors, for example one for each cluster."""

    def __init__(self, text: str, errors: tuple[MeshkitError, ...], hint: str = "") -> None:
        super().__init__(text, hint)
        self.errors = errors
        if errors and all(isinstance(error, UnreachableError) for error in errors):
            self.exit_code = UnreachableError.exit_code
