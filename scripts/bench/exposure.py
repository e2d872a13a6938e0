"""Install, expose and remove the application of scripts/bench-expose."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from itertools import product

from bench import plain_app, sidecars
from bench.command import Figures
from bench.plain_app import CLIENT, PORT, SERVER
from bench.pooled_traffic import Request, Route
from bench.traffic import Pod, meshkit
from meshkit.api import exposing
from meshkit.base.kubernetes import get_value, load_balancer_address
from meshkit.base.model.exposure import ExposeRequest, Place
from meshkit.base.model.federation import Datacenter
from meshkit.cli import terminal
from meshkit.cli.shared_options import ExistingFederation
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_each
from meshkit.lab import toolchain
from meshkit.lab.lab_processes import run, wait_until
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import desired_exposures, exposure_verification

NAMESPACE = "bench-expose"
NAME = "bench"
TIMEOUT_S = 300
UPSTREAM_PORT = 9001


@dataclass(frozen=True)
class Bench:
    """A client ``here``, whose requests go ``there`` while that datacenter is healthy. Both run the server."""

    federation: str
    here: Datacenter
    there: Datacenter
    rate: int
    quick: bool

    @property
    def route(self) -> Route:
        """Return the client's route to the exposure."""
        return Route(Pod(self.here, NAMESPACE, CLIENT, CLIENT), f"{NAME}:{PORT}")

    def send(self, answering: Datacenter | None = None) -> AbstractContextManager[list[Request]]:
        """Wait for answers from a datacenter (default: ``there``), and send requests until the context exits."""
        return self.route.send(self.rate, (answering or self.there).name)

    def meshkit(self, *arguments: str) -> str:
        """Run meshkit for the federation."""
        return meshkit(*arguments, "--federation", self.federation)

    def kubectl(self, dc: Datacenter, *arguments: str) -> str:
        """Run kubectl in the application's namespace."""
        return run(toolchain.tool("kubectl"), "--context", dc.context, "-n", NAMESPACE, *arguments)

    def wait_for(self, dc: Datacenter, deployment: str) -> None:
        """Wait until a Deployment is ready."""
        self.kubectl(dc, "rollout", "status", f"deploy/{deployment}", f"--timeout={TIMEOUT_S}s")

    def get_sources(self, service: str) -> list[str]:
        """Return the arguments that expose a Service from both datacenters."""
        return [f"{dc.name}/{NAMESPACE}/{service}" for dc in (self.here, self.there)]

    @contextmanager
    def connect(self) -> Iterator[tuple[Caller, Context]]:
        """Connect to the federation. Its desired state and its tokens change during the benchmark."""
        with (
            terminal.attend(yes=True, timeout=TIMEOUT_S) as caller,
            caller.connect(*ExistingFederation(self.federation).choice.find(caller)) as context,
        ):
            yield caller, context


@contextmanager
def install(bench: Bench) -> Iterator[None]:
    """Run the client and the servers until the context exits. Then remove them and their exposures."""
    with bench.connect() as (caller, context):
        delete_exposures(caller, context)  # of a killed run
        for dc in (bench.here, bench.there):
            sidecars.create_namespace(context, NAMESPACE, dc)
    try:
        with bench.connect() as (_, context):
            context.kube[bench.here.name].apply(plain_app.create_deployment(NAMESPACE, plain_app.create_client()))
            for name in (bench.here.name, bench.there.name):
                context.kube[name].apply(plain_app.create_deployment(NAMESPACE, plain_app.create_server(name)))
                context.kube[name].apply(plain_app.create_service(NAMESPACE, SERVER))
        for dc, name in ((bench.here, CLIENT), (bench.here, SERVER), (bench.there, SERVER)):
            bench.wait_for(dc, name)
        yield
    finally:
        with bench.connect() as (caller, context):
            delete_exposures(caller, context)
            for dc in (bench.here, bench.there):
                sidecars.delete_namespace(context, NAMESPACE, dc)


def delete_exposures(caller: Caller, context: Context) -> None:
    """Delete all exposures of the benchmark in one run."""
    if own := [each for each in context.federation.exposures if each.namespace.startswith(NAMESPACE)]:
        kept = desired_exposures.with_exposures(context, set(context.federation.exposures) - set(own[1:]))
        exposing.delete(caller, kept, own[0].name, dry_run=False)


