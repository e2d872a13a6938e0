"""Test the ways into a pod's network, bad input, ``--watch``, and the commands of the guide."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
import yaml
from plain.faults import DNS, scaled_to_zero, url
from plain.world import HERE, LONG_S, SPACE, THERE, container, wait

from meshkit import Fleet
from meshkit.base.kubernetes import is_ready
from meshkit.lab import lab_images

pytestmark = pytest.mark.lab
ROOT = Path(__file__).parents[2]


def use_role(w, role):
    """Run the following traces as a user who has only this role, and only in the namespace."""
    if role:
        ref = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role}
        w.create("rbac.authorization.k8s.io/v1", "RoleBinding", roleRef=ref, subjects=[{"kind": "User", "name": role}])
        question = ("-n", SPACE, "auth", "can-i", "list", "pods", "--as", role)
        wait(lambda: "yes" in w.lab.kubectl(HERE, *question, check=False), "the role")
    config, file = yaml.safe_load(w.lab.kubeconfig.read_text()), w.folder / "limited"
    for each in config["users"]:
        each["user"]["as"] = role or "nobody"
    file.write_text(yaml.safe_dump(config))
    w.user = replace(w.lab, kubeconfig=file)


def list_stand_ins(w):
    return [*w.kube[HERE].list("Pod", SPACE, selector="meshkit.dev/stand-in"), *w.kube[HERE].list("Job", SPACE)]


def test_container_needs_confirmation_once_and_leaves_pod_running(w):
    w.client()
    target, before = url(w), w.get("Pod", w.source)
    refused = w.run(target)
    assert (refused.returncode, w.get("Pod", w.source)["spec"]) == (2, before["spec"])
    assert "--yes" in refused.stderr
    assert "used an ephemeral container" in w.run(target, "--yes").stdout
    assert "ingress policy" in w.run(target, "-o", "html").stdout
    after = w.get("Pod", w.source)
    assert len(after["spec"]["ephemeralContainers"]) == 1
    assert after["status"]["containerStatuses"] == before["status"]["containerStatuses"]


def test_editor_gets_stand_in_with_same_policies_and_pastes_fix(w):
    target = url(w)
    w.policy("client", egress=[DNS])
    use_role(w, "edit")
    found = w.trace(target)
    assert (found["via"], found["cause"]["code"]) == ("stand-in", "egress_policy_denies")
    assert "pods/ephemeralcontainers" in found["unavailable"]["ephemeral container"]
    wait(lambda: not list_stand_ins(w), "the deletion of the stand-in")
    w.allow(found["cause"]["fix"], HERE)
    assert w.trace(target)["verdict"] == "healthy"


def test_python_api_traces_without_federation(w):
    fleet = Fleet(w.lab.kubeconfig, state_dir=w.lab.state)
    found = fleet.trace(f"{HERE}/{SPACE}/client", url(w, app="servr", endpoints=0), via="objects")
    assert (found.verdict, found.cause.code) == ("broken", "service_selects_nothing")


def test_viewer_gets_causes_from_objects(w):
    healthy, empty = url(w), url(w, app="servr", endpoints=0)
    use_role(w, "view")
    found = w.trace(healthy)
    assert (found["via"], found["verdict"], found["cause"], found["exit_code"]) == ("objects", "unknown", None, 1)
    assert w.trace(empty)["cause"]["code"] == "service_selects_nothing"
    assert "you may not create pods/exec" in w.run(healthy, "--watch").stderr
    w.policy("server", ingress=[])
    assert w.trace(healthy)["cause"]["code"] == "ingress_policy_denies"


def test_trace_avoids_ways_that_could_disturb_workload(w):
    w.client(containers=[container(resources={"limits": {"memory": "64Mi"}})])
    found = w.trace(url(w, app=w.source, publishNotReadyAddresses=True))
    assert found["via"] == "objects"
    assert "memory limit" in found["unavailable"]["ephemeral container"]
    assert "publishNotReadyAddresses" in found["unavailable"]["stand-in pod"]


def test_bad_input_gets_clear_errors(w):
    scaled_to_zero(w)
    windows = w.pod(nodeSelector={"kubernetes.io/os": "windows"}, until=bool)
    pending = w.pod(nodeSelector={"pool": "none"}, until=bool)
    for w.source, destination, words in (
        ("clint", "server:80", f"use {HERE}/{SPACE}/client"),
        ("deploy/idle", "server:80", f"svc/: {HERE}/{SPACE}/NAME"),
        ("idle", "server:80", "has no running pod"),
        (pending, "server:80", "is Pending"),
        (windows, "server:80", "Windows pods are not supported"),
        ("client", "unheard-of/shop/backend", "the kubeconfig has no context 'unheard-of'"),
        ("client", f"{THERE}/default/kubernets", f"use {THERE}/default/kubernetes"),
        ("client", f"{THERE}/default/kubernetes:grpc", "its TCP and UDP ports are: 443/TCP"),
    ):
        done = w.run(destination, "--yes")
        assert (done.returncode, words in done.stderr) == (2, True), done.stderr
    use_role(w, "")
    assert 'cannot list resource "pods"' in w.run("server:80").stderr


@pytest.mark.parametrize("via", ["auto", "stand-in"])
def test_missing_image_gets_clear_error(w, via):
    w.client()
    done = w.run("server:80", "--yes", "--via", via, "--image", "127.0.0.1:1/python:3")
    assert (done.returncode, "can't pull image 127.0.0.1:1/python:3" in done.stderr) == (1, True), done.stderr
    assert is_ready(w.get("Pod", w.source))
    wait(lambda: not list_stand_ins(w), "the deletion of the stand-in")


def test_containers_that_ended_are_not_reused(w):
    w.client()
    target = url(w)
    assert "executable file not found" in w.run(target, "--yes", "--image", lab_images.get_consul_image()).stderr
    assert w.trace(target)["verdict"] == "healthy"
    name = w.get("Pod", w.source)["spec"]["ephemeralContainers"][-1]["name"]
    w.lab.kubectl(HERE, "-n", SPACE, "exec", w.source, "-c", name, "--", "kill", "1", check=False)
    wait(lambda: "Completed" in str(w.get("Pod", w.source)["status"]["ephemeralContainerStatuses"]), "the exit")
    assert w.trace(target)["via"] == "ephemeral"


def test_watch_diagnoses_failure_during_rollout(w):
    old = w.server(app="server")
    name = w.service(endpoints=2)
    # Like a slow load balancer, this rule keeps sending half of the connections to the old pod.
    rule = f"ip daddr {w.get('Service', name)['spec']['clusterIP']} tcp dport 80 numgen inc mod 2 == 0"
    w.filter(HERE, "prerouting", f"{rule} dnat to {w.address(old)}:8080", kind="nat")
    process = w.start_watch(f"http://{name}")
    w.lab.kubectl(HERE, "-n", SPACE, "delete", "pod", old)
    found = json.loads(process.communicate(timeout=LONG_S)[0])
    assert (found["first_broken"], found["cause"]["code"]) == ("destination pod", "destination_terminated")
    assert process.returncode == 1


def test_stand_in_gets_no_traffic_and_disappears_after_kill(w):
    template = {
        "metadata": {"labels": {"app": "shop"}},
        "spec": {"containers": [container()], "terminationGracePeriodSeconds": 0},
    }
    w.create("apps/v1", "ReplicaSet", spec={"selector": {"matchLabels": {"app": "shop"}}, "template": template})
    w.source, own = "shop", w.service(app="shop")
    before = w.get("Endpoints", own)["subsets"][0]["addresses"]
    process = w.start_watch(url(w), "--via", "stand-in")
    assert len(list_stand_ins(w)) == 2
    assert w.get("Endpoints", own)["subsets"][0]["addresses"] == before
    process.kill()
    wait(lambda: not list_stand_ins(w), "the end of the stand-in")


def test_pasted_policies_open_dns_and_both_clusters(w):
    name, port = w.balancer()
    w.policy("client", egress=[])
    w.policy("server", THERE, ingress=[])
    for target, at in (("kubernetes.default:443", HERE), *((f"{THERE}/{SPACE}/{name}:{port}", at) for at in w.kube)):
        w.allow(w.trace(target)["cause"]["fix"], at)
    assert w.trace(f"{THERE}/{SPACE}/{name}")["verdict"] == "healthy"
    assert w.trace("kubernetes.default:443")["first_broken"] == "egress policy"


def test_commands_of_guide_work(w):
    name, port = w.balancer()
    names = {
        "aks/shop/backend:8080": f"{THERE}/{SPACE}/{name}",
        "backend.example:8080": f"{w.nodes[THERE].address}:{port}",
        "--context aks": f"--context {THERE}",
        "6m": "1s",
        "1h": "2s",
    }
    guide = (ROOT / "docs/guides/trace.md").read_text()
    commands = re.findall(r"^meshkit trace eks/shop/frontend (.*)", guide, re.MULTILINE)
    assert "meshkit trace deploy/frontend svc/backend -n shop\n" in guide  # test_kubectl_forms.py runs this form
    assert commands
    for command in commands:
        arguments = shlex.split(re.sub("|".join(names), lambda found: names[found[0]], command), comments=True)
        assert w.trace(*arguments)["verdict"] == "healthy", command


def test_bench_trace_compares_trace_with_kubectl_debug(lab, tmp_path):
    file = tmp_path / "figures.json"
    command = [ROOT / "scripts/bench-trace", "--quick", "--json", file, "--clusters", *lab.names]
    subprocess.run(command, env=lab.environment, check=True)
    figures = json.loads(file.read_text())
    assert {each["result"] for each in figures.values()} >= {"healthy", "ingress_policy_denies"}
    assert all(each["ratio"] > 0 for each in figures.values())
