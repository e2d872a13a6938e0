"""Send the requests of a release's checks to its pods. They use port forwards, so a drained cluster can answer them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from meshkit.base.errors import DeadlineError, MeshkitError, UsageError
from meshkit.base.kubernetes import get_value, is_ready
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.session import Session
from meshkit.deploy import outcomes, rendered_objects, routed_services
from meshkit.deploy.release import Check

TIMEOUT_S = 10.0


class CheckedPort(NamedTuple):
    """The port of a Service that a check names, with the selector and the port of its pods."""

    service: str
    port: int
    selector: str
    target_port: int | str


def find_port(check: Check, objects: Sequence[Manifest], cluster: str) -> CheckedPort:
    """Return the port to check. Raise UsageError if the chart has no such Service."""
    services = {
        name: each for name, each in rendered_objects.get_services(objects).items() if get_value(each, "spec.selector")
    }
    for name in routed_services.find_routes(objects):
        services[name] = services.pop(name + routed_services.SUFFIX)
    name = check.service or (next(iter(services)) if len(services) == 1 else "")
    if name not in services:
        hint = f"set service to one of: {', '.join(services)}" if services else "remove the check"
        raise UsageError(
            f"checks: the chart has no {f'Service {name}' if name else 'single Service'}", hint, scope=cluster
        )
    spec = services[name]["spec"]
    for port in spec.get("ports") or ():
        if check.port in (0, port["port"]):
            selector = ",".join(f"{key}={value}" for key, value in spec["selector"].items())
            return CheckedPort(name, port["port"], selector, target_port=port.get("targetPort") or port["port"])
    raise UsageError(
        f"checks: Service {name} has no port {check.port}", "use a port of the Service, not of its pods", scope=cluster
    )


def run_check(session: Session[PlainCluster], cluster: PlainCluster, check: Check, objects: Sequence[Manifest]) -> None:
    """Wait a few seconds until each ready pod passes a check, or raise MeshkitError."""
    kube = session.kube[cluster.name]
    _, _, selector, port = find_port(check, objects, cluster.name)

    def ask(pod: Manifest) -> str:
        named = {
            each.get("name"): each["containerPort"]
            for one in pod["spec"]["containers"]
            for each in one.get("ports") or ()
        }
        name = pod["metadata"]["name"]
        number = named.get(port, port)
        if not isinstance(number, int):
            return f"pod {name} has no port {port}"
        status, body = kube.pod_get(name, cluster.namespace, number, check.path)
        if status != check.status:
            return f"pod {name} returns HTTP {status} instead of {check.status}"
        return "" if check.contains in body else f"the response of pod {name} lacks the text {check.contains!r}"

    def pending() -> str:
        pods = [
            each
            for each in kube.list("Pod", cluster.namespace, selector=selector)
            if is_ready(each) and not each["metadata"].get("deletionTimestamp")
        ]
        if not pods:
            return "no pod is ready"
        problems = call_each(ask, pods, limit=4)
        return next((problem for problem in problems if problem), "")

    try:
        session.wait(outcomes.TASK, cluster.name, pending, timeout_s=min(TIMEOUT_S, session.timeout_s))
    except DeadlineError as error:
        hint = "correct the release, or its checks in app.yaml"
        raise MeshkitError(
            f"the check of {check.path} failed: {error.text.partition(': ')[2]}", hint, scope=cluster.name
        ) from None