def expose_first(bench: Bench) -> Figures:
    """Expose the remote server. Return the time until the client's first answer, and until the command's end."""
    local, remote = bench.get_sources(SERVER)

    def expose(source: str) -> float:
        bench.meshkit("expose", source, "--to", bench.here.name, "--as", NAME)
        return time.time()

    with bench.connect() as (_, context), ThreadPoolExecutor(1) as pool:
        kube = context.kube[bench.here.name]
        ref = Ref("Service", NAME, NAMESPACE)
        began = time.time()
        command = pool.submit(expose, remote)
        # If the client asked earlier, the DNS server would cache that the name doesn't exist.
        wait_until(lambda: bool(command.result() if command.done() else kube.get(ref)), TIMEOUT_S, str(ref))
        with bench.route.send(10) as requests:
            ended = command.result()
    expose(local)
    bench.meshkit("shift", NAME, f"{bench.there.name}=100")
    answered = min(each.began + each.seconds for each in requests if each.datacenter)
    return {"seconds": round(answered - began, 1), "command_s": round(ended - began, 1)}


def expose_more(bench: Bench, services: Sequence[str]) -> None:
    """Create more Services for the servers. Expose all in one run, as mesh.yaml does, and call each one."""
    with bench.connect() as (_, opened):
        for service in services:
            for dc in (bench.here, bench.there):
                opened.kube[dc.name].apply(plain_app.create_service(NAMESPACE, service))
        requests = [ExposeRequest(bench.get_sources(each), [bench.here.name], f"{NAME}-{each}") for each in services]
        _expose_all(opened, requests)


@contextmanager
def expose_in_namespaces(bench: Bench, count: int) -> Iterator[None]:
    """Run a server in each of several new namespaces, and expose it to the other datacenter until the context exits."""
    namespaces = [f"{NAMESPACE}-{number}" for number in range(count)]
    places = list(product(namespaces, (bench.here, bench.there)))
    try:
        with bench.connect() as (_, context):
            for namespace, dc in places:
                sidecars.create_namespace(context, namespace, dc)
            kube = context.kube[bench.there.name]
            for namespace in namespaces:
                kube.apply(plain_app.create_deployment(namespace, plain_app.create_server(bench.there.name)))
                kube.apply(plain_app.create_service(namespace, SERVER))
            requests = [
                ExposeRequest([f"{bench.there.name}/{each}/{SERVER}"], [bench.here.name], each) for each in namespaces
            ]
            settings = [f"{key}={value}" for key, value in plain_app.SMALL_PROXIES.items()]
            proxies = [Place(dc.name, namespace) for namespace, dc in places]
            _expose_all(exposing.change_proxy_settings(context, proxies, settings), requests)
        yield
    finally:
        with bench.connect() as (caller, context):
            delete_exposures(caller, context)
            call_each(lambda place: sidecars.delete_namespace(context, *place), places)


def _expose_all(opened: Context, requests: Sequence[ExposeRequest]) -> None:
    context = opened
    added = []
    for request in requests:
        context, new = desired_exposures.add(context, request, lambda _: ())
        added.append(new)
    exposing.apply(context, added, dry_run=False)
    exposure_verification.verify(context, added)


def create_address(kube: Kube, name: str, app: str, ports: Sequence[Manifest], kind: str = "ClusterIP") -> str:
    """Create a Service for a Deployment's pod, and return its IP address or that of its load balancer."""
    spec = {"type": kind, "selector": {"app": app}, "ports": list(ports)}
    metadata = {"name": name, "namespace": NAMESPACE}
    created = kube.apply({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
    if kind == "ClusterIP":
        return str(get_value(created, "spec.clusterIP"))
    return wait_for_load_balancer(kube, Ref("Service", name, NAMESPACE))


def wait_for_load_balancer(kube: Kube, service: Ref) -> str:
    """Return the address of a Service's load balancer."""

    def find_address() -> str:
        return load_balancer_address(kube.get(service) or {})

    wait_until(lambda: bool(find_address()), TIMEOUT_S, "the load balancer")
    return find_address()


@contextmanager
def open_routes(bench: Bench) -> Iterator[dict[str, Route]]:
    """Yield three routes to the remote server: through a load balancer, a pair of sidecars, and the exposure."""
    values = {"port": PORT, "extraContainers": [plain_app.create_server(bench.there.name)]}
    server = sidecars.Part("bench-server", bench.there, values=values)
    client = sidecars.Part("bench-client", bench.here, ((server.service, bench.there.name, UPSTREAM_PORT),))
    with bench.connect() as (_, context):
        direct = create_address(context.kube[bench.there.name], "direct", SERVER, [{"port": PORT}], "LoadBalancer")
        try:
            sidecars.install(context, [server, client])
            yield {
                "direct": Route(bench.route.pod, f"{direct}:{PORT}"),
                "sidecars": Route(Pod(bench.here, sidecars.NAMESPACE, client.service), f"127.0.0.1:{UPSTREAM_PORT}"),
                "expose": bench.route,
            }
        finally:
            sidecars.remove(context)
