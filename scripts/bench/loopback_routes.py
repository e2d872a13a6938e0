"""Provide routes with a round trip of 70 ms without clusters, in a network namespace that ends with the benchmark.

The proxies are those of the tests in integration/datapath. All programs listen in the one namespace. A tun device
returns each packet for FAR after half a round trip, with its addresses swapped. So FAR is this namespace at a distance.
Only the calling gateway and the direct client connect to FAR.
"""

from __future__ import annotations

import ctypes
import fcntl
import json
import os
import resource
import socket
import struct
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace

import yaml

from bench import haproxy_chain, network, plain_app
from bench.command import say
from bench.download_routes import DELAY_S, PROGRAM
from bench.ground import Ground, end
from meshkit.base.errors import MeshkitError
from meshkit.lab import toolchain
from meshkit.lab.lab_processes import run, wait_until
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import Authority
from meshkit.services.expose.pod.envoy_parts import create_address, create_extension

ROOT = Path(__file__).parents[2]
GATEWAY_CONFIG = ROOT / "charts/consul/files/envoy.yaml"
RELEASE = "0.4.0"
RELEASE_COMMIT = "66f81528e3a5950711c015d2ab651156cd84252c"
LOCAL = "127.0.0.1"
NEAR = "10.77.0.1"
FAR = "10.77.0.2"
DEVICE = "way"
DATACENTER = "eks"
SMALL_PORT = plain_app.PORT
DOWNLOAD_PORT = 8082
CLONE_NEWNET = 0x40000000
START_S = 60.0


@dataclass(frozen=True)
class Route:
    """The address that a client calls, and the IDs of the processes between the client and the server, by name."""

    address: str
    proxies: Mapping[str, int] = field(default_factory=dict)
    gateways: Mapping[str, int] = field(default_factory=dict)
    agent_ports: Sequence[int] = ()


@contextmanager
def open_network() -> Iterator[Path]:
    """Move this process into a new network namespace for good, and start the link and the servers. Yield a folder."""
    sys.path += [str(ROOT / "tests"), str(ROOT / "integration")]
    toolchain.proxy_envoy()  # the first call needs the machine's network
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        reason = os.strerror(ctypes.get_errno())
        raise MeshkitError(f"can't create a network namespace: {reason}", hint="run the benchmark as root")
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    with tempfile.TemporaryDirectory(prefix="bench-") as name, ExitStack() as stack:
        folder = Path(name)
        _start_link(Ground(folder, stack))
        server = plain_app.create_server(DATACENTER)
        _start(stack, SMALL_PORT, toolchain.proxy_envoy(), *server["command"][1:], *server["args"])
        _start(stack, DOWNLOAD_PORT, sys.executable, PROGRAM, DOWNLOAD_PORT)
        yield folder


@contextmanager
def open_route(parent: Path, name: str, protocol: str, port: int) -> Iterator[Route]:
    """Start new processes for a route to a server's port. Its name is direct, haproxy, meshkit or RELEASE."""
    if name == "direct":
        yield Route(f"{FAR}:{port}")
        return
    with tempfile.TemporaryDirectory(dir=parent) as folder, ExitStack() as stack:
        ground = Ground(Path(folder), stack)
        route = _start_haproxies(ground, port) if name == "haproxy" else _start_mesh(ground, name, protocol, port)
        say(f"{name} has its files in {folder}, and the processes {json.dumps({**route.proxies, **route.gateways})}")
        yield route


def _start_link(ground: Ground) -> None:
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    ground.stack.callback(os.close, device)
    fcntl.ioctl(device, network.TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), network.IFF_TUN_NO_PI))
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "set", DEVICE, "up", "txqueuelen", "10000")
    run("ip", "address", "add", NEAR, "peer", FAR, "dev", DEVICE)
    argv = [ground.compile("forwarder"), device, device, round(DELAY_S * 1e6)]
    # With normal priority, packets arrive late while the proxies are busy.
    _spawn(ground.stack, "nice", "-n", "-20", *argv, pass_fds=(device,))


