"""Answers to DNS probes."""

from contextlib import suppress

import dns.message
import dns.rrset

from meshkit.probes.mechanisms.dns import _read_records, parse_answer
from meshkit.probes.reasons import ProbeFailed

QUERIES = [dns.message.make_query("a.test", kind, use_edns=0, id=1) for kind in ("A", "ANY")]
RECORDS = [
    ["a.test. A 192.0.2.1", "a.test. A 192.0.2.2"],
    ["a.test. CNAME b.test.", "b.test. CNAME c.test.", "c.test. A 192.0.2.1"],
    ["a.test. SRV 1 1 80 b.test.", 'a.test. TXT "a" "b"', "a.test. AAAA 2001:db8::1"],
    ["a.test. SOA b.test. c.test. 1 2 3 4 5", "a.test. HTTPS 1 . alpn=h2 port=1", 'a.test. CAA 0 issue "b"'],
]


def _answer(query: dns.message.Message, records: list[str]) -> bytes:
    response = dns.message.make_response(query)
    for name, kind, value in (record.split(" ", 2) for record in records):
        response.answer.append(dns.rrset.from_text(name, 5, "IN", kind, value))
    return response.to_wire()


SEEDS = [_answer(query, records) for query in QUERIES for records in RECORDS]
WORDS = [b"\xc0\x0c", b"\x83", b"\xa8", *(kind.to_bytes(2) for kind in (*range(66), 249, 250, 256))]


def read(data: bytes) -> None:
    """Check that the data is an answer with printable records, or has a reason."""
    for query in QUERIES:
        answer, why = parse_answer(data, query)
        assert (answer is None) == bool(why)
        with suppress(ProbeFailed):
            assert why or all(map(str.isprintable, _read_records(answer, ["NOERROR"])))
