"""Run HTTP probes against recorded bytes instead of a server."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any
from unittest.mock import patch

from meshkit.probes.mechanisms import http, http_client
from meshkit.probes.reasons import OK, REASONS, ProbeFailed
from meshkit.probes.sample import Sample


class Recording:
    """A stream that returns its data in parts of one size, and then ends."""

    def __init__(self, data: bytes, size: int) -> None:
        self._parts = (data[start : start + size] for start in range(0, len(data), size))

    def send(self, _data: bytes) -> Generator[Any, Any, None]:
        yield from ()

    def receive(self) -> Generator[Any, Any, bytes]:
        yield from ()
        return next(self._parts, b"")

    def end_sending(self) -> Generator[Any, Any, None]:
        yield from ()

    def close(self) -> None:
        pass


def probe(data: bytes, version: str, size: int = 65536) -> str:
    """Return the reason of a probe that receives this data on each connection and searches it for "hello"."""

    def open_stream(*_: object) -> Generator[Any, Any, Recording]:
        yield from ()
        return Recording(data, size)

    target = http.HttpTarget("http://a.test/b", "POST", body="c", version=version, contains="hello", redirects=1)
    try:
        with (
            patch.object(http_client, "open_stream", open_stream),
            patch.object(http_client, "check_alpn", lambda *_: None),
        ):
            list(target.observe(None, Sample()))
    except ProbeFailed as failure:
        reason, detail = failure.reason, failure.detail
    else:
        reason, detail = OK, ""
    assert reason in REASONS
    assert detail.isprintable()
    return reason
