"""Test the features of lab clusters that applications and charts need."""

from __future__ import annotations

import json
import subprocess
import urllib.request
import uuid
from collections.abc import Callable
from pathlib import Path

import pytest
from lab_clusters import WEB_PORT, Lab, pod, service, web

from meshkit.lab import cluster_registry, lab_images, toolchain
from meshkit.lab.lab_processes import wait_until

pytestmark = pytest.mark.lab

ADDRESS = "jsonpath={.status.loadBalancer.ingress[0].ip}"
IDLE = "sleep 3600"

Namespace = Callable[[str], str]


def fetch(url: str) -> bytes:
    """Send an HTTP request from this machine and return the body."""
    with urllib.request.urlopen(url, timeout=10) as answer:  # noqa: S310 - an address of the lab
        return bytes(answer.read())


class TestLoadBalancer:
    """Test Services of type LoadBalancer."""

    def test_address_is_reachable_from_machine_and_other_cluster(self, lab: Lab, namespace: Namespace) -> None:
        """The Service gets the address of the cluster's node."""
        here, there = lab.names
        space, other = namespace(here), namespace(there)
        lab.apply(here, space, web(), service("web", "LoadBalancer", 8081))
        lab.kubectl(here, "-n", space, "wait", "svc/web", f"--for={ADDRESS}", "--timeout=30s")
        address = lab.kubectl(here, "-n", space, "get", "svc/web", "-o", ADDRESS)
        assert address == cluster_registry.find(here).address
        assert fetch(f"http://{address}:8081/") == b"hello\n"
        lab.apply(there, other, pod("client", IDLE))
        got = lab.kubectl(there, "-n", other, "exec", "client", "--", "wget", "-qO-", f"http://{address}:8081/")
        assert got == "hello\n"

    def test_service_with_port_of_api_server_gets_no_address(self, lab: Lab, namespace: Namespace) -> None:
        """The API server's port is not available on the node's address.

        A Service with another port gets the address.
        """
        here = lab.names[0]
        space = namespace(here)
        lab.apply(here, space, service("greedy", "LoadBalancer", 6443), service("modest", "LoadBalancer", 8082))
        lab.kubectl(here, "-n", space, "wait", "svc/modest", f"--for={ADDRESS}", "--timeout=30s")
        assert lab.kubectl(here, "-n", space, "get", "svc/greedy", "-o", ADDRESS) == ""


class TestLoad:
    """Test loading images from archives."""

    def test_pod_runs_image_that_was_loaded_by_short_name(self, lab: Lab, namespace: Namespace, tmp_path: Path) -> None:
        # The image is only in the selected cluster.
        here, there = lab.names
        name = f"shop/t-{tmp_path.name.replace('_', '-')}:1"
        image = lab_images.Image(name, {}, "100:1000", ("/bin/sleep", "3600"))
        lab_images._write_archive(image, tmp_path / "web.tar")
        lab.meshkit("lab", "load", str(tmp_path / "web.tar"), "--cluster", here)
        for context in (here, there):
            where = ("-n", namespace(context))
            lab.kubectl(context, *where, "run", "loaded", f"--image={name}", "--image-pull-policy=Never")
        lab.kubectl(here, *where, "wait", "pod/loaded", "--for=condition=Ready", "--timeout=60s")
        reason = "jsonpath={.status.containerStatuses[0].state.waiting.reason}=ErrImageNeverPull"
        lab.kubectl(there, *where, "wait", "pod/loaded", f"--for={reason}", "--timeout=60s")


class TestWebhook:
    """Test admission webhooks."""

    def test_api_server_calls_webhook_through_service(self, lab: Lab, namespace: Namespace) -> None:
        # The webhook has no TLS. The API server's error about this shows that it has called the webhook.
        here = lab.names[0]
        space = namespace(here)
        lab.apply(here, space, web(), service("web", "ClusterIP", 443))
        hook = {
            "name": "web.example.test",
            "clientConfig": {"service": {"name": "web", "namespace": space}},
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": space}},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]}],
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }
        kind = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration"}
        try:
            lab.apply(here, space, {**kind, "metadata": {"name": space}, "webhooks": [hook]})
            with lab.switched("--open-port", str(WEB_PORT), names=[here]):
                wait_until(lambda: "server gave HTTP response" in refusal(lab, here, space), 30, "the webhook's answer")
        finally:
            lab.kubectl(here, "delete", "validatingwebhookconfiguration", space, "--ignore-not-found")


def refusal(lab: Lab, context: str, space: str) -> str:
    """Try to create a Secret. Return the API server's error, or an empty string."""
    try:
        lab.kubectl(context, "-n", space, "create", "secret", "generic", f"s-{uuid.uuid4().hex[:8]}")
    except AssertionError as error:
        return str(error)
    return ""


