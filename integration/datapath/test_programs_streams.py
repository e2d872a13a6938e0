"""Test that Redis, socat and etcd give the same results directly and through the proxies."""

import json
import random
import signal

import pytest
from datapath.mesh import WAIT_S, wait_for
from datapath.programs import HOST, MB, call_redis, expose, get_digest, run, serve, serve_redis, start_client
from ports import reserve_port

from linux_only import require_programs
from meshkit.lab import toolchain

DATA = random.Random(0).randbytes(20 * MB)  # noqa: S311 - sample data


@pytest.fixture(scope="module")
def redis(mesh, tmp_path_factory):
    """Yield the direct and the exposed port."""
    # A ping that arrives while a replica disconnects would cause a reset.
    options = ("--enable-debug-command", "local", "--repl-ping-replica-period", 3600)
    with (
        serve_redis(tmp_path_factory.mktemp("redis") / "primary", *options) as port,
        expose(mesh, "redis", "tcp", port) as ports,
    ):
        yield ports


def test_redis_answers_each_pipelined_command(redis):
    count = 100_000
    for port in redis:
        commands = b"".join(b"RPUSH list-%d %d\r\n" % (port, number) for number in range(count))
        assert call_redis(port, "--pipe", data=commands).endswith(b"errors: 0, replies: %d\n" % count)
        assert list(map(int, call_redis(port, "lrange", f"list-{port}", 0, -1).split())) == list(range(count))


def test_redis_returns_large_value(redis):
    for port in redis:
        assert call_redis(port, "-x", "set", "large", data=DATA) == b"OK\n"
        assert get_digest(call_redis(port, "getdel", "large")) == get_digest(DATA + b"\n")


def test_redis_subscriber_gets_each_message_in_order(redis):
    for port in redis:
        with start_client("redis-cli", "-h", HOST, "-p", port, "--csv", "subscribe", "news") as subscriber:
            while (line := subscriber.stdout.readline()) != b'"subscribe","news",1\n':
                assert line.startswith(b"Reading messages")
            for numbers in (range(1), range(1, 5000)):
                call_redis(port, "--pipe", data=b"".join(b"PUBLISH news %d\r\n" % each for each in numbers))
                for each in numbers:
                    assert subscriber.stdout.readline() == b'"message","news","%d"\n' % each


def test_redis_replica_gets_snapshot_and_later_writes(redis, tmp_path):
    primary = redis[0]
    call_redis(primary, "flushall")
    for port in redis:
        call_redis(primary, "-x", "set", "in-snapshot", data=DATA[: 8 * MB])
        options = ("--replicaof", HOST, port, "--repl-timeout", 7200, "--enable-debug-command", "local")
        with serve_redis(tmp_path / str(port), *options) as replica:
            wait_for(lambda at=replica: b"master_link_status:up" in call_redis(at, "info"), "the snapshot")
            call_redis(primary, "-x", "set", f"later-{port}", data=DATA[:MB])
            wait_for(lambda at=replica, key=f"later-{port}": call_redis(at, "exists", key) == b"1\n", "the write")
            assert call_redis(replica, "debug", "digest") == call_redis(primary, "debug", "digest")
            call_redis(replica, "replicaof", "no", "one")


def test_redis_subscriber_gets_messages_that_are_published_while_gateways_are_away(mesh, redis):
    direct, exposed = redis
    with start_client("redis-cli", "-h", HOST, "-p", exposed, "--csv", "subscribe", "outage") as subscriber:
        while (line := subscriber.stdout.readline()) != b'"subscribe","outage",1\n':
            assert line.startswith(b"Reading messages")
        mesh.links["eks"].kill()
        call_redis(direct, "--pipe", data=b"".join(b"PUBLISH outage %d\r\n" % each for each in range(5000)))
        mesh.links["eks"].start()
        for each in range(5000):
            assert subscriber.stdout.readline() == b'"message","outage","%d"\n' % each
    mesh.wait_for_states("redis", eks="ready")


