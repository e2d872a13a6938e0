"""Test that each restriction of ``lab up --strict`` refuses what it should, and nothing else."""

import json
import subprocess

import pytest
from federation.mesh import wait_for
from lab_clusters import FIRST, LONGEST_S, WEB_PORT, pod, service, web
from strict.kubelets import COUNT_INSTANCES, RESTRICTED, wait_for_eviction

from meshkit.lab import cluster_registry, lab_images, toolchain
from meshkit.lab.strict import strict_profile

pytestmark = pytest.mark.lab

CONFIG_MAP = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "test"}}


def restrict(manifest):
    manifest["spec"]["containers"][0]["securityContext"] = RESTRICTED
    return manifest


def create_client(**spec):
    return restrict(pod("client", "sleep infinity", **spec))


def create_workload(kind, **spec):
    client = create_client(**spec)
    if kind == "Pod":
        return client
    template = {"metadata": client["metadata"], "spec": client["spec"]}
    selector = {"matchLabels": client["metadata"]["labels"]}
    return client | {"apiVersion": "apps/v1", "kind": kind, "spec": {"selector": selector, "template": template}}


def create_webhooks(kind):
    return {"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": "test"}}


def find_error(lab, *arguments, text=None):
    """Return kubectl's error, or an empty string if it succeeds."""
    command = [toolchain.tool("kubectl"), "--context", FIRST, *arguments]
    done = subprocess.run(
        command, env=lab.environment, input=text, capture_output=True, text=True, check=False, timeout=LONGEST_S
    )
    return done.stderr if done.returncode else ""


def find_refusal(lab, manifest, namespace="default"):
    return find_error(lab, "-n", namespace, "create", "--dry-run=server", "-f", "-", text=json.dumps(manifest))


def test_only_provider_changes_kube_system(strict):
    assert "lab-kube-system" in find_refusal(strict, CONFIG_MAP, "kube-system")
    assert not find_refusal(strict, CONFIG_MAP)
    change = ("-n", "kube-system", "label", "--dry-run=server", "configmap")
    assert "lab-kube-system" in find_error(strict, *change, "coredns", "a=b")
    assert not find_error(strict, *change, "coredns", "a=b", "--field-manager=meshkit-lab")
    assert not find_error(strict, *change, "node-local-dns", "a=b")
    for command in (("delete", "--dry-run=server", "service/kube-dns"), ("exec", "deploy/coredns", "--", "true")):
        assert "the provider manages" in find_error(strict, "-n", "kube-system", *command)


def test_pods_must_be_restricted(strict):
    assert 'violates PodSecurity "restricted' in find_refusal(strict, web())
    assert not find_refusal(strict, restrict(web()))


@pytest.mark.parametrize("kind", ["Pod", "Deployment"])
@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({}, {"requests": {"cpu": "50m", "memory": "52Mi"}}),
        ({"requests": {"cpu": "10m", "memory": "1Gi"}}, {"requests": {"cpu": "50m", "memory": "1Gi"}}),
        (
            {"requests": {"cpu": "1"}, "limits": {"memory": "8Mi"}},
            {"requests": {"cpu": "1", "memory": "52Mi"}, "limits": {"memory": "52Mi"}},
        ),
    ],
)
def test_small_requests_are_raised(strict, kind, given, expected):
    text = json.dumps(create_workload(kind, container={"resources": given}))
    output = "--output=jsonpath={..containers[0].resources}"
    assert json.loads(strict.kubectl(FIRST, "create", "--dry-run=server", "-f", "-", output, text=text)) == expected


@pytest.mark.parametrize("kind", ["Pod", "DaemonSet"])
def test_wildcard_and_reserved_tolerations_are_refused(strict, kind):
    def tolerate(**fields):
        return find_refusal(strict, create_workload(kind, tolerations=[{"operator": "Exists", **fields}]))

    assert "reserved for system pods" in tolerate()
    assert "reserved for system pods" in tolerate(key="CriticalAddonsOnly")
    assert not tolerate(key="pool")


def test_mutating_webhooks_are_refused(strict):
    assert "lab-webhooks" in find_refusal(strict, create_webhooks("MutatingWebhookConfiguration"))
    assert not find_refusal(strict, create_webhooks("ValidatingWebhookConfiguration"))


