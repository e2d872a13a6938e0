"""Ask other proxies for the states of their exports, and choose the datacenters that get requests."""

from __future__ import annotations

import json
import math
import statistics
import time
from collections import deque
from collections.abc import Callable, Collection, Mapping
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import NamedTuple

from meshkit.expose.pod.names import (
    DENIED,
    DIRECT_HEADER,
    DRAINED,
    ERROR_HEADER,
    FAILURE,
    LOSS_HEADER,
    READY,
    SERVICE_HEADER,
    STATUS,
    TUNNEL_PORT,
    UNKNOWN,
    UNREACHABLE,
    WHOLE,
)

TIMEOUT = "timeout"
USED_POLL_S = 0.25
SPARE_POLL_S = 1.0
TIMEOUT_S = 1.0
"""The time that a peer has to respond, in addition to the three round trips of a new connection."""

USUAL_POLLS = 5
RECONNECT_S = 8.0
"""The silence after which a peer counts as unreachable on all paths, and the agent stops replacing its connection."""

RETURN_S = 3.0
"""The time for which a peer must respond after an outage, so that traffic doesn't follow a flapping link."""

OUTAGE_S = 1.5
LOCAL_OUTAGE_S = 10.0
"""The defaults for the silence after which open connections end, if another datacenter is ready."""

# How much nearer another datacenter must be before traffic moves there, as a share and in seconds.
MARGIN = 0.2
MARGIN_S = 0.005


class PeerWatcher:
    """The reports of one other proxy. Requests take the same path as those of applications."""

    def __init__(self, identity: str) -> None:
        self.states: Mapping[str, str] = {}
        self.problem = UNREACHABLE
        self.detail = ""
        self.rtt_s: float | None = None
        self.polls = 0
        self.is_old: bool | None = None
        """Whether the peer has pods that accept TCP only through tunnels, or None before its first report."""
        self.loss = ""
        self.timeouts = 0
        """The number of timeouts after which a new connection may help."""
        self._silent_since: float | None = None
        self._headers = {SERVICE_HEADER: f"{STATUS}/{identity}"}
        self._times: deque[float] = deque(maxlen=40)
        self._usable_at = 0.0
        self._connection = HTTPConnection("127.0.0.1", TUNNEL_PORT)

    @property
    def report(self) -> tuple[object, ...]:
        """The values whose change needs a new decision."""
        return self.problem, self.states, self.is_old, self._silent_since, self.loss, self.timeouts

    def get_state(self, key: str) -> str:
        """Return the state of an export."""
        return self.problem or self.states.get(key, UNKNOWN)

    def get_failure(self, key: str) -> str:
        """Return why the peer can't connect to the application of an export, or an empty string."""
        return "" if self.problem else self.states.get(FAILURE.format(key), "")

    def get_silence_s(self) -> float:
        """Return for how long requests have timed out. Other failures mean that the network still carries packets."""
        since = self._silent_since
        return 0.0 if since is None else time.monotonic() - since

    def get_usual_rtt_s(self) -> float:
        """Return the median of the recent round trips, which includes the delays of busy proxies."""
        return statistics.median(list(self._times.copy())[-USUAL_POLLS:] or [TIMEOUT_S])

    def poll(self) -> None:
        """Request the states once. Repeat a request that fails at once, because one of several pods may have ended."""
        began = time.monotonic()
        deadline = began + TIMEOUT_S + 3 * (self.rtt_s or TIMEOUT_S / 3)
        reason = self._request(deadline)
        if reason and time.monotonic() < deadline:
            reason = self._request(deadline)
        if reason == TIMEOUT:
            self._silent_since = self._silent_since or began
            if self._times and self.get_silence_s() < RECONNECT_S:
                self.timeouts += 1
            else:
                self.loss = ""
        elif not reason or reason.startswith("destination"):
            self._silent_since = None
        if reason:
            self.problem = DENIED if "rbac_access_denied" in reason else UNREACHABLE
            self.detail = reason
            self._usable_at = time.monotonic() + RETURN_S if self._times else 0.0
        elif time.monotonic() >= self._usable_at:
            self.problem = self.detail = ""
        self.polls += 1

    def close(self) -> None:
        """Close the connection to Envoy."""
        self._connection.close()

    def _request(self, deadline: float) -> str:
        began = time.monotonic()
        try:
            self._connection.request("GET", "/", headers=self._headers)
            self._connection.sock.settimeout(max(deadline - began, 0.001))
            response = self._connection.getresponse()
            body = response.read()
            if response.status == HTTPStatus.OK:
                self.states = dict(json.loads(body))
                self._headers["if-none-match"] = response.getheader("etag", "")
            elif response.status != HTTPStatus.NOT_MODIFIED:
                return response.getheader(ERROR_HEADER, f"status {response.status}")
            self.loss = response.getheader(LOSS_HEADER, "")
            self.is_old = not response.getheader(DIRECT_HEADER)
        except (OSError, HTTPException, ValueError, TypeError) as error:
            self.close()
            return TIMEOUT if isinstance(error, TimeoutError) else type(error).__name__
        self._times.append(time.monotonic() - began)
        self.rtt_s = min(self._times)
        return ""


class Destination(NamedTuple):
    """The state of an import in one datacenter. ``detail`` is why the datacenter's proxy doesn't respond."""

    state: str
    rtt_s: float | None
    detail: str = ""


def choose(
    destinations: Mapping[str, Destination], weights: Mapping[str, int], here: str, before: Collection[str]
) -> dict[str, int]:
    """Return the weights of the ready datacenters that have one, or else the nearest ready datacenter.

    If none is ready, try one that isn't drained, because its state may be outdated. ``before`` is the last choice.
    """
    ready = [name for name, each in destinations.items() if each.state == READY]
    if weighted := {name: weights[name] for name in ready if weights.get(name)}:
        return weighted

    def get_distance(name: str) -> tuple[bool, float]:
        rtt_s = destinations[name].rtt_s or math.inf
        is_preferred = name == here if ready else destinations[name].state == UNREACHABLE
        return not is_preferred, rtt_s * (1 - MARGIN) - MARGIN_S if name in before else rtt_s

    usable = ready or [name for name, each in destinations.items() if each.state != DRAINED]
    return {min(usable, key=get_distance): 1} if usable else {}


def reserve(
    destinations: Mapping[str, Destination],
    shares: Mapping[str, int],
    choose_among: Callable[[Mapping[str, Destination]], dict[str, int]],
) -> dict[str, int]:
    """Return weights that give the datacenters of a rollout their shares.

    Ignore the shares if no other one is ready.
    """
    ready = {name: each for name, each in destinations.items() if each.state == READY}
    reserved = {name: share for name, share in shares.items() if share and name in ready}
    if not shares or not ready.keys() - shares.keys():
        return reserved or choose_among(destinations)
    rest = choose_among({name: each for name, each in ready.items() if name not in shares})
    scale = (WHOLE - sum(reserved.values())) / sum(rest.values())
    return reserved | {name: math.ceil(weight * scale) for name, weight in rest.items() if scale > 0}
