"""Keep the nftables rules of a lab cluster and its nodes up to date with its objects and settings.

Each cluster has its own process that runs this module in the cluster's network namespace. The lab doesn't use
kube-network-policies, because that needs nftables' ``queue``, which some kernels lack.
"""

from __future__ import annotations

import logging
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest
from meshkit.lab import cluster_registry, component_configs, isolation, lab_api, lab_node
from meshkit.lab.strict import strict_profile
from meshkit.lab.topology import Cluster, Node
from meshkit.lab.traffic import api_path, cloud_rules, lab_load_balancers, nftables, policy_rules, traffic_settings
from meshkit.lab.traffic.lab_load_balancers import LoadBalancers

RESOURCES = {
    "services": "/api/v1/services",
    "slices": "/apis/discovery.k8s.io/v1/endpointslices",
    "pods": "/api/v1/pods",
    "namespaces": "/api/v1/namespaces",
    "policies": "/apis/networking.k8s.io/v1/networkpolicies",
}
POLL_S = 0.1
"""Time between two checks of the files. Changes of objects take effect without this delay."""

log = logging.getLogger("traffic")


@dataclass(frozen=True)
class LocalState:
    """What the controller reads from files: the settings, each started node with its boot ID, and the sandboxes."""

    settings: traffic_settings.Settings
    boots: Mapping[Node, str]
    addresses: Mapping[str, str]


class Controller:
    """The latest objects of a cluster, and the rules that were loaded for them."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._objects: dict[str, Sequence[Manifest]] = {}
        self._changed = threading.Event()
        self._balancers = LoadBalancers()
        self._health = lab_load_balancers.HealthChecks(self._changed.set)
        self._sandboxes: dict[str, policy_rules.Sandboxes] = {}
        self._relay: api_path.Relay | None = None
        self._state: LocalState | None = None
        self._scripts: dict[tuple[Cluster | Node, str], str] = {}

    def run(self) -> None:
        """Watch the cluster and update the rules until the process is killed."""
        for name, path in RESOURCES.items():
            arguments = (self._cluster, path, partial(self._store, name))
            threading.Thread(target=lab_api.follow, args=arguments, daemon=True).start()
        while True:
            self._changed.wait(POLL_S)
            try:
                self._update()
            except MeshkitError as error:
                log.info("%s\n%s", error.message, error.detail)
                time.sleep(lab_api.RETRY_S)
                self._changed.set()

    def _store(self, name: str, items: Sequence[Manifest]) -> None:
        self._objects[name] = items
        self._changed.set()

    def _update(self) -> None:
        has_changed = self._changed.is_set()
        if has_changed:
            self._changed.clear()
        if len(self._objects) < len(RESOURCES):
            return
        state = self._read_state()
        self._configure_relay(state.settings.api_path)
        if has_changed or state != self._state or self._balancers.is_waiting:
            self._load_rules(state)
        if self._state is None or state.settings != self._state.settings:
            cloud_rules.set_routes(state.settings)
            traffic_settings.write(traffic_settings.active_file(self._cluster), state.settings)
            log.info("applied %s", state.settings)
        self._state = state

    def _configure_relay(self, path: traffic_settings.ApiPath) -> None:
        if self._relay is None and path != traffic_settings.DIRECT:
            self._relay = api_path.start_relay(self._cluster)
        if self._relay:
            self._relay.path = path

    def _read_state(self) -> LocalState:
        cluster = self._cluster
        if cluster.has_zones:
            cluster = cluster_registry.find(cluster.name)  # the user can add nodes
        boots = {each: lab_node.read_boot_id(each) for each in cluster.nodes}
        started = {each: boot for each, boot in boots.items() if boot or not cluster.has_zones}
        addresses: dict[str, str] = {}
        for each in started:
            if each.name not in self._sandboxes:
                cni = isolation.get_replacement(component_configs.runtime_folder(each), "/var/lib/cni")
                self._sandboxes[each.name] = policy_rules.Sandboxes(cni / "results")
            addresses |= self._sandboxes[each.name].read()
        return LocalState(traffic_settings.read(traffic_settings.desired_file(cluster)), started, addresses)

    def _load_rules(self, state: LocalState) -> None:
        objects = self._objects
        namespaces = {item["metadata"]["name"]: item["metadata"].get("labels", {}) for item in objects["namespaces"]}
        running = policy_rules.find_pods(objects["pods"], state.addresses)
        port_limit = strict_profile.get_port_limit() if state.settings.strict else None
        view = policy_rules.Cluster(objects["policies"], running, namespaces, port_limit)
        cluster_tables = {
            "firewall": cloud_rules.create_api_firewall(self._cluster, state.settings),
            "routed_pods": cloud_rules.create_pod_routing(self._cluster, state.settings),
            "api_path": api_path.create_chains(state.settings.api_path),
            "load_balancers": self._create_balancer_chains(state),
        }
        wanted: dict[tuple[Cluster | Node, str], Mapping[str, nftables.Chains]] = {(self._cluster, ""): cluster_tables}
        for each, boot in state.boots.items():
            if not lab_node.is_stopped(each):
                wanted[each, boot] = {
                    "policies": policy_rules.create_chains(each, view),
                    "pod_firewall": cloud_rules.create_pod_firewall(each, state.settings, view.pods),
                    "dns_cache": cloud_rules.create_dns_redirects(self._cluster, state.settings),
                    "masquerade": cloud_rules.create_masquerading(each, state.settings),
                    cloud_rules.NAT_TABLE: cloud_rules.create_nat(each, state.settings),
                }
        for (place, boot), tables in wanted.items():
            script = "".join(nftables.format_table(name, chains) for name, chains in tables.items())
            if script != self._scripts.get((place, boot)):
                nftables.load(place, script)
                self._scripts[place, boot] = script

    def _create_balancer_chains(self, state: LocalState) -> nftables.Chains:
        services = self._objects["services"]
        delay_s = state.settings.load_balancer_delay_s
        pod_targets = self._balancers.update(services, self._objects["slices"], delay_s, time.monotonic())
        if not self._cluster.has_zones:
            return pod_targets
        nodes = list(state.boots)
        passing = self._health.update(lab_load_balancers.list_checks(nodes, services))
        return pod_targets if delay_s else lab_load_balancers.create_node_target_chains(nodes, services, passing)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s", stream=sys.stdout)
    Controller(cluster_registry.find(sys.argv[1])).run()
