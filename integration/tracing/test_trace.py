"""Test that a trace reports the cause and the hop for each way to break a path of a real mesh."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
from federation.mesh import Mesh
from lab_clusters import CUTS_LINKS, needs
from tracing import workload
from tracing.breaking import BREAKAGES, Breakage, access, catalog, gateways, tokens
from tracing.clock import shifted
from tracing.workload import Upstream, Workload
from tracing.world import World

from meshkit.base.events import ignore
from meshkit.mesh.federation import consul_connections
from meshkit.mesh.federation.state_directory import State

pytestmark = [pytest.mark.lab, pytest.mark.slow, CUTS_LINKS]
MAX_S = 10.0
CONNECTION_S = 60.0


@pytest.fixture(scope="module")
def world(federated: Mesh) -> Iterator[World]:
    """Return a federation in which a frontend may connect to a backend in the other datacenter."""
    lab = federated.lab
    here, there = lab.names
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("KUBECONFIG", str(lab.kubeconfig))
        patch.setenv("MESHKIT_STATE_DIR", str(lab.state))
        held = State("mesh")
        identity = held.identity()
        assert identity
        with consul_connections.connect(identity.federation, held, ignore, CONNECTION_S) as context:
            backend = workload.start(lab, context, Workload(there, "backend"))
            frontend = workload.start(lab, context, Workload(here, "frontend", [Upstream("backend", there)]))
            made = World(lab, context, frontend, backend)
            lab.meshkit("allow", "frontend", "backend")
            made.mends()
            if not made.is_whole():
                made.renew_servers()
            yield made
            for each in (made.source, made.destination):
                workload.stop(lab, context, each)
            lab.meshkit("intentions", "delete", "frontend", "backend")


@pytest.mark.runs_alone
def test_working_path_is_healthy_within_ten_seconds(world: World) -> None:
    """All hops of the path pass, and the report contains the duration of each measured hop."""
    seen = world.command()

    assert (seen["verdict"], seen["cause"], seen["exit_code"]) == ("healthy", None, 0), seen
    assert [hop["verdict"] for hop in seen["hops"]] == ["passes"] * 7
    assert (seen["other_findings"], seen["unavailable"]) == ([], {})
    assert all(hop["took_s"] for hop in seen["hops"][2:])
    assert any(seen["tag"] in line for line in seen["observations"])
    assert seen["took_s"] < MAX_S


def test_denied_path_exits_with_1(world: World) -> None:
    """The trace names the intention and a command that allows the request."""
    with access.intention_deny(world):
        seen = world.command()
    world.mends()

    assert (seen["verdict"], seen["cause"]["code"], seen["exit_code"]) == ("broken", "intention_deny", 1), seen
    assert seen["cause"]["fix"].endswith("meshkit allow frontend backend")


def test_header_satisfies_intention(world: World) -> None:
    name = world.destination.name
    permission = {"Action": "allow", "HTTP": {"Header": [{"Name": "x-tenant", "Exact": "blue"}]}}
    with access.permissions_for_another_path(world):
        world.config("service-intentions", name, Sources=[{"Name": world.source.name, "Permissions": [permission]}])
        world.configured(world.destination, "x-tenant")
        world.wait_for(lambda: world.command("-H", "X-Tenant: blue")["exit_code"] == 0, "an allowed request")
        denied = world.command()
    world.mends()

    assert "allow depending on header x-tenant" in denied["cause"]["evidence"], denied
    assert "blue" not in json.dumps(denied)


def test_token_for_one_datacenter_is_named(world: World) -> None:
    """The trace finds the token in the real Envoy, and asks the real Consul for its rights."""
    with tokens.identity_for_one_datacenter(world):
        seen = world.command()
    world.mends()

    assert (seen["cause"]["code"], seen["exit_code"]) == ("token_lacks_right", 1), seen
    assert f"service:read on backend in {world.destination.datacenter}" in seen["cause"]["evidence"]
    assert world.source.token not in json.dumps(seen)


@pytest.mark.runs_alone
def test_doctor_finds_no_issues_in_healthy_federation(world: World) -> None:
    # meshkit check --deep traces the paths between the datacenters in both directions.
    seen = world.doctor()

    harm = [issue for issue in seen["issues"] if issue["severity"] != "note"]
    assert (harm, seen["exit_code"], seen["unavailable"]) == ([], 0, {}), seen
    first, second = world.lab.names
    assert {tuple(part.split("/")[0] for part in path.split(" to ")) for path in seen["traced"]} == {
        (first, second),
        (second, first),
    }


def test_doctor_finds_several_issues(world: World) -> None:
    """The reported issues are sorted by severity."""
    dc = world.destination.datacenter
    clock = shifted(world.process("kube-apiserver", dc), 300)
    with catalog.health_critical(world), gateways.remote_gateway_down(world), clock:
        seen = world.doctor()
    world.mends()

    found = [(issue["code"], issue["datacenter"]) for issue in seen["issues"]]
    wanted = [("gateway_down", dc), ("health_critical", dc), ("clock_skew", dc)]
    assert [each for each in found if each in wanted] == wanted, seen
    assert found[0] == wanted[0]
    assert seen["exit_code"] == 1


@pytest.mark.parametrize(
    "breakage", [pytest.param(each, id=each.name, marks=[*map(needs, each.needs)]) for each in BREAKAGES]
)
def test_trace_names_cause(world: World, breakage: Breakage) -> None:
    """The trace reports the expected cause. After the breakage is repaired, requests succeed again."""
    with breakage.break_it(world):
        seen = world.trace(by_name=breakage.by_name)
    world.mends()

    named = seen["cause"] and seen["cause"]["code"]
    assert (named, seen["first_broken"]) == (breakage.code, breakage.hop), json.dumps(seen, indent=1)
    assert breakage.verdict in ("any", seen["verdict"])
    assert all(word in seen["cause"]["evidence"] for word in breakage.words), seen["cause"]
    assert not any(placed.token in json.dumps(seen) for placed in (world.source, world.destination))
    assert seen["cause"]["fix"]
    assert "{" not in seen["cause"]["fix"]
