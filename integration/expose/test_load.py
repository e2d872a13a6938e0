"""Check that one caller's paused downloads and open connections harm neither other exposures nor the federation."""

import json
import re
import subprocess
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from expose.apps import CALLING, RESTRICTED, SERVING
from federation.mesh import wait_for
from kubernetes.utils.quantity import parse_quantity
from lab_clusters import pod

from meshkit.lab import lab_images, toolchain
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR
from meshkit.mesh.consul.envoy_admin import GATEWAY_LISTENER

pytestmark = pytest.mark.lab

PROGRAM = ["python3", "-u", "-c", Path(__file__).with_name("load_program.py").read_text()]
PORTS = {
    "files": [
        {"name": "tcp", "port": 9000, "targetPort": 8080, "appProtocol": "tcp"},
        {"name": "http", "port": 80, "targetPort": 8080, "appProtocol": "http"},
    ],
    "control": [{"port": 80, "targetPort": 8080, "appProtocol": "http"}],
}


@pytest.fixture(scope="module")
def loaded(store):
    """Return the applications, with the exposures ``files``, ``control`` and ``redis`` from the far datacenter."""
    container = {"image": lab_images.PYTHON, "securityContext": RESTRICTED | {"runAsUser": 100}}
    probe = {"tcpSocket": {"port": 8080}, "periodSeconds": 1}
    server = pod(
        "files", "", container=container | {"command": PROGRAM, "startupProbe": probe | {"failureThreshold": 60}}
    )
    services = [
        {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": name},
            "spec": {"selector": {"app": "files"}, "ports": ports},
        }
        for name, ports in PORTS.items()
    ]
    store.apply(store.far, SERVING, server, *services)
    store.apply(store.near, CALLING, pod("loader", "sleep 9999", container=container))
    for name in (*PORTS, "redis"):
        store.expose(name, only_far=True)
    return store


@contextmanager
def hold_connections(store, kind, port, count):
    """Keep connections open without reading. Afterwards, fail unless all of them get all their bytes and the end."""
    command = [str(toolchain.tool("kubectl")), "--context", store.get_context(store.near), "-n", CALLING]
    command += ["exec", "-i", "loader", "--", *PROGRAM, kind, "files", str(port), str(count)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(command, env=store.lab.environment, text=True, **pipes) as client:
        try:
            first = client.stdout.readline()
            assert first == "open\n", first + client.stdout.read()
            yield
        finally:
            store.run("curl -s -m 60 control/finish")
            output, _ = client.communicate("\n")
    assert client.returncode == 0, output
    print(f"outcomes: {output}")  # noqa: T201
    assert json.loads(output) == {"correct": count}


def wait_for_full_buffers(store):
    totals = [-1]

    def has_stopped():
        totals.append(json.loads(store.run("curl -sS -m 60 control/state"))["sent"])
        return len(set(totals[-3:])) == 1

    wait_for(has_stopped, "the server to stop sending")


def count_restarts(store):
    """Return the restarts of each container of Consul and the proxies."""
    return {
        (each["metadata"]["uid"], each["metadata"]["name"], status["name"]): status["restartCount"]
        for context in store.lab.names
        for each in store.lab.get(context, "pods", "--all-namespaces")["items"]
        if each["metadata"]["namespace"] in ("consul", CALLING, SERVING) and "deletionTimestamp" not in each["metadata"]
        for status in each["status"].get("containerStatuses", ())
    }


def count_failed_servers(federated):
    """Return how often the servers have logged that a server of another datacenter has failed."""
    logs = (federated.kubectl(name, "logs", "consul-server-0", "-c", "consul") for name in federated.names)
    return sum(log.count("EventMemberFailed") for log in logs)


def measure_gateway(store, context):
    """Return the bytes of a gateway's process at its peak, of its sockets now, and of its limit.

    With cgroup v1, the kernel doesn't count the sockets, so a gateway that survives here could be killed elsewhere.
    """
    pods = store.lab.get(context, "-n", "consul", "pods", "-l", GATEWAY_SELECTOR)["items"]
    (gateway,) = (each for each in pods if "deletionTimestamp" not in each["metadata"])
    (status,) = (each for each in gateway["status"]["containerStatuses"] if each["name"] == "mesh-gateway")
    process = find_process(status["containerID"].partition("://")[2])
    peak = re.search(r"VmHWM:\s*(\d+) kB", (process / "status").read_text())
    command = ["nsenter", f"--net={process}/ns/net", "ss", "-Htm"]
    sockets = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    buffers = sum(map(int, re.findall(r"[(,][rwf](\d+)", sockets)))
    limit = parse_quantity(gateway["spec"]["containers"][0]["resources"]["limits"]["memory"])
    return int(peak[1]) << 10, buffers, int(limit)


def find_process(container):
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # other processes end meanwhile
            if container in (folder / "cgroup").read_text():
                return folder
    raise AssertionError(f"container {container} has no process")


@pytest.mark.parametrize(
    ("kind", "port", "count"),
    [("download", 9000, 300), ("download", 80, 300), ("echo", 9000, 2500)],
    ids=["paused-tcp-downloads", "paused-http-downloads", "open-connections"],
)
def test_load_harms_nobody_else(loaded, federated, kind, port, count):
    federated.wait_until_healthy()
    before = count_restarts(loaded), count_failed_servers(federated)
    with hold_connections(loaded, kind, port, count):
        wait_for_full_buffers(loaded)
        assert loaded.run("timeout 60 redis-cli -h redis get cluster") == loaded.far
        assert loaded.run("curl -sS -m 60 'files:9000/state' 'files/state'").count('"sent"') == 2
        status = federated.status()
        assert status["healthy"], status["problems"]
        for context in loaded.lab.names:
            process, buffers, limit = measure_gateway(loaded, context)
            print(f"gateway of {context}: {process >> 20} MiB in Envoy, {buffers >> 20} MiB in sockets")  # noqa: T201
            assert process + buffers < limit
    assert (count_restarts(loaded), count_failed_servers(federated)) == before
    assert [each["verdict"] for each in federated.checks() if each["code"] == "gateway_limit_reached"] == ["pass"]


def test_gateways_use_only_listener_without_idle_timeout(federated):
    for name in federated.names:
        dump = json.loads(federated.read_envoy(name, GATEWAY_SELECTOR, "/config_dump"))["configs"]
        (listeners,) = (each for each in dump if each["@type"].endswith("ListenersConfigDump"))
        static = {each["listener"]["name"]: each["listener"] for each in listeners["static_listeners"]}
        assert static[GATEWAY_LISTENER]["filter_chains"][0]["filters"][-1]["typed_config"]["idle_timeout"] == "0s"
        assert "dynamic_listeners" not in listeners
