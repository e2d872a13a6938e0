"""Compare the text of each type of DNS record with dig's."""

import base64
import re
import subprocess

import dns.message
import dns.rdatatype
import dns.rrset
import pytest

from linux_only import require_programs
from meshkit.probes.mechanisms import dns_records
from meshkit.probes.mechanisms.dns import DnsCheck, DnsTarget
from probes.mechanisms.test_udp import server
from probes.once import observe

NAME = "2t7b4g4vsa5smi47k61mv5bv1a22bojr.test."
"""dig refuses an NSEC3 record unless its name is a hash."""

SHA1 = "0123456789abcdefabcd" * 2
SHA256 = "0123456789abcdef" * 4
SHA384 = "0123456789abcdef" * 6
KEY = base64.b64encode(bytes(range(64))).decode()
ECH = "AEX+DQBBpQAgACB/RU5hAC5mXe3uOZtNY58Bc8UU1cd4QBxQzqirMlWZeQAEAAEAAQASY2xvdWRmbGFyZS1lY2guY29tAAA="
RECORDS = rf"""
A 192.0.2.1
A6 \# 17 0020010db8000000000000000000000001
A6 \# 12 400000000000000001016100
A6 \# 4 80016100
AAAA 2001:db8::1
AAAA ::ffff:1.2.3.4
AAAA ::1.2.3.4
AAAA 1:0:2:3:4:5:6:7
AAAA 64:ff9b::1.2.3.4
AFSDB 1 a.
AMTRELAY 10 0 1 1.2.3.4
AMTRELAY 10 1 3 a.
AMTRELAY 10 0 0 .
APL 1:192.168.32.0/21 !1:192.168.38.0/28 2:ff00::/8
AVC "a"
BRID {KEY}
CAA 0 issue "a.org; b=c"
CAA 128 iodef "a\"\\ \200"
CDNSKEY 257 3 13 {KEY}
CDS 1 13 2 {SHA256}
CDS 0 0 0 00
CERT PKIX 1 RSASHA256 {KEY}
CERT 99 1 99 {KEY}
CERT PGP 0 0 {KEY}
CERT PGP 0 6 {KEY}
CERT PGP 0 7 {KEY}
CERT PGP 0 4 {KEY}
CNAME a\032b\$\@.example.
CSYNC 66 3 A NS AAAA
CSYNC 1 0
DHCID {KEY}
DLV 1 13 2 {SHA256}
DNAME a.
DNSKEY 257 3 13 {KEY}
DS 1 13 2 {SHA256}
DS 1 13 1 {SHA1}
DS 1 13 4 {SHA384}
DSYNC CDS NOTIFY 53 a.
DSYNC CDS 9 53 a.
EUI48 00-00-5e-00-53-2a
EUI64 00-00-5e-ef-10-00-00-2a
GPOS -22.6882 116.8652 250.0
HHIT {KEY}
HINFO "a b" ""
HIP 2 200100107b1a74df365639cc39f1d578 {KEY} a. b.
HIP 2 abcd {KEY}
HTTPS 1 . alpn=h2
HTTPS 1 . alpn="a\\,b,c d" key999="a\032b\"\200"
IPSECKEY 10 1 2 192.0.2.38 {KEY}
IPSECKEY 10 0 2 . {KEY}
IPSECKEY 10 3 2 a.b. {KEY}
IPSECKEY 10 2 2 2001:db8::1 {KEY}
ISDN "150862028003217" "004"
ISDN "150862028003217"
KEY 256 3 13 {KEY}
KEY 49152 3 13
KX 1 a.
L32 10 10.1.2.0
L64 10 2001:0DB8:1140:1000
LOC 52 22 23.000 N 4 53 32.000 E -2.00m 0.00m 10000m 10m
LOC 52 22 23.5 S 4 53 32.000 W 20.5m
LOC 0 0 0 N 0 0 0 E -0.5m 0.5m 20m 0.03m
LP 10 a.
MB \# 3 016100
MD \# 3 016100
MF \# 3 016100
MG \# 3 016100
MINFO \# 6 016100016200
MR \# 3 016100
MX 10 a.example.
NAPTR 1 2 "u" "E2U+sip" "!^.*$!sip:a\\@b!" .
NID 10 0014:4fff:ff20:ee64
NINFO "a"
NS Ns.Example.
NSAP 0x47000580005a0000000001e133ffffff00016100
NSAP-PTR a.
NSEC a. A NS RRSIG TYPE1234 CAA TYPE23
NSEC3 1 1 12 aabbccdd 2t7b4g4vsa5smi47k61mv5bv1a22bojr A RRSIG
NSEC3 1 1 12 - 2t7b4g4vsa5smi47k61mv5bv1a22bojr
NSEC3PARAM 1 0 12 aabbccdd
NSEC3PARAM 1 0 0 -
NULL \# 2 abcd
NXT \# 4 01610040
OPENPGPKEY {KEY}
PTR a.example.
PX 1 a. b.
RESINFO "qnamemin" "exterr=15"
RP a. b.
RRSIG A 13 2 300 20300101000000 20200101000000 1 a. {KEY}
RT 1 a.
SIG A 13 2 300 20300101000000 20200101000000 1 a. {KEY}
SMIMEA 3 1 1 {SHA256}
SOA ns. a\.b.example. 1 2 3 4 5
SPF "v=spf1 -all"
SRV 1 2 3 a.
SSHFP 4 2 {SHA256}
SVCB 0 a.
SVCB 1 a. mandatory=alpn,port alpn=h2,h3 no-default-alpn port=443 ipv4hint=1.2.3.4,1.2.3.5
SVCB 1 a. ech={ECH} ipv6hint=::1,2001:db8::1 key7=/q{{?dns}} key8 key999=abc key1000
TA \# 36 00010d02{SHA256}
TLSA 3 1 1 {SHA256}
TXT "a\"b;\\c @" "\195\164\010\127" ""
TYPE100 \# 2 abcd
TYPE101 \# 1 ab
TYPE102 \# 1 ab
TYPE259 \# 15 00000001000000020103612f62abcd
TYPE259 \# 10 00000001000000020100
TYPE31 \# 2 abcd
TYPE32 \# 2 abcd
TYPE34 \# 3 00abcd
TYPE34 \# 3 013132
TYPE40 \# 5 010203abcd
TYPE57 \# 6 00000301abcd
TYPE58 \# 6 016100016200
TYPE65280 \# 32 {SHA256}
TYPE65280 \# 0
UNSPEC \# 2 abcd
URI 1 2 "https://a/b"
URI 1 2 "a\"\\ b"
WALLET "a" "b"
WKS 1.2.3.4 6 25 80
X25 "311061700956"
ZONEMD 1 1 1 {SHA384}
""".strip().splitlines()
OF_MESSAGES = {"TYPE0", "NONE", "OPT", "TKEY", "TSIG", "IXFR", "AXFR", "MAILA", "MAILB", "ANY", "NXNAME"}
"""The types that no zone has."""


