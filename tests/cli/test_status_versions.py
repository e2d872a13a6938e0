"""Test that status shows the agents and proxies that are older than the command, and fails for too old ones."""

import json
from dataclasses import replace

import pytest

from fakes import saved_federations
from fakes.proxies import FakeProxies
from meshkit import __version__
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.services.expose.pod.proxy_names import PROXY, VERSION

PROXIES = Ref("Deployment", PROXY, "web")
AGENT = Ref("Deployment", "mesh-probe", "consul")


@pytest.fixture
def proxies(world):
    saved_federations.federate(world)
    return FakeProxies(world)


@pytest.fixture
def cluster(world, proxies, meshkit):  # noqa: ARG001 - the exposure needs them
    assert meshkit("expose", "eks/shop/backend", "--to", "aks/web").code == 0
    return world.clusters["aks"]


def set_metadata(cluster, ref, field, key, value):
    found = cluster.find(ref)
    found["metadata"][field].pop(key)
    if value:
        found["metadata"][field][key] = value
    cluster.put(found)


def read_programs(meshkit):
    return json.loads(meshkit("status", "-o", "json").out)["datacenters"][0]["programs"]


@pytest.mark.usefixtures("cluster")
def test_current_programs_are_listed_only_in_json(meshkit):
    assert "older" not in meshkit("status").out
    assert read_programs(meshkit) == [
        {"kind": "agent", "namespace": "consul", "version": __version__, "older": False, "newer": False},
        {"kind": "proxies", "namespace": "web", "version": __version__, "older": False, "newer": False},
    ]


def test_older_programs_are_named_but_healthy(cluster, proxies, meshkit):
    proxies.status = {"trust": None}
    set_metadata(cluster, AGENT, "labels", "chart", "mesh-probe-0.4.0")
    set_metadata(cluster, PROXIES, "annotations", VERSION, "0.4.0")

    result = meshkit("status")

    assert f"~ aks: older than meshkit {__version__}: agent 0.4.0, proxies 0.4.0 in namespace web\n" in result.out
    assert "eks: older" not in result.out
    assert result.code == 0


def test_command_in_status_updates_version_without_restarting_proxies(cluster, meshkit):
    template = cluster.find(PROXIES)["spec"]["template"]
    set_metadata(cluster, PROXIES, "annotations", VERSION, "0.4.9")
    command = meshkit("status").out.partition("proxies, run: meshkit ")[2].splitlines()[0]

    result = meshkit(*command.split())

    assert result.code == 0, result.err
    assert "older" not in meshkit("status").out
    assert cluster.find(PROXIES)["spec"]["template"] == template


def test_hint_starts_with_render_for_gitops(cluster, meshkit, world):
    set_metadata(cluster, AGENT, "labels", "chart", "mesh-probe-0.4.0")
    world.state.save_identity(replace(world.state.identity().federation, gitops=True))

    assert "commit new files from meshkit render, then run: meshkit federate" in meshkit("status").out


@pytest.mark.parametrize("version", ["0.10.0", "12.0.0"])
def test_newer_programs_need_newer_command_instead_of_federate(cluster, meshkit, version):
    set_metadata(cluster, AGENT, "labels", "chart", "mesh-probe-0.4.0")
    set_metadata(cluster, PROXIES, "annotations", VERSION, version)

    printed = meshkit("status").out

    assert f"~ aks: newer than meshkit {__version__}: proxies {version} in namespace web\n" in printed
    assert "update meshkit on this machine" in printed
    assert "run: meshkit federate" not in printed


def test_invalid_version_is_neither_older_nor_newer(cluster, meshkit):
    set_metadata(cluster, PROXIES, "annotations", VERSION, "unknown")

    found = read_programs(meshkit)[1]

    assert (found["version"], found["older"], found["newer"]) == ("unknown", False, False)


def list_failed_checks(meshkit):
    return [each for each in json.loads(meshkit("check", "-o", "json").out) if each["verdict"] == "fail"]


@pytest.mark.parametrize(
    ("change", "text"),
    [
        ((AGENT, "labels", "chart", "mesh-probe-0.3.0"), "aks: the mesh probe runs meshkit 0.3.0"),
        ((PROXIES, "annotations", VERSION, "0.3.0"), "aks: the proxies in web run meshkit 0.3.0"),
        ((PROXIES, "annotations", VERSION, None), "aks: the proxies in web run meshkit 0.1.0"),
    ],
)
def test_too_old_pods_fail_one_check(cluster, meshkit, change, text):
    set_metadata(cluster, *change)

    (failed,) = list_failed_checks(meshkit)
    status = meshkit("status")

    assert (failed["code"], failed["detail"]) == ("pods_too_old", text)
    assert "calls may fail meanwhile: meshkit federate" in failed["hint"]
    assert (status.code, text in status.out) == (1, True)


def test_only_plan_for_too_old_proxies_warns_of_failing_calls(cluster, meshkit):
    for version, warns in (("0.4.0", False), ("0.3.0", True)):
        set_metadata(cluster, PROXIES, "annotations", VERSION, version)
        plan = meshkit("federate", "--dry-run")
        assert ("calls may fail meanwhile" in " ".join((plan.out + plan.err).split())) == warns

    assert meshkit("federate").code == 0
    assert list_failed_checks(meshkit) == []


def test_pages_of_too_old_proxies_are_unavailable(cluster, proxies, meshkit):
    set_metadata(cluster, PROXIES, "annotations", VERSION, "0.3.0")
    proxies.status = dict.fromkeys(("outcomes", "stalls", "avoided_pods", "withdrawn"))
    del proxies.pages["/traffic"]["avoided_pods"]

    assert [each["code"] for each in list_failed_checks(meshkit)] == ["pods_too_old"]
    for command, text in (
        ("status", "before meshkit 0.4.0"),
        ("expose list", "before meshkit 0.4.0"),
        ("trace aks/web eks/shop/backend", "before meshkit 0.4.0"),
        ("traffic", "can't parse the counters"),
    ):
        result = meshkit(*command.split())
        assert text in " ".join((result.out + result.err).split()), command
