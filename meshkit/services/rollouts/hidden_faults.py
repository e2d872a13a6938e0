"""Find the faults of a new release that the proxies keep from callers, so that few requests fail."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress

from meshkit.base.errors import MeshkitError
from meshkit.base.model.exposure import Exposure
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import avoided_pods, proxy_status
from meshkit.services.expose.meter import Meter
from meshkit.services.expose.pod.proxy_names import NO_APPLICATION
from meshkit.services.expose.pod.status_page import ProxyStatus
from meshkit.services.rollouts.gates import Verdict

AVOIDED = "correct the release, or let its readiness probe fail while a pod can't answer"
UNREACHABLE = "let the pods listen on the target port at 0.0.0.0, and let NetworkPolicies admit the proxies"


def find_avoided_pods(context: Context, exposure: Exposure, datacenter: str, meter: Meter) -> Iterator[Verdict]:
    """Yield a failure for each port with an avoided pod."""
    for port in exposure.ports:
        if avoided := avoided_pods.merge(meter.list_avoided_pods(exposure.get_key(port))):
            name = ""
            with suppress(MeshkitError):  # the text then has the address
                name = avoided_pods.find_name(avoided[0], context.kube[datacenter].list("Pod", exposure.namespace))
            text = f"on port {port.port}, the proxies avoid {avoided_pods.describe(avoided[0], name)}"
            yield Verdict("failed", text, AVOIDED)


def find_failovers(exposure: Exposure, datacenter: str, pages: Iterable[ProxyStatus]) -> Iterator[Verdict]:
    """Yield a result for each port whose callers have left the datacenter. It is open, because pods can start late."""
    for page in pages:
        for port in exposure.ports:
            reports = page["imports"].get(exposure.get_key(port), {})
            if proxy_status.get_state(reports, datacenter) == NO_APPLICATION:
                reason = reports[datacenter]["failure"]
                text = f"the pods accept no connections on port {port.port} ({reason}), so callers use other clusters"
                yield Verdict("open", text, UNREACHABLE)
