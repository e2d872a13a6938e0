"""Compare a site with ``ssh -L`` and ``ssh -R`` through the same NAT, and measure idle sites and their hub.

The machine stands next to the first cluster, and the second one is its hub. The hub's server and clients share one pod,
and sshd runs on its node. The routes take turns, and a ratio divides their medians.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median

from bench import download_routes, nat_machines, plain_app, pod_processes
from bench.command import Figures, say
from bench.ground import cpu_s, end
from bench.traffic import MESHKIT, meshkit, open_federation
from meshkit.api import sites
from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import create_namespace
from meshkit.base.model.exposure import SITES_NAMESPACE, SiteEntry
from meshkit.base.model.federation import DEFAULT_NAMESPACE
from meshkit.cli.shared_options import ExistingFederation
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.lab import cluster_registry, lab_network
from meshkit.lab.lab_processes import run, wait_until
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR
from meshkit.mesh.federation import federation_lock, runner, shared_state
from meshkit.services.expose.pod.proxy_names import SELECTOR
from meshkit.services.sites import desired_sites, site_keys
from meshkit.services.sites.pod.site_contract import JUNCTION_SELECTOR

NAMES = ("sites-a", "sites-b")
HUB = NAMES[1]
NAMESPACE = "bench"
PORT = 8082
SITE_PORT = 9001
SSH_PORT = 9002
SSHD_PORT = 2222
WAIT_S = 120.0
HUB_PODS = {
    "junction": (SITES_NAMESPACE, JUNCTION_SELECTOR),
    "proxies": (SITES_NAMESPACE, SELECTOR),
    "gateway": (DEFAULT_NAMESPACE, GATEWAY_SELECTOR),
}


@dataclass(frozen=True)
class Size:
    """The extent of the measurements."""

    runs: int
    answers: int
    download_s: int
    idle_s: int
    sites: int


FULL = Size(runs=3, answers=10, download_s=6, idle_s=90, sites=100)
QUICK = Size(runs=1, answers=2, download_s=1, idle_s=11, sites=3)


def measure(delay: str, *, is_quick: bool) -> Figures:
    """Return the figures of one site and of many."""
    size = QUICK if is_quick else FULL
    with open_federation("", None, NAMES, delay), ExitStack() as stack:
        bench = Bench(stack)
        bench.install()
        figures: Figures = {"idle": bench.measure_idle(size)}
        bench.start_ssh()
        for way, (place, routes) in bench.list_routes().items():
            figures[way] = _compare(place, routes, size)
            say(json.dumps(figures))
        return figures | {"many": bench.measure_many(size)}


def describe(found: Figures) -> Iterator[tuple[str, str, str, str, str]]:
    """Yield the rows of the table."""
    for way in ("calls", "serves"):
        for what, unit, aim in (("answer", "ms", "at most 0.6"), ("download", "MB/s", "at least 1")):
            own = found[way][what]
            text = f"{own['site']:.1f} {unit}, ssh {own['ssh']:.1f} {unit}"
            yield f"site {way}, {what}", text, "", f"{own['ratio']:.2f}", aim
    yield "idle site", "{memory_mb} MB, {mb_per_day} MB a day".format(**found["idle"]), "", "", "50 MB, 20 MB a day"
    many = found["many"]
    yield f"hub of {many['sites']} sites", "{cores} cores, {memory_mb} MB".format(**many), "", "", "0.2 cores, 500 MB"


def _call(place: Sequence[str], address: str, *arguments: object) -> Figures:
    found = json.loads(run(*place, sys.executable, download_routes.CLIENT, address, *map(str, arguments)))
    if found["errors"]:
        raise MeshkitError(f"requests to {address} have failed: {found['errors']}")
    return dict(found)


def _compare(place: Sequence[str], routes: dict[str, str], size: Size) -> Figures:
    figures = {}
    for address in routes.values():
        _call(place, address, "ready")
    parts = {"answer": ("answers", size.answers, "median_ms"), "download": ("download", size.download_s, "mb_per_s")}
    for what, (mode, extent, key) in parts.items():
        runs = [{name: _call(place, at, mode, extent)[key] for name, at in routes.items()} for _ in range(size.runs)]
        values = {name: median(each[name] for each in runs) for name in routes}
        figures[what] = values | {"ratio": values["site"] / values["ssh"], "runs": runs}
    return figures


def _add_cpu_s(pids: Sequence[int]) -> float:
    return sum(cpu_s(pid, with_children=True) for pid in pids)


class Bench:
    """A machine with a site, and a server on each side."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self._folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="meshkit-bench-")))
        self._machine = stack.enter_context(nat_machines.open_machine(NAMES[0]))
        self._hub = cluster_registry.find(HUB)
        self._kube = KubeClient(HUB)
        self._site = 0

    def install(self) -> None:
        """Start both servers and the site, and expose each server as TCP and as HTTP."""
        program = download_routes.PROGRAM
        command = ["python3", "-c", program.read_text(), str(PORT)]
        container = {"name": plain_app.SERVER, "image": DEFAULT_IMAGE, "command": command}
        service = plain_app.create_service(NAMESPACE, "api")
        service["spec"]["ports"] = [{"port": PORT}]
        for each in (create_namespace(NAMESPACE), plain_app.create_deployment(NAMESPACE, container), service):
            self._kube.apply(each)
        self._start(*self._machine.enter, sys.executable, program, PORT)
        file = self._folder / "one.site"
        meshkit("site", "add", "one", "--via", HUB, "--file", str(file))
        options = (f"--offer=files={PORT}", f"--listen=api={SITE_PORT}")
        self._site = self._start(*self._machine.enter, MESHKIT, "site", "run", file, *options).pid
        self._wait_until_online(1)
        for more in ((), ("--protocol", "http")):
            suffix = "-http" if more else ""
            meshkit("expose", f"{HUB}/{NAMESPACE}/api", "--to", "one", "--as", f"api{suffix}", *more)
            meshkit("expose", "one/files", "--to", f"{HUB}/{NAMESPACE}", "--as", f"files{suffix}", *more)

    def measure_idle(self, size: Size) -> Figures:
        """Return the site's resident memory, and its traffic with all headers."""
        time.sleep(size.idle_s / 3)
        before = self._machine.count_bytes()
        time.sleep(size.idle_s)
        per_day = (self._machine.count_bytes() - before) * 86_400 / size.idle_s
        memory = pod_processes.read_size(self._site, "VmRSS")
        return {"memory_mb": round(memory / 1e6, 1), "mb_per_day": round(per_day / 1e6, 1)}

    def start_ssh(self) -> None:
        """Start sshd in the hub, and one client with both forwards."""
        key = self._folder / "key"
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
        Path("/run/sshd").mkdir(exist_ok=True)
        address = self._hub.address
        settings = (
            *(f"ListenAddress={address}:{SSHD_PORT}", f"AuthorizedKeysFile={key}.pub", "StrictModes=no"),
            *("GatewayPorts=clientspecified", "PidFile=none", "PasswordAuthentication=no", "UsePAM=yes"),
        )
        options = (f"-o{each}" for each in settings)
        self._start(*lab_network.enter(self._hub), "/usr/sbin/sshd", "-De", "-f/dev/null", "-h", key, *options)
        forwards = (f"-L{SSH_PORT}:{self._read_address('api')}", f"-R{address}:{SSH_PORT}:127.0.0.1:{PORT}")
        trust = ("-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null", "-oConnectionAttempts=10")
        self._start(
            *self._machine.enter, "ssh", "-qN", "-F/dev/null", f"-i{key}", f"-p{SSHD_PORT}", *trust, *forwards, address
        )

    def list_routes(self) -> dict[str, tuple[Sequence[str], dict[str, str]]]:
        """Return the prefix of the client's command, and its addresses, for both directions."""
        pod = pod_processes.find(self._kube, NAMESPACE, f"app={plain_app.SERVER}")[0]
        return {
            "calls": (self._machine.enter, {"site": f"127.0.0.1:{SITE_PORT}", "ssh": f"127.0.0.1:{SSH_PORT}"}),
            "serves": (
                ("nsenter", f"--net=/proc/{pod}/ns/net", "--"),
                {"site": self._read_address("files"), "ssh": f"{self._hub.address}:{SSH_PORT}"},
            ),
        }

    def measure_many(self, size: Size) -> Figures:
        """Return the hub's usage with many idle sites, each of which calls and serves, and has made one call."""
        names = [f"site-{number}" for number in range(1, size.sites + 1)]
        program = Path(__file__).with_name("simulated_sites.py")
        self._start(*self._machine.enter, sys.executable, program, PORT, *self._add_sites(names))
        self._wait_until_online(len(names) + 1)
        meshkit("expose", f"{HUB}/{NAMESPACE}/api", *(f"--to={each}" for each in names))
        meshkit("expose", *(f"{each}/files" for each in names), "--to", f"{HUB}/{NAMESPACE}")
        states = {each.name: each for each in ExistingFederation().mesh().sites()}
        for name in names:
            _call(self._machine.enter, states[name].imports[f"api:{PORT}"], "ready")
        time.sleep(size.idle_s / 6)
        pids = {name: self._find_processes(*place) for name, place in HUB_PODS.items()}
        before = {name: _add_cpu_s(own) for name, own in pids.items()}
        time.sleep(seconds := size.idle_s * 2 / 3)
        cores = {name: (_add_cpu_s(own) - before[name]) / seconds for name, own in pids.items()}
        memory = {name: sum(pod_processes.read_size(pid, "VmRSS") for pid in own) / 1e6 for name, own in pids.items()}
        totals = {"cores": round(sum(cores.values()), 3), "memory_mb": round(sum(memory.values()))}
        return {"sites": len(names), **totals, "parts": {"cores": cores, "memory_mb": memory}}

    def _find_processes(self, namespace: str, selector: str) -> list[int]:
        pods = self._kube.list("Pod", namespace, selector=selector)
        return [pid for pod in pods for pid in pod_processes.find_lasting(pod)]

    def _add_sites(self, names: Sequence[str]) -> list[Path]:
        """Add the sites in one run, and return their files."""
        paths = [self._folder / f"{name}.site" for name in names]
        with ExistingFederation().open() as opened, federation_lock.held(opened, "site add") as context:
            template = sites.create_file(context, SiteEntry("", HUB), site_keys.create())
            for name, path in zip(names, paths, strict=True):
                keys = site_keys.create()
                context = desired_sites.with_sites(context, [SiteEntry(name, HUB, keys.key_id)])  # noqa: PLW2901
                site_keys.store(context, keys)
                own = {"key_id": keys.key_id, "junction": keys.junction, "credentials": keys.for_site.reveal()}
                path.write_text(replace(template, name=name, **own).dump(1))  # type: ignore[arg-type]
            shared_state.publish_everywhere(context)
            runner.run(context, sites.STEPS)
        return paths

    def _wait_until_online(self, count: int) -> None:
        mesh = ExistingFederation().mesh()
        wait_until(lambda: sum(each.state == "online" for each in mesh.sites()) == count, WAIT_S, "the sites", poll_s=1)

    def _read_address(self, service: str) -> str:
        found = next(each for each in self._kube.list("Service", NAMESPACE) if each["metadata"]["name"] == service)
        return f"{found['spec']['clusterIP']}:{PORT}"

    def _start(self, *command: object) -> subprocess.Popen[str]:
        process = subprocess.Popen(
            ["setpriv", "--pdeathsig=KILL", *map(str, command)], stdin=subprocess.PIPE, text=True
        )
        self._stack.enter_context(process)
        self._stack.callback(end, process)
        return process