def serve(record):
    kind, value = record.split(" ", 1)

    def reply(endpoint, data, sender):
        response = dns.message.make_response(dns.message.from_wire(data))
        response.answer.append(dns.rrset.from_text(NAME, 30, "IN", kind, value))
        endpoint.sendto(response.to_wire(), sender)

    return server(reply)


def dig(port, *options):
    """Return the name, the TTL, the class, the type and the data of the record."""
    require_programs("dig")
    command = ["dig", "-r", "@127.0.0.1", "-p", str(port), "+noall", "+answer", *options, NAME]
    return subprocess.check_output(command, text=True, timeout=60).strip().split(None, 4)


def probe(port, *checks):
    return observe(DnsTarget(NAME, "ANY", "127.0.0.1", port, checks=checks), timeout_s=30)


def test_records_cover_all_types():
    covered = {dns.rdatatype.from_text(record.split()[0]) for record in RECORDS}
    known = {each for each in dns.rdatatype.RdataType if each.name not in OF_MESSAGES}
    assert (known | set(dns_records.TYPE_NAMES)) - covered == set()


@pytest.mark.parametrize("record", RECORDS, ids=lambda record: record[:24])
def test_record_has_text_of_dig(record):
    with serve(record) as port:
        usual = dig(port)
        lines = (" ".join(usual), " ".join(dig(port, "+nosplit")))
        sample = probe(port, *(DnsCheck(matches=f"^{re.escape(line)}$") for line in lines))
    assert (sample.reason, sample.detail, sample.answers) == ("ok", "", (usual[-1],))


@pytest.mark.parametrize("digest", [SHA256, SHA256.upper(), f"{SHA256[:56]} {SHA256[56:]}".upper()])
@pytest.mark.parametrize(
    ("condition", "reason"), [("matches", "ok"), ("all_match", "ok"), ("not_matches", "dns_answer")]
)
def test_each_spelling_of_digest_counts(digest, condition, reason):
    with serve(f"DS 1 13 2 {SHA256}") as port:
        assert probe(port, DnsCheck(**{condition: f" {digest}$"})).reason == reason


def test_miss_quotes_text_of_dig():
    with serve(f"DS 1 13 1 {SHA1}") as port:
        assert probe(port, DnsCheck(matches="FFFF")).detail.endswith(f"30 IN DS 1 13 1 {SHA1.upper()}")


def test_invalid_data_of_old_type_is_shown_as_bytes():
    with serve(r"MINFO \# 2 c00c") as port:
        assert probe(port).answers == (r"\# 2 C00C",)
