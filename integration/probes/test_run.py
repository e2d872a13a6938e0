"""Test probes in real clusters, with working and broken links."""

from __future__ import annotations

import logging
import math
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from federation.mesh import NAMESPACE, Mesh, wait_for
from lab_clusters import CUTS_LINKS, DELAY_S, FIRST, SECOND
from probes.seen import Seen, probe

from meshkit.probes.evaluation.connection_layers import LAYERS

pytestmark = [pytest.mark.lab, pytest.mark.slow, CUTS_LINKS]

BOTH = ((FIRST, SECOND), (SECOND, FIRST))
RTT_S = 2 * DELAY_S
SLACK_S = 0.035
MESH_ADDS_S = 0.06
PACED = ("--count", "3", "--timeout", "1s")
PACED_S = 45.0
"""Maximum duration in seconds of a run with the options ``PACED`` if one datacenter does not respond.

The probes take 1.4 s. First, meshkit queries the datacenter's catalog and gateway, each with a timeout.
"""

GATEWAY = "deploy/consul-mesh-gateway"
AGENT = ("deploy/mesh-probe", "agent")
TAIL = 0.0005
"""Probability that the measured loss is outside the accepted range by chance, for each side of the range."""


@pytest.fixture(scope="module")
def seen(federated: Mesh) -> Seen:
    """Probe all layers in both directions, and return the results."""
    return probe(federated, "run", "--count", "10")


@pytest.fixture
def cut(federated: Mesh) -> Iterator[Mesh]:
    """Drop all packets between the clusters until the test ends."""
    federated.meshkit("lab", "cut", *federated.names)
    yield federated
    federated.meshkit("lab", "heal", *federated.names)
    wait_for(lambda: _passes(federated), "a link that passes again")


@pytest.fixture
def without_gateway(federated: Mesh) -> Iterator[Mesh]:
    """Remove the second datacenter's mesh gateway until the test ends."""
    federated.kubectl(SECOND, "scale", GATEWAY, "--replicas=0")
    wait_for(lambda: not _gateways(federated), "no gateway")
    yield federated
    federated.kubectl(SECOND, "scale", GATEWAY, "--replicas=1")
    wait_for(lambda: _passes(federated), "a link that passes again")


@pytest.fixture
def lossy(federated: Mesh) -> Iterator[float]:
    """Let the link lose packets. Return the share of lost round trips."""
    loss = 0.01
    federated.meshkit("lab", "link", *federated.names, "--loss", f"{loss:.0%}")
    yield 1 - (1 - loss) ** 2  # the request and the reply can be lost
    federated.meshkit("lab", "link", *federated.names, "--loss", "0%")


@pytest.fixture
def without_intentions(federated: Mesh) -> Iterator[Mesh]:
    """Delete the intentions between the probes before and after the test."""
    federated.meshkit("intentions", "delete", *_probes(), check=False)
    yield federated
    federated.meshkit("intentions", "delete", *_probes(), check=False)


@pytest.fixture
def raw(federated: Mesh, tmp_path: Path) -> Iterator[Mesh]:
    """Set ``netRaw`` in mesh.yaml, so that the first datacenter's agent has the capability NET_RAW."""
    federated.meshkit("federate", "-f", _described(tmp_path, net_raw=True))
    yield federated
    federated.meshkit("federate", "-f", _described(tmp_path, net_raw=False))


def test_all_layers_pass_in_both_directions(seen: Seen) -> None:
    assert seen.code == 0
    assert set(seen.series) == {(*pair, layer) for pair in BOTH for layer in LAYERS}
    assert {key: one["fault"] for key, one in seen.series.items() if one["failed"]} == {}


@pytest.mark.runs_alone
@pytest.mark.parametrize("pair", BOTH, ids=("there", "back"))
def test_network_round_trip_is_exact_and_mesh_adds_little(seen: Seen, pair: tuple[str, str]) -> None:
    """The network layer uses kernel timestamps, and the four proxies of the mesh add little time."""
    network = seen.series[*pair, "network"]
    assert network["rtt_source"] == "kernel"
    assert RTT_S <= network["latency_s"]["p50_s"] <= RTT_S + SLACK_S
    assert seen.links[pair]["mesh_adds_s"] < MESH_ADDS_S


