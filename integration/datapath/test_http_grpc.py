"""Call etcd's gRPC API directly and through the proxies."""

import hashlib
import io

import pytest
from datapath import http_programs
from datapath.http2_wire import head, open_session
from datapath.http_cases import MEGABYTE

pytestmark = pytest.mark.lab  # for its etcd


@pytest.fixture(scope="module")
def ports(each_mesh, tmp_path_factory):
    """Yield the direct and the proxied port of etcd, which has the key ``large``."""
    with http_programs.run_etcd(tmp_path_factory.mktemp("etcd")) as port:
        proxied = each_mesh.expose("etcd", "grpc", eks=port)
        assert get_status(call(proxied, "KV/Put", field(1, b"large") + field(2, MEGABYTE))) == "0"
        yield port, proxied


def field(number, value):
    """Return a Protocol Buffers field with bytes or a message."""
    size, digits = len(value), []
    while size > 127:
        digits.append(size & 127 | 128)
        size >>= 7
    return bytes([number << 3 | 2, *digits, size]) + value


def frame(message):
    return b"\0" + len(message).to_bytes(4) + message


def read_blobs(body):
    """Yield field 3 of each message, which holds the bytes in a SnapshotResponse."""
    while prefix := body.read(5):
        end = body.tell() + int.from_bytes(prefix[1:])
        while body.tell() < end:
            tag = read_number(body)
            number = read_number(body)
            value = body.read(number) if tag & 7 == 2 else number
            if tag >> 3 == 3:
                yield value


def read_number(body):
    (byte,) = body.read(1)
    return byte if byte < 128 else byte & 127 | read_number(body) << 7


def start(session, method, *headers):
    grpc = (("content-type", "application/grpc"), ("te", "trailers"))
    return session.start(head("POST", f"/etcdserverpb.{method}", *grpc, *headers))


def call(port, method, message, *headers):
    """Return the response to a call with one message, without the date that a proxy adds."""
    with open_session(port) as session:
        number = start(session, method, *headers)
        session.send(number, frame(message))
        found = session.finish(number)
    return found | {"blocks": [[each for each in block if each[0] != "date"] for block in found["blocks"]]}


def get_status(found):
    return dict(found["blocks"][-1])["grpc-status"]


@pytest.mark.parametrize(
    ("method", "message", "headers", "status"),
    [
        ("KV/Range", field(1, b"large"), [], "0"),
        ("KV/Range", field(1, b"large"), [("grpc-timeout", "1H"), ("own_name-bin", "AAE")], "0"),
        ("KV/Range", b"", [], "3"),
        ("KV/Range", field(1, b"large") + b"\x20\x7f", [], "11"),
        ("KV/Range", b"\xff", [], "13"),
        ("KV/Put", field(1, b"a") + field(2, MEGABYTE + MEGABYTE[:700_000]), [], "3"),
        ("Auth/UserGet", field(1, b"nobody"), [], "9"),
        ("KV/Unknown", b"", [], "12"),
    ],
    ids=["large", "metadata", "no key", "future", "garbage", "too large", "no user", "unknown"],
)
def test_unary_call_is_the_same(ports, method, message, headers, status):
    direct, proxied = (call(port, method, message, *headers) for port in ports)
    assert proxied == direct
    assert get_status(direct) == status


def test_stream_from_the_server_carries_a_snapshot_with_its_digest(ports):
    with open_session(ports[1]) as session:
        number = start(session, "Maintenance/Snapshot")
        session.send(number, frame(b""))
        assert get_status(session.finish(number)) == "0"
    *parts, digest = read_blobs(io.BytesIO(session.streams[number].body))
    assert hashlib.sha256(b"".join(parts)).digest() == digest
    assert MEGABYTE in b"".join(parts)


def test_stream_in_both_directions_carries_the_same_events(ports):
    def wait_for_text(session, number, text):
        session.wait(lambda: text in session.streams[number].body)
        return bytes(session.streams[number].body)

    with open_session(ports[0]) as direct, open_session(ports[1]) as proxied:
        watches = {session: start(session, "Watch/Watch") for session in (direct, proxied)}
        for key in (b"one", b"two"):
            for session, number in watches.items():
                stream = session.streams[number]
                size = len(stream.body)
                session.send(number, frame(field(1, field(1, key))), ends=False)
                session.wait(lambda stream=stream, size=size: len(stream.body) > size)
            call(ports[1], "KV/Put", field(1, key) + field(2, b"value of " + key))
            first, second = (wait_for_text(*each, b"value of " + key) for each in watches.items())
            assert first == second
