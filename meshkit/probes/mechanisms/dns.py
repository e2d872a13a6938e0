"""Send a DNS query to one server over UDP or TCP, and check the records in the sections of its answer.

dnspython builds and parses the messages, but doesn't send them, because it can't read kernel timestamps. Over UDP,
invalid messages don't end the probe, because the valid answer may still arrive.
"""

from __future__ import annotations

import secrets
from collections.abc import Generator, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any, ClassVar

import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rdataclass
import dns.rdatatype

from meshkit.probes.mechanisms import dns_records
from meshkit.probes.mechanisms.pattern_checks import Patterns
from meshkit.probes.mechanisms.tls_connections import Peer, open_tcp
from meshkit.probes.reasons import WRONG_RECORDS, ProbeFailed, format_one_line
from meshkit.probes.sample import Sample
from meshkit.probes.transport import host_names, searches
from meshkit.probes.transport.datagram import Datagram
from meshkit.probes.transport.probe_loop import Expired, Steps, Wait
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.probe_route import DirectRoute, Route
from meshkit.probes.transport.search_workers import wait_for_result

SECTIONS = ("answer", "authority", "additional")


@dataclass(frozen=True)
class DnsCheck(Patterns):
    """Patterns for the records of a section, which have the form ``example.com. 300 IN A 192.0.2.1``."""

    section: str = "answer"

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.section not in SECTIONS:
            raise ValueError(f"section must be one of {', '.join(SECTIONS)}, not {self.section!r}")
        if not self.conditions:
            raise ValueError("expected a condition: matches, not_matches or all_match")
        if any("\t" in pattern or r"\t" in pattern for pattern in self.patterns):
            raise ValueError("one space separates the fields of a record, so replace each tab")

    def apply(self, resources: ProbeResources, sections: Mapping[str, Sequence[searches.Spellings]]) -> Steps:
        """Raise ProbeFailed if the records miss a condition."""
        records = sections[self.section]
        miss = yield from resources.searches.run(self, searches.find_miss, self.conditions, records)
        if miss:
            text, record = miss
            detail = f"the {self.section} section {text}" + (f", received {record}" if record else "")
            raise ProbeFailed(WRONG_RECORDS, format_one_line(detail))


def _format_sections(answer: Any) -> dict[str, list[searches.Spellings]]:
    """Return the records of each section of a message as text."""
    return {
        name: [record for records in getattr(answer, name) for record in dns_records.list_spellings(records)]
        for name in SECTIONS
    }


RESOLV_CONF = Path("/etc/resolv.conf")
SYSTEM = "system"
PAYLOAD = 1232
"""Maximum size of UDP answers in bytes. On common paths, such answers are not fragmented (DNS flag day 2020)."""

MAX_RECORDS = 512
"""Maximum number of records in a result. Results of scheduled probes are stored in the cluster."""

_PARSER = ThreadPoolExecutor(1, "parse")
"""Parses answers that are larger than ``PAYLOAD``. The largest take 300 ms, which would delay other probes."""

LENGTH = 2
RCODES = {dns.rcode.NXDOMAIN: "name_not_found", dns.rcode.REFUSED: "dns_refused"}
TRANSPORTS = ("udp", "tcp")
NO_DATA = "NODATA"
"""The name for NOERROR without a record of the requested type (RFC 2308)."""


