"""Test the readers of HTTP and DNS with random and oversized answers."""

from __future__ import annotations

import gzip
from random import Random
from types import ModuleType

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fuzz import replay
from fuzz.mutation import mutate
from fuzz.targets import dns_answer, http1, http2
from meshkit.probes.mechanisms.dns import parse_answer
from meshkit.probes.mechanisms.http import HttpCheck, HttpTarget
from probes import responders
from probes.once import observe

GZIP = http1.OK + b"Content-Encoding: gzip\r\n\r\n"


@pytest.mark.parametrize("target", [http1, http2, dns_answer])
def test_damaged_answers_have_reasons(target: ModuleType) -> None:
    chance = Random(1)
    for _ in range(200):
        target.read(mutate(chance, target.SEEDS, target.WORDS))


@given(st.binary(max_size=200), st.binary(max_size=200), st.integers(1, 50))
def test_text_is_found_anywhere_in_compressed_body(before: bytes, after: bytes, size: int) -> None:
    assert replay.probe(GZIP + gzip.compress(before + b"hello" + after), "1.1", size) == "ok"


def test_truncated_dns_answer_can_end_anywhere() -> None:
    whole = bytearray(dns_answer.SEEDS[1])
    whole[2] |= 2
    for end in range(12, len(whole)):
        assert parse_answer(bytes(whole[:end]), dns_answer.QUERIES[0])[1] == ""


def test_truncated_dns_message_with_other_opcode_is_no_answer() -> None:
    assert parse_answer(b"\0\1\xa2" + bytes(9), dns_answer.QUERIES[0])[0] is None


@pytest.mark.parametrize(
    ("answer", "fields", "reason", "detail"),
    [
        (GZIP + gzip.compress(b"up 12"), {"matches": r"up \d+$"}, "ok", ""),
        (
            GZIP + gzip.compress(b"up") + gzip.compress(b"ERROR"),
            {"checks": (HttpCheck(not_matches="ERROR"),)},
            "http_body",
            "ERROR",
        ),
        (GZIP + b"\0".join(map(gzip.compress, (b"u", b"", b"p"))) + b"\n", {"matches": "^up$"}, "ok", ""),
        (GZIP + gzip.compress(b"up") + gzip.compress(b"ERROR")[:12], {"contains": "up"}, "http_garbage", "ends within"),
        (GZIP + gzip.compress(bytes(60)) * 2, {"contains": "a", "max_bytes": 100}, "http_too_large", "100 bytes"),
        (http1.OK + b"\r\ndown", {"matches": "^up"}, "http_body", "does not match '^up'"),
        (http1.OK + b"\r\n" + b"a" * 99 + b"b", {"matches": r"(a+)+\1$"}, "unchecked", "took too long"),
        (GZIP + gzip.compress(bytes(101)), {"contains": "a", "max_bytes": 100}, "http_too_large", "100 bytes"),
        (
            GZIP + gzip.compress(bytes(17 << 20), 1),
            {"contains": "a", "max_bytes": 1 << 30},
            "unchecked",
            "16777216",
        ),
        (GZIP.replace(b"gzip", b"gzip," * 6) + b"a", {"contains": "a"}, "http_too_large", "more than 5 times"),
        (GZIP.replace(b"gzip", b"br") + b"a", {"contains": "a"}, "unchecked", "Accept-Encoding: gzip"),
        (b"HTTP/1.1 302 A\r\nLocation: //u:p@a/b?t=c\r\n\r\n", {}, "http_status", "a redirect to //a/b; set"),
        (b"HTTP/1.1 302 A\r\nLocation: /\r\n\r\n", {"redirects": 2}, "http_redirects", "more than 2"),
        (b"HTTP/1.1 302 A\r\nLocation: file:///a\r\n\r\n", {"redirects": 2}, "http_garbage", "to file:///a"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_failures_name_their_cause(answer: bytes, fields: dict[str, object], reason: str, detail: str) -> None:
    with responders.tcp(responders.http(answer, stays=False)) as port:
        sample = observe(HttpTarget(f"http://127.0.0.1:{port}/", **fields), timeout_s=60)
    assert sample.reason == reason
    assert detail in sample.detail
