"""Parse the request headers that all tracers send. Values can be secrets, so errors quote no part of a header."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from urllib.parse import unquote

from meshkit.base.errors import UsageError
from meshkit.base.redaction import remember

Headers = tuple[tuple[str, str], ...]

MAX_BYTES = 32 << 10
"""The size of all headers together. Envoy accepts 60 KiB by default, and nginx 32 KiB."""
NAME = re.compile(r"[-!#$%&'*+.^_`|~0-9A-Za-z]+")  # RFC 9110, section 5.6.2
VALUE = re.compile(r"[\t -~]*")
PARAMETER = re.compile(r'="?([^\s;,"]+)')
FRAMING = frozenset({"content-length", "transfer-encoding"})
EXAMPLE = "quote each header, as in: -H 'Accept: application/json'"


def parse_headers(lines: Iterable[str]) -> Headers:
    """Parse lines of the form ``Name: value``, or raise UsageError. Remove the values from all later messages."""
    headers = tuple(_parse_line(line, number) for number, line in enumerate(lines, 1))
    if sum(len(name) + len(value) for name, value in headers) > MAX_BYTES:
        raise UsageError(f"--header: the headers are larger than {MAX_BYTES >> 10} KiB", hint="send fewer headers")
    for name, value in headers:
        if name.lower() != "host":  # findings must still name the rules and certificates for this host
            remember(value, *_list_parts(value))
    return headers


def _list_parts(value: str) -> Iterator[str]:
    """Yield the parts that a server may log alone: a token, the values of cookies, and a decoded password."""
    scheme, _, token = value.rpartition(" ")
    yield token
    for parameter in PARAMETER.findall(value):
        yield from (parameter, unquote(parameter))
    if scheme.strip().lower() == "basic":
        with suppress(ValueError):
            yield from base64.b64decode(token).decode().split(":", 1)


def _parse_line(line: str, number: int) -> tuple[str, str]:
    name, colon, value = line.partition(":")
    value = value.strip(" \t")
    if not colon or not NAME.fullmatch(name):
        raise UsageError(f"--header: header {number} doesn't start with a name and a colon", hint=EXAMPLE)
    if not VALUE.fullmatch(value):
        hint = "remove line breaks, and encode characters other than printable ASCII"
        raise UsageError(f"--header: the value of header {number} has an invalid character", hint)
    if value and name.lower() in FRAMING:
        raise UsageError(f"--header: header {number} describes a body, which a trace doesn't send", "remove the header")
    return name, value
