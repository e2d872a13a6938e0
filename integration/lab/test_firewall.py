"""Test ``lab up --firewall``, ``--routed-pods`` and ``--load-balancer-delay`` with real packets."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator

import pytest
from lab_clusters import WEB_PORT, Lab, pod, service, web

from meshkit.lab import cluster_registry
from meshkit.lab.lab_processes import wait_until

pytestmark = pytest.mark.lab

SPACE = "firewall"
OPEN_PORT = 8443
TIMED_OUT = "exit 28"
"""Result of curl if packets are dropped."""

LONG_S = 60


def named_web(name: str) -> dict[str, object]:
    """Return a pod of the Service ``web`` that serves its name, also on a port that the firewall leaves open."""
    script = f"echo {name} > /tmp/index.html; httpd -p {OPEN_PORT} -h /tmp; exec httpd -f -p {WEB_PORT} -h /tmp"
    made = web()
    made["metadata"]["name"] = name
    made["spec"]["containers"][0]["command"][-1] = script
    return made


@pytest.fixture(scope="module")
def strict(lab: Lab) -> Iterator[Lab]:
    """Turn on the firewall. Then start a server with a readiness probe in one cluster, and a client in both."""
    with lab.switched("--firewall"):
        for context in lab.names:
            lab.kubectl(context, "create", "namespace", SPACE)
            lab.apply(context, SPACE, pod("client", "exec sleep 3600"))
        lab.apply(lab.names[0], SPACE, named_web("old"), service("web", "LoadBalancer", 8083))
        yield lab
    for context in lab.names:
        lab.kubectl(context, "delete", "namespace", SPACE, "--wait=false")


def shell(lab: Lab, context: str, script: str) -> str:
    """Run a script in a cluster's client pod, and return the output."""
    return lab.kubectl(context, "-n", SPACE, "exec", "client", "--", "sh", "-c", script).strip()


def curl(lab: Lab, context: str, url: str, timeout_s: int = LONG_S) -> str:
    """Return the response to a request from a cluster's client pod, or curl's exit code."""
    return shell(lab, context, f"curl -s -m {timeout_s} {url} || echo exit $?")


def proxy(lab: Lab, target: str, timeout_s: int = LONG_S) -> str:
    """Return the response through the API server's proxy, or kubectl's error."""
    path = f"/api/v1/namespaces/{SPACE}/{target}/proxy/"
    try:
        return lab.kubectl(lab.names[0], "get", "--raw", path, f"--request-timeout={timeout_s}s").strip()
    except AssertionError as error:
        return str(error)


def is_timeout(text: str) -> bool:
    """Return whether kubectl's error is a timeout. Its words depend on which side gives up first."""
    return "deadline exceeded" in text or "Timeout" in text


def test_api_server_reaches_pods_only_on_open_ports(strict: Lab) -> None:
    assert proxy(strict, f"pods/old:{OPEN_PORT}") == "old"
    assert is_timeout(proxy(strict, f"pods/old:{WEB_PORT}", 2))
    with strict.switched("--open-port", str(WEB_PORT), names=strict.names[:1]):
        assert proxy(strict, f"pods/old:{WEB_PORT}") == "old"


def test_firewall_applies_to_pod_port_of_webhook(strict: Lab) -> None:
    """The Service's port 443 is open, but the pod's port is not. The webhook has no TLS, so a call ends in an error."""
    here = strict.names[0]
    hook = {
        "name": "web.example.test",
        "clientConfig": {"service": {"name": "hook", "namespace": SPACE}},
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": SPACE}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]}],
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "timeoutSeconds": 2,
    }
    kind = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration"}

    def call() -> str:
        try:
            return strict.kubectl(here, "-n", SPACE, "create", "secret", "generic", "s", "--dry-run=server")
        except AssertionError as error:
            return str(error)

    try:
        configuration = {**kind, "metadata": {"name": SPACE}, "webhooks": [hook]}
        strict.apply(here, SPACE, service("hook", "ClusterIP", 443), configuration)
        with strict.switched("--no-firewall", names=[here]):
            wait_until(lambda: "server gave HTTP response" in call(), LONG_S, "a response of the webhook")
        assert is_timeout(call())
    finally:
        strict.kubectl(here, "delete", "validatingwebhookconfiguration", SPACE, "--ignore-not-found")


