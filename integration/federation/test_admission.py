"""Test that real quotas and admission policies stop ``federate`` before it creates a load balancer."""

from __future__ import annotations

import json
import secrets

import pytest
from federation.mesh import Mesh, wait_for

pytestmark = pytest.mark.lab

Cleanup = list[tuple[str, ...]]
MESSAGE = "pods need the label team"


@pytest.fixture
def target(unfederated: Mesh, cleanup: Cleanup) -> str:
    """Return the name of a namespace that doesn't exist yet."""
    name = f"admission-{secrets.token_hex(3)}"
    cleanup.extend((context, "namespace", name) for context in unfederated.names)
    return name


def federate(mesh: Mesh, target: str, *options: str) -> tuple[int, str]:
    """Return the exit code and stderr in one line. Fail if the command has created a Service or a workload."""
    arguments = ("federate", *mesh.names, "--chart", "light", "--consul-namespace", target, "--gateways", "2", *options)
    done = mesh.elsewhere(mesh.lab.state.with_name(target)).meshkit(*arguments, check=False)
    for context in mesh.names:
        assert not mesh.lab.kubectl(
            context, "-n", target, "get", "services,deployments,statefulsets,pods", "-o", "name"
        )
    return done.returncode, " ".join(done.stderr.split())


def test_quota_must_have_room_for_all_pods(unfederated: Mesh, target: str) -> None:
    lab = unfederated.lab
    context = unfederated.names[1]
    lab.kubectl(context, "create", "namespace", target)

    def set_quota(memory: str) -> None:
        metadata = {"name": "small", "namespace": target}
        spec = {"hard": {"limits.memory": memory}}
        lab.apply(context, target, {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": metadata, "spec": spec})
        read = ("-n", target, "get", "resourcequota", "small", "-o", "jsonpath={.status.hard}")
        wait_for(lambda: memory in lab.kubectl(context, *read), "the quota's status")

    set_quota("6Gi")  # each gateway has a limit of 4Gi
    code, said = federate(unfederated, target)
    assert code != 0
    assert f"{context}: namespace {target} refuses the 5 new pods together: exceeded quota: small" in said
    assert "describe resourcequota" in said

    set_quota("11Gi")
    code, said = federate(unfederated, target, "--dry-run")
    assert code == 0, said
    assert "need room for one more pod" in said


@pytest.mark.parametrize(
    ("limit", "what"),
    [
        ("services.loadbalancers=0", "service/meshkit-mesh-gateway"),
        ("requests.storage=1Mi", "persistentvolumeclaim/data-"),
        ("requests.storage=25Gi", "the 3 new volume claims together"),
        ("persistentvolumeclaims=2", "the 3 new volume claims together"),
    ],
)
def test_quota_must_have_room_for_other_objects(unfederated: Mesh, target: str, limit: str, what: str) -> None:
    lab = unfederated.lab
    context = unfederated.names[1]
    lab.kubectl(context, "create", "namespace", target)
    lab.kubectl(context, "-n", target, "create", "quota", "small", f"--hard={limit}")
    read = ("-n", target, "get", "resourcequota", "small", "-o", "jsonpath={.status.used}")
    wait_for(lambda: bool(lab.kubectl(context, *read)), "the quota's status")

    code, said = federate(unfederated, target, "--servers", "3")

    assert code != 0
    assert f"{context}: namespace {target} refuses {what}" in said
    assert "exceeded quota: small" in said


def test_policy_for_pods_applies_in_new_namespace(unfederated: Mesh, target: str, cleanup: Cleanup) -> None:
    lab = unfederated.lab
    context = unfederated.names[0]
    canary = f"{target}-canary"
    common = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": target}}
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    expression = {"key": "kubernetes.io/metadata.name", "operator": "In", "values": [target, canary]}
    policy = {
        "matchConstraints": {"resourceRules": [rule], "namespaceSelector": {"matchExpressions": [expression]}},
        "validations": [{"expression": "false", "message": MESSAGE}],
    }
    binding = {"policyName": target, "validationActions": ["Deny"]}
    for kind, spec in (("ValidatingAdmissionPolicy", policy), ("ValidatingAdmissionPolicyBinding", binding)):
        cleanup.append((context, kind.lower(), target))
        lab.kubectl(context, "create", "-f", "-", text=json.dumps(common | {"kind": kind, "spec": spec}))
    cleanup.append((context, "namespace", canary))
    lab.kubectl(context, "create", "namespace", canary)
    account = ("-n", canary, "get", "serviceaccounts", "-o", "name")
    wait_for(lambda: bool(lab.kubectl(context, *account)), "the default ServiceAccount")
    run = ("-n", canary, "run", "canary", "--image", "none", "--dry-run=server", "-o", "name")
    wait_for(lambda: "pod/canary" not in lab.kubectl(context, *run, check=False), "the policy")

    code, said = federate(unfederated, target)

    assert code != 0
    assert f"{context}: namespace {target} refuses the pods of " in said
    assert f"denied request: {MESSAGE}" in said
    assert f"delete ns {target}" in said
