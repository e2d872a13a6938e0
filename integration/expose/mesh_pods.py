"""Observe the pods that carry streams: the gateways and the proxies."""

from federation.mesh import NAMESPACE

from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR
from meshkit.services.expose.pod.proxy_names import RELAY_CONTAINER, SELECTOR


def list_gateways(lab, *contexts):
    """Return the names of the gateway pods, also of those that are ending."""
    found = (lab.get(context, "-n", NAMESPACE, "pods", "-l", GATEWAY_SELECTOR) for context in contexts)
    return {pod["metadata"]["name"] for each in found for pod in each["items"]}


def find_relay_bugs(lab):
    """Return a line for each bug that a relay has logged, and for each relay that has restarted."""
    bugs = []
    for context in lab.names:
        for pod in lab.get(context, "pods", "--all-namespaces", "-l", SELECTOR)["items"]:
            if "deletionTimestamp" in pod["metadata"]:
                continue
            name = pod["metadata"]["name"]
            log = lab.kubectl(context, "-n", pod["metadata"]["namespace"], "logs", name, "-c", RELAY_CONTAINER)
            bugs += [f"{name}: {line}" for line in log.splitlines() if '"event": "bug"' in line]
            (status,) = (each for each in pod["status"]["containerStatuses"] if each["name"] == RELAY_CONTAINER)
            if status["restartCount"]:
                bugs.append(f"{name}: restarted after {status['lastState']}")
    return bugs
