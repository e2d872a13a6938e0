"""Ask a cluster's proxies where the traffic of exposures goes during an outage."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from time import time

from meshkit.base.pod import pod_http
from meshkit.base.pod.log import ProgramError
from meshkit.probes.outages.records import Evidence
from meshkit.probes.reasons import format_one_line

URL = "http://meshkit-proxy.{}.svc:9100/routes"
MAX_NAMESPACES = 10
TIMEOUT_S = 2.0


def read_effects(cluster: str, namespaces: Sequence[str], destinations: Collection[str]) -> Iterator[Evidence]:
    """Yield what happens to the exposures that these unreachable destinations serve. Skip silent or older proxies."""
    for namespace in namespaces[:MAX_NAMESPACES]:
        with suppress(ProgramError, KeyError, TypeError):
            page = pod_http.request(URL.format(namespace), timeout_s=TIMEOUT_S).parse_object("the proxy")
            for route in page["routes"]:
                text = f"{route['name']} was unavailable in {cluster}/{namespace}"
                if route["served_by"]:
                    text = f"{route['name']} was served by {' and '.join(route['served_by'])}"
                for destination in set(route["unreachable"]).intersection(destinations):
                    yield Evidence(cluster, "effect", round(time(), 3), format_one_line(text), destination)