def _start_mesh(ground: Ground, name: str, protocol: str, port: int) -> Route:
    """Start two pods, and two gateways in place of the tests' single process."""
    harness = import_module("datapath.mesh")
    code = {}
    if name == RELEASE:
        (source := ground.folder / "source").mkdir()
        import_module("released").extract(RELEASE_COMMIT, source)
        code = dict.fromkeys((harness.CALLER.datacenter, DATACENTER), source)
    mesh = ground.stack.enter_context(harness.Mesh(ground.folder, servers=(DATACENTER,), code=code))
    mesh.links[DATACENTER].kill()
    serving = _reserve_port()
    calling = _reserve_port()
    gateways = {
        "serving_gateway": _start_gateway(ground, serving, LOCAL, mesh.server().ports["MESH_PORT"]),
        "calling_gateway": _start_gateway(ground, calling, FAR, serving),
    }
    mesh.links[DATACENTER] = SimpleNamespace(port=calling)
    exposed = mesh.expose("bench", protocol, **{DATACENTER: port})
    proxies = {
        f"{side}_{program}": process.pid
        for side, pod in (("calling", mesh.caller), ("serving", mesh.server()))
        for program, process in vars(pod).items()
        if isinstance(process, subprocess.Popen)
    }
    agent_ports = [pod.ports["AGENT_PORT"] for pod in mesh.pods.values()]
    return Route(f"{LOCAL}:{exposed}", proxies, gateways, agent_ports)


def _start_gateway(ground: Ground, port: int, host: str, target: int) -> int:
    """Start an Envoy that forwards TCP with the buffers and socket options of the light chart's gateways."""
    chart = yaml.safe_load(GATEWAY_CONFIG.read_text(encoding="utf-8"))
    (chart_listener,) = chart["static_resources"]["listeners"]
    proxy = create_extension("tcp", "filters.network.tcp_proxy.v3.TcpProxy", stat_prefix="next", cluster="next")
    listener = chart_listener | {
        "address": create_address("0.0.0.0", port),  # noqa: S104 - in the benchmark's own namespace
        "filter_chains": [{"filters": [proxy]}],
    }
    hosts = [{"lb_endpoints": [{"endpoint": {"address": create_address(host, target)}}]}]
    limits = dict.fromkeys(("max_connections", "max_pending_requests"), 100_000)
    cluster = {
        "name": "next",
        "load_assignment": {"cluster_name": "next", "endpoints": hosts},
        "circuit_breakers": {"thresholds": [limits]},
    }
    # As in the light chart's template consul.resetGuards.
    guards = {"envoy.reloadable_features.propagate_upstream_rst_through_tunneled_tcp_proxy": False}
    bootstrap = {
        "static_resources": {"listeners": [listener], "clusters": [cluster]},
        "cluster_manager": chart["cluster_manager"],
        "layered_runtime": {"layers": [{"name": "resets", "static_layer": guards}]},
    }
    (folder := ground.folder / f"gateway-{port}").mkdir()
    return int(ground.stack.enter_context(import_module("local_envoy").run(folder, bootstrap)).pid)


def _start_haproxies(ground: Ground, port: int) -> Route:
    """Start the chain of haproxy_chain.py, from the server to the client."""
    authority = Authority.create(certs.load_profile("ca"), "bench", datetime.now(UTC))
    tls = haproxy_chain.TLS.replace("/config/", "")
    hops = (
        ("serving_proxy", LOCAL, tls, ""),
        ("serving_gateway", LOCAL, "", ""),
        ("calling_gateway", FAR, "", ""),
        ("calling_proxy", LOCAL, "", f"{tls} verifyhost {haproxy_chain.SERVING_NAME}"),
    )
    proxies: dict[str, int] = {}
    gateways: dict[str, int] = {}
    for name, host, accept, connect in hops:
        target = f"{host}:{port}"
        port = _reserve_port()
        files = {"haproxy.cfg": haproxy_chain.CONFIG.format(port=port, target=target, accept=accept, connect=connect)}
        if is_end := bool(accept or connect):
            files |= haproxy_chain.issue(authority, haproxy_chain.SERVING_NAME if accept else "calling.bench")
        (folder := ground.folder / name).mkdir()
        for file, text in files.items():
            (folder / file).write_text(text, encoding="utf-8")
        argv = (haproxy_chain.find_program(), "-db", "-C", folder, "-f", "haproxy.cfg")
        (proxies if is_end else gateways)[name] = _start(ground.stack, port, *argv)
    return Route(f"{LOCAL}:{port}", proxies, gateways)


def _start(stack: ExitStack, port: int, *argv: object) -> int:
    """Start a server, wait until it listens, and return its process ID."""

    def is_listening() -> bool:
        with suppress(OSError), socket.create_connection((LOCAL, port)):
            return True
        return False

    pid = _spawn(stack, *argv)
    wait_until(is_listening, START_S, f"{argv[0]} to listen on port {port}")
    return pid


def _spawn(stack: ExitStack, *argv: object, pass_fds: tuple[int, ...] = ()) -> int:
    words = ["setpriv", "--pdeathsig=KILL", *map(str, argv)]
    process = subprocess.Popen(words, stdout=sys.stderr, pass_fds=pass_fds, text=True)
    stack.callback(end, process)
    return process.pid


def _reserve_port() -> int:
    return int(import_module("ports").reserve_port())
