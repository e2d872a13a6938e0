"""Find the address and port of a destination in the form ``pod/NAME[:PORT]``."""

from __future__ import annotations

from meshkit.base.errors import UsageError
from meshkit.base.kubernetes import get_containers, get_value, kubectl
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.diagnosis.trace.plain.arguments import ObjectName, Target, encode_path


def read_pod_target(kube: Kube, name: ObjectName, path: str) -> Target:
    """Return where to connect, or raise UsageError. The port can be missing if the pod declares only one."""
    pod = kube.get(Ref("Pod", name.name, name.namespace))
    hint = f"list the pods: {kubectl(kube.context, name.namespace)} get pods -o wide"
    if not pod:
        raise UsageError(f"found no pod {name.name} in namespace {name.namespace}", hint, scope=kube.context)
    address = get_value(pod, "status.podIP")
    phase = get_value(pod, "status.phase")
    if not address or phase in ("Succeeded", "Failed"):  # another pod may have the address of a finished one
        raise UsageError(f"pod {name.name} has no address, because it is {phase}", hint, scope=kube.context)
    if name.port.isdigit():
        return Target(address, int(name.port), path=encode_path(path))
    declared = (port for container in get_containers(pod) for port in container.get("ports") or ())
    ports = [each for each in declared if each.get("protocol", "TCP") == "TCP"]
    named = [each for each in ports if name.port in ("", each.get("name"))]
    if len(named) != 1:
        listed = ", ".join(str(each["containerPort"]) for each in ports) or "none"
        hint = f"name a port, such as pod/{name.name}:{ports[0]['containerPort'] if ports else 80}"
        raise UsageError(f"can't choose a port of pod {name.name}; its declared TCP ports are: {listed}", hint)
    return Target(address, named[0]["containerPort"], path=encode_path(path))
