"""Test arguments in the style of kubectl, pods that wait in an init container, and the selectors of fixes."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest
import yaml
from plain.faults import DNS
from plain.world import HERE, RESTRICTED, SPACE, container, wait

from meshkit.base.kubernetes import get_value

pytestmark = pytest.mark.lab


def deploy_caller(w, **labels):
    """Create the Deployment caller, and use a kubeconfig whose current context is the first cluster."""
    template = {
        "metadata": {"labels": {"app": "caller", **labels}},
        "spec": {"containers": [container()], "terminationGracePeriodSeconds": 0},
    }
    w.create(
        "apps/v1", "Deployment", "caller", spec={"selector": {"matchLabels": {"app": "caller"}}, "template": template}
    )
    wait(lambda: get_value(w.get("Deployment", "caller"), "status.readyReplicas"), "the Deployment")
    file = w.folder / "current"
    file.write_text(yaml.safe_dump(yaml.safe_load(w.lab.kubeconfig.read_text()) | {"current-context": HERE}))
    w.user = replace(w.lab, kubeconfig=file)


def trace(w, *arguments):
    done = w.user.meshkit("trace", *arguments, "--yes", "-o", "json", check=False)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def test_deployment_reaches_service_in_current_context(w):
    deploy_caller(w)
    name = w.service()
    found = trace(w, "deploy/caller", f"svc/{name}", "-n", SPACE)
    assert (found["route"], found["verdict"]) == (f"{HERE}/{SPACE}/caller to {HERE}/{SPACE}/{name}", "healthy")


def test_other_short_forms_reach_application(w):
    deploy_caller(w)
    name = w.service()
    for destination in (f"{SPACE}/{name}", f"{name}.{SPACE}", "pod/server:web", f"{name}:80/healthz"):
        assert trace(w, f"{SPACE}/caller", destination)["verdict"] == "healthy", destination


def test_pasted_policies_have_only_labels_of_selectors(w):
    deploy_caller(w, **{"helm.sh/chart": "shop-1.0.0", "topology.kubernetes.io/zone": "a", "team": "x"})
    arguments = ("deploy/caller", f"svc/{w.service()}", "-n", SPACE)
    w.policy("caller", egress=[DNS])
    w.policy("server", ingress=[])
    for code in ("egress_policy_denies", "ingress_policy_denies"):
        cause = trace(w, *arguments)["cause"]
        assert cause["code"] == code
        assert not any(label in cause["fix"] for label in ("chart", "zone", "team"))
        w.allow(cause["fix"], HERE)
    assert trace(w, *arguments)["verdict"] == "healthy"


def test_pod_that_waits_in_init_container_is_traced(w):
    def is_waiting(pod):
        statuses = pod["status"].get("initContainerStatuses") or [{}]
        return pod["status"].get("podIP") and "running" in statuses[0].get("state", {})

    name = w.service()
    waiting = container("wait", securityContext=RESTRICTED | {"runAsUser": 2000})
    w.client(initContainers=[waiting], until=is_waiting)
    for via in ("ephemeral", "stand-in", "objects"):
        found = w.trace(f"svc/{name}:5432", "--via", via)
        assert (found["via"], found["cause"]["code"]) == (via, "service_port_unknown")
    assert w.trace(f"svc/{name}")["verdict"] == "healthy"
    pod = w.get("Pod", w.source)
    assert pod["status"]["phase"] == "Pending"
    assert pod["spec"]["ephemeralContainers"][0]["securityContext"]["runAsUser"] == 2000
