"""Check the bodies, headers and JSON values of a probe's responses, and their use of HTTPS."""

from __future__ import annotations

import re
from collections.abc import Generator, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from meshkit.base.redaction import shorten
from meshkit.probes.mechanisms import http_response
from meshkit.probes.mechanisms.http_response import HttpResponse, create_size_failure
from meshkit.probes.mechanisms.pattern_checks import Patterns
from meshkit.probes.reasons import ProbeFailed, format_one_line
from meshkit.probes.sample import Sample
from meshkit.probes.transport import searches
from meshkit.probes.transport.http_fields import MAX_BYTES, TOKEN
from meshkit.probes.transport.probe_loop import Expired, Steps, Wait
from meshkit.probes.transport.probe_resources import ProbeResources

HOPS = ("first", "last", "all")
SECRET_NAME = re.compile(r"cookie|auth|token|secret|passw|key|session|location", re.IGNORECASE)
"""Headers and JSON paths whose values results don't quote."""


@dataclass
class Hop:
    """One response of a probe. ``number`` counts the redirects before it, and ``limit`` is the user's ``max_bytes``."""

    answer: HttpResponse
    number: int
    is_last: bool
    limit: int | None
    _body: bytes | None = None

    def read_body(self) -> Generator[Wait, Any, bytes]:
        """Return the decompressed body."""
        if self.answer.is_cut:
            raise create_size_failure("the body", MAX_BYTES, is_own_limit=True)
        if self._body is None:
            try:
                self._body = yield from http_response.decompress(self.answer, self.limit)
            except Expired:
                raise ProbeFailed("timeout_transfer") from None
        return self._body


@dataclass(frozen=True)
class HttpCheck(Patterns):
    """Conditions for a header, the values at a path in JSON, or else the body. ``https`` stands alone.

    Without ``hop``, ``not_matches`` applies to the headers and bodies of all responses, and the rest to the last one.
    """

    header: str = ""
    json: str = ""
    equals: str | None = None
    above: float | None = None
    below: float | None = None
    exists: bool | None = None
    hop: str = ""
    https: bool | None = None

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.https is not None and (self.conditions or self.header or self.json or self.hop not in ("", "last")):
            raise ValueError("https can't be combined with other keys in one check, except for hop: last")
        if self.https is None and not self.conditions:
            raise ValueError("expected https or a condition in the same check, as in {json: status, equals: up}")
        if self.exists is not None and not (self.header or self.json):
            raise ValueError("exists needs the key header or json")
        if self.exists is False and len(self.conditions) > 1:
            raise ValueError("exists: false can't be combined with other conditions")
        if self.header and self.json:
            raise ValueError("header can't be combined with json")
        if self.header and not TOKEN.fullmatch(self.header):
            raise ValueError("header must be only a name, such as Content-Type")
        if re.match(r"\$?\.|(?!/).*\[", self.json):
            raise ValueError("json must be a path such as items.0.name, or a JSON pointer such as /items/0/name")
        if self.hop not in ("", *HOPS):
            raise ValueError(f"hop must be one of {', '.join(HOPS)}, not {self.hop!r}")

    @property
    def needs_body(self) -> bool:
        """Whether the check reads the body."""
        return self.https is None and not self.header

    @cached_property
    def _path(self) -> list[str]:
        if self.json.startswith("/"):  # RFC 6901
            return [key.replace("~1", "/").replace("~0", "~") for key in self.json.split("/")[1:]]
        return self.json.split(".") if self.json else []

    def apply(self, resources: ProbeResources, record: Sample, hop: Hop) -> Steps:
        """Raise ProbeFailed if a response misses one of the conditions that apply to it."""
        wanted = self._select_conditions(hop)
        if not wanted:
            return
        if self.header:
            reason = "http_header"
            values = [each.encode("latin-1").decode(errors="replace") for each in hop.answer.list_values(self.header)]
            miss = yield from resources.searches.run(self, searches.find_miss, wanted, values)
        else:
            reason = "http_body"
            body = yield from hop.read_body()
            miss = yield from resources.searches.run(self, searches.find_body_miss, wanted, body, self._path)
        if miss:
            raise ProbeFailed(reason, format_one_line(self._describe(record, *miss) + _describe_hop(self, hop)))

    def _select_conditions(self, hop: Hop) -> dict[str, Any]:
        if self.hop == "first":
            return {} if hop.number else self.conditions
        if self.hop == "all" or hop.is_last:
            return self.conditions
        if self.hop or self.json or self.not_matches is None:
            return {}
        return {"not_matches": self.not_matches}

    def _describe(self, record: Sample, text: str, value: str) -> str:
        name = self.header or self.json
        if not name:
            return f"the body {text}"
        is_shown = value and not record.has_sent_secret and not SECRET_NAME.search(name)
        received = f", received {shorten(value, 60)!r}" if is_shown else ""
        return f"the {'header' if self.header else 'JSON value'} {name} {text}{received}"


def _describe_hop(check: HttpCheck, hop: Hop) -> str:
    if hop.is_last:
        return ""
    advice = "" if check.hop else "; to check only the final response, add hop: last"
    return f" in a redirect with status {hop.answer.status}{advice}"


def check_https(checks: Sequence[HttpCheck], *, is_secure: bool, was_secure: bool, is_last: bool) -> None:
    """Raise ProbeFailed if a check forbids a request's scheme. Only the first requests may lead from HTTP to HTTPS."""
    for check in checks:
        if check.hop and not is_last:
            continue
        if check.https and (was_secure or is_last) and not is_secure:
            raise ProbeFailed("tls_missing", "the URL does not use HTTPS")
        if check.https is False and is_secure:
            raise ProbeFailed("http_redirects", "the URL uses HTTPS, which a check forbids")
