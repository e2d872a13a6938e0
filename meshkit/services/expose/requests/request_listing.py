"""Define the bad requests of each Service, as commands, the page and the Python API return them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from meshkit.base import denials
from meshkit.base.model.exposure import Exposure
from meshkit.services.expose.requests import shared_traits
from meshkit.services.expose.requests.recorded_requests import OK, Record, RecordedRequest
from meshkit.services.expose.requests.shared_traits import Trait, add_weights


@dataclass(frozen=True)
class ServiceRequests:
    """The failed, abandoned, slow and unusually answered requests of the Service ``NAMESPACE/NAME``, oldest first."""

    service: str
    summary: str
    traits: tuple[Trait, ...]
    """What the failed and abandoned requests share, or without any, the slow ones."""
    requests: tuple[RecordedRequest, ...]


@dataclass(frozen=True)
class RequestReport:
    """The last ``since_s`` seconds of each Service, with the most bad requests first.

    ``missing`` has the reasons why proxies or namespaces can't be read, and ``hints`` what to do about them.
    """

    since_s: float
    services: tuple[ServiceRequests, ...]
    missing: Mapping[str, str] = field(default_factory=dict)
    hints: tuple[str, ...] = ()


def create_report(exposures: Sequence[Exposure], record: Record, since_s: float) -> RequestReport:
    """Return the report for results of ``Exposure.split``. Each Service is compared with its own good requests."""
    owners = {each.get_key(port): each.name for each in exposures for port in each.ports}
    requests = defaultdict(list)
    for request in record.requests:
        requests[owners.get(request.key)].append(request)
    unread = {"/".join(name.split("/")[:2]) for name in record.unavailable}
    incomplete = {each.name for each in exposures if unread & set(map(str, (*each.callers, *each.servers)))}
    labels = {each.name: each.full_name for each in exposures}
    services = [_summarize(label, requests[name], is_complete=name not in incomplete) for name, label in labels.items()]
    hints = {
        denials.choose_hint(error) if denials.is_denial(error) else error.hint for error in record.unavailable.values()
    }
    return RequestReport(
        since_s=since_s,
        services=tuple(sorted(services, key=lambda each: (-add_weights(each.requests), each.service))),
        missing={name: record.unavailable[name].text for name in sorted(record.unavailable)},
        hints=tuple(sorted(filter(None, hints))),
    )


def _summarize(service: str, requests: Sequence[RecordedRequest], *, is_complete: bool) -> ServiceRequests:
    good = shared_traits.select_good(requests)
    groups = shared_traits.group_bad(requests)
    if is_complete:
        summary = shared_traits.describe(requests)
    elif groups:
        summary = f"{shared_traits.describe(requests)}. This omits the proxies that can't be read"
    else:
        summary = "can't tell whether requests failed, because proxies can't be read"
    return ServiceRequests(
        service=service,
        summary=summary,
        traits=tuple(shared_traits.find(groups[0], good)) if groups else (),
        requests=tuple(each for each in requests if each.outcome != OK or each.is_unusual),
    )
