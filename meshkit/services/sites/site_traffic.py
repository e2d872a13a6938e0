"""Measure the traffic of single sites. The proxies count all sites of a hub together, as traffic of that cluster."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from meshkit.base.model.exposure import Exposure
from meshkit.services.expose.traffic_flows import Counts, Flow
from meshkit.services.sites.junction_status import Pages
from meshkit.services.sites.pod.site_contract import JunctionStatus, Usage


def list_hubs(exposures: Sequence[Exposure]) -> set[str]:
    """Return the hubs of the sites that call or serve."""
    return {site.hub for each in exposures for site in (*each.calling_sites, *each.serving_sites)}


def list_flows(exposures: Sequence[Exposure], first: Pages, last: Pages) -> Iterator[Flow]:
    """Yield a flow between each site and its hub, for each port. A junction counts connections, also for HTTP."""
    for exposure in exposures:
        ends = [(site, True) for site in exposure.calling_sites] + [(site, False) for site in exposure.serving_sites]
        for (site, is_calling), port in ((end, port) for end in ends for port in exposure.ports):
            key = exposure.get_key(port)
            counts = [_find_counts(each.get(site.hub), site.name, key, is_calling=is_calling) for each in (first, last)]
            if counts[0] is None or counts[1] is None:
                continue
            before = first[site.hub]
            after = last[site.hub]
            is_restarted = before["started_at"] != after["started_at"]
            window = counts[1] if is_restarted else counts[1].subtract(counts[0])
            seconds = 0.0 if is_restarted else after["clock_s"] - before["clock_s"]
            yield Flow(
                exposure.traffic_name,
                port.port,
                source=site.name if is_calling else site.hub,
                destination=site.hub if is_calling else site.name,
                protocol="tcp",
                state=after["sites"][site.name]["state"],
                window=window,
                total=counts[1],
                requests_per_second=window.requests / seconds if seconds else None,
                sent_bytes_per_second=window.sent_bytes / seconds if seconds else None,
                received_bytes_per_second=window.received_bytes / seconds if seconds else None,
            )


def find_usage(page: JunctionStatus | None, site: str, key: str, *, is_calling: bool) -> Usage | None:
    """Return what a junction has counted for a site on a port, if it knows both."""
    status = page["sites"].get(site) if page else None
    return (status["called"] if is_calling else status["offered"]).get(key) if status else None


def _find_counts(page: JunctionStatus | None, site: str, key: str, *, is_calling: bool) -> Counts | None:
    if found := find_usage(page, site, key, is_calling=is_calling):
        return Counts(
            found["requests"], found["errors"], found["sent_bytes"], found["received_bytes"], resets=found["resets"]
        )
    return None
