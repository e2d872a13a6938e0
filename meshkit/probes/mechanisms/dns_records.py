"""Write DNS records as dig does, because users copy their patterns from its output.

dig prints hexadecimal digits in upper case, and splits long data into words. dnspython does neither in the same way,
and lacks some old types. For these types, ``LAYOUTS`` lists the fields, which this module reads from the record's
bytes. The other types have dnspython's text. The tests compare each type with dig 9.18.

Patterns also come from ``dig +nosplit`` and from blackbox_exporter, so a record has up to three spellings.
"""

from __future__ import annotations

import base64
import re
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import dns.exception
import dns.ipv6
import dns.rdata
import dns.rdataclass
import dns.rdatatype
import dns.wire

WORD_LENGTH = 56
"""The default of dig's option +split."""

TYPE_NAMES = {
    31: "EID",
    32: "NIMLOC",
    34: "ATMA",
    40: "SINK",
    57: "RKEY",
    58: "TALINK",
    67: "HHIT",
    68: "BRID",
    100: "UINFO",
    101: "UID",
    102: "GID",
    259: "DOA",
}
"""The types that some versions of dnspython know only by their numbers."""

CERTIFICATE_TYPES = {
    1: "PKIX",
    2: "SPKI",
    3: "PGP",
    4: "IPKIX",
    5: "ISPKI",
    6: "IPGP",
    7: "ACPKIX",
    8: "IACPKIX",
    253: "URI",
    254: "OID",
}
ALGORITHMS = {
    1: "RSAMD5",
    2: "DH",
    3: "DSA",
    5: "RSASHA1",
    6: "NSEC3DSA",
    7: "NSEC3RSASHA1",
    8: "RSASHA256",
    10: "RSASHA512",
    12: "ECCGOST",
    13: "ECDSAP256SHA256",
    14: "ECDSAP384SHA384",
    15: "ED25519",
    16: "ED448",
    252: "INDIRECT",
    253: "PRIVATEDNS",
    254: "PRIVATEOID",
}
SERVICE_KEYS = dict(enumerate(("mandatory", "alpn", "no-default-alpn", "port", "ipv4hint", "ech", "ipv6hint")))
METER_CM = 100
EQUATOR = 1 << 31
LOWEST_ALTITUDE_CM = -10_000_000
"""LOC records count from these values (RFC 1876)."""


class _Data(dns.wire.Parser):
    """The bytes of a record. ``is_split`` is whether long data has spaces."""

    def __init__(self, wire: bytes, *, is_split: bool) -> None:
        super().__init__(wire)
        self.is_split = is_split

    def split(self, text: str) -> str:
        """Return long data in words."""
        return " ".join(re.findall(f".{{1,{WORD_LENGTH}}}", text)) if self.is_split else text


Field = Callable[[_Data], object]
"""A function that reads the next field. Its result is the field's text, or a number."""


def _read_name(data: _Data) -> str:
    start = data.current
    name = data.get_name()
    if name.to_wire() != data.wire[start : data.current]:
        raise dns.exception.FormError  # a compressed name points into the message, which the record no longer has
    return name.to_text()


def _read_hex(data: _Data) -> str:
    return data.split(data.get_remaining().hex().upper())


def _read_base64(data: _Data) -> str:
    return data.split(base64.b64encode(data.get_remaining()).decode())


def _read_string(data: _Data) -> str:
    return _quote(data.get_counted_bytes())


def _quote(value: bytes) -> str:
    def escape(found: re.Match[bytes]) -> bytes:
        return b"\\" + found[0] if found[0] in b'"\\' else b"\\%03d" % ord(found[0])

    escaped = re.sub(rb'["\\]|[^ -~]', escape, value).decode()
    return f'"{escaped}"'


def _read_time(data: _Data) -> str:
    return time.strftime("%Y%m%d%H%M%S", time.gmtime(data.get_uint32()))


def _read_salt(data: _Data) -> str:
    return data.get_counted_bytes().hex().upper() or "-"


def _read_hashed_name(data: _Data) -> str:
    return base64.b32hexencode(data.get_counted_bytes()).decode().rstrip("=")


def _read_types(data: _Data) -> str:
    """Read the windows of a bitmap of types (RFC 4034, 4.1.2)."""
    names = []
    while data.remaining():
        first = data.get_uint8() << 8
        names += _list_types(data.get_counted_bytes(), first)
    return " ".join(names)


