"""Keep sessions of PostgreSQL, Redis and etcd busy while ``rotate tokens`` replaces the gateways, and during an outage.

The servers report whether a client has reconnected. The clients' data shows whether bytes were lost or repeated.
"""

import re
import time
from contextlib import contextmanager

import pytest
from expose.apps import SERVING
from expose.mesh_pods import find_relay_bugs, list_gateways
from expose.test_postgres import DUMP, HOST, LOCAL, PGBENCH, ledger  # noqa: F401 - a fixture
from federation.mesh import wait_for
from lab_clusters import CUTS_LINKS

pytestmark = [pytest.mark.lab, pytest.mark.slow, CUTS_LINKS]
OUTAGE_S = 20
PROGRESS = 10
"""The number of answers that show that a session continues."""

SOURCE = f"host={HOST} user=postgres sslmode=verify-full sslrootcert=/files/tls.crt"
SLOW_DUMP = f"""cd /tmp; touch dump
( (pg_dump -d '{SOURCE}' --data-only; echo $? > dump-code) |
  (until [ -e stop ]; do dd bs=16k count=1 status=none; sleep 0.5; done; cat) > dump; touch dumped
) > dump-errors 2>&1 &"""
"""Reads so slowly that the dump lasts until the file ``stop`` exists."""

REDIS_SESSION = r"""cd /tmp
( printf 'CLIENT SETNAME session\r\n'
  until [ -e stop ]; do printf 'INCR counter\r\n'; sleep 0.2; done
  printf 'QUIT\r\n'; until [ "$(grep -c OK redis)" = 2 ]; do sleep 0.2; done
) 2> /dev/null | nc redis 6379 > redis 2>&1 &"""

ETCD_WATCH = r"""cd /tmp; printf '\0\0\0\0\5\n\3\n\1a' > request
curl -sSN --http2-prior-knowledge -H 'content-type: application/grpc' -H 'te: trailers' --data-binary @request \
etcd:2379/etcdserverpb.Watch/Watch > watch 2> watch-errors & echo $! > watcher"""
"""The request is the gRPC message that creates a watch of the key ``a``."""

ETCD_WRITER = r"""cd /tmp
( count=0
  until [ -e stop ]; do
    count=$((count + 1)); value=$(printf "value-$count;" | base64)
    curl -s localhost:2379/v3/kv/put -d "{\"key\": \"YQ==\", \"value\": \"$value\"}"; sleep 0.5
  done; echo $count > written
) > /dev/null 2>&1 &"""


class Postgres:
    """Streaming replication under pgbench, and a dump by the replica's pod."""

    def __init__(self, servers):
        self.servers = servers
        self.digest = ""

    def start(self):
        self.servers.run("db-0", "echo 'hostssl all all all trust' >> /tmp/data/pg_hba.conf")
        self.servers.query("db-0", "select pg_reload_conf()")
        self.servers.run("db-0", f"pgbench {LOCAL} --initialize --scale=5 --quiet postgres")
        self.servers.wait_for_replica()
        self.digest = self.servers.run("db-0", DUMP)
        self.servers.run("replica-0", SLOW_DUMP)
        wait_for(lambda: self.count_answers()[1] > 0, "the start of the dump")
        self.servers.run("db-0", f"{PGBENCH} --no-vacuum > /dev/null 2>&1 & echo $! > /tmp/pgbench")

    def identify(self):
        """Return the backends of both connections. Each must still have data to send."""
        sending = "select pid from pg_stat_activity where state = 'active' and client_addr is not null order by pid"
        backends = self.servers.query("db-0", sending).split()
        assert len(backends) == 2, self.servers.run("replica-0", "cat /tmp/dump-errors")
        return backends

    def count_answers(self):
        return self.servers.count("replica-0"), int(self.servers.run("replica-0", "wc -l < /tmp/dump"))

    def stop(self):
        self.servers.run("replica-0", "touch /tmp/stop")
        self.servers.run("db-0", "kill $(cat /tmp/pgbench); true")

    def verify(self):
        wait_for(lambda: "dumped" in self.servers.run("replica-0", "ls /tmp"), "the end of the dump")
        assert self.servers.run("replica-0", "cat /tmp/dump-errors /tmp/dump-code") == "0"
        assert self.servers.run("replica-0", f"cat /tmp/dump | {DUMP.partition(' | ')[2]}") == self.digest
        clients = "select count(*) from pg_stat_activity where application_name = 'pgbench'"
        wait_for(lambda: self.servers.query("db-0", clients) == "0", "the end of pgbench")
        self.servers.wait_for_replica()
        assert self.servers.run("replica-0", DUMP) == self.servers.run("db-0", DUMP)


