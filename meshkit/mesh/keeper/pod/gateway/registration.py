"""Keep the light chart's mesh gateway registered with the current addresses of its two Services.

The entry comes from the chart's ConfigMap, like that of a starting gateway. So a Helm upgrade changes both at once.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from meshkit.base.pod import keeper_addresses
from meshkit.base.pod.log import log_event
from meshkit.base.pod.pod_kubernetes import Object
from meshkit.base.pod.prometheus import MetricFamily
from meshkit.mesh.consul.names import GATEWAY, GATEWAY_SERVICE
from meshkit.mesh.keeper.pod.gateway.catalog import GatewayCatalog
from meshkit.mesh.keeper.pod.objects import ClusterObjects, is_wrongly_public

MOVED = "moved"
"""The key with the host of the Helm values and the current host, if they differ. gateway.sh reads it."""


@dataclass
class GatewayRegistration:
    """The task that repairs the gateway's entry in the catalog."""

    objects: ClusterObjects
    catalog: GatewayCatalog
    name = "gateway-registration"

    def run(self) -> Iterator[MetricFamily]:
        """Register the gateway if its entry is missing or differs. An alert reports missing Kubernetes objects."""
        chart = self.objects.read_data(GATEWAY)
        local = self.objects.find("services", GATEWAY)
        if chart and local:
            address = local["spec"]["clusterIP"]
            self._reconcile({key: text.replace("@LAN_ADDRESS@", address) for key, text in chart.items()})
        yield from ()

    def _reconcile(self, chart: Mapping[str, str]) -> None:
        entry = json.loads(chart["registration.json"])
        wan = entry["Service"]["TaggedAddresses"]["wan"]
        configured = wan["Address"]
        current = self._find_host(configured) if chart.get("follow-service") == "true" else configured
        wan["Address"] = current
        self.objects.store(MOVED, "" if current == configured else f"{configured} {current}\n")
        if _is_part(entry["Service"], self.catalog.read_service()):
            return
        # The gateway's own entry is the last one, so that the next run repeats an interrupted one.
        if self.catalog.needs_spare_entries():
            for number in range(1, int(chart["spare-entries"]) + 1):
                self.catalog.register(json.loads(chart["spare.json"].replace("@NUMBER@", str(number))))
        self.catalog.register(entry)
        log_event("gateway_registered", lan=entry["Address"], wan=current)

    def _find_host(self, configured: str) -> str:
        """Return the load balancer's host, or the last one while it has none that the mesh may use."""
        old, _, new = self.objects.read_data(keeper_addresses.CONFIG_MAP).get(MOVED, "").strip().partition(" ")
        last = new if old == configured and new else configured
        service = self.objects.find("services", GATEWAY_SERVICE)
        host = keeper_addresses.choose_host(service, last)
        return last if host in ("", last) or is_wrongly_public(service, host) else host


def _is_part(wanted: Object, found: Object) -> bool:
    """Return whether ``found`` has all values of ``wanted``. Consul adds defaults."""
    return all(
        _is_part(value, found.get(key) or {}) if isinstance(value, dict) else value == found.get(key)
        for key, value in wanted.items()
    )
