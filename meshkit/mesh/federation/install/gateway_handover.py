"""Find out to which gateway pods a load balancer sends new connections.

Kubernetes doesn't report that, and an AWS NLB follows a Service's endpoints minutes later. So a Consul server in
another datacenter opens connections through its own mesh gateway, on the same network path as requests. They name a
server that doesn't exist, so the receiving Envoy counts and closes them. Health checks don't change this counter.

Each connection holds a port of the other datacenter's NAT for two minutes, and a node may have only 64. So the rounds
are small, and the pauses between them grow while the load balancer hasn't switched.
"""

from __future__ import annotations

import re
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress

from meshkit.base.errors import ForbiddenError, MeshkitError
from meshkit.base.events import Note
from meshkit.base.kubernetes import is_ready, kubectl
from meshkit.base.model.federation import Datacenter, host_port
from meshkit.mesh.consul.consul_names import (
    DOMAIN,
    GATEWAY_CONTAINER_PORT,
    GATEWAY_SELECTOR,
    GATEWAY_SERVICE,
    SERVER_SELECTOR,
)
from meshkit.mesh.consul.envoy_admin import ADMIN_PORT
from meshkit.mesh.federation import mesh_components
from meshkit.mesh.federation.context import Context

STATS = "/stats?filter=downstream_cx_no_route"
COUNTER = re.compile(r"^tcp\.mesh_gateway_local\S*: (\d+)$", re.MULTILINE)

CONNECTIONS = 2
"""Connections in each round."""

FIRST_PAUSE_S = 0.5
PAUSE_GROWTH = 1.7
MAX_PAUSE_S = 16.0
"""The pauses after rounds that show no progress. Two minutes of waiting take 26 connections, and later ones 16."""

CLEAN_ROUNDS = 4
"""Rounds in a row that must miss the old pod. They miss one of two pods in 0.4% of the cases.

A slow load balancer gets many such chances, so the number doubles after a connection has reached the old pod.
"""

CONNECT_S = 3
EXEC_TIMEOUT_S = 15.0

DRAIN_S = 3.0
"""Seconds without new connections, in which requests can finish."""

EXPOSED_DRAIN_S = 20.0
"""The same time with exposed Services, because proxies of 0.4.0 start requests on a connection for 15 s."""

UNOBSERVED_S = 30.0
"""Seconds after which meshkit stops waiting if no connection has reached any pod, as in a mesh that is down."""

PARTLY_USED_S = 300.0
"""Seconds after which one pod in use is enough. A load balancer never uses pods in a zone that it doesn't cover."""