class Redis:
    """A connection that increments a counter."""

    def __init__(self, store):
        self.store = store

    def call(self, command):
        return self.store.run(f"redis-cli {command}", SERVING, "servers", self.store.far)

    def read_answers(self):
        return [int(each) for each in re.findall(r":(\d+)", self.store.run("cat /tmp/redis"))]

    def start(self):
        self.store.expose("redis", only_far=True)
        self.store.run(REDIS_SESSION)

    def identify(self):
        """Return the session's client ID."""
        clients = re.findall(r"(?m)^id=(\d+) .* name=session ", self.call("client list"))
        assert len(clients) == 1, self.store.run("tail -n 3 /tmp/redis")
        return clients

    def count_answers(self):
        return (len(self.read_answers()),)

    def stop(self):
        self.store.run("touch /tmp/stop")

    def verify(self):
        wait_for(lambda: self.store.run("grep -c OK /tmp/redis") == "2", "the end of Redis's session")
        assert self.read_answers() == list(range(1, int(self.call("get counter")) + 1))


class Etcd:
    """A watch over gRPC, of a key that changes constantly."""

    def __init__(self, store):
        self.store = store

    def run_in_server(self, script):
        return self.store.run(script, SERVING, "servers", self.store.far)

    def read_answers(self):
        return [int(each) for each in re.findall(r"value-(\d+);", self.store.run("strings /tmp/watch"))]

    def start(self):
        self.store.expose("etcd", only_far=True)
        self.store.run(ETCD_WATCH)
        wait_for(lambda: self.store.run("wc -c < /tmp/watch") != "0", "the start of the watch")
        self.run_in_server(ETCD_WRITER)

    def identify(self):
        """Return how many watches have ever started. One must be open."""
        metrics = self.run_in_server("curl -s localhost:2379/metrics")
        assert "\netcd_debugging_mvcc_watcher_total 1\n" in metrics, self.store.run("cat /tmp/watch-errors")
        (started,) = re.findall(r'grpc_server_started_total\{.*"etcdserverpb.Watch".*\} (\d+)', metrics)
        return started

    def count_answers(self):
        return (len(self.read_answers()),)

    def stop(self):
        self.run_in_server("touch /tmp/stop")

    def verify(self):
        wait_for(lambda: self.run_in_server("cat /tmp/written").isdigit(), "the last write")
        written = int(self.run_in_server("cat /tmp/written"))
        wait_for(lambda: written in self.read_answers(), "the last event")
        assert self.read_answers() == list(range(1, written + 1))


@pytest.fixture
def sessions(store, ledger):  # noqa: F811 - the imported fixture
    made = (Postgres(ledger), Redis(store), Etcd(store))
    try:
        for each in made:
            each.start()
        yield made
    finally:  # proxies wait for connections
        store.run("touch /tmp/stop; kill $(cat /tmp/watcher)")


def wait_for_answers(session):
    before = session.count_answers()

    def has_continued():
        return all(new > old + PROGRESS for new, old in zip(session.count_answers(), before, strict=True))

    wait_for(has_continued, f"answers from {type(session).__name__}")


@contextmanager
def without_reconnection(sessions):
    """Afterwards, all sessions must continue, and the servers must report the same connections."""
    for each in sessions:
        wait_for_answers(each)
    before = [each.identify() for each in sessions]
    yield
    for each, connections in zip(sessions, before, strict=True):
        assert each.identify() == connections
        wait_for_answers(each)
    assert [each.identify() for each in sessions] == before


def test_sessions_survive_rotation_of_tokens_and_outage(sessions, federated):
    lab = federated.lab
    old = list_gateways(lab, *lab.names)
    with without_reconnection(sessions):
        federated.meshkit("rotate", "tokens", "--yes")
        wait_for(lambda: old.isdisjoint(list_gateways(lab, *lab.names)), "the end of the old gateways")

    with without_reconnection(sessions):
        federated.meshkit("lab", "cut", *lab.names)
        try:
            time.sleep(OUTAGE_S)
        finally:
            federated.meshkit("lab", "heal", *lab.names)

    for each in sessions:
        each.stop()
    for each in sessions:
        each.verify()
    assert find_relay_bugs(lab) == []