def test_cut_link_breaks_network_layer(cut: Mesh) -> None:
    """All layers fail with a timeout, and the exit code is 1."""
    seen = probe(cut, "run", FIRST, SECOND, *PACED)

    assert seen.code == 1
    assert seen.took_s < PACED_S
    assert seen.links[FIRST, SECOND]["broken"] == "network"
    assert seen.reasons(FIRST, SECOND, "network") == seen.reasons(FIRST, SECOND, "gateway") == {"timeout_connect": 3}
    assert set(seen.reasons(FIRST, SECOND, "rpc")) == {"timeout_processing"}
    assert all("ok" not in one["reasons"] and one["sent"] == 3 for one in seen.series.values())


def test_missing_gateway_breaks_network_layer(without_gateway: Mesh) -> None:
    # The reason of the failure depends on how the node handles connections to the gateway's address.
    seen = probe(without_gateway, "run", FIRST, SECOND, *PACED)

    assert seen.code == 1
    assert seen.took_s < PACED_S
    assert seen.links[FIRST, SECOND]["broken"] == "network"
    assert set(seen.reasons(FIRST, SECOND, "network")) <= {"refused", "timeout_connect", "unreachable", "reset"}


@pytest.mark.runs_alone
def test_reported_loss_matches_link(federated: Mesh, lossy: float) -> None:
    """With 3,000 echo requests, the loss and its confidence interval are close to the link's loss."""
    address = _gateway_address(federated)
    seen = probe(
        federated, "run", FIRST, address, "--mechanism", "icmp", "--count", "3000", "--rate", "400", "--timeout", "1s"
    )

    one = seen.series[FIRST, address, "icmp"]
    assert one["sent"] == 3000
    assert set(one["reasons"]) == {"ok", "timeout_reply"}
    least, most = _likely(one["sent"], lossy)
    assert least <= one["failed"] <= most, f"{one['failed']} of {one['sent']} failed"
    low, high = one["loss_95"]
    assert low < one["loss"] < high
    assert high - low < 0.015, "3,000 samples say more than that"


def test_expectations_follow_intentions(without_intentions: Mesh) -> None:
    denied = probe(without_intentions, "matrix", *PACED)
    assert denied.code == 0
    assert all(denied.verdicts(*pair) == {"refused": True} for pair in BOTH)
    assert denied.reasons(FIRST, SECOND, f"intention {_probes()[0]}") == {"denied": 3}

    without_intentions.meshkit("allow", *_probes())
    allowed = probe(without_intentions, "matrix", *PACED)
    assert allowed.code == 0
    assert allowed.verdicts(FIRST, SECOND) == {"reachable": True}
    assert allowed.verdicts(SECOND, FIRST) == {"refused": True}


def test_run_as_service_needs_its_intention(without_intentions: Mesh) -> None:
    """The sidecar at the destination denies or allows the request."""
    source, destination = (
        f"{name}/{service}" for name, service in zip(without_intentions.names, _probes(), strict=True)
    )
    denied = probe(without_intentions, "run", source, destination, *PACED)
    assert denied.code == 1
    assert denied.reasons(FIRST, SECOND, "service") == {"denied": 3}

    without_intentions.meshkit("allow", *_probes())

    def passes() -> bool:
        return probe(without_intentions, "run", source, destination, *PACED).reasons(FIRST, SECOND, "service") == {
            "ok": 3
        }

    wait_for(passes, "the intention known to the far sidecar")


def test_local_source_probes_network_and_gateway(federated: Mesh) -> None:
    # A note in the output explains why the other layers are missing.
    seen = probe(federated, "run", "local", SECOND, *PACED)
    assert seen.code == 0
    assert seen.links["local", SECOND]["layers"] == {"network": True, "gateway": True}
    assert any("rpc" in note for note in seen.document["notes"])


def test_refused_connection_from_this_machine_is_reported(federated: Mesh) -> None:
    # No program listens on this port of the gateway's address.
    address = _gateway_address(federated)
    seen = probe(federated, "run", "local", f"{address}:9", *PACED)
    assert seen.code == 1
    assert [one["reasons"] for one in seen.document["series"]] == [{"refused": 3}]


def test_agent_has_no_capabilities_and_read_only_root(federated: Mesh) -> None:
    # The kernel's status of the agent's process shows its real permissions, unlike the pod's manifest.
    status = _status(federated)
    assert set(status["Uid"].split()) == {"100"}
    assert {status[name].strip("0") for name in ("CapInh", "CapPrm", "CapEff", "CapBnd", "CapAmb")} == {""}
    assert status["NoNewPrivs"] == "1"
    root = [line.split() for line in _read(federated, "/proc/1/mounts").splitlines() if line.split()[1] == "/"]
    assert all("ro" in fields[3].split(",") for fields in root)


