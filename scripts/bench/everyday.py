"""Measure everyday events next to 200 exported TCP ports: a new export, a failing pod, and replaced pods."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from bench import exports, plain_app, pod_processes, pooled_traffic
from bench.command import Figures, say
from bench.exports import NAMESPACE, kubectl
from bench.exposure import TIMEOUT_S, wait_for_load_balancer
from bench.plain_app import CLIENT, PORT, SERVER
from bench.pooled_traffic import Request, Route
from bench.traffic import Pod
from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.lab.lab_processes import wait_until

PARTS = ("new_export", "failing_pod", "replaced_pods")
FAULTS = {"hang": "hangs", "error": "answers 500"}
FAILING_SERVER = Path(__file__).with_name("failing_server.py")
HEADLESS = "headless"
DIRECT = "direct"
PORTS = range(PORT, PORT + 10)
RATE = 25
BYSTANDER_RATE = 10


@dataclass(frozen=True)
class Sizes:
    """The numbers of a run. ``settle_s`` is the time between an event and its measurement."""

    services: int
    new_exports: int
    batches: int
    batch_pods: int
    settle_s: int
    observe_s: int


FULL = Sizes(services=20, new_exports=7, batches=50, batch_pods=20, settle_s=30, observe_s=60)
QUICK = Sizes(services=1, new_exports=1, batches=2, batch_pods=2, settle_s=1, observe_s=3)


def measure(parts: Collection[str], delay: str, *, is_quick: bool) -> Figures:
    """Start two clusters, and return the figures of these parts."""
    sizes = QUICK if is_quick else FULL
    figures: Figures = {}
    with exports.open_clusters(exports.NAMES[:2], delay) as (calling, serving):
        exports.wait_until_healthy()
        empty = _time_exports(calling, serving, "early", sizes) if "new_export" in parts else []
        _export_ports(calling, serving, sizes)
        if "new_export" in parts:
            full = _time_exports(calling, serving, "late", sizes)
            figures["new_export"] = {"empty_s": empty, "full_s": full, "ratio": round(median(full) / median(empty), 2)}
        if "failing_pod" in parts:
            figures["failing_pod"] = _break_pods(calling, serving, sizes)
        if "replaced_pods" in parts:
            figures["replaced_pods"] = _replace_pods(calling, serving, sizes)
    return figures


def describe(part: str, found: Figures) -> Iterator[tuple[str, str, str, str, str]]:
    """Yield the rows of a part: the subject, the result, the failed requests, the ratio and the aim."""
    if part == "new_export":
        text = f"{median(found['full_s'])} s, in an empty mesh {median(found['empty_s'])} s"
        yield "a new export answers", text, "", str(found["ratio"]), "1.5"
    elif part == "failing_pod":
        for fault, own in found.items():
            text = f"{own['mesh']['percent']}% fail, with a local Service {own['local']['percent']}%"
            yield f"one of three pods {FAULTS[fault]}", text, "{failed} of {requests}".format(**own["mesh"]), "", "2%"
    else:
        yield f"{found['count']} replaced pods", f"{found['seconds']} s", "", "", ""
        for name, own in found["bystanders"].items():
            yield f"bystander, {name}", f"up to {own['slowest_s']} s", "{failed} of {requests}".format(**own), "", ""
        for name, own in found["memory"].items():
            yield f"memory, {name}", "{after_mb} MB, before {before_mb} MB".format(**own), "", str(own["ratio"]), "1.1"


def _export_ports(calling: Kube, serving: Kube, sizes: Sizes) -> None:
    say(f"exporting {sizes.services * len(PORTS)} TCP ports")
    names = [f"{SERVER}-{number}" for number in range(sizes.services)]
    for name in names:
        exports.export(serving, name, ports=[{"name": f"p{port}", "port": port, "targetPort": PORT} for port in PORTS])
    addresses = [exports.get_address(name, port=port) for name in names for port in PORTS]
    exports.wait_for_addresses(calling, addresses, threads=len(PORTS))
    exports.wait_until_healthy()


def _time_exports(calling: Kube, serving: Kube, prefix: str, sizes: Sizes) -> list[float]:
    """Return the seconds until each new export of a TCP port answers."""
    say("timing new exports")
    names = (f"{prefix}-{number}" for number in range(sizes.new_exports))
    return [round(exports.time_export((calling, serving), name, protocol="tcp"), 2) for name in names]


def _break_pods(calling: Kube, serving: Kube, sizes: Sizes) -> Figures:
    """Count the failed requests for each fault, through the mesh and through the local Service at the same time.

    Each request has its own connection. With a pool, a local client would soon keep only connections to healthy pods.
    """
    say("breaking one of three pods")
    serving.apply(plain_app.create_deployment(NAMESPACE, plain_app.create_client()))
    routes = {}
    for fault in FAULTS:
        serving.apply(_create_failing_servers(fault))
        exports.export(serving, fault, selector={"app": fault})
        for name, kube, zone in (("mesh", calling, "clusterset.local"), ("local", serving, "cluster.local")):
            routes[fault, name] = Route(_get_client(kube), exports.get_address(fault, zone), keeps_connections=False)
    exports.wait_for_deployments(serving)
    with ExitStack() as stack:
        sent = {key: stack.enter_context(route.send(RATE)) for key, route in routes.items()}
        starts = {}
        for fault in FAULTS:
            kubectl(serving, "exec", f"deploy/{fault}", "--", "sh", "-c", "kill -USR1 1")
            starts[fault] = time.time() + sizes.settle_s
        time.sleep(sizes.settle_s + sizes.observe_s)
    figures: Figures = {fault: {} for fault in FAULTS}
    for (fault, name), requests in sent.items():
        found = pooled_traffic.count([each for each in requests if 0 <= each.began - starts[fault] < sizes.observe_s])
        figures[fault][name] = found | {"percent": round(100 * found["failed"] / found["requests"], 1)}
    return figures


def _create_failing_servers(fault: str) -> Manifest:
    container = {
        "name": fault,
        "image": DEFAULT_IMAGE,
        "command": ["python3", "-c", FAILING_SERVER.read_text(encoding="utf-8"), str(PORT), fault],
        "readinessProbe": {"tcpSocket": {"port": PORT}, "periodSeconds": 2},
    }
    deployment = plain_app.create_deployment(NAMESPACE, container)
    deployment["spec"]["replicas"] = 3
    return deployment


def _replace_pods(calling: Kube, serving: Kube, sizes: Sizes) -> Figures:
    """Compare the proxies' resident memory before and after, while a bystander keeps connections to another export."""
    count = sizes.batches * sizes.batch_pods
    say(f"replacing {count} pods")
    exports.export(serving, HEADLESS, protocol="tcp", clusterIP="None", selector={"app": HEADLESS})
    processes = {
        f"{side} {program}": pod_processes.find_container(kube, SHARED_NAMESPACE, *exports.CONTAINERS[program])
        for side, kube in (("calling", calling), ("serving", serving))
        for program in ("envoy", "relay", "agent")
    }

    def read_memory_mb() -> dict[int, float]:
        time.sleep(sizes.settle_s)
        return {pid: pod_processes.read_memory(pid)["resident"] / 1e6 for pids in processes.values() for pid in pids}

    exported = Route(_get_client(calling), exports.get_address(f"{SERVER}-0"))
    direct = Route(_get_client(calling), _create_load_balancer(serving))
    with exported.send(BYSTANDER_RATE, "*") as requests, direct.send(BYSTANDER_RATE, "*") as direct_requests:
        _start_batch(calling, serving, 0, sizes)
        before = read_memory_mb()
        began = time.time()
        for batch in range(1, sizes.batches + 1):
            _start_batch(calling, serving, batch, sizes)
        seconds = round(time.time() - began)
        after = read_memory_mb()
    memory = {}
    for name, pids in processes.items():
        ratio, pid = max((after[pid] / before[pid], pid) for pid in pids)
        memory[name] = {"before_mb": round(before[pid]), "after_mb": round(after[pid]), "ratio": round(ratio, 2)}
    bystanders = {"mesh": _summarize(requests), "direct": _summarize(direct_requests)}
    return {"count": count, "seconds": seconds, "memory": memory, "bystanders": bystanders}


