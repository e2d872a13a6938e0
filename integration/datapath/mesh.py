"""Run the path of exposures on loopback: real agents, relays and Envoys with meshkit's configuration, and two gateways.

    with Mesh(folder) as mesh:
        port = mesh.expose("web", "http", eks=8080)    # 127.0.0.1:port now leads to 127.0.0.1:8080

The caller is in aks. Only Kubernetes and Consul are replaced, by the values that the agents would read from them.
"""

import json
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import local_envoy
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from datapath.sockets import WAIT_S
from ports import reserve_port

from meshkit.base.config import proxy_settings
from meshkit.base.model.exposure import ExposedPort, Exposure, Place, ProxySettings, Source
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.lab import toolchain
from meshkit.lab.lab_processes import wait_until
from meshkit.services.expose import proxy_config
from meshkit.services.expose.planning.site_configs import get_identity
from meshkit.services.expose.pod import envoy_control
from meshkit.services.expose.pod.envoy_parts import create_address, create_extension
from meshkit.services.expose.pod.proxy_names import DEFAULT_LIMITS, MEMORY_VARIABLE, NEW_PORT_NAME, PROXY

TRUST_DOMAIN = "test.consul"
NAMESPACE = "shop"
CALLER = Place("aks", NAMESPACE)
PORT_NAMES = ("ADMIN_PORT", "AGENT_PORT", "MESH_PORT", "TUNNEL_PORT", "OVERFLOW_PORT", "LOCAL_PORT", "ALIVE_PORT")


def wait_for(condition, what):
    wait_until(condition, WAIT_S, what)


def read_json(port, path):
    with build_opener(ProxyHandler({})).open(f"http://127.0.0.1:{port}{path}", timeout=WAIT_S) as response:
        return json.load(response)


class Authority:
    """A CA that issues certificates as Consul does."""

    def __init__(self):
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "test")])
        self.pem = self._sign(self._key, self._name, x509.BasicConstraints(ca=True, path_length=None))

    def issue(self, place, left=timedelta(days=1)):
        """Return a certificate that expires after ``left``, which may be negative."""
        key = ec.generate_private_key(ec.SECP256R1())
        uri = f"spiffe://{TRUST_DOMAIN}/ns/default/dc/{place.datacenter}/svc/{get_identity(place)}"
        names = x509.SubjectAlternativeName([x509.UniformResourceIdentifier(uri)])
        pem = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        certificate = self._sign(key, x509.Name([]), names, left)
        parsed = x509.load_pem_x509_certificate(certificate.encode())
        return {
            "CertPEM": certificate,
            "PrivateKeyPEM": pem.decode(),
            "ValidAfter": parsed.not_valid_before_utc.isoformat(),
            "ValidBefore": parsed.not_valid_after_utc.isoformat(),
        }

    def _sign(self, key, subject, extension, left=timedelta(days=1)):
        now = datetime.now(UTC)
        builder = x509.CertificateBuilder(
            issuer_name=self._name,
            subject_name=subject,
            public_key=key.public_key(),
            serial_number=x509.random_serial_number(),
            not_valid_before=now - timedelta(hours=1),
            not_valid_after=now + left,
        )
        signed = builder.add_extension(extension, critical=True).sign(self._key, hashes.SHA256())
        return signed.public_bytes(serialization.Encoding.PEM).decode()