class Handover:
    """Follows how a datacenter's load balancer moves from an old gateway pod to other pods."""

    def __init__(self, context: Context, task: str, datacenter: Datacenter, old: str) -> None:
        self._context = context
        self._task = task
        self._datacenter = datacenter
        self._old = old
        self._drain_s = EXPOSED_DRAIN_S if context.federation.all_exposures else DRAIN_S
        others = (dc for dc in context.federation.datacenters if dc.name != datacenter.name)
        self._sources = deque(sorted(others, key=lambda dc: not dc.primary))
        self._counts: dict[str, int] = {}
        self._reached: set[str] = set()
        self._refusal = ""
        self._pause_s = FIRST_PAUSE_S
        self._next_round = 0.0

    def wait_for_arrival(self, list_pods: Callable[[], Sequence[str]], needed: int) -> None:
        """Wait until connections reach ``needed`` of the listed pods. Report if the connections reach no pod at all."""
        clock = self._context.clock
        begin = clock.monotonic()

        def pending() -> str:
            pods = list_pods()
            if clock.monotonic() >= self._next_round:
                self._look_for(pods)
            used = len(self._reached.intersection(pods))
            waited_s = clock.monotonic() - begin
            if used >= needed:
                return ""
            if used and waited_s >= PARTLY_USED_S:
                return self._give_up(f"the load balancer uses only {used} of {needed} mesh gateways")
            if not self._reached and (self._refusal or waited_s >= UNOBSERVED_S):
                reason = self._refusal or "test connections from other datacenters reach no mesh gateway"
                return self._give_up(f"can't check that the load balancer uses the new mesh gateway: {reason}")
            return "load balancer doesn't use the new mesh gateway yet"

        if self._sources and needed > 0:
            self._wait(pending)

    def wait_for_departure(self) -> None:
        """Wait until the old pod, which has left its Services, has received no connection for some seconds."""
        clock = self._context.clock
        last_used = clock.monotonic()
        missing_rounds = CLEAN_ROUNDS
        self._pause_s = FIRST_PAUSE_S
        self._pause()  # kube-proxy needs a moment

        def pending() -> str:
            nonlocal last_used, missing_rounds
            if missing_rounds and clock.monotonic() >= self._next_round:
                missing_rounds -= 1
                if self._send_round([self._old]):
                    last_used = clock.monotonic()
                    missing_rounds = 2 * CLEAN_ROUNDS
                    self._pause()
            if missing_rounds > CLEAN_ROUNDS:
                return "load balancer still uses the old mesh gateway"
            has_drained = not missing_rounds and clock.monotonic() - last_used >= self._drain_s
            return "" if has_drained else "requests on the old mesh gateway not ended yet"

        if self._reached:
            self._wait(pending)
        else:
            clock.sleep(self._drain_s)

    def _look_for(self, pods: Sequence[str]) -> None:
        """Send a round, and pause unless it has reached another new pod."""
        reached = self._send_round([self._old, *pods])
        if not reached:
            self._sources.rotate(-1)
        if reached <= {*self._reached, self._old}:
            self._pause()
        self._reached |= reached

    def _pause(self) -> None:
        self._next_round = self._context.clock.monotonic() + self._pause_s
        self._pause_s = min(PAUSE_GROWTH * self._pause_s, MAX_PAUSE_S)

    def _wait(self, pending: Callable[[], str]) -> None:
        dc = self._datacenter
        hint = (
            f"check the targets of the load balancer of Service {GATEWAY_SERVICE}, then run the command again. "
            "The old mesh gateway keeps running. To continue without waiting, delete it first: "
            f"{kubectl(dc.context, dc.namespace)} delete pod {self._old}"
        )
        self._context.wait(self._task, dc.name, pending, hint=hint, timeout_s=self._context.timeout_s + self._drain_s)

    def _give_up(self, text: str) -> str:
        self._context.observe(Note(text, self._datacenter.name))
        return ""

    def _send_round(self, pods: Sequence[str]) -> set[str]:
        """Open connections through the load balancer. Return the pods that have received any since the last round."""
        before = self._read_counts(pod for pod in pods if pod not in self._counts) | self._counts
        try:
            self._connect(self._sources[0])
        except ForbiddenError as error:
            self._refusal = error.message
        except MeshkitError:
            pass  # curl always fails, because the gateway closes the connections. Only the counters matter.
        after = self._read_counts(pods)
        self._counts = before | after
        return {pod for pod, count in after.items() if count > before.get(pod, count)}

    def _connect(self, source: Datacenter) -> None:
        kube = self._context.kube[source.name]
        gateway = next(filter(is_ready, mesh_components.list_pods(self._context, source, GATEWAY_SELECTOR)), None)
        server = next(filter(is_ready, mesh_components.list_pods(self._context, source, SERVER_SELECTOR)), None)
        if gateway is None or server is None:
            return
        address = host_port(gateway["status"]["podIP"], GATEWAY_CONTAINER_PORT)
        # No handshake completes. Without --insecure, curl ends early if the image has no CA certificates.
        command = ["curl", "--silent", "--insecure", "--noproxy", "*", "--parallel", "--parallel-immediate"]
        command += ["--max-time", str(CONNECT_S), "--connect-to", f"::{address}"]
        command += [f"https://meshkit-check-[1-{CONNECTIONS}].server.{self._datacenter.name}.{DOMAIN}"]
        container = server["spec"]["containers"][0]["name"]
        with kube.exec(server["metadata"]["name"], source.namespace, container, command) as execution:
            list(execution.lines(time.monotonic() + EXEC_TIMEOUT_S, lambda: False))

    def _read_counts(self, pods: Iterable[str]) -> dict[str, int]:
        """Return how many connections without a route each pod has received. Omit pods that don't respond."""
        kube = self._context.kube[self._datacenter.name]
        counts = {}
        for pod in pods:
            with suppress(MeshkitError):
                (page,) = kube.loopback_get(pod, self._datacenter.namespace, ADMIN_PORT, [STATS])
                counts[pod] = sum(map(int, COUNTER.findall(page)))
        return counts
