"""Run shared proxies on loopback, with the exposures that a controller derives from ServiceExports."""

from datapath.mesh import CALLER, Mesh

from meshkit.exports.controller.documents import CLUSTER_SET_IP, Entry, Port
from meshkit.exports.controller.merge import merge
from meshkit.model.exposure import Place
from meshkit.model.shared_exposure import SHARED_NAMESPACE, STANDARD_ZONE


class ExportedMesh(Mesh):
    """A mesh whose ``expose`` creates exports from eks."""

    caller_place = Place(CALLER.datacenter, SHARED_NAMESPACE)

    def __init__(self, folder):
        super().__init__(folder, callers=(self.caller_place,))

    def _adapt(self, exposure):
        (port,) = exposure.ports
        ports = [Port(port.name, port.port, app_protocol=port.protocol)]
        entry = Entry(
            "eks", exposure.namespace, exposure.name, created="", type=CLUSTER_SET_IP, ports=ports, clusters=["aks"]
        )
        (merged,) = merge({"eks": [entry]}, ["aks", "eks"], STANDARD_ZONE)
        return merged.exposure.with_listeners(dict.fromkeys(merged.exposure.list_keys(), port.proxy_port))
