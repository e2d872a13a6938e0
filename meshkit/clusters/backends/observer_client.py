"""Read pods through a cluster's observer, for users who may forward ports only to the observer."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime, timedelta
from functools import partial
from http import HTTPStatus
from typing import NamedTuple
from urllib.parse import urlencode

from meshkit.base.denials import OBSERVER_HINT, THROUGH_OBSERVER, ObserverError
from meshkit.base.errors import ForbiddenError, MeshkitError, NoResponseError, NotFoundError, UnreachableError
from meshkit.base.kubernetes import get_name, is_ready
from meshkit.base.model import observer_protocol
from meshkit.base.model.observer_protocol import NAME, NAMESPACE, ON_CALL, PORT, SELECTOR, TEAM, VERSION, Request
from meshkit.base.redaction import remember
from meshkit.clusters.backends import kube_errors
from meshkit.clusters.backends.client_protocols import Kube, Permission
from meshkit.clusters.backends.clock import Clock
from meshkit.clusters.concurrent_calls import call_all, call_each

RENEWAL = timedelta(minutes=5)
"""The age at which tokens are replaced. They last twice as long. The wall clock also runs while a laptop sleeps."""

PATIENCE_S = 1.0
"""The time after which the second observer is chosen, because the first one may be on a lost node."""

CONCURRENT_REQUESTS = 24
"""One command leaves most of an observer's 64 connections to other users."""


class NotRelayedError(ForbiddenError):
    """The user has neither role, or the role doesn't include the page. Report the refusal of Kubernetes instead."""


class SilentPodError(UnreachableError):
    """The pod did not respond to the observer in time."""


class Response(NamedTuple):
    """A pod's response. The names of the headers are in lower case. ``took_s`` excludes the port forwards."""

    status: int
    headers: Mapping[str, str]
    text: str
    took_s: float


@dataclass(frozen=True)
class _Login:
    pod: str
    at: datetime
    tokens: Mapping[str, str] = field(repr=False)
    """The tokens by the namespace of their ServiceAccount."""


class ObserverClient:
    """A client for one cluster's observer. It is thread-safe, and sends nothing before its first use."""

    def __init__(self, open_kube: Callable[[], Kube], clock: Clock) -> None:
        self._open_kube = open_kube
        self._clock = clock
        self._lock = threading.Lock()
        self._turns = threading.Semaphore(CONCURRENT_REQUESTS)
        self._login: _Login | None = None
        self.relayed: set[str] = set()
        """The namespaces in which the user's own port forwards are forbidden, and need no further attempts."""

    def list_team_namespaces(self) -> frozenset[str]:
        """Return the namespaces in which the user has the team's role. There are none for the on-call role."""
        return frozenset(self._log_in().tokens) - {NAMESPACE}

    def send(self, request: Request) -> list[Response]:
        """Return a response for each path. Raise ObserverError, or an error of this module or of ``Kube.pod_get``."""
        login = self._log_in()
        try:
            text = self._relay(login, request)
        except ObserverError:  # its pod may have been replaced
            text = self._relay(self._log_in(failed=login), request)
        heads = []
        bodies: list[list[str]] = []
        for line in map(json.loads, text.splitlines()):
            if "failure" in line:
                raise self._convert_failure(request, line["failure"], line["reason"])
            if "status" in line:
                heads.append(line)
                bodies.append([])
            elif "text" in line:
                bodies[-1].append(line["text"])
        pairs = zip(heads, bodies, strict=True)
        return [Response(head["status"], head["headers"], "".join(body), head["took_s"]) for head, body in pairs]

    def _relay(self, login: _Login, request: Request) -> str:
        fields = asdict(replace(request, tokens=list(login.tokens.values())))
        with self._turns:  # the query travels within the port forward, so the API server's audit log lacks it
            return self._get(login.pod, f"/relay?{urlencode({'request': json.dumps(fields)})}")

    def _log_in(self, failed: _Login | None = None) -> _Login:
        with self._lock:
            now = self._clock.now()
            if self._login is None or self._login is failed or abs(now - self._login.at) > RENEWAL:
                self._login = None
                self._login = self._create_login(now)
            return self._login

    def _create_login(self, now: datetime) -> _Login:
        pod = self._choose_pod()
        if token := self._request_token(ON_CALL, NAMESPACE):
            return _Login(pod, now, {NAMESPACE: token})
        teams = json.loads(self._get(pod, "/teams"))
        found = call_each(partial(self._request_token, TEAM), teams, limit=8)
        if not any(found):
            raise NotRelayedError(f"you have neither the role {ON_CALL} nor {TEAM}")
        return _Login(pod, now, {namespace: each for namespace, each in zip(teams, found, strict=True) if each})

    def _request_token(self, account: str, namespace: str) -> str:
        """Return a token for the observer, or an empty string if the user doesn't have this role."""
        try:
            token = self._open_kube().request_token(account, namespace, audience=NAME)
        except (ForbiddenError, NotFoundError):
            return ""
        remember(token)
        return token

    def _choose_pod(self) -> str:
        kube = self._open_kube()
        try:
            pods = kube.list("Pod", NAMESPACE, selector=SELECTOR)
        except ForbiddenError as error:
            raise NotRelayedError(error.text) from error
        ready = [get_name(pod) for pod in pods if is_ready(pod) and not pod["metadata"].get("deletionTimestamp")]
        if not ready:
            if kube.can(Permission("get", "pods/portforward", namespace=NAMESPACE)):
                raise self._create_error("has no ready pod")
            raise NotRelayedError("the cluster has no observer that you may use")
        calls = {NAME: [partial(self._check_version, pod) for pod in ready]}
        for timeout_s in (PATIENCE_S, None):
            found, errors = call_all(calls, timeout_s)
            if found:
                return str(found[NAME])
        raise errors[NAME]

    def _check_version(self, pod: str) -> str:
        if int(self._get(pod, "/version")) < VERSION:
            raise self._create_error("is older than this version of meshkit")
        return pod

    def _get(self, pod: str, path: str) -> str:
        try:
            status, text = self._open_kube().pod_get(pod, NAMESPACE, PORT, path)
        except ForbiddenError as error:
            raise NotRelayedError(error.text) from error
        except MeshkitError as error:
            raise self._create_error("doesn't respond", error.text) from error
        if status != HTTPStatus.OK:
            raise self._create_error(f"returned HTTP status {status}", text)
        return text

    def _create_error(self, problem: str, detail: str = "") -> ObserverError:
        context = self._open_kube().context
        return ObserverError(
            f"{THROUGH_OBSERVER}, which {problem}",
            hint=OBSERVER_HINT,
            detail=detail,
            scope=context,
        )

    def _convert_failure(self, request: Request, failure: str, reason: str) -> MeshkitError:
        scope = self._open_kube().context
        where = f"port {request.port} of pod {request.pod}"
        hint = kube_errors.create_pod_hint(scope)
        errors = {
            observer_protocol.REFUSED: NotRelayedError(reason, scope=scope),
            observer_protocol.ABSENT: NotFoundError(f'pods "{request.pod}" not found', scope=scope),
            observer_protocol.UNREACHABLE: UnreachableError(f"can't reach {where}", hint, reason, scope=scope),
            observer_protocol.CLOSED: NoResponseError(f"{where} closed the connection without a response", scope=scope),
            observer_protocol.SILENT: SilentPodError(
                f"{where} did not respond within {request.timeout_s:g} s", hint, scope=scope
            ),
        }
        return errors.get(failure) or self._create_error(f"fails: {reason}")
