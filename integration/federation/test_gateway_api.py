"""Test that preflight asks the API server's admission policies about the chart's CRDs of the Gateway API."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from federation.mesh import Mesh, wait_for

from meshkit.mesh.federation.charts.official.custom_resources import GATEWAY_GROUP

pytestmark = [pytest.mark.lab, pytest.mark.slow]

STANDIN = Path(__file__).parents[2] / "tests" / "standin" / "consul"
STANDARD = {"gatewayclasses": "GatewayClass", "gateways": "Gateway", "httproutes": "HTTPRoute"}
POLICY = "standard-channel-only"


def create_crd(plural: str, kind: str, version: str) -> dict[str, Any]:
    metadata = {
        "name": f"{plural}.{GATEWAY_GROUP}",
        "annotations": {"api-approved.kubernetes.io": "unapproved, a test"},
    }
    served = {"name": version, "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": GATEWAY_GROUP, "scope": "Cluster", "names": {"plural": plural, "kind": kind}, "versions": [served]}
    crd = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    return crd | {"metadata": metadata, "spec": spec}


def create_policy() -> list[dict[str, Any]]:
    """Return a policy that denies the TCPRoute CRD, like GKE's, and its binding."""
    rule = {"apiGroups": ["apiextensions.k8s.io"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["*"]}
    check = {"expression": "object.spec.names.kind != 'TCPRoute'"}
    common = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": POLICY}}
    policy = {"matchConstraints": {"resourceRules": [rule]}, "validations": [check]}
    binding = {"policyName": POLICY, "validationActions": ["Deny"]}
    return [
        common | {"kind": "ValidatingAdmissionPolicy", "spec": policy},
        common | {"kind": "ValidatingAdmissionPolicyBinding", "spec": binding},
    ]


def create_standard_crds() -> list[dict[str, Any]]:
    crds = [create_crd(plural, kind, "v1") for plural, kind in STANDARD.items()]
    return [*crds, create_crd("referencegrants", "ReferenceGrant", "v1beta1")]


@pytest.fixture
def context(unfederated: Mesh) -> Iterator[str]:
    """Return a cluster with the policy, and without CRDs."""
    name = unfederated.names[0]
    unfederated.lab.apply(name, "default", *create_policy())
    yield name
    everything = json.dumps({"apiVersion": "v1", "kind": "List", "items": [*create_standard_crds(), *create_policy()]})
    unfederated.lab.kubectl(name, "delete", "--ignore-not-found", "-f", "-", text=everything)


def test_policy_denies_crd_of_chart_until_standard_crds_exist(unfederated: Mesh, context: str, tmp_path: Path) -> None:
    lab = unfederated.lab
    tcp = json.dumps(create_crd("tcproutes", "TCPRoute", "v1alpha2"))
    chart = shutil.copytree(STANDIN, tmp_path / "consul")
    condition = '{{- if ne (toString .Values.global.installK8sNetworkingCRDs) "false" }}'
    (chart / "templates" / "crd.yaml").write_text(f"{condition}\n{tcp}\n{{{{- end }}}}\n")
    command = ("federate", *unfederated.names, "--chart", str(chart), "--dry-run")
    attempt = ("create", "--dry-run=server", "-f", "-")
    wait_for(lambda: not lab.kubectl(context, *attempt, text=tcp, check=False), "the policy's effect")

    said = lab.meshkit(*command, check=False).stderr
    assert f"the cluster refuses the CRD tcproutes.{GATEWAY_GROUP}" in said
    assert POLICY in said
    assert "install the standard CRDs" in said

    lab.apply(context, "default", *create_standard_crds())
    wait_for(lambda: f"{GATEWAY_GROUP}/" in lab.kubectl(context, "api-versions"), "the API group")
    assert "using the cluster's CRDs of the Gateway API" in lab.meshkit(*command).stderr
    assert "tcproutes" not in lab.kubectl(context, "get", "crd")