@pytest.mark.runs_alone
def test_echo_requests_need_no_capability(federated: Mesh) -> None:
    # Echo requests use a ping socket, which also provides kernel timestamps.
    address = _gateway_address(federated)
    seen = probe(federated, "run", FIRST, "--mechanism", "icmp", "--target", f"host={address}", *PACED)
    one = seen.series[FIRST, address, "icmp"]
    assert (seen.code, one["reasons"], one["rtt_source"]) == (0, {"ok": 3}, "kernel")
    assert RTT_S <= one["latency_s"]["p50_s"] <= RTT_S + SLACK_S


def test_trace_without_permission_names_setting(federated: Mesh) -> None:
    address = _gateway_address(federated)
    seen = probe(federated, "run", FIRST, address, "--mechanism", "path", "--count", "1")
    assert seen.code == 1
    assert seen.reasons(FIRST, address, "path") == {"not_permitted": 1}
    assert any("netRaw: true" in note for note in seen.document["notes"])


def test_agent_with_net_raw_finds_path_and_mtu(raw: Mesh) -> None:
    # NET_RAW is the agent's only capability.
    address = _gateway_address(raw)
    seen = probe(raw, "run", FIRST, address, "--mechanism", "path", "--target", "port=443", "--target", "mtu=true")
    (one,) = seen.series.values()
    assert (seen.code, one["reasons"]) == (0, {"ok": 1}), one["fault"]
    hop, mtu = one["answers"][-2:]
    assert (hop.split()[1], mtu) == (address, "mtu 1500")
    status = _status(raw)
    assert int(status["CapEff"], 16) == int(status["CapBnd"], 16) == 1 << 13, "CAP_NET_RAW"


def _passes(mesh: Mesh) -> bool:
    """Return whether no probe fails. Log the reasons, because pytest shows the log of a failed test."""
    seen = probe(mesh, "run", FIRST, SECOND, *PACED)
    faults = {key: one["fault"] for key, one in seen.series.items() if one["failed"]}
    if faults:
        logging.getLogger(__name__).warning("failed probes: %s", faults)
    return seen.code == 0 and not faults


def _gateways(mesh: Mesh) -> list[str]:
    return mesh.kubectl(SECOND, "get", "pods", "-l", "component=mesh-gateway", "-o", "name").split()


def _probes() -> tuple[str, str]:
    """Return the names of both probes' services."""
    return f"mesh-probe-{FIRST}", f"mesh-probe-{SECOND}"


def _gateway_address(mesh: Mesh) -> str:
    """Return the public address of the second datacenter's gateway. In the lab, this is the node's address."""
    service = mesh.lab.get(SECOND, "-n", NAMESPACE, "service", "meshkit-mesh-gateway")
    return str(service["status"]["loadBalancer"]["ingress"][0]["ip"])


def _described(place: Path, *, net_raw: bool) -> str:
    """Write a mesh.yaml that sets ``netRaw`` for the first datacenter's agent, and return its path."""
    path = place / "mesh.yaml"
    first = {"context": FIRST, "probe": {"agent": {"netRaw": net_raw}}}
    datacenters = {FIRST: first, SECOND: {"context": SECOND}}
    path.write_text(yaml.safe_dump({"federation": "mesh", "primary": FIRST, "datacenters": datacenters}))
    return str(path)


def _read(mesh: Mesh, path: str) -> str:
    return mesh.execute(FIRST, AGENT, "cat", path)


def _status(mesh: Mesh) -> dict[str, str]:
    """Return the kernel's status of the agent's process."""
    pairs = (line.partition(":") for line in _read(mesh, "/proc/1/status").splitlines())
    return {name: value.strip() for name, _, value in pairs}


def _likely(trials: int, share: float) -> tuple[int, int]:
    """Return the expected range for the number of random events.

    The probability of a number outside the range is ``TAIL`` on each side.
    """
    below, least, most = 0.0, 0, trials
    for events in range(trials + 1):
        choices = math.lgamma(trials + 1) - math.lgamma(events + 1) - math.lgamma(trials - events + 1)
        below += math.exp(choices + events * math.log(share) + (trials - events) * math.log1p(-share))
        if below < TAIL:
            least = events + 1
        if below > 1 - TAIL:
            most = events
            break
    return least, most
