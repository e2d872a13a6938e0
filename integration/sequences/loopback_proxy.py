"""Run a namespace's proxy on loopback, behind two gateways."""

from contextlib import contextmanager
from pathlib import Path
from urllib.error import HTTPError

from datapath.mesh import TRUST_DOMAIN, Link, Pod, wait_for
from ports import reserve_port

import meshkit
from meshkit.services.expose.pod.proxy_names import NEW_PORT_NAME, PROXY, SERVICE_LABEL

MEMORY_BYTES = 256 << 20
"""A quarter of the default. If old configurations stay in memory, the proxy soon refuses the bystander."""

MAX_LISTENERS = 300
"""The number of ports after which a proxy reuses the one that has been closed for the longest time."""


class Proxy:
    """An agent and its Envoy. ``listeners`` has the port on loopback for each port in the configuration."""

    def __init__(self, folder, place):
        name = f"{place.datacenter}-{place.namespace}"
        self.pod = Pod(folder / name, place, Path(meshkit.__file__).parents[1], MEMORY_BYTES, tests_applications=True)
        self.link = Link(folder / f"to-{name}", self.pod.ports["MESH_PORT"])
        self.listeners = {}
        self._view = {}
        self._version = 0
        self._applied = 0

    @contextmanager
    def run(self, authority):
        with self.pod.run():
            self.pod.tell(
                trust_domain=TRUST_DOMAIN,
                roots=authority.pem,
                leaf=authority.issue(self.pod.place),
                addresses={"127.0.0.1": "127.0.0.1"},
                intentions=[("*", "allow")],
            )
            try:
                self.link.start()
                yield self
            finally:
                self.link.kill()

    def configure(self, config, slices, links):
        """Give the agent a configuration with addresses on loopback. ``links`` has the gateways' port by identity."""
        del config["gateway_pods"]  # the agent would ask the machine's DNS server
        for identity, peer in config["peers"].items():
            peer.update(host="127.0.0.1", port=links[identity])
        self._assign([port["listen"] for port in config["imports"]])
        for port in config["imports"]:
            port.update(hostname="127.0.0.1", listen=self.listeners[port["listen"]])
        own = {
            "metadata": {"namespace": self.pod.place.namespace, "labels": {SERVICE_LABEL: PROXY}},
            "addressType": "IPv4",
            "ports": [{"name": NEW_PORT_NAME, "port": 1}],
            "endpoints": [{"addresses": ["127.0.0.1"]}],
        }
        view = {"config": config, "slices": [own, *slices]}
        if view != self._view:
            self._view = view
            self._version += 1
            self.pod.tell(**view, rules={"drained": {}, "weights": {}, "version": self._version})

    def wait(self):
        """Wait until Envoy uses the last configuration."""
        if self._applied != self._version:
            wait_for(self._has_applied, f"the configuration in {self.pod.place}")
            self._applied = self._version

    def _has_applied(self):
        try:
            return self.pod.has_applied(self._version)
        except HTTPError as error:  # Envoy's admin interface is silent while it loads the configuration
            error.close()
            return False

    def _assign(self, numbers):
        closed = {number: port for number, port in self.listeners.items() if number not in numbers}
        used = {}
        for number in numbers:
            if number in self.listeners:
                used[number] = self.listeners[number]
            elif len(self.listeners) < MAX_LISTENERS:
                used[number] = reserve_port()
            else:
                used[number] = closed.pop(next(iter(closed)))
        self.listeners = closed | used
