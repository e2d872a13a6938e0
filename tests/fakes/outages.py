"""Create the episodes of ongoing outages, and an agent's page with them."""

from meshkit.probes.outages.outage_records import Episode, Records
from meshkit.probes.sample import Series


def create_cut(source, destination, now):
    """Return the episode of a link that has been down for five minutes."""
    series = Series(source, destination, f"mesh-probe-{destination}", "network")
    return Episode(series, "down", now - 305, now, reason="timeout_connect", port=443)


def create_loss(source, destination, now):
    """Return the episode of a link that has lost 5% of its packets for a minute."""
    series = Series(source, destination, f"mesh-probe-{destination}", "network")
    return Episode(series, "loss", now - 60, now, sent=900, bad=45, reason="ok", is_of_packets=True)


def create_outages_page(*episodes):
    """Return the keys of the page ``/outages``."""
    problems = {"unreadable": {}, "unread_namespaces": {}, "unread_proxies": {}, "webhook": {}, "storage_error": ""}
    return {"recorded_since": 0.0, "records": Records(episodes).as_json(), **problems}
