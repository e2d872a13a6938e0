"""Make a proxy unready while it fails where a sibling works. Services then lead callers and gateways to the siblings.

A fault that all proxies share withdraws none of them, and neither do different faults in different proxies.

A proxy names its failing applications when it asks, so that its siblings test them too. A caller may send all its
connections to one proxy and its polls to another one, and would otherwise never fail over.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from http import HTTPStatus
from itertools import islice
from typing import TypedDict
from urllib.parse import urlencode

from meshkit.base.pod import pod_http
from meshkit.base.pod.log import RequestError
from meshkit.services.expose.pod import envoy_control, relay_control
from meshkit.services.expose.pod.agent_state import SharedState, Snapshot
from meshkit.services.expose.pod.proxy_names import AGENT_PORT, ALIVE_PORT, UNREACHABLE
from meshkit.services.expose.pod.proxy_view import Address
from meshkit.services.expose.pod.relay import relay_contract
from meshkit.services.expose.pod.self_tests import URGENT_TESTS

PAGE = "/reach"
ENVOY = "envoy"
TIMEOUT_S = 2.0
MAX_SIBLINGS = 4
ROUNDS = 3
"""A difference must last for this many comparisons, because each proxy notices a common change at another time."""


class Reach(TypedDict):
    """What a proxy can use: ``ENVOY``, peers by identity, and applications by export."""

    works: dict[str, float]
    """The seconds since the last success."""
    fails: dict[str, str]
    is_withdrawn: bool


def describe_reach(snapshot: Snapshot) -> Reach:
    """Return the page that siblings compare with their own."""
    is_withdrawn = bool(snapshot.withdrawn)
    if snapshot.envoy_fault:
        return Reach(works={}, fails={ENVOY: snapshot.envoy_fault}, is_withdrawn=is_withdrawn)
    now = time.monotonic()
    works = {ENVOY: 0.0} | {key: now - at for key, at in snapshot.connected_at.items()}
    fails = {key: f"can't connect to the application of {key}: {why}" for key, why in snapshot.view.failures.items()}
    for identity, report in snapshot.peers.items():
        if not report.problem:
            works[identity] = 0.0
        elif report.problem == UNREACHABLE:
            fails[identity] = f"can't reach the proxies in {snapshot.applied.view.peers[identity]['datacenter']}"
    return Reach(works=works, fails=fails, is_withdrawn=is_withdrawn)


def find_reason(own: Reach, failing_s: Mapping[str, float], sibling: Reach) -> str:
    """Return a failure after whose start the sibling has succeeded, unless this proxy is better at something else."""
    if sibling["is_withdrawn"] or not own["works"].keys().isdisjoint(sibling["fails"]):
        return ""
    newer = (key for key, age_s in sibling["works"].items() if key in own["fails"] and age_s <= failing_s[key])
    return next((own["fails"][key] for key in newer), "")


class Withdrawer:
    """Tests Envoy, and asks the siblings only while something fails."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._failing_since: Mapping[str, float] = {}
        self._rounds = 0
        self._is_draining: bool | None = None

    def __call__(self) -> None:
        """Compare once."""
        if not self._state.get().has_started:
            return
        self._state.record(envoy_fault=_test_envoy() or self._state.get().relay_fault)
        reason = self._compare(self._state.get())
        self._rounds = self._rounds + 1 if reason else 0
        is_withdrawn = self._rounds >= ROUNDS
        self._state.record(withdrawn=reason if is_withdrawn else "")
        if is_withdrawn != self._is_draining and not self._state.get().is_ending:
            with suppress(RequestError):  # clients with open connections must move too
                envoy_control.request_admin("/healthcheck/fail" if is_withdrawn else "/healthcheck/ok", "POST")
                self._is_draining = is_withdrawn

    def _compare(self, snapshot: Snapshot) -> str:
        own = describe_reach(snapshot)
        now = time.monotonic()
        self._failing_since = {key: self._failing_since.get(key, now) for key in own["fails"]}
        if not own["fails"]:
            return ""
        failing_s = {key: now - since for key, since in self._failing_since.items()}
        reasons = (find_reason(own, failing_s, sibling) for sibling in _read_siblings(snapshot))
        return next(filter(None, reasons), "")


def check_relay(state: SharedState) -> None:
    """Tell the relay, which may have restarted, whether its callers must move. Raise RequestError if it is silent."""
    snapshot = state.get()
    if not snapshot.has_started:
        return
    is_leaving = snapshot.withdrawn or snapshot.is_ending
    try:
        status = relay_control.read_status(relay_contract.RETIRE if is_leaving else relay_contract.SERVE)
    except RequestError as error:
        state.record(relay_fault=str(error))
        raise
    state.record(relay_fault="the relay refuses all connections at its memory limit" if status["is_full"] else "")


def _test_envoy() -> str:
    try:
        is_serving = _get(("127.0.0.1", ALIVE_PORT), "/") is not None
    except RequestError as error:
        if isinstance(error.__cause__, TimeoutError | ConnectionRefusedError):
            return "Envoy doesn't respond"
        is_serving = False
    return "" if is_serving else "Envoy refuses all calls at its memory limit"


def _read_siblings(snapshot: Snapshot) -> Iterator[Reach]:
    """Yield the pages of ready proxies, which may include this one."""
    query = urlencode({"fails": " ".join(islice(snapshot.view.failures, URGENT_TESTS))})
    for address in list_agents(snapshot)[:MAX_SIBLINGS]:
        with suppress(RequestError):
            if page := _get(address, f"{PAGE}?{query}"):
                yield json.loads(page)


def list_agents(snapshot: Snapshot) -> list[Address]:
    """Return the addresses of the ready proxies' agents."""
    return [(host, AGENT_PORT) for host, _ in snapshot.view.find_proxies()]


def _get(address: Address, path: str) -> bytes | None:
    host, port = address
    response = pod_http.request(f"http://{host}:{port}{path}", timeout_s=TIMEOUT_S)
    return response.body if response.status == HTTPStatus.OK else None