def test_selectors_are_unique_unless_namespace_is_excluded(strict, namespace):
    name = namespace(FIRST)
    second = service("second", "ClusterIP", 80)
    strict.apply(FIRST, name, service("first", "ClusterIP", 80))
    wait_for(lambda: "same selector as service <first>" in find_refusal(strict, second, name), "the refusal")
    strict.apply(FIRST, name, service("first", "ClusterIP", 81))
    assert not find_refusal(strict, second)
    strict.kubectl(FIRST, "label", "namespace", name, "meshkit.dev/lab-excluded=true")
    wait_for(lambda: not find_refusal(strict, second, name), "the exclusion")


def test_pods_ask_cache_instead_of_coredns(strict, namespace):
    name = namespace(FIRST)
    strict.apply(FIRST, name, create_client())
    prefix = cluster_registry.find(FIRST).service_prefix

    def look_up(*arguments):
        return strict.kubectl(FIRST, "-n", name, "exec", "client", "--", "nslookup", "-type=a", *arguments, check=False)

    assert f"Address: {prefix}.0.1\n" in look_up("kubernetes.default.svc.cluster.local")
    # Only the cache reports that other names don't exist.
    assert "NXDOMAIN" in look_up("name.test")
    assert "SERVFAIL" in look_up("name.test", f"{prefix}.{strict_profile.UPSTREAM_HOST}")


def test_policy_loses_its_25th_port(strict, namespace):
    name = namespace(FIRST)
    strict.apply(FIRST, name, restrict(web()), create_client())
    address = strict.get(FIRST, "-n", name, "pod", "web")["status"]["podIP"]

    def allow(count):
        ports = [{"port": port} for port in (*range(1, count), WEB_PORT)]
        header = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "ports"}}
        strict.apply(FIRST, name, header | {"spec": {"podSelector": {}, "ingress": [{"ports": ports}]}})

    def call():
        return find_error(strict, "-n", name, "exec", "client", "--", "curl", "-sSm3", f"{address}:{WEB_PORT}")

    allow(25)
    wait_for(lambda: "curl: (28)" in call(), "a timeout on the 25th port")
    allow(24)
    wait_for(lambda: not call(), "an answer on the 24th port")


def read_sync_period(lab):
    node = cluster_registry.find(FIRST).nodes[0].name
    found = json.loads(lab.kubectl(FIRST, "get", "--raw", f"/api/v1/nodes/{node}/proxy/configz"))
    return found["kubeletconfig"]["syncFrequency"]


def test_kubelet_syncs_pods_once_a_minute(strict):
    assert read_sync_period(strict) == "1m0s"


def test_kubelet_evicts_pod_with_full_volume(strict, namespace):
    assert '"small"' in wait_for_eviction(strict, FIRST, namespace(FIRST))


def test_user_of_pod_has_usual_number_of_inotify_instances(strict, namespace):
    name = namespace(FIRST)
    container = {"image": lab_images.PYTHON, "securityContext": RESTRICTED | {"runAsUser": 61_000}}
    strict.apply(FIRST, name, pod("client", "sleep infinity", container=container))
    count = ("-n", name, "exec", "client", "--", "python3", "-c", COUNT_INSTANCES)
    wait_for(lambda: strict.kubectl(FIRST, *count).strip() == "128", "a limit of 128 instances")


def test_no_strict_removes_restrictions(strict):
    try:
        strict.meshkit("lab", "up", FIRST, "--no-strict")
        assert not find_refusal(strict, CONFIG_MAP, "kube-system")
        assert not find_refusal(strict, pod("any", "true", tolerations=[{"operator": "Exists"}]))
        assert not find_refusal(strict, create_webhooks("MutatingWebhookConfiguration"))
        assert not strict.get(FIRST, "-n", "kube-system", "daemonsets")["items"]
        assert read_sync_period(strict) == "10s"
    finally:
        strict.meshkit("lab", "up", FIRST, "--strict")
    assert "lab-kube-system" in find_refusal(strict, CONFIG_MAP, "kube-system")