def test_only_own_pods_reach_api_server(strict: Lab) -> None:
    here, there = strict.names
    url = f"http://{cluster_registry.find(here).address}:6443/"
    assert "HTTPS server" in curl(strict, here, url)
    assert curl(strict, there, url, 2) == TIMED_OUT
    with strict.switched("--open-api-server", names=[here]):
        assert "HTTPS server" in curl(strict, there, url)


def test_pods_reach_each_other_only_on_open_udp_ports(strict: Lab) -> None:
    """Nothing listens on the port, so a packet that arrives is refused."""
    here = strict.names[0]
    address = strict.get(here, "-n", SPACE, "pod", "old")["status"]["podIP"]
    lookup = f"nslookup -timeout=2 -type=a example.test {address}:8600 2>&1 || true"
    assert "refused" not in shell(strict, here, lookup)
    with strict.switched("--open-port", "8600/udp", names=[here]):
        assert "refused" in shell(strict, here, lookup)


def test_routed_pods_reach_each_other_with_their_own_addresses(strict: Lab) -> None:
    here, there = strict.names
    server = strict.get(here, "-n", SPACE, "pod", "old")["status"]["podIP"]
    client = strict.get(there, "-n", SPACE, "pod", "client")["status"]["podIP"]
    url = f"http://{server}:{WEB_PORT}/"
    with strict.switched("--routed-pods", names=[there]):
        assert curl(strict, there, url, 2) == TIMED_OUT
        with strict.switched("--routed-pods", names=[here]):
            assert curl(strict, there, url) == "old"
            assert f"{client}:" in strict.kubectl(here, "-n", SPACE, "exec", "old", "--", "netstat", "-tn")
    assert curl(strict, there, url) == "exit 7"


def test_up_without_options_keeps_settings(strict: Lab) -> None:
    here = strict.names[0]
    with strict.switched("--open-port", "8080", "--load-balancer-delay", "5s", names=[here]):
        assert "was already running" in strict.meshkit("lab", "up", here).stderr
        clusters = json.loads(strict.meshkit("lab", "status", "-o", "json").stdout)["clusters"]
    shown = next(cluster for cluster in clusters if cluster["name"] == here)
    assert shown == shown | {"ready": True, "firewall": True, "open_ports": ["8080/tcp"], "load_balancer_delay_s": 5}


def test_load_balancer_uses_new_pod_only_after_delay(strict: Lab) -> None:
    here, there = strict.names
    url = f"http://{cluster_registry.find(here).address}:8083/"

    def serves(name: str, context: str, target: str) -> Callable[[], bool]:
        return lambda: curl(strict, context, target, 2) == name

    with strict.switched("--load-balancer-delay", "1h", names=[here]):
        begin = time.monotonic()
        strict.apply(here, SPACE, named_web("new"))
        wait_until(serves("new", here, "http://web:8083/"), LONG_S, "the new pod behind the ClusterIP")
        assert shell(strict, there, f"for i in $(seq 10); do curl -s {url}; done").split() == ["old"] * 10
        strict.kubectl(here, "-n", SPACE, "label", "pod/old", "app-")  # the pod keeps running
        wait_until(serves(TIMED_OUT, there, url), LONG_S, "a load balancer without targets")
        delay_s = round(time.monotonic() - begin) + 5
        strict.meshkit("lab", "up", here, "--load-balancer-delay", f"{delay_s}s")
        wait_until(serves("new", there, url), delay_s + LONG_S, "the new pod behind the load balancer")
        assert time.monotonic() - begin >= delay_s