@dataclass(frozen=True)
class DnsTarget:
    """An absolute name, a record type and a server.

    ``server`` is a host name or an IP address, or "system" for the first server in resolv.conf.
    Empty ``rcodes`` accept only NOERROR. The default ``query_class`` is IN.
    An ``iterative`` query asks for no recursion.
    """

    name: str
    type: str = "A"
    server: str = SYSTEM
    port: int = 53
    transport: str = "udp"
    rcodes: tuple[str, ...] = ()
    checks: tuple[DnsCheck, ...] = ()
    route: DirectRoute | None = None
    query_class: str = ""
    iterative: bool = False
    mechanism: ClassVar[str] = "dns"

    def __post_init__(self) -> None:
        if self.transport not in TRANSPORTS:
            raise ValueError(f"dns: transport must be udp or tcp, not {self.transport!r}")
        try:
            dns.rdatatype.from_text(self.type)
        except (dns.exception.DNSException, ValueError) as error:
            raise ValueError(f"dns: {self.type!r} is not a record type") from error
        if self.query_class not in ("", *dns.rdataclass.RdataClass.__members__):
            raise ValueError(f"dns: {self.query_class!r} is not a class such as IN or CH")
        for code in self.rcodes:
            if code not in (NO_DATA, *dns.rcode.Rcode.__members__):
                raise ValueError(f"dns: {code!r} is not a code such as NOERROR, {NO_DATA}, NXDOMAIN or REFUSED")

    def observe(self, resources: ProbeResources, record: Sample) -> Steps:
        """Send the query. If the UDP answer is truncated, repeat it over TCP."""
        query = self._query()
        server = read_system_server() if self.server == SYSTEM else self.server
        if self.transport == "udp":
            answer = yield from self._over_udp(resources, record, server, query)
            if answer.flags & dns.flags.TC:
                kept = record.rtt_s, record.rtt_source, record.rtt_error_s
                answer = yield from self._over_tcp(resources, record, server, query)
                record.rtt_s, record.rtt_source, record.rtt_error_s = kept
        else:
            answer = yield from self._over_tcp(resources, record, server, query)
        record.answers = _read_records(answer, self.rcodes or ("NOERROR",))
        if self.checks:
            try:
                sections = yield from wait_for_result(_PARSER.submit(_format_sections, answer))
            except Expired:
                raise ProbeFailed("timeout_reply") from None
            for check in self.checks:
                yield from check.apply(resources, sections)

    def _query(self) -> Any:
        try:
            name = dns.name.from_text(host_names.to_ascii(self.name))
            return dns.message.make_query(
                name,
                self.type,
                self.query_class or "IN",
                use_edns=0,
                payload=PAYLOAD,
                id=secrets.randbelow(65536),
                flags=0 if self.iterative else dns.flags.RD,
            )
        except (dns.exception.DNSException, UnicodeError, ValueError) as error:
            raise ProbeFailed(
                "name_not_found", format_one_line(f"{self.name!r} is not a valid DNS name: {error}")
            ) from error

    def _over_udp(
        self, resources: ProbeResources, record: Sample, server: str, query: Any
    ) -> Generator[Wait, Any, Any]:
        address = yield from resources.resolve(record, server, self.port, self.route)
        record.enter("reply")
        datagram = Datagram(address, self.route)
        invalid = ""
        try:
            datagram.send(query.to_wire())
            while True:
                data, other = yield from datagram.receive()
                if other:
                    invalid = f"received an answer from {other} instead of the DNS server"
                    continue
                answer, why = yield from _parse_without_blocking(data, query)
                if answer is not None:
                    break
                invalid = why
            datagram.measure(record)
            record.leave()
        except Expired as expired:
            if invalid:
                raise ProbeFailed("dns_garbage", invalid) from expired
            raise
        finally:
            datagram.close()
        return answer

    def _over_tcp(
        self, resources: ProbeResources, record: Sample, server: str, query: Any
    ) -> Generator[Wait, Any, Any]:
        route = Route(self.route.ip, self.route.source) if self.route else None
        stream = yield from open_tcp(resources, record, Peer(server, self.port, route), "dns_garbage")
        data = b""
        try:
            record.enter("reply")
            wire = query.to_wire()
            yield from stream.send(len(wire).to_bytes(LENGTH, "big") + wire)
            while len(data) < LENGTH or len(data) < LENGTH + int.from_bytes(data[:LENGTH], "big"):
                part = yield from stream.receive()
                if not part:
                    raise ProbeFailed("closed", "the DNS server closed the connection before the end of its answer")
                data += part
            record.leave()
        finally:
            stream.close()
        end = LENGTH + int.from_bytes(data[:LENGTH], "big")
        answer, why = yield from _parse_without_blocking(data[LENGTH:end], query)
        if answer is None:
            raise ProbeFailed("dns_garbage", why)
        return answer


def _parse_without_blocking(data: bytes, query: Any) -> Generator[Wait, Any, tuple[Any, str]]:
    if len(data) <= PAYLOAD:
        return parse_answer(data, query)
    return (yield from wait_for_result(_PARSER.submit(parse_answer, data, query)))


def parse_answer(data: bytes, query: Any) -> tuple[Any, str]:
    """Parse an answer. If the message doesn't answer the query, return None and the reason.

    As in dig, a truncated answer can end anywhere after its header, and an error needn't repeat the question.
    """
    try:
        answer = dns.message.from_wire(data, ignore_trailing=True, raise_on_truncation=True)
    except dns.message.Truncated as truncated:
        answer = truncated.message()  # type: ignore[no-untyped-call]
    except (dns.exception.DNSException, ValueError) as error:
        return None, format_one_line(f"received an invalid DNS message: {type(error).__name__}")
    if answer.id != query.id:
        return None, "received an answer with a wrong ID"
    is_cut = answer.flags & dns.flags.TC and answer.flags & dns.flags.QR and not answer.question
    if not query.is_response(answer) and not (is_cut and answer.opcode() == query.opcode()):
        return None, "received an answer to a different question"
    return answer, ""


def _read_records(answer: Any, accepted: Sequence[str]) -> tuple[str, ...]:
    """Return the requested DNS records, or else the code. Raise ProbeFailed unless the code is accepted."""
    rcode = answer.rcode()
    name = dns.rcode.to_text(rcode)
    if rcode != dns.rcode.NOERROR:
        if name not in accepted:
            raise ProbeFailed(RCODES.get(rcode, "dns_failed"), f"the DNS server returned {name}")
        return (name,)
    records = islice(_find_records(answer), MAX_RECORDS)
    found = sorted(format_one_line(dns_records.format_data(record)) for record in records)
    if not found and NO_DATA not in accepted:
        raise ProbeFailed("name_no_data", "the name has no record of the requested type")
    if found and name not in accepted:
        raise ProbeFailed(WRONG_RECORDS, format_one_line(f"expected {' or '.join(accepted)}, received {found[0]}"))
    return tuple(found) or (NO_DATA,)


def _find_records(answer: Any) -> Iterable[Any]:
    if answer.question and answer.question[0].rdtype == dns.rdatatype.ANY:
        return (record for records in answer.answer for record in records)
    try:
        return answer.resolve_chaining().answer or ()
    except dns.exception.DNSException as error:
        raise ProbeFailed("dns_garbage", format_one_line(f"can't follow the CNAME records: {error}")) from error


def read_system_server() -> str:
    """Return the first name server in resolv.conf, or localhost if there is none (resolv.conf(5))."""
    try:
        lines = RESOLV_CONF.read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        lines = []
    for line in lines:
        match line.split():
            case ["nameserver", server, *_]:
                return server
    return "127.0.0.1"
