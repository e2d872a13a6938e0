"""Provide the federation and the two services of a traced path, with functions to break the path."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from typing import Any

from lab_clusters import Lab
from tracing import workload
from tracing.processes import envoy_of, find_network, frozen, list_processes, program_at, read_command
from tracing.workload import NAMESPACE, SIDECAR_PORT, Workload

from meshkit.base.errors import MeshkitError
from meshkit.base.protocols import http1_parser
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.diagnosis.trace.engine.hops import ServicePath, ServiceRef
from meshkit.diagnosis.trace.follow_ups.sidecar_follow_ups import conclude
from meshkit.diagnosis.trace.mesh.collect.sidecar_tracer import Trace
from meshkit.lab import cluster_registry, wan
from meshkit.lab.lab_processes import wait_until
from meshkit.lab.topology import Cluster
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR
from meshkit.mesh.federation.context import Context
from meshkit.report import trace_output

SETTLED_S = 60.0
ANSWERED_S = 2.0
WHOLE_S = 180.0
"""Maximum time until a federation is healthy again, in seconds.

Serf marks a stopped server as failed, and contacts it again half a minute later.
"""

REQUEST, OK = b"GET / HTTP/1.1\r\nHost: backend\r\nConnection: close\r\n\r\n", 200
IMPOSTOR = "impostor-node"


@dataclass
class World:
    """A federation with a traced path from ``source`` to ``destination``, which are in different datacenters.

    The source's sidecar has an upstream for the destination.
    """

    lab: Lab
    context: Context
    source: Workload
    destination: Workload

    @property
    def nodes(self) -> tuple[Cluster, Cluster]:
        """Return both nodes of the lab."""
        first, second = (
            cluster_registry.find(self.source.datacenter),
            cluster_registry.find(self.destination.datacenter),
        )
        return first, second

    def trace(self, *, by_name: bool = False) -> dict[str, Any]:
        """Trace the path in this process, and return the result as JSON."""
        ends = (ServiceRef(w.datacenter, w.name) for w in (self.source, self.destination))
        return trace_output.as_json(conclude(self.context, Trace(self.context, ServicePath(*ends), by_name=by_name)()))

    def command(self, *arguments: str) -> dict[str, Any]:
        """Run ``meshkit trace`` and return its JSON with the exit code."""
        ends = (f"{w.datacenter}/{w.name}" for w in (self.source, self.destination))
        done = self.lab.meshkit("trace", *ends, "--output", "json", *arguments, check=False)
        assert done.stdout, done.stderr
        return dict(json.loads(done.stdout)) | {"exit_code": done.returncode}

    def doctor(self) -> dict[str, Any]:
        """Run ``meshkit check --deep`` and return its JSON."""
        done = self.lab.meshkit("check", "--deep", "--output", "json", check=False)
        assert done.stdout, done.stderr
        return dict(json.loads(done.stdout)) | {"exit_code": done.returncode}

    def kubectl(self, datacenter: str, *arguments: str, check: bool = True) -> str:
        """Run kubectl in Consul's namespace."""
        return self.lab.kubectl(datacenter, "-n", NAMESPACE, *arguments, check=check)

    def consul(self, datacenter: str) -> Any:
        """Return the client of a datacenter's Consul servers."""
        return self.context.consul(datacenter)

    @property
    def primary(self) -> Any:
        """Return the client of the primary datacenter's Consul servers."""
        return self.consul(self.context.federation.primary.name)

    def restart(self, placed: Workload, **token_fields: Any) -> Workload:
        """Return a new pod of a workload with a new token.

        Consul can't use a deleted token's secret again for some time ("item is marked for eviction").
        """
        workload.stop(self.lab, self.context, placed)
        fresh = Workload(placed.datacenter, placed.name, placed.upstreams)
        return workload.start(self.lab, self.context, fresh, **token_fields)

    def refresh(self) -> None:
        """Change and restore both sidecars' registrations, because Consul applies new rights only after a change."""
        for placed in (self.source, self.destination):
            self.register(placed.sidecar(Config={"xds_fetch_timeout_ms": 2001}), placed.datacenter)
            self.register(placed.sidecar(), placed.datacenter)

    @contextmanager
    def http(self, **more: Any) -> Iterator[None]:
        """Make both sidecars use HTTP until the context exits. ``more`` are other fields of the service-defaults."""
        self.config("service-defaults", self.destination.name, Protocol="http", **more)
        self.wait_for(lambda: self.uses_http(self.source) and self.uses_http(self.destination), "HTTP listeners")
        self.mends()
        yield
        self.no_config("service-defaults", self.destination.name)
        # Otherwise, the next test could take these listeners, with their settings, for its own.
        self.wait_for(lambda: not (self.uses_http(self.source) or self.uses_http(self.destination)), "TCP listeners")

    def uses_http(self, placed: Workload) -> bool:
        """Return whether a workload's Envoy has an active HTTP listener from Consul."""
        path = "/config_dump?resource=dynamic_listeners&mask=active_state"
        return (
            "HttpConnectionManager"
            in self.context.kube[placed.datacenter].loopback_get(placed.name, NAMESPACE, 19000, (path,))[0]
        )

    @contextmanager
    def upstream(self, **config: Any) -> Iterator[None]:
        """Set the Config of the source's upstream until the context exits."""
        entry = self.source.sidecar()
        entry["Service"]["Proxy"]["Upstreams"][0]["Config"] = config
        self.register(entry, self.source.datacenter)
        yield
        self.register(self.source.sidecar(), self.source.datacenter)

    def register(self, entry: Manifest, datacenter: str = "") -> None:
        """Write a catalog entry. The default datacenter is the destination's."""
        workload.register(self.context, datacenter or self.destination.datacenter, entry)

    def deregister(self, service: str = "") -> None:
        """Remove a service from the destination's node, or the whole node."""
        workload.deregister(self.context, self.destination.datacenter, self.destination.node, service)

    def deregister_node(self, node: str) -> None:
        """Remove a node and its services from the catalog of the destination's datacenter."""
        workload.deregister(self.context, self.destination.datacenter, node)

    def register_all(self) -> None:
        """Restore both catalog entries of the destination."""
        self.register(self.destination.service())
        self.register(self.destination.sidecar())

    def answers(self) -> bool:
        """Return whether a request through the source's sidecar succeeds."""
        kube = self.context.kube[self.source.datacenter]
        with suppress(MeshkitError, OSError):  # its pod or its Envoy is down
            reply = kube.loopback_send(self.source.name, NAMESPACE, 9000, REQUEST, ANSWERED_S)
            return http1_parser.parse_status(reply.data) == OK
        return False

    def wait_for(self, condition: Callable[[], bool], what: str) -> None:
        """Wait until a condition is met."""
        wait_until(condition, SETTLED_S, what)

    def fails(self) -> None:
        """Wait until requests fail."""
        self.wait_for(lambda: not self.answers(), "a request that fails")

    def mends(self) -> None:
        """Wait until requests succeed again."""
        self.wait_for(self.answers, "a request that passes")

    def link(self, **change: Any) -> None:
        """Change the link in both directions."""
        wan.set_link(*self.nodes, wan.LinkChange(**change))

    def scale(self, datacenter: str, replicas: int) -> None:
        """Scale the mesh gateway and wait until its pods are deleted or ready."""
        self.kubectl(datacenter, "scale", "deployment", "consul-mesh-gateway", f"--replicas={replicas}")
        if replicas:
            self.kubectl(datacenter, "rollout", "status", "deployment", "consul-mesh-gateway", "--timeout=60s")
        else:
            wait_until(lambda: not self.pods(datacenter, GATEWAY_SELECTOR), WHOLE_S, "no gateway pod", poll_s=1)

    def gateways(self, datacenter: str) -> list[dict[str, Any]]:
        """Return the pods of the mesh gateway, without pods that are being deleted."""
        return [pod for pod in self.pods(datacenter, GATEWAY_SELECTOR) if "deletionTimestamp" not in pod["metadata"]]

    def pods(self, datacenter: str, selector: str, namespace: str = NAMESPACE) -> list[dict[str, Any]]:
        """Return the pods that match a label selector."""
        return list(self.lab.get(datacenter, "-n", namespace, "pods", "-l", selector)["items"])

    def known_gateways(self, datacenter: str, other: str) -> set[tuple[str, int]]:
        """Return the addresses of a datacenter's gateways that another datacenter uses."""
        found = [entry["Service"]["TaggedAddresses"]["wan"] for entry in self.consul(datacenter).gateways()[other]]
        return {(place["Address"], place["Port"]) for place in found}

    def has_half_open(self, datacenter: str) -> bool:
        """Return whether a datacenter's gateway waits for the end of a TCP handshake."""
        address = self.gateways(datacenter)[0]["status"]["podIP"]
        command = ["nsenter", f"--net={find_network(address)}", "ss", "-Htn", "state", "syn-recv"]
        return bool(subprocess.run(command, check=True, capture_output=True).stdout)

    def iptables(self, address: str, *rule: str) -> None:
        """Run iptables in the network namespace of the pod with this address."""
        enter = ["nsenter", f"--net={find_network(address)}", "iptables", "-w"]
        subprocess.run([*enter, *rule], check=True, capture_output=True)

    @contextmanager
    def dropped(self, address: str, chain: str, *match: str, verdict: str = "DROP") -> Iterator[None]:
        """Drop matching packets in a pod's network until the context exits."""
        self.iptables(address, "-I", chain, *match, "-j", verdict)
        try:
            yield
        finally:
            self.iptables(address, "-D", chain, *match, "-j", verdict)

    def read_configuration(self, placed: Workload) -> str:
        """Return the configuration of a workload's Envoy."""
        return self.context.kube[placed.datacenter].loopback_get(placed.name, NAMESPACE, 19000, ("/config_dump",))[0]

    def configured(self, placed: Workload, words: str) -> None:
        """Wait until the configuration of a workload's Envoy contains this text and is completely active."""

        def given() -> bool:
            dump = self.read_configuration(placed)
            return words in dump and "warming_state" not in dump

        self.wait_for(given, f"{words} in the configuration of {placed.name}'s Envoy")

    def streams(self, placed: Workload) -> bool:
        """Return whether a workload's Envoy is connected to a Consul server."""
        kube = self.context.kube[placed.datacenter]
        stats = kube.loopback_get(placed.name, NAMESPACE, 19000, ("/stats?filter=control_plane.connected_state",))[0]
        return stats.strip().endswith(": 1")

    @contextmanager
    def replaced(self, address: str, port: int = SIDECAR_PORT) -> Iterator[None]:
        """Register another sidecar for the destination, while its own Envoy keeps running."""
        entry = self.destination.sidecar()
        self.deregister(entry["Service"]["ID"])
        entry |= {"Node": IMPOSTOR, "Address": address}
        entry["Service"] |= {"Address": address, "Port": port}
        self.register(entry)
        try:
            self.fails()
            yield
        finally:
            self.deregister_node(IMPOSTOR)
            self.register_all()

    def stopped(self, address: str) -> AbstractContextManager[None]:
        """Pause the Envoy in the pod with this address until the context exits."""
        return frozen(envoy_of(address))

    def process(self, program: str, datacenter: str) -> int:
        """Return the process ID of a Kubernetes component in a datacenter."""
        numbers = [pid for pid in list_processes(program) if f"/{datacenter}/" in read_command(pid)]
        assert len(numbers) == 1, numbers
        return numbers[0]

    def server(self, datacenter: str) -> int:
        """Return the process ID of a datacenter's only Consul server."""
        address = self.pods(datacenter, "component=server")[0]["status"]["podIP"]
        return program_at("consul agent", address)

    def scale_servers(self, datacenter: str, replicas: int) -> None:
        """Scale the Consul servers, and wait until they are deleted, or ready with a leader."""
        self.kubectl(datacenter, "scale", "statefulset", "consul-server", f"--replicas={replicas}")
        if replicas:
            self.kubectl(datacenter, "rollout", "status", "statefulset", "consul-server", "--timeout=60s")
        else:
            self.wait_for(lambda: not self.pods(datacenter, "component=server"), "no server pod")

    def renew_servers(self) -> None:
        """Restart the servers one after the other, so that they open new gossip connections.

        If earlier tests removed gateways, old connections can block for 15 minutes. During this time, Serf repeatedly
        marks the other datacenter's servers as failed.
        """
        for placed in (self.source, self.destination):
            self.lab.delete_pods(placed.datacenter, NAMESPACE, "consul-server-0")
            self.kubectl(placed.datacenter, "rollout", "status", "statefulset", "consul-server", "--timeout=60s")
        self.whole()

    def whole(self) -> None:
        """Wait until servers reach each other over the WAN and the path is healthy."""
        wait_until(self.is_whole, WHOLE_S, "a federation that is whole again")

    def is_whole(self) -> bool:
        """Return whether servers reach each other over the WAN and the path is healthy.

        Serf marks a server as failed only after half a minute, so a healthy path alone is not enough.
        """
        return all(self.gossips(placed.datacenter) for placed in (self.source, self.destination)) and (
            self.trace()["verdict"] == "healthy"
        )

    def gossips(self, datacenter: str) -> bool:
        """Return whether other datacenters answered the last WAN probes of a datacenter's server.

        Serf's health score is then 0.
        """
        itself = self.consul(datacenter)._client.agent.self()
        return bool(itself["Stats"]["serf_wan"]["health_score"] == "0")

    def config(self, kind: str, name: str, **body: Any) -> None:
        """Write a config entry."""
        self.context.consul(self.context.federation.primary.name).write_config_entry(
            {"Kind": kind, "Name": name} | body
        )

    def no_config(self, kind: str, name: str) -> None:
        """Delete a config entry."""
        self.context.consul(self.context.federation.primary.name).delete_config_entry(kind, name)

    def switch(self, mode: str) -> None:
        """Enable a fault of the destination's program."""
        workload.switch(self.lab, self.destination, mode)
