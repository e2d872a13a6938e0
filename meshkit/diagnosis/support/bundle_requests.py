"""Read the proxies' record of failed, abandoned and slow requests for a support bundle.

Users share bundles. URL paths can contain personal data and tokens that no redaction recognizes, so they are removed.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from meshkit.base.errors import MeshkitError
from meshkit.base.model.exposure import SHARED_NAMESPACE, Place, split_all
from meshkit.mesh.federation.context import Context
from meshkit.services.exports import export_reader
from meshkit.services.expose.requests import record_reader
from meshkit.services.expose.requests.recorded_requests import Record
from meshkit.services.expose.requests.request_listing import RequestReport, create_report

MAX_SINCE_S = 3600.0
"""The proxies keep no older requests."""

OMITTED = "requests omitted, because the Secrets to redact can't be read"


def read_requests(context: Context, since_s: float, unlisted: Collection[str]) -> RequestReport | None:
    """Return the requests to all exposures and exports, or None without any. Omit those of ``unlisted`` datacenters."""
    since_s = min(since_s, MAX_SINCE_S)
    exports = export_reader.read(context)
    context = exports.add_to(context)
    exposures = split_all(context.federation.services)
    if not exposures and not exports.errors:
        return None
    record = record_reader.read(context, exposures, since_s=since_s)
    requests = (each for each in record.requests if each.source not in unlisted and each.destination not in unlisted)
    places = (place for each in exposures for place in (*each.callers, *each.servers))
    unavailable = {
        **record.unavailable,
        **{str(Place(name, SHARED_NAMESPACE)): error for name, error in exports.errors.items()},
        **{str(place): MeshkitError(OMITTED) for place in places if place.datacenter in unlisted},
    }
    return create_report(exposures, Record(tuple(replace(each, path="") for each in requests), unavailable), since_s)