def _create_load_balancer(kube: Kube) -> str:
    """Return the server's address without the mesh. Its requests show the delays that the busy machine causes."""
    service = plain_app.create_service(NAMESPACE, DIRECT)
    service["spec"]["type"] = "LoadBalancer"
    kube.apply(service)
    return f"{wait_for_load_balancer(kube, Ref('Service', DIRECT, NAMESPACE))}:{PORT}"


def _summarize(requests: Sequence[Request]) -> Figures:
    return pooled_traffic.count(requests) | {"slowest_s": round(max(each.seconds for each in requests), 2)}


def _start_batch(calling: Kube, serving: Kube, batch: int, sizes: Sizes) -> None:
    """Simulate new pods with new hostnames for the server's address, and call each one through the mesh."""
    (server,) = serving.list("Pod", NAMESPACE, selector=f"app={SERVER}")
    hostnames = [f"pod-{batch}-{number}" for number in range(sizes.batch_pods)]
    labels = {"kubernetes.io/service-name": HEADLESS, "service.kubernetes.io/headless": ""}
    serving.apply(
        {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": HEADLESS, "namespace": NAMESPACE, "labels": labels},
            "addressType": "IPv4",
            "ports": [{"port": PORT}],
            "endpoints": [{"addresses": [server["status"]["podIP"]], "hostname": name} for name in hostnames],
        }
    )

    def find_addresses() -> list[str]:
        slices = calling.list(
            "EndpointSlice", NAMESPACE, selector=f"multicluster.kubernetes.io/service-name={HEADLESS}"
        )
        endpoints = (endpoint for each in slices for endpoint in each.get("endpoints") or ())
        return [f"{each['addresses'][0]}:{PORT}" for each in endpoints if each["hostname"] in hostnames]

    wait_until(lambda: len(find_addresses()) == len(hostnames), TIMEOUT_S, "the import of the new pods", poll_s=0.2)
    exports.wait_for_addresses(calling, find_addresses(), threads=len(hostnames))


def _get_client(kube: Kube) -> Pod:
    return Pod(Datacenter(kube.context, kube.context), NAMESPACE, CLIENT, container=CLIENT)