def _list_types(bitmap: bytes, first: int = 0) -> list[str]:
    return [_format_type(first + bit) for bit in range(8 * len(bitmap)) if bitmap[bit // 8] & 0x80 >> bit % 8]


def _read_locator(data: _Data) -> str:
    return ":".join(f"{data.get_uint16():x}" for _ in range(4))


def _read_ipv4(data: _Data) -> str:
    return socket.inet_ntoa(data.get_bytes(4))


def _read_ipv6(data: _Data) -> str:
    return dns.ipv6.inet_ntoa(data.get_bytes(16))


def _read_gateway(data: _Data) -> str:
    """Read the gateway's type, the algorithm and the gateway of IPSECKEY (RFC 4025)."""
    kind = data.get_uint8()
    algorithm = data.get_uint8()
    read = {1: _read_ipv4, 2: _read_ipv6, 3: _read_name}.get(kind)
    return f"{kind} {algorithm} {read(data) if read else '.'}"


def _read_host_identity(data: _Data) -> str:
    """Read a HIP record (RFC 8005), whose data dig never splits."""
    tag_length, algorithm, key_length = data.get_struct("!BBH")
    tag = data.get_bytes(tag_length).hex().upper()
    key = base64.b64encode(data.get_bytes(key_length)).decode()
    return " ".join((str(algorithm), tag, key, *_read_all(data, _read_name)))


def _read_all(data: _Data, read: Field) -> list[str]:
    found = []
    while data.remaining():
        found.append(str(read(data)))
    return found


def _read_location(data: _Data) -> str:
    """Read a LOC record (RFC 1876)."""
    _version, *sizes, latitude, longitude, altitude = data.get_struct("!4B3I")
    sizes_cm = [(size >> 4) * 10 ** (size & 0x0F) for size in sizes]
    lengths = (f"{size // METER_CM}m" if size >= METER_CM else f"0.{size:02d}m" for size in sizes_cm)
    height = f"{(LOWEST_ALTITUDE_CM + altitude) / METER_CM:.2f}m"
    return " ".join((_format_angle(latitude, "N", "S"), _format_angle(longitude, "E", "W"), height, *lengths))


def _format_angle(value: int, positive: str, negative: str) -> str:
    minutes, thousandths = divmod(abs(value - EQUATOR), 60_000)
    return f"{minutes // 60} {minutes % 60} {thousandths / 1000:.3f} {positive if value >= EQUATOR else negative}"


def _read_partial_address(data: _Data) -> str:
    """Read an A6 record (RFC 2874)."""
    prefix = data.get_uint8()
    suffix = data.get_bytes(max(16 - prefix // 8, 0))
    address = dns.ipv6.inet_ntoa(suffix.rjust(16, b"\0")) if suffix else ""
    return f"{prefix} {address} {_read_name(data)}" if prefix else f"0 {address}"


def _read_atm_address(data: _Data) -> str:
    is_number = data.get_uint8() == 1
    address = data.get_remaining()
    return f"+{address.decode(errors='replace')}" if is_number else address.hex()


def _read_service_key(data: _Data) -> str:
    number = data.get_uint16()
    return SERVICE_KEYS.get(number, f"key{number}")


def _read_protocol(data: _Data) -> str:
    """Read a protocol of ``alpn``, which is escaped once as an item of a list, and once as text."""
    item = re.sub(rb"[,\\]", rb"\\\g<0>", data.get_counted_bytes())
    return _quote(item)[1:-1].replace(" ", r"\032")


SERVICE_ITEMS: dict[str, Field] = {
    "mandatory": _read_service_key,
    "alpn": _read_protocol,
    "port": _Data.get_uint16,
    "ipv4hint": _read_ipv4,
    "ech": _read_base64,
    "ipv6hint": _read_ipv6,
}


def _read_service_parameter(data: _Data) -> str:
    """Read a parameter of SVCB or HTTPS (RFC 9460)."""
    key = _read_service_key(data)
    value = data.get_counted_bytes(2)
    if not value:
        return key
    if key not in SERVICE_ITEMS:
        return f"{key}={_quote(value)}"
    items = ",".join(_read_all(_Data(value, is_split=False), SERVICE_ITEMS[key]))
    return f'{key}="{items}"' if key == "alpn" else f"{key}={items}"


def _read_certificate_kind(data: _Data) -> str:
    """Read the type, the key tag and the algorithm of CERT (RFC 4398)."""
    kind, tag, algorithm = data.get_struct("!HHB")
    return f"{CERTIFICATE_TYPES.get(kind, kind)} {tag} {ALGORITHMS.get(algorithm, algorithm)}"


def _format_type(number: int) -> str:
    return TYPE_NAMES.get(number) or dns.rdatatype.to_text(dns.rdatatype.RdataType.make(number))


_BYTE = _Data.get_uint8
_SHORT = _Data.get_uint16
_LONG = _Data.get_uint32
_SIGNED = (lambda data: _format_type(data.get_uint16()), _BYTE, _BYTE, _LONG, _read_time, _read_time, _SHORT)

LAYOUTS: dict[str, tuple[Field, ...]] = {
    name: fields
    for names, fields in {
        "DS CDS DLV TA": (_SHORT, _BYTE, _BYTE, _read_hex),
        "DNSKEY CDNSKEY KEY RKEY": (_SHORT, _BYTE, _BYTE, _read_base64),
        "RRSIG SIG": (*_SIGNED, _read_name, _read_base64),
        "NSEC": (_read_name, _read_types),
        "NSEC3": (_BYTE, _BYTE, _SHORT, _read_salt, _read_hashed_name, _read_types),
        "NSEC3PARAM": (_BYTE, _BYTE, _SHORT, _read_salt),
        "CSYNC": (_LONG, _SHORT, _read_types),
        "ZONEMD": (_LONG, _BYTE, _BYTE, _read_hex),
        "TLSA SMIMEA": (_BYTE, _BYTE, _BYTE, _read_hex),
        "SSHFP": (_BYTE, _BYTE, _read_hex),
        "SVCB HTTPS": (_SHORT, _read_name, lambda data: " ".join(_read_all(data, _read_service_parameter))),
        "CERT": (_read_certificate_kind, _read_base64),
        "IPSECKEY": (_BYTE, _read_gateway, _read_base64),
        "DHCID OPENPGPKEY HHIT BRID": (_read_base64,),
        "HIP": (_read_host_identity,),
        "LOC": (_read_location,),
        "GPOS": (_read_string, _read_string, _read_string),
        "NID L64": (_SHORT, _read_locator),
        "MD MF MB MG MR": (_read_name,),
        "MINFO TALINK": (_read_name, _read_name),
        "NXT": (_read_name, lambda data: " ".join(_list_types(data.get_remaining()))),
        "A6": (_read_partial_address,),
        "ATMA": (_read_atm_address,),
        "EID NIMLOC": (_read_hex,),
        "SINK": (_BYTE, _BYTE, _BYTE, _read_base64),
        "DOA": (_LONG, _LONG, _BYTE, _read_string, lambda data: base64.b64encode(data.get_remaining()).decode() or "-"),
    }.items()
    for name in names.split()
}
UNKNOWN: tuple[Field, ...] = (lambda data: rf"\# {data.remaining()}", _read_hex)
"""The layout of a type without a notation of its own (RFC 3597)."""


def format_data(record: Any, *, is_split: bool = True) -> str:
    """Return the data of a record as ``dig +short`` prints it."""
    if layout := LAYOUTS.get(_format_type(record.rdtype)):
        with suppress(dns.exception.DNSException):
            return _format_fields(layout, _Data(record.to_wire(), is_split=is_split))
    if isinstance(record, dns.rdata.GenericRdata):
        return _format_fields(UNKNOWN, _Data(record.data, is_split=is_split))
    return str(record.to_text())


def _format_fields(layout: tuple[Field, ...], data: _Data) -> str:
    return " ".join(text for read in layout if (text := str(read(data))))


def list_spellings(records: Any) -> list[tuple[str, ...]]:
    """Return the spellings of each record of a set, with its name, TTL, class and type. dig's is the first one.

    The last one is dnspython's. Like blackbox_exporter's, it has TLSA in lower case, and quotes all values of HTTPS.
    """
    start = f"{records.name} {records.ttl} {dns.rdataclass.to_text(records.rdclass)} {_format_type(records.rdtype)}"
    spellings = ((format_data(each), format_data(each, is_split=False), each.to_text()) for each in records)
    return [tuple(f"{start} {text}".rstrip() for text in dict.fromkeys(texts)) for texts in spellings]
