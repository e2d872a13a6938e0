"""Run shared proxies on loopback, with the exposures that a controller derives from ServiceExports."""

from collections import defaultdict

from datapath.mesh import CALLER, NAMESPACE, Mesh, create_slice
from ports import reserve_port

from meshkit.base.model.exposure import SHARED_NAMESPACE, STANDARD_ZONE, Place
from meshkit.services.exports.pod.export_documents import CLUSTER_SET_IP, HEADLESS, Entry, Port
from meshkit.services.exports.pod.export_entries import merge


class ExportedMesh(Mesh):
    """A mesh whose ``expose`` creates exports from eks."""

    caller_place = Place(CALLER.datacenter, SHARED_NAMESPACE)

    def __init__(self, folder, code=None):
        super().__init__(folder, code=code, callers=(self.caller_place,))
        self._members = {}
        self._listeners = defaultdict(reserve_port)

    def export_members(self, name, target, hostnames):
        """Export a headless Service whose pods all use one server. Return the caller's port of each pod."""
        self._members[name] = sorted(hostnames)
        ports = [Port("", target, target=target)]
        exposure = _merge(name, type=HEADLESS, ports=ports, members=dict.fromkeys(hostnames, True))
        self.exposures[name] = exposure.with_listeners({key: self._listeners[key] for key in exposure.list_keys()})
        self.apply()
        self.wait_for_states(name, eks="ready")
        return {each.pod_hostname: each.ports[0].proxy_port for each in self.exposures[name].split()}

    def _create_slices(self, place):
        yield from super()._create_slices(place)
        for name, hostnames in self._members.items():
            yield from (create_slice(NAMESPACE, name, {}, each) for each in hostnames)

    def _adapt(self, exposure):
        (port,) = exposure.ports
        ports = [Port(port.name, port.port, app_protocol=port.protocol)]
        merged = _merge(exposure.name, type=CLUSTER_SET_IP, ports=ports)
        return merged.with_listeners(dict.fromkeys(merged.list_keys(), port.proxy_port))


def _merge(name, **fields):
    entry = Entry("eks", NAMESPACE, name, created="", clusters=["aks"], **fields)
    (merged,) = merge({"eks": [entry]}, ["aks", "eks"], STANDARD_ZONE)
    return merged.exposure
