"""Test how commands treat Consul servers that accept requests without a token."""

import json
from dataclasses import replace

import pytest

from fakes import saved_federations
from fakes.consul import FakeConsul
from fakes.federation import described
from fakes.proxies import FakeProxies
from meshkit.base.errors import RejectedError, UnreachableError
from meshkit.mesh.consul import versions
from meshkit.mesh.federation import runner, server_policy

SERVER = "consul-server-0"
CODES = {
    "certificate": "anonymous_certificate",
    "tokens": "anonymous_tokens",
    "snapshot": "anonymous_snapshot",
    "catalog write": "anonymous_write",
    "intention write": "anonymous_write",
    "bootstrap": "anonymous_bootstrap",
}


@pytest.fixture
def mesh(world):
    saved_federations.federate(world)
    return world


@pytest.fixture
def sent(monkeypatch):
    """Return the list of the requests without a token, with their datacenter and server."""
    requests = []
    accepts = FakeConsul.accepts_without_token

    def record(consul, request):
        requests.append((consul._datacenter, consul._pod, request))
        return accepts(consul, request)

    monkeypatch.setattr(FakeConsul, "accepts_without_token", record)
    return requests


def check(meshkit):
    """Return the exit code, and the results in the category access that didn't pass."""
    done = meshkit("check", "-o", "json")
    results = [each for each in json.loads(done.out) if each["category"] == "access"]
    assert len(results) == len(set(CODES.values()))
    return done.code, [each for each in results if each["verdict"] != "pass"]


def fail_with(monkeypatch, error):
    attempts = []

    def fail(_, request):
        attempts.append(request)
        raise error

    monkeypatch.setattr(FakeConsul, "accepts_without_token", fail)
    return attempts


@pytest.mark.parametrize("hole", CODES)
def test_check_reports_each_hole(mesh, meshkit, hole):
    mesh.wan.store("aks").holes.add((SERVER, hole))
    code, (result,) = check(meshkit)
    assert (code, result["code"], result["verdict"]) == (1, CODES[hole], "fail")
    assert result["detail"].startswith(f"aks: {SERVER} ")


def test_deep_check_reports_hole(mesh, meshkit):
    mesh.wan.store("eks").holes.add((SERVER, "snapshot"))
    issues = json.loads(meshkit("check", "--deep", "-o", "json").out)["issues"]
    assert "anonymous_snapshot" in [each["code"] for each in issues]


def test_every_server_is_asked(world, meshkit, sent):
    world.federation = described(servers=3)
    runner.run(world.context())
    world.wan.store("eks").holes.add(("consul-server-2", "certificate"))

    _, (result,) = check(meshkit)

    assert result["detail"].startswith("eks: consul-server-2 ")
    assert len({(name, pod) for name, pod, request in sent if request == "certificate"}) == 6
    assert {name for name, _, request in sent if request == "bootstrap"} == {"aks"}


def test_federate_finishes_its_work_and_then_suggests_the_upgrade(world, meshkit, sent):
    world.federation = replace(described(platform="kind", load_balancer="any"), default_consul="1.22.7")
    runner.run(world.context())
    world.wan.store("eks").holes.add((SERVER, "certificate"))
    policy = server_policy.get_ref(world.federation.primary)
    world.clusters["aks"].delete(policy)

    done = meshkit("federate")

    assert done.code == 1
    assert "cached certificate" in done.err
    assert world.clusters["aks"].get(policy)
    _, (result,) = check(meshkit)
    assert result["hint"] in done.err
    sent.clear()
    upgraded = meshkit(*result["hint"].partition(": meshkit ")[2].split(), "--yes")
    assert (upgraded.code, sent) == (0, []), upgraded.err
    assert world.wan.version("eks") == versions.DEFAULTS.consul


def test_federate_reports_all_holes(mesh, meshkit):
    mesh.wan.store("aks").holes |= {(SERVER, hole) for hole in CODES}
    done = meshkit("federate")
    assert done.code == 1
    assert all(code in done.err for code in CODES.values())


@pytest.mark.parametrize(
    "line", ["status", "federate --dry-run", "rotate gossip-key --yes", "expose eks/shop/backend --to aks/web"]
)
def test_other_commands_send_no_such_request(mesh, meshkit, sent, line):
    FakeProxies(mesh)
    mesh.wan.store("aks").holes |= {(SERVER, hole) for hole in CODES}
    done = meshkit(*line.split())
    assert (done.code, sent) == (0, []), done.err


@pytest.mark.usefixtures("mesh")
def test_unclear_answer_never_passes(meshkit, monkeypatch):
    fail_with(monkeypatch, RejectedError("internal error"))

    code, results = check(meshkit)
    federated = meshkit("federate")

    assert (code, [each["verdict"] for each in results]) == (3, ["skip"] * 5)
    assert (federated.code, "can't test that Consul requires a token" in federated.err) == (0, True)


@pytest.mark.usefixtures("mesh")
def test_silent_server_gets_one_request(meshkit, monkeypatch):
    attempts = fail_with(monkeypatch, UnreachableError("the Consul server did not respond"))
    _, results = check(meshkit)
    assert (len(attempts), len(results)) == (2, 5)
