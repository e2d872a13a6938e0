"""Create Terraform resources in Terraform's JSON syntax.

The resources require version 3.0 or later of the Helm provider, where ``kubernetes`` is an attribute.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from meshkit.mesh.federation.gitops.rendering import RenderedDatacenter, RenderedRelease
from meshkit.provision.configuration import escape_template

HELM_PROVIDER = {"source": "hashicorp/helm", "version": ">= 3.0.0"}
TIMEOUT_S = 900
_ILLEGAL = re.compile(r"[^A-Za-z0-9_-]")


def create_document(renderings: Sequence[RenderedDatacenter]) -> dict[str, Any]:
    """Return the content of ``main.tf.json``, which refers to the values files."""
    resources = {
        create_identifier(f"{r.datacenter.name}-{release.name}"): _create_release(r, release)
        for r in renderings
        for release in r.releases
    }
    return {
        "terraform": {"required_providers": {"helm": HELM_PROVIDER}},
        "variable": {"kubeconfig": {"type": "string", "default": "~/.kube/config"}},
        "provider": {
            "helm": [
                {
                    "alias": create_identifier(r.datacenter.name),
                    "kubernetes": {
                        "config_path": "${var.kubeconfig}",
                        "config_context": escape_template(r.datacenter.context),
                    },
                }
                for r in renderings
            ]
        },
        "resource": {"helm_release": resources},
    }


def create_identifier(name: str) -> str:
    """Return a valid Terraform identifier, which can't start with a digit."""
    legal = _ILLEGAL.sub("-", name)
    return legal if legal[:1].isalpha() else f"dc-{legal}"


def _create_release(rendering: RenderedDatacenter, release: RenderedRelease) -> dict[str, Any]:
    dc = rendering.datacenter
    source = release.source
    chart = {"chart": f"${{path.module}}/{escape_template(source.path)}"}
    if source.local is None:
        chart = {"repository": source.repository, "chart": source.name, "version": source.version}
        if source.repository.startswith("oci://"):
            chart = {"chart": f"{source.repository.rstrip('/')}/{source.name}", "version": source.version}
        chart = {key: escape_template(value) for key, value in chart.items()}
    return {
        "provider": f"helm.{create_identifier(dc.name)}",
        "name": escape_template(release.name),
        "namespace": escape_template(dc.namespace),
        **chart,
        "create_namespace": False,
        # The datacenters depend on each other, so waiting for one before installing the next would never end.
        "wait": False,
        "timeout": TIMEOUT_S,
        "values": [f'${{file("${{path.module}}/{dc.name}/{release.name}.values.yaml")}}'],
    }
