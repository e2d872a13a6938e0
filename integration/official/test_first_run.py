"""Test that a first run with the official chart does no harm, although the injector never starts.

The tests use the chart in MESHKIT_OFFICIAL_CHART, or else the stand-in. They need none of the chart's images.
"""

from __future__ import annotations

import json
import re
import shlex
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from bystander import can_create, watch
from federation.mesh import Mesh, wait_for
from hashicorp.given import Given, given
from lab_clusters import CONSUL_IMAGE, Lab

from meshkit.mesh.consul.consul_names import INJECTOR
from meshkit.mesh.federation.charts.official import network_test, pod_webhook

pytestmark = [pytest.mark.lab, pytest.mark.slow]

CHART = given() or Given(str(Path(__file__).parents[2] / "tests" / "standin" / "consul"))
KILLS = ("[✔=] trust", "[✔=] gateways", "installing Helm release consul")
"""Patterns in meshkit's output at which the scenario kills a run."""


@pytest.fixture
def federate(unfederated: Mesh, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[str, ...]]:
    """Return the arguments of a ``meshkit federate`` that can't pull the injector's image."""
    values = {"global": {"image": CONSUL_IMAGE, "imageK8S": "registry.invalid/missing:1"}}
    datacenters = {name: {"context": name, "values": values} for name in unfederated.names}
    file = tmp_path / "mesh.yaml"
    file.write_text(yaml.safe_dump(CHART.chart_keys | {"datacenters": datacenters}))
    monkeypatch.setenv(network_test.SKIP, "1")  # each run would repeat it, and test_network_test.py covers it
    yield ("federate", "-f", str(file))
    unfederated.destroy()


def set_conditions(lab: Lab, context: str, conditions: list[dict[str, str]] | None) -> None:
    body = {"webhooks": [{"name": pod_webhook.NAME, "matchConditions": conditions}]}
    lab.kubectl(context, "patch", pod_webhook.KIND, INJECTOR, "--patch", json.dumps(body))


def stop_with_webhooks(mesh: Mesh, number: int, federate: tuple[str, ...]) -> int:
    """Stop a run when the webhooks refuse pods, and return its exit code. Helm creates the webhooks last."""

    def is_refused() -> bool:
        return not any(can_create(mesh.lab, name, "true") for name in mesh.names)

    return mesh.stop_at("[✔=] datacenters", number, *federate, after=is_refused)[0]


def test_bystander_is_never_disturbed(unfederated: Mesh, federate: tuple[str, ...]) -> None:
    """Commands fail or are killed at each step. The command in the error's note then removes everything."""
    mesh, (primary, secondary) = unfederated, unfederated.names
    with watch(mesh.lab, mesh.names):
        for pattern in KILLS:
            assert mesh.stop_at(pattern, signal.SIGKILL, *federate)[0] == -signal.SIGKILL
        assert stop_with_webhooks(mesh, signal.SIGKILL, federate) == -signal.SIGKILL
        said = mesh.meshkit(*federate, check=False).stderr
        for name in mesh.names:
            assert f"meshkit: note: left in {name}: Helm release consul, load balancer " in said
            assert not can_create(mesh.lab, name, "true"), f"a pod can start without its sidecar\n{said}" + (
                mesh.kubectl(name, "get", pod_webhook.KIND, "-o", "yaml")
                + mesh.kubectl(name, "get", "secrets,jobs", "--show-labels")
            )
        for command in (("rotate", "tokens"), ("dns", "enable"), ("upgrade", *CHART.for_upgrade, "--force", "-y")):
            assert mesh.meshkit(*command, "--timeout", "2s", check=False).returncode, command
        mesh.stop_at("uninstalling Helm release consul", signal.SIGKILL, "leave", secondary, "--yes")
        mesh.stop_at(f"{primary}: uninstalling Helm release consul", signal.SIGKILL, "destroy", "--yes")
        (removal,) = re.findall(r"To remove Consul .* run: meshkit (.*)", said)
        mesh.meshkit(*shlex.split(removal), "--yes")
    for name in mesh.names:
        assert not re.findall(".*consul.*", mesh.lab.kubectl(name, "get", f"namespace,crd,{pod_webhook.KIND}"))


def test_next_run_repairs_webhook_without_conditions(unfederated: Mesh, federate: tuple[str, ...]) -> None:
    """The test also checks which pods the conditions select, with and without ``connectInject.default``."""
    lab, (primary, _) = unfederated.lab, unfederated.names
    stop_with_webhooks(unfederated, signal.SIGINT, federate)
    everywhere = {"default": True, "k8sDenyNamespaces": ["kube-node-lease"]}
    set_conditions(lab, primary, pod_webhook.create_conditions(everywhere))
    wait_for(lambda: not can_create(lab, primary, None), "a refusal of a pod without the annotation")
    assert can_create(lab, primary, "false")
    assert can_create(lab, primary, None, "kube-node-lease")

    set_conditions(lab, primary, None)
    wait_for(lambda: not can_create(lab, primary, "false"), "a refusal of all pods")
    unfederated.stop_at("✔ webhook", signal.SIGKILL, *federate)
    wait_for(lambda: can_create(lab, primary, None), "the admission of a pod without the annotation")
    wishes = ("true", "1", "True", "maybe", "", "false", "0", "False")
    assert [wish for wish in wishes if can_create(lab, primary, wish)] == ["false", "0", "False"]
