"""Test that a trace explains why a caller with hostNetwork reaches only the proxy on its own node."""

import json

import pytest
from federation.mesh import Mesh, wait_for
from lab_clusters import pod, service, web
from pasting.shell import paste

pytestmark = pytest.mark.lab


def create(zoned, context, *manifests):
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "test"}}
    for each in (each for each in manifests if each["kind"] == "Pod"):
        each["spec"]["serviceAccountName"] = "test"  # Kubernetes creates the default account later
    zoned.apply(context, "shop", namespace, account, *manifests)


def test_fix_admits_the_node_of_a_caller_with_host_network(zoned):
    near, far = zoned.names
    Mesh(zoned).federate()
    create(zoned, near)
    create(zoned, far, web(), service("web", "ClusterIP", 80))
    zoned.meshkit("expose", f"{far}/shop/web", "--to", near, "--protocol", "http")
    proxies = zoned.get(near, "-n", "shop", "pods", "-l", "meshkit.dev/proxy=true")["items"]
    node, _ = {each["spec"]["nodeName"] for each in proxies}
    create(
        zoned, near, pod("client", "sleep 9999", hostNetwork=True, dnsPolicy="ClusterFirstWithHostNet", nodeName=node)
    )

    address = zoned.get(near, "-n", "shop", "service/web")["spec"]["clusterIP"]

    def call():
        script = f"for _ in $(seq 20); do timeout 2 wget -qO- http://{address} 2> /dev/null || echo failed; done"
        return set(zoned.kubectl(near, "-n", "shop", "exec", "client", "--", "sh", "-c", script).split())

    assert call() == {"hello", "failed"}
    causes = []
    for destination in ("http://web", f"{far}/shop/web"):
        done = zoned.meshkit("trace", f"{near}/shop/client", destination, "--yes", "-o", "json", check=False)
        assert done.returncode == 1, done.stdout + done.stderr
        causes.append(json.loads(done.stdout)["cause"])
    assert [each["code"] for each in causes] == ["ingress_policy_denies", "caller_node_denied"]
    (fix,) = {each["fix"] for each in causes}
    assert paste(zoned, fix.partition(": ")[2]).returncode == 0
    wait_for(lambda: call() == {"hello"}, "calls that work")