class Pod:
    """An agent, its relay and its Envoy. ``code`` is the folder with the package meshkit that the agent runs."""

    def __init__(self, folder, place, code, memory_bytes, *, tests_applications=False):
        self.folder = folder
        self.place = place
        self.ports = {name: reserve_port() for name in PORT_NAMES}
        self._environment = {"PYTHONPATH": str(code), MEMORY_VARIABLE: str(memory_bytes)}
        self.has_relay = (code / "meshkit/services/expose/pod/relay").exists()
        self.relay = None
        if tests_applications:
            self._environment["TESTS_APPLICATIONS"] = "true"

    @contextmanager
    def run(self):
        self.folder.mkdir()
        command = [sys.executable, "-B", str(Path(__file__).with_name("pod_program.py")), json.dumps(self.ports)]
        environment = os.environ | self._environment
        with (
            (self.folder / "agent.log").open("w") as log,
            (self.folder / "agent.out").open("w") as output,
            subprocess.Popen(
                command, cwd=self.folder, env=environment, stdin=subprocess.PIPE, stdout=output, stderr=log, text=True
            ) as self.agent,
            ExitStack() as relay,
        ):
            if self.has_relay:
                self.start_relay()
                relay.callback(self.kill_relay)
            wait_for((self.folder / "listeners.json").exists, "Envoy's first files")
            bootstrap = json.loads((self.folder / "bootstrap.json").read_text())
            with local_envoy.run(
                self.folder,
                bootstrap,
                *envoy_control.OPTIONS,
                is_started=self._responds,
                program=toolchain.proxy_envoy(),
            ) as self.envoy:
                yield self

    def start_relay(self):
        """Start the relay, as the kubelet does, also after a crash."""
        program = "from meshkit.services.expose.pod.proxy_main import main; main()"
        command = ["setpriv", "--pdeathsig=KILL", sys.executable, "-B", "-c", program, "relay"]
        with (self.folder / "relay.log").open("a") as log:
            self.relay = subprocess.Popen(command, cwd=self.folder, env=os.environ | self._environment, stderr=log)

    def kill_relay(self):
        self.relay.kill()
        self.relay.wait()

    def _responds(self):
        with suppress(OSError):
            return bool(self.read())
        return False

    def tell(self, **view):
        """Replace fields of the agent's view."""
        self.agent.stdin.write(json.dumps(view) + "\n")
        self.agent.stdin.flush()

    def read(self, path="/status"):
        """Return a page of the agent."""
        return read_json(self.ports["AGENT_PORT"], path)

    def read_stats(self, pattern):
        """Return Envoy's counters and gauges."""
        found = read_json(self.ports["ADMIN_PORT"], f"/stats?format=json&filter={pattern}")["stats"]
        return {each["name"]: each["value"] for each in found if "name" in each}

    def read_log(self):
        return "".join(each.read_text() for each in sorted(self.folder.glob("*.log")))

    def has_applied(self, version):
        page = self.read()
        assert "rejected" not in (log := self.read_log()), log[-3000:]
        assert '"event": "bug"' not in log, log[-3000:]
        return (
            page["rules"] == version
            and not page["unapplied"]
            and not any(self.read_stats("(s|r)_warming$|warming_clusters").values())
        )


class Link:
    """The two mesh gateways between the caller and a datacenter, in one Envoy with its default buffers."""

    def __init__(self, folder, target):
        self.port = reserve_port()
        self._folder = folder
        self._hops = [self.port, reserve_port(), target]
        self._running = ExitStack()

    def start(self):
        listeners, clusters = [], []
        for here, there in zip(self._hops, self._hops[1:], strict=False):
            name = str(there)
            proxy = create_extension("tcp", "filters.network.tcp_proxy.v3.TcpProxy", stat_prefix=name, cluster=name)
            listeners.append({"address": create_address("127.0.0.1", here), "filter_chains": [{"filters": [proxy]}]})
            hosts = [{"lb_endpoints": [{"endpoint": {"address": create_address("127.0.0.1", there)}}]}]
            limits = dict.fromkeys(("max_connections", "max_pending_requests", "max_requests"), 100_000)
            clusters.append(
                {
                    "name": name,
                    "load_assignment": {"cluster_name": name, "endpoints": hosts},
                    "circuit_breakers": {"thresholds": [limits]},
                }
            )
        self._folder.mkdir(exist_ok=True)
        # As in the light chart's template consul.resetGuards.
        guards = {"envoy.reloadable_features.propagate_upstream_rst_through_tunneled_tcp_proxy": False}
        bootstrap = {
            "static_resources": {"listeners": listeners, "clusters": clusters},
            "layered_runtime": {"layers": [{"name": "resets", "static_layer": guards}]},
        }
        self.process = self._running.enter_context(local_envoy.run(self._folder, bootstrap))

    def kill(self):
        self._running.close()

    @contextmanager
    def cut(self):
        """Forward nothing until the context exits."""
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)


