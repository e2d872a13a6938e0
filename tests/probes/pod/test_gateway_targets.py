"""Test that scheduled probes follow the addresses of mesh gateways."""

import pytest

from meshkit.base.pod import keeper_addresses
from meshkit.base.pod.keeper_addresses import Address
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.mechanisms.tls import TlsTarget
from meshkit.probes.nodes.node_plans import create_template
from meshkit.probes.pod.gateway_targets import update_address
from meshkit.probes.probe_spec import ProbeSpec
from meshkit.probes.sample import Series
from probes import responders
from probes.pod.agents import Agent, probe, until

TCP = TcpTarget("old.example", 443)
TLS = TlsTarget("old.example", 443)
LINKS = ProbeSpec("links")


def create_users_probe(name, target):
    spec = ProbeSpec(name, kind=target.mechanism, destinations=("eks",))
    return spec.create_probe(spec.get_series("aks"), target)


def publish(kubernetes, port):
    text = keeper_addresses.format_addresses({"eks": Address("127.0.0.1", port)})
    kubernetes.set(
        keeper_addresses.CONFIG_MAP,
        {"metadata": {"name": keeper_addresses.CONFIG_MAP}, "data": {keeper_addresses.KEY: text}},
    )


@pytest.mark.parametrize(
    ("given", "host"),
    [
        (LINKS.create_probe(Series("aks", "eks", "mesh-probe-eks", "network"), TCP), "new.example"),
        (LINKS.create_probe(Series("aks", "eks", "mesh-probe-eks", "gateway"), TLS), "new.example"),
        (LINKS.create_probe(Series("aks", "eks", "web", "links"), TLS), "new.example"),
        (create_template(LINKS, "eks", TCP), "new.example"),
        (create_template(LINKS, "database", TCP), "old.example"),
        (LINKS.create_probe(Series("aks", "gke", "mesh-probe-gke", "network"), TCP), "old.example"),
        (create_users_probe("network", TCP), "old.example"),
        (create_users_probe("gateway", TLS), "old.example"),
    ],
)
def test_only_probes_of_the_moved_gateway_change(given, host):
    changed = update_address(given, {"eks": Address("new.example", 443)})
    assert (changed.id, changed.series, changed.target.host) == (given.id, given.series, host)


def list_reasons(agent):
    return {reason for window in agent.ask("/results")["windows"] for reason in window.get("reasons", {})}


def test_agent_follows_and_keeps_its_results(tmp_path, kubernetes, consul, target):
    kubernetes.schedule([probe("p", responders.closed_port())], window_s=600)
    with Agent(tmp_path, kubernetes, consul).running() as agent:
        failures = until(lambda: list_reasons(agent), "failed probes")
        publish(kubernetes, target)
        until(lambda: list_reasons(agent) == failures | {"ok"}, "probes of the new address")


def test_agent_never_uses_the_old_address_after_a_start(tmp_path, kubernetes, consul, target):
    kubernetes.schedule([probe("p", responders.closed_port())], window_s=600)
    publish(kubernetes, target)
    agent = Agent(tmp_path, kubernetes, consul)
    for _ in range(2):
        with agent.running():
            assert until(lambda: list_reasons(agent), "results") == {"ok"}
        kubernetes.maps.pop(keeper_addresses.CONFIG_MAP, None)


def test_job_uses_the_current_address(tmp_path, kubernetes, consul, target):
    publish(kubernetes, target)
    code, log = Agent(tmp_path, kubernetes, consul).run_job("nightly", [probe("p", responders.closed_port())])
    assert code == 0, log
