"""Measure exposed headless Services: the commits of etcd, and many members."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from bench import plain_app, stateful_sets
from bench.command import Figures
from bench.exposure import NAMESPACE, TIMEOUT_S, Bench
from bench.traffic import meshkit
from meshkit.base.events import ignore
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.lab import cluster_registry, lab, lab_cluster, lab_images, toolchain
from meshkit.lab.lab_processes import run
from meshkit.lab.traffic import traffic_settings

CLIENT = Path(__file__).with_name("database_client.py")
IMAGE = "meshkit.local/etcd:1"
WRITES = 300
QUICK_WRITES = 10
CLIENT_PORTS = {"expose": 2379, "routed": 3379}
"""The ports of two etcd clusters in the same pods. The next port is for the peer."""

ELECTION_MS = {"here": 1000, "there": 50_000}
"""With these timeouts, the member in the client's cluster becomes the leader."""

MANY = "many"


def compare_commits(bench: Bench) -> Figures:
    """Write to two etcd clusters with a member in each datacenter. One uses names, and the other pod addresses."""
    sides = {"here": bench.here, "there": bench.there}
    image = lab_images.Image(IMAGE, {"/usr/bin/etcd": toolchain.tool("etcd")}, "100", ("/bin/sleep", "infinity"))
    lab.load([lab_images._build(image, ignore)], [dc.context for dc in sides.values()])  # noqa: SLF001 - not a lab's image
    with ExitStack() as stack:
        stack.enter_context(_route_pods(bench))
        pods = {}
        for side, dc in sides.items():
            container = {"name": "etcd", "image": IMAGE}
            stack.enter_context(_create(bench, dc, _create_members(f"etcd-{side}", 1, {"containers": [container]})))
            bench.kubectl(dc, "rollout", "status", f"statefulset/etcd-{side}", f"--timeout={TIMEOUT_S}s")
            stack.enter_context(_expose(bench, dc, f"etcd-{side}", CLIENT_PORTS["expose"] + 1))
            pods[side] = bench.kubectl(dc, "get", "pod", f"etcd-{side}-0", "-o", "jsonpath={.status.podIP}")
        hosts = {"expose": {side: f"etcd-{side}-0.etcd-{side}" for side in sides}, "routed": pods}
        for side, dc in sides.items():
            for route, port in CLIENT_PORTS.items():
                bench.kubectl(dc, "exec", f"etcd-{side}-0", "--", "sh", "-c", _create_script(side, hosts[route], port))
        leaders = (f"{pods['here']}:{port}" for port in CLIENT_PORTS.values())
        exposed, routed = _call(bench, "commit", QUICK_WRITES if bench.quick else WRITES, *leaders)
    found = {"expose_ms": round(1000 * exposed, 1), "routed_ms": round(1000 * routed, 1)}
    return {"commits": found | {"ratio": round(exposed / routed, 3)}}


@contextmanager
def open_members(bench: Bench, count: int) -> Iterator[Figures]:
    """Expose members until the context exits, and call each one. A lab can't run so many pods, so they share one."""
    query = ("-l", f"app={plain_app.SERVER}", "-o", "jsonpath={.items[0].status.podIP}")
    address = bench.kubectl(bench.there, "get", "pods", *query)
    names = [f"{MANY}-{number}" for number in range(count)]
    endpoints = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": MANY, "namespace": NAMESPACE, "labels": {"kubernetes.io/service-name": MANY}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": [address], "hostname": name} for name in names],
    }
    pending = {"containers": [plain_app.create_client()], "schedulerName": "none"}
    with _create(bench, bench.there, [*_create_members(MANY, count, pending), endpoints]):
        began = time.monotonic()
        with _expose(bench, bench.there, MANY, plain_app.PORT):
            seconds = round(time.monotonic() - began, 1)
            failed = _call(bench, "call", *(f"{name}.{MANY}:{plain_app.PORT}" for name in names))
            yield {"seconds": seconds, "requests": count, "failed": failed}


def _create_members(name: str, count: int, pod: Manifest) -> list[Manifest]:
    spec = pod | {"terminationGracePeriodSeconds": 1}
    manifests = stateful_sets.create_members(name, count, spec, policy="OrderedReady")
    return [each | {"metadata": {"name": name, "namespace": NAMESPACE}} for each in manifests]


def _create_script(side: str, hosts: Mapping[str, str], port: int) -> str:
    """Return the command that starts a member in the background. It doesn't sync, so the network decides its speed."""
    peers = {name: f"http://{host}:{port + 1}" for name, host in hosts.items()}
    return (
        f"etcd --name={side} --data-dir=/tmp/{port} --unsafe-no-fsync --election-timeout={ELECTION_MS[side]} "
        f"--initial-election-tick-advance=false --listen-client-urls=http://0.0.0.0:{port} "
        f"--advertise-client-urls=http://{hosts[side]}:{port} --listen-peer-urls=http://0.0.0.0:{port + 1} "
        f"--initial-advertise-peer-urls={peers[side]} --initial-cluster={','.join(map('='.join, peers.items()))} "
        f"> /tmp/{port}.log 2>&1 &"
    )


def _call(bench: Bench, *arguments: object) -> Any:
    return json.loads(run(*bench.route.pod.create_command(CLIENT, *arguments)))


@contextmanager
def _create(bench: Bench, dc: Datacenter, manifests: Sequence[Manifest]) -> Iterator[None]:
    with bench.connect() as (_, context):
        for each in manifests:
            context.kube[dc.name].apply(each)
        yield  # after a failure, exposure.install() removes the namespace
        for each in manifests:
            context.kube[dc.name].delete(Ref(each["kind"], each["metadata"]["name"], NAMESPACE))


@contextmanager
def _expose(bench: Bench, dc: Datacenter, service: str, port: int) -> Iterator[None]:
    other = bench.there if dc == bench.here else bench.here
    bench.meshkit("expose", f"{dc.name}/{NAMESPACE}/{service}", "--to", other.name, "--port", str(port))
    yield
    bench.meshkit("expose", "delete", service, "--yes")


@contextmanager
def _route_pods(bench: Bench) -> Iterator[None]:
    names = (bench.here.context, bench.there.context)
    before = {
        each: traffic_settings.read(traffic_settings.desired_file(each)) for each in cluster_registry.choose(names)
    }
    try:
        meshkit("lab", "up", *names, "--routed-pods")
        yield
    finally:
        for each, old in before.items():
            lab_cluster.configure(each, traffic_settings.SettingsChange.create_reset(old))