SOCAT = {
    "download": ("-U {listen} OPEN:data", "-u {connect} CREATE:at-client"),
    "upload": ("-u {listen} CREATE:at-server", "-U {connect} OPEN:data"),
    "client-ends-first": ("{listen} EXEC:./answer", "{connect} OPEN:data!!CREATE:at-client"),
    "server-ends-first": ("{listen} OPEN:data!!CREATE:at-server", "{connect} EXEC:./answer"),
}
"""The arguments of the server and of the client. The program ``answer`` starts to send after the end of its input."""


@pytest.fixture(scope="module")
def socat(mesh):
    """Yield the direct and the exposed port. Each test starts its own server."""
    require_programs("socat")
    with expose(mesh, "socat", "tcp", reserve_port()) as ports:
        yield ports


@pytest.mark.parametrize("name", SOCAT)
def test_socat_transfers_each_byte(socat, tmp_path, name):
    (tmp_path / "data").write_bytes(DATA)
    (tmp_path / "answer").write_text("#!/bin/sh\ncat >request && exec cat request\n")
    (tmp_path / "answer").chmod(0o755)
    command = ("socat", "-t", WAIT_S)  # by default, socat exits half a second after a half-close
    for port in socat:
        addresses = {"listen": f"TCP-LISTEN:{socat[0]},bind={HOST},reuseaddr", "connect": f"TCP:{HOST}:{port}"}
        server, client = (each.format_map(addresses).split() for each in SOCAT[name])
        with serve(socat[0], *command, *server, cwd=tmp_path) as process:
            run(*command, *client, cwd=tmp_path)
            assert process.wait(WAIT_S) == 0
        (received,) = tmp_path.glob("at-*")
        assert get_digest(received.read_bytes()) == get_digest(DATA)
        received.unlink()


@pytest.fixture(scope="module")
def etcd(tmp_path_factory):
    port = reserve_port()
    clients = f"http://{HOST}:{port}"
    peers = f"http://{HOST}:{reserve_port()}"
    options = [
        *(f"--listen-client-urls={clients}", f"--advertise-client-urls={clients}"),
        *(f"--listen-peer-urls={peers}", f"--initial-advertise-peer-urls={peers}"),
        f"--initial-cluster=default={peers}",
        f"--data-dir={tmp_path_factory.mktemp('etcd')}",
        *("--unsafe-no-fsync", "--log-level=error"),
    ]
    with serve(port, toolchain.tool("etcd"), *options):
        yield port


def get_etcdctl(port):
    return ["etcdctl", f"--endpoints={HOST}:{port}", f"--dial-timeout={WAIT_S}s", f"--command-timeout={WAIT_S}s"]


@pytest.mark.lab  # for its etcd
@pytest.mark.parametrize("protocol", ["grpc", "tcp"])
def test_etcd_watch_gets_each_event_in_order(mesh, etcd, protocol):
    batches = 5
    # Each etcdctl, also those for get and watch, can exit without reading the server's last HTTP/2 frames.
    with expose(mesh, f"etcd-{protocol}", protocol, etcd, client_resets=batches + 2) as ports:
        for port in ports:
            etcdctl = get_etcdctl(port)
            revision = json.loads(run(*etcdctl, "get", "any", "--write-out=json"))["header"]["revision"]
            with start_client(*etcdctl, "watch", "--prefix", "key", f"--rev={revision + 1}") as watch:
                for batch in range(batches):
                    pairs = [(f"key-{batch}-{number}", f"{number:01000}") for number in range(100)]
                    puts = "".join(f"put {key} {value}\n" for key, value in pairs)
                    assert run(*etcdctl, "txn", data=f"\n{puts}\n\n".encode()).startswith(b"SUCCESS")
                    expected = "".join(f"PUT\n{key}\n{value}\n" for key, value in pairs).encode()
                    assert watch.stdout.read(len(expected)) == expected
                watch.send_signal(signal.SIGINT)
                assert watch.stdout.read() == b""
