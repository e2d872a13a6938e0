"""Test that PostgreSQL's clients get the same results directly and through the proxies."""

# ruff: noqa: S608 - the statements contain only constants

import hashlib
import signal
import subprocess
import time
from contextlib import ExitStack, contextmanager

import pytest
from datapath.mesh import WAIT_S, Mesh, wait_for
from datapath.programs import (
    HOST,
    call_redis,
    expose,
    get_digest,
    read_digest,
    run,
    serve,
    serve_redis,
    start,
    start_client,
)
from datapath.relays import restart_gateways
from ports import reserve_port
from protocols.servers import UNPRIVILEGED, USER, create_folder, find_postgres_program

ROWS = 100_000
TEXT = "repeat(md5(id::text), 31)"
COPY_OUT = f"copy (select id, {TEXT} from generate_series(1, {ROWS}) id) to stdout"


def get_address(port):
    return f"--dbname=host={HOST} port={port} user={USER} dbname=postgres"


def get_psql(port, *statements):
    options = ["--no-psqlrc", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1", get_address(port)]
    return [find_postgres_program("psql"), *options, *(f"--command={each}" for each in statements)]


def query(port, *statements, data=b""):
    return run(*get_psql(port, *statements), data=data).decode().strip()


def wait_for_answer(port, statement, expected):
    wait_for(lambda: query(port, statement) == expected, f"{expected} from {statement}")


def wait_for_sessions(port, event, count):
    wait_for_answer(port, f"select count(*) from pg_stat_activity where wait_event = '{event}'", str(count))


@contextmanager
def serve_postgres(data):
    """Run a server, and yield its port. SIGINT is its fast shutdown, which ends replication in order."""
    port = reserve_port()
    command = [find_postgres_program("postgres"), "-D", data, "-h", HOST, "-p", port, "-k", "", "-F"]
    with serve(port, *UNPRIVILEGED, *command, stop=signal.SIGINT, cwd=data):

        def is_ready():
            with start(find_postgres_program("pg_isready"), "--quiet", get_address(port)) as process:
                return process.wait() == 0

        wait_for(is_ready, "the start of PostgreSQL")
        yield port


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    with Mesh(tmp_path_factory.mktemp("mesh"), servers=("eks", "gke")) as made:
        yield made


@pytest.fixture(scope="module")
def folder():
    with create_folder() as path:
        yield path


@pytest.fixture(scope="module")
def postgres(folder):
    run(
        *UNPRIVILEGED,
        find_postgres_program("initdb"),
        "--no-sync",
        "--auth=trust",
        "--wal-segsize=1",
        "primary",
        cwd=folder,
    )
    with serve_postgres(folder / "primary") as port:
        yield port


@pytest.fixture(scope="module")
def rows():
    """Return the 100 MB that COPY_OUT writes."""
    texts = (hashlib.md5(b"%d" % number, usedforsecurity=False).hexdigest() * 31 for number in range(1, ROWS + 1))
    return "".join(f"{number}\t{text}\n" for number, text in enumerate(texts, 1)).encode()


def test_copy_stores_all_rows(each_mesh, postgres, rows):
    count = 20_000
    data = rows[: rows.index(b"\n%d\t" % (count + 1)) + 1]
    statements = (
        "create temporary table copied (id integer, text text)",
        "copy copied from stdin",
        f"select count(distinct id) from copied where text = {TEXT}",
    )
    with expose(each_mesh, "copy-in", "tcp", postgres) as ports:
        for port in ports:
            assert query(port, *statements, data=data).splitlines() == ["CREATE TABLE", f"COPY {count}", str(count)]


def wait_for_stalled_copies(postgres, count):
    """Wait until all buffers between the server and the readers are full."""
    seen = []

    def is_stalled():
        seen.append(query(postgres, "select bytes_processed from pg_stat_progress_copy order by pid").split())
        return len(seen[-1]) == count and seen[-3:] == [seen[-1]] * 3

    wait_for(is_stalled, f"{count} stalled copies")
    wait_for_sessions(postgres, "ClientWrite", count)


def test_paused_copies_stay_whole_and_redis_answers(each_mesh, postgres, rows, tmp_path):
    with ExitStack() as stack:
        redis = stack.enter_context(serve_redis(tmp_path / "redis"))
        caches = stack.enter_context(expose(each_mesh, "cache", "tcp", redis))
        direct, exposed = stack.enter_context(expose(each_mesh, "copy-out", "tcp", postgres))
        # Four paused readers were enough to stall a shared tunnel.
        readers = [stack.enter_context(start_client(*get_psql(port, COPY_OUT))) for port in [direct, *[exposed] * 4]]
        wait_for_stalled_copies(postgres, len(readers))
        assert [call_redis(port, "ping") for port in caches] == [b"PONG\n"] * 2
        assert query(exposed, "select 1") == "1"
        assert {(read_digest(each.stdout), each.wait()) for each in readers} == {(get_digest(rows), 0)}


def assert_replicates(postgres, port, data):
    """Copy the primary through a port, and follow its changes through that port."""
    options = ("--checkpoint=fast", "--no-sync", "--write-recovery-conf", get_address(port))
    run(*UNPRIVILEGED, find_postgres_program("pg_basebackup"), "--pgdata", data, *options, cwd=data.parent)
    run(find_postgres_program("pg_verifybackup"), data)
    with serve_postgres(data) as standby:
        wait_for_answer(standby, "select status, sender_port from pg_stat_wal_receiver", f"streaming|{port}")
        query(postgres, f"insert into replicated select id, {TEXT} from generate_series(1, 10000) id")
        position = query(postgres, "select pg_current_wal_lsn()")
        wait_for_answer(standby, f"select pg_last_wal_replay_lsn() >= '{position}'", "t")
        summary = "select count(*), md5(string_agg(id || text, '' order by id)) from replicated"
        assert query(standby, summary) == query(postgres, summary)


def test_base_backup_and_streaming_replication_give_equal_rows(each_mesh, postgres, folder):
    query(
        postgres,
        "drop table if exists replicated",
        "create table replicated as select 0 as id, 'in the backup' as text",
    )
    # Both processes of pg_basebackup send Terminate on its first connection, and the server reads only one of them.
    # The standby stops without reading what the primary has just sent.
    with expose(each_mesh, "replication", "tcp", postgres, server_resets=1, client_resets=1) as ports:
        for port in ports:
            assert_replicates(postgres, port, folder / f"standby-{port}-{type(each_mesh).__name__}")


def test_interrupt_cancels_query(each_mesh, postgres):
    with expose(each_mesh, "cancel", "tcp", postgres) as ports:
        for port in ports:
            with start(*get_psql(port, f"select pg_sleep({WAIT_S})"), stderr=subprocess.PIPE) as psql:
                wait_for_sessions(postgres, "PgSleep", 1)
                psql.send_signal(signal.SIGINT)  # psql sends the cancellation on a second connection
                errors = psql.communicate(timeout=WAIT_S)[1]
            assert psql.returncode == 1
            assert b"ERROR:  canceling statement due to user request" in errors


def test_query_survives_link_outage_with_two_serving_datacenters(mesh, postgres):
    mesh.rules["weights"]["outage"] = {"eks": 1}
    with ExitStack() as stack:
        ports = stack.enter_context(expose(mesh, "outage", "tcp", postgres, {"outage_s": WAIT_S}, gke=postgres))
        holder = stack.enter_context(start_client(*get_psql(postgres), stdin=subprocess.PIPE))
        holder.stdin.write(b"select 'locked' from pg_advisory_lock(1);\n")
        holder.stdin.flush()
        assert holder.stdout.readline() == b"locked\n"
        statement = "select 'survived' from pg_advisory_lock_shared(1)"
        clients = [stack.enter_context(start_client(*get_psql(port, statement))) for port in ports]
        wait_for_sessions(postgres, "advisory", len(clients))
        with mesh.links["eks"].cut():
            end = time.monotonic() + 10
            wait_for(lambda: mesh.count("outage")["state"] == "unreachable", "the failover")
            holder.stdin.close()  # the server answers during the outage
            time.sleep(max(0, end - time.monotonic()))  # the outage under test
            assert clients[1].poll() is None
        assert [(each.stdout.read(), each.wait()) for each in clients] == [(b"survived\n", 0)] * 2


def test_copy_survives_killed_gateways(mesh, postgres, rows):
    with (
        expose(mesh, "gateways", "tcp", postgres) as (_, port),
        start_client(*get_psql(port, COPY_OUT)) as reader,
    ):
        digest = hashlib.sha256()
        for _ in range(3):
            digest.update(reader.stdout.read(len(rows) // 4))
            restart_gateways(mesh)
        digest.update(reader.stdout.read())
        assert (digest.hexdigest(), reader.wait()) == (get_digest(rows), 0)