class Mesh(ExitStack):
    """The proxies of the caller and of the serving datacenters. ``code`` has other code for some datacenters."""

    caller_place = CALLER
    tests_applications = False

    def __init__(self, folder, servers=("eks",), code=None, callers=(CALLER,), **limits):
        super().__init__()
        self.exposures = {}
        self.limits = DEFAULT_LIMITS | limits
        self.access_log = ""
        self.proxy_settings = []
        self.rules = {"drained": {}, "weights": {}}
        self.intentions = [("*", "allow")]
        self.authority = Authority()
        self.pods, self.links = {}, {}
        self._folder = folder
        self._places = [*callers, *(replace(self.caller_place, datacenter=name) for name in servers)]
        self._callers = tuple(callers)
        self._code = code or {}
        self.targets = {}
        self._version = 0

    def __enter__(self):
        try:
            for place in self._places:
                self._start(place)
        except BaseException:
            self.close()
            raise
        return self

    @property
    def caller(self):
        return self.pods[self.caller_place]

    def server(self, datacenter="eks"):
        return self.pods[replace(self.caller_place, datacenter=datacenter)]

    def expose(self, name, protocol, options=None, state="ready", **targets):
        """Expose the pods of each datacenter, by port or by address and port. Return the caller's port."""
        port = reserve_port()
        self.targets[name] = targets
        exposure = Exposure(
            name,
            NAMESPACE,
            name,
            sources=tuple(map(Source, targets)),
            callers=(CALLER,),
            ports=(ExposedPort("", port, protocol, port),),
        )
        self.exposures[name] = self._adapt(replace(exposure, **options or {}))
        self.apply()
        self.wait_for_states(name, **dict.fromkeys(targets, state))
        return port

    def add_source(self, name, **targets):
        """Let further datacenters serve an exposure."""
        self.targets[name] |= targets
        self.exposures[name] = replace(self.exposures[name], sources=tuple(map(Source, self.targets[name])))
        self.apply()
        self.wait_for_states(name, **dict.fromkeys(targets, "ready"))

    def get_key(self, name):
        first = self.exposures[name].split()[0]
        return first.get_key(first.ports[0])

    def apply(self):
        """Give the agents the current exposures, limits, rules and intentions, and wait until Envoy uses them."""
        self._version += 1
        for place, pod in self.pods.items():
            pod.tell(
                config=self._create_config(place),
                slices=list(self._create_slices(place)),
                intentions=self.intentions,
                rules=self.rules | {"version": self._version},
            )
        self._settle()

    def wait_for_states(self, name, **states):
        """Wait until the caller reports these states, and has applied its decision."""

        def has_states():
            found = self.caller.read()["imports"][self.get_key(name)]
            return all(found[datacenter]["state"] == state for datacenter, state in states.items())

        wait_for(has_states, f"the states {states} of {name}")
        self.apply()

    def count(self, name, pod=None, datacenter="eks"):
        """Return the counters of an exposure that ``meshkit traffic`` reads from a pod (default: the caller)."""
        flows = (pod or self.caller).read("/traffic")["flows"]
        service = self.exposures[name].name if name in self.exposures else name
        return next(each for each in flows if (each["service"], each["to"]) == (service, datacenter))

    def _adapt(self, exposure):
        return exposure

    def _start(self, place):
        code = self._code.get(place.datacenter, Path(proxy_config.__file__).parents[3])
        folder = self._folder / f"{place.datacenter}-{place.namespace}"
        pod = Pod(folder, place, code, self.limits["memory_bytes"], tests_applications=self.tests_applications)
        self.pods[place] = self.enter_context(pod.run())
        pod.tell(
            trust_domain=TRUST_DOMAIN,
            roots=self.authority.pem,
            leaf=self.authority.issue(place),
            addresses={"127.0.0.1": "127.0.0.1"},
        )
        if place not in self._callers:
            link = self.links[place.datacenter] = Link(self._folder / f"to-{place.datacenter}", pod.ports["MESH_PORT"])
            self.callback(link.kill)
            link.start()

    def _settle(self):
        for place, pod in self.pods.items():
            wait_for(lambda pod=pod: pod.has_applied(self._version), f"the configuration in {place}")

    def _create_config(self, place):
        datacenters = {each.datacenter: Datacenter(each.datacenter, each.datacenter) for each in self._places}
        settings = ProxySettings(place.datacenter, place.namespace, access_log=self.access_log)
        settings = proxy_settings.update(settings, self.proxy_settings)
        exposures = tuple(self.exposures.values())
        federation = Federation("test", tuple(datacenters.values()), exposures=exposures, proxies=(settings,))
        config = proxy_config.create_config(federation, datacenters[place.datacenter], place)
        del config["gateway_pods"]  # the agent would ask the machine's DNS server
        for peer in config["peers"].values():
            if peer["datacenter"] != place.datacenter:
                peer.update(host="127.0.0.1", port=self.links[peer["datacenter"]].port)
        for port in config["imports"]:
            port["hostname"] = "127.0.0.1"
            if place != self.caller_place:
                port["listen"] = self.get_port(place, port["name"])
        return config | {"limits": self.limits}

    def get_port(self, place, name):
        """Return the port at which another calling namespace reaches an exposure."""
        ports = self.pods[place].ports
        return ports.get(name) or ports.setdefault(name, reserve_port())

    def _create_slices(self, place):
        own = {"name": NEW_PORT_NAME, "port": 1}
        yield create_slice(place.namespace, PROXY, own, f"{PROXY}-0")
        for name, targets in self.targets.items():
            ports = targets.get(place.datacenter, [])
            for number, port in enumerate([ports] if isinstance(ports, int) else ports):
                address, target = port if isinstance(port, tuple) else ("127.0.0.1", port)
                yield create_slice(NAMESPACE, name, {"port": target}, f"{name}-{number}", address)


def create_slice(namespace, service, port, hostname, address="127.0.0.1"):
    return {
        "metadata": {"namespace": namespace, "labels": {"kubernetes.io/service-name": service}},
        "addressType": "IPv4",
        "ports": [port],
        "endpoints": [{"addresses": [address], "hostname": hostname, "targetRef": {"name": hostname}}],
    }
