"""Check the options in an entry of app.yaml by the rules of ``meshkit expose``, but name the keys in errors."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from meshkit.base.config.units import format_duration
from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import ExposeRequest, Exposure
from meshkit.deploy.release import Expose
from meshkit.services.expose import options


def apply(exposure: Exposure, entry: Expose) -> Exposure:
    """Return an exposure with only the options of an entry, or raise UsageError."""
    with _name_key(entry, "allowRanges", "use CIDRs such as 10.0.0.0/16, or 10.0.0.1/32 for one address"):
        ranges = options.parse_ranges(entry.allowed_ranges or ())
    with _name_key(entry, "surviveOutage"):
        outage_s = 0 if entry.outage_s is None else options.parse_outage(format_duration(entry.outage_s))
    with _name_key(entry, "overflowOn", "use HTTP statuses from 400 to 599, such as: overflowOn: [429, 503]"):
        overflow = options.parse_statuses(entry.overflow)
    changed = replace(exposure, allowed_ranges=ranges, outage_s=outage_s, overflow=overflow)
    with _name_key(entry, "overflowOn", "remove overflowOn, or add to the entry: protocol: http"):
        return options.apply(changed, ExposeRequest((), avoid_failing_pods=entry.avoid_failing_pods))


@contextmanager
def _name_key(entry: Expose, key: str, hint: str = "") -> Iterator[None]:
    try:
        yield
    except UsageError as error:
        reason = error.text.partition(": ")[2] if error.text.startswith("--") else error.text
        raise UsageError(f"{key} of Service {entry.service}: {reason}", hint or error.hint) from None