class TestVolume:
    """Test PersistentVolumeClaims with the default storage class."""

    def test_volume_keeps_data_until_claim_is_deleted(self, lab: Lab, namespace: Namespace) -> None:
        """User 100 can write to the volume, and the next pod can read the data.

        Deleting the claim also deletes the volume and its folder.
        """
        here = lab.names[0]
        space = namespace(here)
        claim = {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": "data"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        }
        mount = {"volumeMounts": [{"name": "data", "mountPath": "/data"}]}
        volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
        lab.apply(here, space, claim, pod("writer", f"id -u > /data/uid; {IDLE}", container=mount, volumes=volumes))
        lab.kubectl(here, "-n", space, "wait", "pod/writer", "--for=condition=Ready", "--timeout=60s")
        volume = lab.get(here, "-n", space, "pvc", "data")["spec"]["volumeName"]
        folder = Path(lab.get(here, "pv", volume)["spec"]["hostPath"]["path"])
        lab.kubectl(here, "-n", space, "delete", "pod", "writer")
        lab.apply(here, space, pod("reader", f"cat /data/uid; {IDLE}", container=mount, volumes=volumes))
        assert lab.kubectl(here, "-n", space, "logs", "reader") == "100\n"
        assert (folder / "uid").exists()
        lab.kubectl(here, "-n", space, "delete", "pod/reader", "pvc/data")
        lab.kubectl(here, "wait", f"pv/{volume}", "--for=delete", "--timeout=30s")
        assert not folder.exists()


class TestWorkloads:
    """Test pods and the kubectl commands that use them."""

    def test_cron_job_completes(self, lab: Lab, namespace: Namespace) -> None:
        here = lab.names[0]
        space = namespace(here)
        template = pod("unused", "echo done")["spec"] | {"restartPolicy": "Never"}
        job = {
            "apiVersion": "batch/v1",
            "kind": "CronJob",
            "metadata": {"name": "tick"},
            "spec": {"schedule": "@every 5s", "jobTemplate": {"spec": {"template": {"spec": template}}}},
        }
        lab.apply(here, space, job)
        success = "--for=jsonpath={.status.lastSuccessfulTime}"
        lab.kubectl(here, "-n", space, "wait", "cronjob/tick", success, "--timeout=120s")

    def test_scheduler_tries_again_without_change_in_cluster(self, lab: Lab, namespace: Namespace) -> None:
        """A pod that waits for a change that the scheduler has missed doesn't wait for the default of 5 minutes."""
        here = lab.names[0]
        space = namespace(here)
        homeless = pod("homeless", IDLE, nodeSelector={"example.test/absent": "true"})
        lab.kubectl(here, "-n", space, "apply", "-f", "-", text=json.dumps(homeless))

        def count_attempts() -> int:
            events = lab.get(here, "-n", space, "events", "--field-selector", "reason=FailedScheduling")["items"]
            return sum(event.get("series", {}).get("count", 1) for event in events)

        wait_until(lambda: count_attempts() > 1, 180, "the scheduler's second attempt", poll_s=2)

    def test_exec_logs_and_port_forward(self, lab: Lab, namespace: Namespace) -> None:
        here = lab.names[0]
        space = namespace(here)
        lab.apply(here, space, web())
        assert lab.kubectl(here, "-n", space, "exec", "web", "--", "cat", "/tmp/www/index.html") == "hello\n"  # noqa: S108 - in the pod
        assert "response:200" in lab.kubectl(here, "-n", space, "logs", "web")
        target = ("--context", here, "-n", space, "port-forward", "pod/web", f":{WEB_PORT}")
        command = [str(toolchain.tool("kubectl")), *target]
        with subprocess.Popen(command, env=lab.environment, stdout=subprocess.PIPE, text=True) as forward:
            try:
                assert forward.stdout is not None
                address = forward.stdout.readline().split()[2]  # Forwarding from 127.0.0.1:41234 -> 8080
                assert fetch(f"http://{address}/") == b"hello\n"
            finally:
                forward.kill()

    def test_pods_resolve_service_names(self, lab: Lab, namespace: Namespace) -> None:
        """Pods can resolve the names of Services. A lookup of a name that doesn't exist returns an error."""
        here = lab.names[0]
        space = namespace(here)
        lab.apply(here, space, web(), service("web", "ClusterIP", 80), pod("client", IDLE))
        run = ("-n", space, "exec", "client", "--")
        assert lab.kubectl(here, *run, "wget", "-qO-", "http://web/") == "hello\n"
        api = f"{cluster_registry.find(here).service_prefix}.0.1"
        assert api in lab.kubectl(here, *run, "nslookup", "kubernetes.default.svc.cluster.local")
        assert "can't find" in lab.kubectl(here, *run, "nslookup", "nowhere.invalid", check=False)
