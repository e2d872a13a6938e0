"""Start a gateway and the mesh probe's sidecar with the charts' scripts, and with real Consul and Envoy on loopback."""

from __future__ import annotations

import json
import os
import re
import socket
import ssl
import subprocess
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection

import local_envoy
import pytest
import yaml
from datapath.access.servers import TOKEN, WAIT_S, Consul, wait_for
from ports import reserve_port

from charts import rendering
from meshkit.lab import lab_images, toolchain
from meshkit.mesh.consul import common_values, envoy_admin

pytestmark = pytest.mark.lab  # for its Consul

PROBE = "mesh-probe-aks"
ENVOYS = {lab_images.OLDER_ENVOY: toolchain.envoy, lab_images.ENVOY: toolchain.proxy_envoy}


class Server(Consul):
    """A server with TLS for xDS, as in the light chart."""

    def _create_config(self, primary):
        config = super()._create_config(primary)
        config["ports"] |= {"grpc": -1, "grpc_tls": self.ports["grpc"]}
        config["tls"]["grpc"] = config["tls"]["https"]
        return config


class Pod:
    """The files and the Envoy of a Deployment's pod. ``ports`` has the port on loopback for each port of the chart."""

    def __init__(self, folder, server, manifests, name):
        self.folder = folder / name
        self.ports = {port: reserve_port() for port in (8080, 8443, 9101, 19000, 20000, 20200, 20201)}
        self.ports |= {8501: server.ports["https"], 8503: server.ports["grpc"]}
        spec = rendering.find(manifests, "Deployment", name)["spec"]["template"]["spec"]
        self._init = spec["initContainers"][0]
        (self._envoy,) = (each for each in spec["containers"] if each["name"] in envoy_admin.CONTAINERS)
        files = {f"config/{key}": text for key, text in rendering.find(manifests, "ConfigMap", name)["data"].items()}
        files |= {"secrets/token/value": TOKEN, "consul/tls/ca/ca.crt": server.ca_file.read_text()}
        for path, text in files.items():
            (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / path).write_text(self._move(text) if path.startswith("config/") else text)
        for path in ("envoy", "tmp"):
            (self.folder / path).mkdir()

    def _move(self, text):
        """Move the paths in a text into the pod's folder, and its ports to loopback. Names of listeners stay."""
        text = re.sub(r"(?<![\w/.}-])/(?=envoy\b|tmp/|config/|secrets/|consul/|addresses/)", f"{self.folder}/", text)
        text = re.sub(r"(?<!0\.0\.0\.0:)\b\d{4,5}\b", lambda port: str(self.ports.get(int(port[0]), port[0])), text)
        return re.sub(r'(?<=ddress: )0\.0\.0\.0|(?<=BindAddress": ")0\.0\.0\.0', "127.0.0.1", text)

    def initialize(self):
        environment = {each["name"]: self._move(each.get("value", "")) for each in self._init["env"]}
        environment |= dict.fromkeys(("POD_IP", "LAN_ADDRESS", "SERVER_HOST"), "127.0.0.1")
        environment["PATH"] = f"{toolchain.tool('consul').parent}:{os.environ['PATH']}"
        subprocess.run(
            [self._move(word) for word in self._init["command"]], env=environment, check=True, timeout=WAIT_S
        )

    @contextmanager
    def run(self, program):
        bootstrap = yaml.safe_load((self.folder / "envoy/bootstrap.yaml").read_text())
        overlay = self._move(self._envoy["args"][-1]).replace("$(MEMORY_LIMIT)", str(4 << 30))
        overlay = overlay.replace("all-interfaces:0.0.0.0:8443", f"all-interfaces:0.0.0.0:{self.ports[8443]}")
        with local_envoy.run(
            self.folder, bootstrap, "--config-yaml", overlay, program=program, is_started=lambda: True
        ):
            wait_for(lambda: self.get(19000, "/ready"), "the admin interface")
            yield

    def get(self, port, path):
        with closing(HTTPConnection("127.0.0.1", self.ports[port], timeout=WAIT_S)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def ask_like_kubelet(self, path="/ready"):
        return self.get(self._envoy["readinessProbe"]["httpGet"]["port"], path)[0]

    def count(self, pattern):
        _, page = self.get(19000, f"/stats?format=json&filter={pattern}")
        return sum(entry.get("value", 0) for entry in json.loads(page)["stats"])


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with Server(tmp_path_factory.mktemp("consul") / "server", "aks") as started:
        started.wait_for_ca()
        yield started


def create_gateway(folder, server, image=lab_images.ENVOY):
    values = rendering.with_value(
        common_values.enable_metrics(rendering.meshkit_values("consul")), "global.imageEnvoy", image
    )
    pod = Pod(folder, server, rendering.render("consul", values), "consul-mesh-gateway")
    pod.initialize()
    return pod


def create_sidecar(folder, server):
    values = rendering.meshkit_values("mesh-probe") | {"upstreams": []}
    pod = Pod(folder, server, rendering.render("mesh-probe", values), "mesh-probe")
    pod.initialize()
    return pod


def reaches_probe(server, gateway, application):
    """Return whether the service web gets a connection to the probe's application through the gateway."""
    leaf = server.request("GET", "/v1/agent/connect/ca/leaf/web")
    (gateway.folder / "web.pem").write_text(leaf["CertPEM"] + leaf["PrivateKeyPEM"])
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname = False
    tls.verify_mode = ssl.CERT_NONE
    tls.load_cert_chain(gateway.folder / "web.pem")
    name = f"{PROBE}.default.aks.internal.{server.request('GET', '/v1/connect/ca/roots')['TrustDomain']}"
    with (
        suppress(OSError),
        tls.wrap_socket(
            socket.create_connection(("127.0.0.1", gateway.ports[8443]), 5), server_hostname=name
        ) as client,
    ):
        client.sendall(b"hello")
        with application.accept()[0] as accepted:
            return accepted.recv(5) == b"hello"
    return False


@pytest.mark.parametrize("image", ENVOYS)
def test_connection_passes_gateway_and_sidecar(tmp_path, server, image):
    server.write_intention("web", PROBE, "allow")
    gateway = create_gateway(tmp_path, server, image)
    sidecar = create_sidecar(tmp_path, server)
    program = ENVOYS[image]()

    with socket.create_server(("127.0.0.1", sidecar.ports[8080])) as probe, gateway.run(program), sidecar.run(program):
        probe.settimeout(5)
        wait_for(lambda: gateway.ask_like_kubelet() == sidecar.ask_like_kubelet() == 200, "the readiness")
        wait_for(lambda: reaches_probe(server, gateway, probe), "the connection")

        for pod in (gateway, sidecar):
            assert pod.count("update_rejected") == 0
            assert pod.ask_like_kubelet("/config_dump") == 404
            assert envoy_admin.parse_token(pod.get(19000, envoy_admin.BOOTSTRAP)[1]) == TOKEN
        page = gateway.get(20200, "/metrics")[1]

    (labels,) = re.findall(rf"(?m)^envoy_cluster_upstream_cx_overflow{{(.*{PROBE}.*)}}", page)
    wanted = {"source_service": "mesh-gateway", "source_datacenter": "aks", "destination_service": PROBE}
    assert wanted.items() <= dict(re.findall(r'consul_(\w+)="([^"]*)"', labels)).items()


@pytest.mark.parametrize(
    ("old", "new", "counter"),
    [
        (TOKEN, "00000000-0000-0000-0000-000000000001", "cds.update_failure"),
        ("server.aks.consul", "server.eks.consul", "local_agent.ssl.fail_verify_san"),
    ],
    ids=["unknown token", "server of another datacenter"],
)
def test_envoy_without_configuration_is_not_ready(tmp_path, server, old, new, counter):
    sidecar = create_sidecar(tmp_path, server)
    for path in (sidecar.folder / "envoy").glob("*.yaml"):
        path.write_text(path.read_text().replace(old, new))

    with sidecar.run(toolchain.proxy_envoy()):
        wait_for(lambda: sidecar.count(counter), "the refusal")
        assert sidecar.get(19000, "/ready")[0] == 503
