"""Compare each exchange with the server's own client, and read the server's counters and log afterwards."""

import socket
import ssl
from contextlib import ExitStack

import pytest
from datapath.mesh import WAIT_S, wait_for
from datapath.programs import HOST, call_redis
from protocols import servers
from protocols.servers import USER, try_client

from fakes.servers import CertificateFiles
from meshkit.base.protocols import protocol_catalog
from meshkit.base.protocols.conversations import Conversation, listen
from meshkit.base.protocols.exchange_steps import Hello, Inbox

PUBLIC_KEY = "B" * 42 + "A"


def ask(protocol, port, **hello):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with ExitStack() as stack:
        connection = stack.enter_context(socket.create_connection((HOST, port)))
        talk = Conversation(connection, WAIT_S, lambda plain: stack.enter_context(context.wrap_socket(plain)))
        return talk.run(protocol_catalog.start(protocol, Hello(authority=HOST, **hello), Inbox()))


def interrupt(port):
    """Close a connection after the greeting, as a TCP health check does. Return the greeting."""
    with socket.create_connection((HOST, port)) as connection:
        return listen(connection, WAIT_S)


@pytest.fixture(scope="module")
def running_mariadb():
    with servers.serve_mariadb("--plugin-load-add=auth_ed25519") as server:
        yield server


@pytest.fixture
def mariadb(running_mariadb):
    running_mariadb.administer("flush hosts; drop user if exists meshkit")
    return running_mariadb


@pytest.mark.parametrize("login", ["", f"identified via ed25519 using '{PUBLIC_KEY}'", "identified via unix_socket"])
def test_mariadb_counts_no_exchange_against_address(mariadb, login):
    if login:
        mariadb.administer(f"create user meshkit {login}")
    assert {ask("mysql", mariadb.port).outcome for _ in range(150)} == {"login"}
    assert mariadb.count_interrupted() == 0
    assert mariadb.log_in() == ""


def test_mariadb_that_blocks_address_is_refusal(mariadb):
    assert protocol_catalog.recognize(interrupt(mariadb.port)) == "mysql"
    for _ in range(100):
        interrupt(mariadb.port)
    wait_for(lambda: mariadb.count_interrupted() >= 100, "the block")
    answer = ask("mysql", mariadb.port)
    assert answer.outcome == "refused"
    assert answer.text.removeprefix("error 1129: ") in mariadb.log_in()


def test_mariadb_session_without_password_ends_in_order(mariadb):
    mariadb.administer("create user meshkit")
    before = mariadb.administer("show global status like 'Aborted_%'")
    assert ask("mysql", mariadb.port).outcome == "served"
    assert mariadb.administer("show global status like 'Aborted_%'") == before


@pytest.fixture(scope="module")
def postgres(tmp_path_factory):
    rules = f"""
        host all locked all reject
        hostssl all encrypted all scram-sha-256
        host all app all scram-sha-256
        host all {USER},gone all trust
    """
    files = CertificateFiles(tmp_path_factory.mktemp("postgres")).issue("server")
    with servers.serve_postgres(rules, "-l", files=files) as server:
        yield server


@pytest.mark.parametrize(
    ("user", "database", "tls_mode", "outcome"),
    [
        (USER, "postgres", "prefer", "served"),
        (USER, "gone", "prefer", "refused"),
        ("gone", "postgres", "disable", "refused"),
        ("app", "postgres", "require", "login"),
        ("encrypted", "postgres", "prefer", "login"),
        ("encrypted", "postgres", "disable", "refused"),
        ("locked", "postgres", "require", "refused"),
    ],
)
def test_postgres_answers_as_for_psql(postgres, user, database, tls_mode, outcome):
    before = postgres.read_log()
    answer = ask("postgres", postgres.port, user=user, database=database, tls_mode=tls_mode)
    address = f"host={HOST} port={postgres.port} user={user} dbname={database} sslmode={tls_mode}"
    error = try_client(servers.find_postgres_program("psql"), "-w", "-c", "select 1", address)
    assert answer.outcome == outcome
    assert ("no password supplied" if outcome == "login" else answer.text) in " ".join(error.split())
    assert bool(error) == (outcome != "served")
    if outcome != "refused":
        assert postgres.read_log() == before


def test_postgres_rule_for_made_up_user_is_only_doubtful(postgres):
    answer = ask("postgres", postgres.port)
    assert (answer.outcome, "no pg_hba.conf entry" in answer.text) == ("doubtful", True)
    assert ask("postgres", postgres.port, user=USER).outcome == "login"  # only the made-up database is missing


@pytest.mark.parametrize(
    ("options", "outcome"),
    [
        ((), "served"),
        (("--user", "default", "on", "#" + "0" * 64, "+@all"), "login"),
        (("--replicaof", HOST, "1", "--replica-serve-stale-data", "no"), "refused"),
    ],
)
def test_redis_answers_as_for_its_client(options, outcome):
    with servers.serve_redis(*options) as server:
        answer = ask("redis", server.port)
        reply = call_redis(server.port, "ping").decode()
        assert answer.outcome == outcome
        assert reply.startswith({"served": "PONG", "login": "NOAUTH"}.get(outcome, answer.text))
        assert "SECURITY" not in server.read_log()


@pytest.mark.parametrize(("state", "outcome"), [("SERVING", "served"), ("NOT_SERVING", "refused"), ("", "served")])
def test_grpc_answers_as_for_its_client(state, outcome):
    with servers.serve_grpc(state) as port:
        answer = ask("grpc", port)
        assert (answer.outcome, answer.text.split()[0]) == (outcome, servers.check_grpc(port))


def test_sshd_logs_orderly_disconnect():
    with servers.serve_ssh() as server:
        answer = ask("ssh", server.port)
        assert (answer.outcome, answer.text[:15]) == ("login", "SSH-2.0-OpenSSH")
        wait_for(lambda: "Received disconnect" in server.read_log(), "the log line")
        assert "error" not in server.read_log()
