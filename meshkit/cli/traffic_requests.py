"""Print the output of ``meshkit traffic --requests``."""

from __future__ import annotations

import json
import shutil
from collections.abc import Sequence

from meshkit.cli import console
from meshkit.report import request_output
from meshkit.services.expose.requests.listing import RequestReport
from meshkit.services.expose.requests.model import RecordedRequest

DEFAULT_TAIL = 5
"""So many requests fit below the first line on a terminal with 24 lines."""


class RequestPrinter:
    """Prints one report, or those of ``--follow``. ``tail`` limits the requests of the first one."""

    def __init__(self, *, as_json: bool, tail: int | None) -> None:
        self.is_incomplete = True
        self._as_json = as_json
        self._tail = DEFAULT_TAIL if tail is None and not as_json else tail
        self._is_first = True
        self._has_heading = False
        self._missing: set[str] = set()
        self._traits: dict[str, list[tuple[str, str]]] = {}

    def print_report(self, found: RequestReport) -> None:
        """Print what the requests share, and then the newest ones."""
        requests = request_output.list_requests(found)
        omitted = self._count_omitted(len(requests))
        if self._as_json:
            document = request_output.as_json(found)
            console.print_json(document | {"requests": document["requests"][omitted:]})
        else:
            console.print_text("\n".join(request_output.describe(found)))
            self._print_requests(requests[omitted:])
            if omitted:
                console.say(f"\nto list all {len(requests)} recorded requests, add --tail {len(requests)}")
        self._print_missing(found)

    def print_update(self, found: RequestReport) -> None:
        """Print the new requests, and a Service's summary whenever its most telling trait changes."""
        requests = request_output.list_requests(found)
        if self._is_first:
            requests = requests[self._count_omitted(len(requests)) :]
        if self._as_json:
            for each in requests:
                console.print_text(json.dumps(request_output.request_as_json(*each)))
        else:
            self._print_summaries(found)
            self._print_requests(requests)
        self._print_missing(found)
        if self._is_first and not requests:
            console.say("waiting for failed, abandoned and slow requests; press Ctrl-C to end")
        self._is_first = False

    def _count_omitted(self, number: int) -> int:
        return 0 if self._tail is None else max(number - self._tail, 0)

    def _print_summaries(self, found: RequestReport) -> None:
        for each in found.services:
            traits = [(trait.field, trait.value) for trait in each.traits[:1]]
            has_changed = bool(each.requests) and traits != self._traits.get(each.service)
            if has_changed:
                self._traits[each.service] = traits
            if has_changed or (self._is_first and len(found.services) == 1):
                console.print_text(request_output.describe_service(each, found.since_s))
        if self._is_first and not found.services:
            console.print_text("\n".join(request_output.describe(found)))

    def _print_requests(self, requests: Sequence[tuple[str, RecordedRequest]]) -> None:
        if requests and not self._has_heading:
            console.print_text(f"\n{request_output.HEADING}")
            self._has_heading = True
        width = shutil.get_terminal_size((120, 24)).columns
        for service, request in requests:
            console.print_text(
                request_output.format_request(service, request, width, with_hops=console.settings.verbose)
            )

    def _print_missing(self, found: RequestReport) -> None:
        if found.missing.keys() != self._missing:
            console.say("\n".join(request_output.describe_missing(found)) or "all proxies can be read again")
            for hint in found.hints:
                console.print_hint(hint)
        self._missing = set(found.missing)
        self.is_incomplete = bool(found.missing)
