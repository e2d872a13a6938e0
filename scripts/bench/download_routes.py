"""Provide four routes to a server of downloads: direct, through a tcp and an http port, and through HAProxies."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from bench import haproxy_chain, plain_app, pod_processes
from bench.command import Figures
from bench.exposure import NAMESPACE, TIMEOUT_S, Bench, create_address
from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import get_value
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.lab import lab, wan
from meshkit.lab.lab_processes import run, wait_until
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR
from meshkit.services.expose.pod.proxy_names import PROXY, SELECTOR

CLIENT = Path(__file__).with_name("download_client.py")
PROGRAM = Path(__file__).with_name("download_server.py")
SERVER = "downloads"
PORTS = {"http": 8082, "tcp": 8084}
DELAY_S = 0.035


@dataclass(frozen=True)
class Routes:
    """The addresses that the client calls by the names ``direct``, ``tcp``, ``http`` and ``haproxy``."""

    bench: Bench
    kube: Mapping[str, Kube]
    addresses: Mapping[str, str]
    downloads: dict[tuple[str, int], Figures] = field(default_factory=dict)
    """The results by route and run, which several parts share."""

    def call(self, route: str, *arguments: object) -> Figures:
        """Run download_client.py, and return its result."""
        return dict(json.loads(run(*self.bench.route.pod.create_command(CLIENT, self.addresses[route], *arguments))))

    @contextmanager
    def pause(self, route: str, count: int) -> Iterator[Figures]:
        """Enter the context when paused downloads have filled all buffers. Then resume them, and fill in the result."""
        arguments = (self.addresses[route], "paused", count, self.addresses["direct"])
        argv = self.bench.route.pod.create_command(CLIENT, *arguments, stdin=True)
        result: Figures = {}
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            next(process.stdout or iter(()), "")
            yield result
            output, _ = process.communicate()
        if process.returncode:
            raise MeshkitError("the client failed: see its output above")
        result |= json.loads(output)

    def wait_for(self, *routes: str) -> None:
        """Wait until these routes answer."""
        for route in routes:
            if errors := self.call(route, "ready")["errors"]:
                raise MeshkitError(f"the route {route} doesn't answer: {min(errors)}", "find the cause: meshkit check")

    def find_hops(self, route: str) -> dict[str, list[int]]:
        """Return the processes of the four hops of a route that isn't direct. A proxy has all those of its pod."""
        found = {}
        for side, dc in (("calling", self.bench.here), ("serving", self.bench.there)):
            if route == "haproxy":
                end = f"app={haproxy_chain.END}"
                middle = (NAMESPACE, f"app={haproxy_chain.MIDDLE}", "haproxy")
            else:
                end = SELECTOR
                middle = (dc.namespace, GATEWAY_SELECTOR, "envoy")
            found[f"{side}_proxy"] = pod_processes.find(self.kube[dc.name], NAMESPACE, end)
            found[f"{side}_gateway"] = pod_processes.find(self.kube[dc.name], *middle)
        return found

    def replace_proxies(self) -> None:
        """Start new proxies, because an Envoy keeps memory that it no longer needs."""
        both = (self.bench.here, self.bench.there)
        for dc in both:
            self.bench.kubectl(dc, "delete", "pods", "-l", SELECTOR, "--wait=false")
        self.wait_for_single_proxies()

    def wait_for_single_proxies(self) -> None:
        """Wait until each cluster has one proxy, which isn't terminating, and until all routes answer."""

        def is_single(kube: Kube) -> bool:
            pods = kube.list("Pod", NAMESPACE, selector=SELECTOR)
            return [bool(get_value(pod, "metadata.deletionTimestamp")) for pod in pods] == [False]

        wait_until(lambda: all(map(is_single, self.kube.values())), TIMEOUT_S, "the old proxies to end", poll_s=0.5)
        self.wait_for(*self.addresses)


@contextmanager
def change_link(bench: Bench, loss: float) -> Iterator[None]:
    """Give the link a round trip of 70 ms and a loss in each direction, until the context exits."""
    here, there = lab.pair(bench.here.context, bench.there.context)
    before = wan.links()[wan.get_name(here), wan.get_name(there)]
    try:
        wan.set_link(here, there, wan.LinkChange(delay_s=DELAY_S, loss=loss))
        yield
    finally:
        wan.set_link(here, there, wan.LinkChange(delay_s=before.delay_s, loss=before.loss))


@contextmanager
def open_routes(bench: Bench) -> Iterator[Routes]:
    """Yield the routes. Until the context exits, each cluster has one proxy pod, which all connections share."""
    with bench.connect() as (_, context), ExitStack() as stack:
        kube = {dc.name: context.kube[dc.name] for dc in (bench.here, bench.there)}
        addresses = _install(bench, here=kube[bench.here.name], there=kube[bench.there.name])
        for dc in (bench.here, bench.there):
            replicas = get_value(kube[dc.name].get(Ref("Deployment", PROXY, NAMESPACE)), "spec.replicas")
            stack.callback(bench.kubectl, dc, "scale", f"deploy/{PROXY}", f"--replicas={replicas}")
            bench.kubectl(dc, "scale", f"deploy/{PROXY}", "--replicas=1")
        stack.enter_context(change_link(bench, loss=0.0))
        routes = Routes(bench, kube, addresses)
        routes.wait_for_single_proxies()
        yield routes
    # After a failure, exposure.install() removes the exposure.
    bench.meshkit("expose", "delete", SERVER, "--yes")


def _install(bench: Bench, here: Kube, there: Kube) -> dict[str, str]:
    """Start the server and the HAProxies, and expose the server. Return the addresses of the routes."""
    target = PORTS["http"]
    container = plain_app.create_client() | {
        "name": SERVER,
        "command": ["python3", "-c", PROGRAM.read_text(encoding="utf-8"), str(target)],
        "readinessProbe": {"tcpSocket": {"port": target}, "periodSeconds": 1, "timeoutSeconds": 30},
    }
    there.apply(plain_app.create_deployment(NAMESPACE, container))
    ports = [{"name": name, "port": port, "targetPort": target, "appProtocol": name} for name, port in PORTS.items()]
    server = create_address(there, SERVER, SERVER, ports)
    direct = create_address(there, f"{SERVER}-direct", SERVER, [{"port": target}], "LoadBalancer")
    haproxy = haproxy_chain.install(bench, here, there, f"{server}:{target}")
    bench.wait_for(bench.there, SERVER)
    bench.meshkit("expose", f"{bench.there.name}/{NAMESPACE}/{SERVER}", "--to", bench.here.name)
    imported = get_value(here.get(Ref("Service", SERVER, NAMESPACE)), "spec.clusterIP")
    exposed = {name: f"{imported}:{port}" for name, port in PORTS.items()}
    return {"direct": f"{direct}:{target}", **exposed, "haproxy": haproxy}
