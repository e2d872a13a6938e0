"""Test node selectors and tolerations."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from meshkit.base.kubernetes import get_value
from meshkit.base.model.federation import Datacenter
from meshkit.mesh.consul.pod_placement import Placement, get_placement
from meshkit.mesh.federation.charts.official.official_values import PLACED_PARTS
from meshkit.mesh.federation.datacenter_values import consul_values, schedule_values
from meshkit.mesh.federation.mesh_yaml.mesh_file import from_arguments

TAINT = {"key": "pool", "value": "infra", "effect": "NoSchedule"}
ADDRESSES = {"aks": "203.0.113.1", "eks": "203.0.113.2"}


@pytest.mark.parametrize(
    ("toleration", "accepted"),
    [
        (TAINT, True),
        ({"key": "pool", "value": "infra"}, True),
        ({"key": "pool", "operator": "Exists"}, True),
        ({"operator": "Exists"}, True),
        ({"key": "pool"}, False),
        ({"key": "pool", "operator": "Equal", "value": "shop"}, False),
        ({"key": "gpu", "operator": "Exists"}, False),
        ({"operator": "Exists", "effect": "NoExecute"}, False),
    ],
)
def test_tolerations_match_taints(toleration: dict[str, str], *, accepted: bool) -> None:
    assert Placement(tolerations=[toleration]).accepts({}, [TAINT]) == accepted


@pytest.mark.parametrize(
    ("server", "accepted"),
    [
        ({"tolerations": "- {key: pool, operator: Exists}"}, True),
        ({"tolerations": '[{"operator": "Exists"}]', "nodeSelector": "pool: infra\n"}, True),
        ({"tolerations": '[{"operator": "Exists"}]', "nodeSelector": "pool: shop\n"}, False),
        pytest.param({"tolerations": "{{ .Values.a }}", "nodeSelector": "pool: {{ .Values.b }}"}, True, id="templates"),
        pytest.param({"tolerations": "- [", "nodeSelector": 5}, True, id="invalid"),
        ({"tolerations": "", "nodeSelector": None}, False),
        (None, False),
    ],
)
def test_values_decide_which_nodes_accept_pods(server: Any, *, accepted: bool) -> None:
    placement = get_placement(Datacenter("aks", "aks", values={"server": server}), "server")
    assert placement.accepts({"pool": "infra"}, [TAINT]) == accepted


def test_selector_of_user_replaces_default() -> None:
    federation = from_arguments(["aks", "eks"], chart_version="1.9.11")
    datacenter = replace(federation.primary, values={"server": {"nodeSelector": "pool: infra\n"}})
    values = consul_values(federation, datacenter, ADDRESSES)
    selectors = [get_value(values, f"{part}.nodeSelector") for part in PLACED_PARTS]
    assert selectors == ["pool: infra\n", *["kubernetes.io/os: linux"] * 4]


def test_jobs_run_on_nodes_of_probe() -> None:
    federation, probe = from_arguments(["aks", "eks"]), {"nodeSelector": {"pool": "infra"}, "tolerations": [TAINT]}
    assert schedule_values(federation, replace(federation.primary, probe=probe), "archive").items() >= probe.items()
