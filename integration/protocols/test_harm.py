"""Aim probes, traces and the test connections of exposures at real servers, and read their counters and logs."""

import json
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest
from datapath.mesh import WAIT_S, Mesh, wait_for
from datapath.programs import HOST, call_redis
from protocols import servers
from protocols.servers import USER, try_client
from protocols.test_exchanges import interrupt

from fakes.servers import CertificateFiles
from meshkit.diagnosis.trace.mesh.collect.tagged_request import ask_server
from meshkit.probes.engine import Engine
from meshkit.probes.mechanisms import greeting
from meshkit.probes.mechanisms.grpc import GrpcTarget
from meshkit.probes.mechanisms.http import HttpTarget
from meshkit.probes.mechanisms.mysql import MysqlTarget
from meshkit.probes.mechanisms.postgres import PostgresTarget
from meshkit.probes.mechanisms.redis import RedisTarget
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.mechanisms.tls import TlsTarget
from meshkit.probes.probe import Probe
from meshkit.probes.sample import Series
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.services.expose.pod import timed_calls
from meshkit.services.expose.pod.agent_state import SharedState
from meshkit.services.expose.pod.proxy_names import REFUSAL
from meshkit.services.expose.pod.self_tests import HostChecker

CANARY = "canary-3f9a1c"


def probe(target, count=1, interval_s=0.02, **options):
    samples = []
    resources = ProbeResources(**options)
    try:
        wanted = Probe("p", Series("local", "db", "db", target.mechanism), target, interval_s, WAIT_S)
        Engine(resources, lambda _, sample: samples.append(sample)).run([wanted], count=count)
    finally:
        resources.close()
    return samples


def run_locally(tmp_path, *arguments):
    command = [Path(sys.executable).with_name("meshkit"), "probe", "run", "local", *arguments]
    environment = {"MESHKIT_STATE_DIR": str(tmp_path), "HOME": str(tmp_path)}
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=WAIT_S, check=False)


def connect_as_trace(port):
    """Connect as a proxy's agent does for traces of exposures and ``check --deep``."""
    result = timed_calls.connect(f"{HOST}:{port}", timed_calls.LISTEN_S)
    return REFUSAL + result["refusal"] if "refusal" in result else result["error"] or "connected"


def ask_as_mesh_trace(port, protocol):
    kube = SimpleNamespace(forward=lambda *_: nullcontext(port))
    return ask_server(kube, SimpleNamespace(name="web", namespace="shop"), port, "tag", protocol)


@pytest.fixture(scope="module")
def running_mariadb():
    with servers.serve_mariadb() as server:
        yield server


@pytest.fixture
def mariadb(running_mariadb):
    running_mariadb.administer("flush hosts")
    return running_mariadb


@pytest.fixture(scope="module")
def call_exposure(running_mariadb, tmp_path_factory):
    with Mesh(tmp_path_factory.mktemp("mesh")) as mesh:
        mesh.expose("db", "tcp", eks=running_mariadb.port)
        yield lambda: mesh.caller.read(f"/request?key={mesh.get_key('db')}")


@pytest.mark.parametrize("kind", [TcpTarget, MysqlTarget])
def test_probes_interrupt_no_handshake(mariadb, kind):
    samples = probe(kind(HOST, mariadb.port), 20, may_repeat=False)
    assert "MariaDB" in samples[-1].answers[1]
    assert mariadb.count_interrupted() == 0
    assert [each.reason for each in probe(kind(HOST, mariadb.port), 120)] == ["ok"] * 120
    assert mariadb.count_interrupted() <= 50  # while the first greeting is in transit
    assert mariadb.log_in() == ""


@pytest.mark.parametrize("kind", [TlsTarget, GrpcTarget, PostgresTarget, RedisTarget, HttpTarget])
def test_wrong_mechanism_names_mysql_and_blocks_nothing(mariadb, kind):
    target = kind(url=f"http://{HOST}:{mariadb.port}/") if kind is HttpTarget else kind(HOST, mariadb.port)
    samples = probe(target, 20, 0.075)
    assert not any(each.ok for each in samples)
    assert "the target speaks MySQL" in {each.detail for each in samples}
    assert mariadb.count_interrupted() <= sum(each.detail != "the target speaks MySQL" for each in samples)


def test_default_run_connects_once_and_shows_no_password(mariadb, tmp_path):
    def count_logins():
        return int(mariadb.administer("show global status like 'Aborted_connects'").split()[1])

    before = count_logins()
    done = run_locally(tmp_path, f"mysql://app:{CANARY}@{HOST}:{mariadb.port}/shop", "--interval", "10ms", "-o", "json")
    report = json.loads(done.stdout)
    assert (done.returncode, report["series"][0]["sent"], count_logins() - before) == (0, 1, 1)
    assert "To repeat the probe, add --count" in report["notes"][-1]
    assert CANARY not in done.stdout + done.stderr


def test_traces_and_exposures_interrupt_no_handshake(mariadb, call_exposure):
    for _ in range(5):
        answer = call_exposure()
        assert (answer["error"], answer["greeting"]) == ("", "mysql")
    assert connect_as_trace(mariadb.port) == "connected"
    request = ask_as_mesh_trace(mariadb.port, "mysql")
    assert (request.ended, request.protocol, request.refusal) == ("answered", "mysql", "")
    assert mariadb.count_interrupted() == 0


def test_blocked_address_is_failure_with_error_of_server(mariadb, call_exposure):
    for _ in range(100):
        interrupt(mariadb.port)
    wait_for(lambda: mariadb.count_interrupted() >= 100, "the block")
    samples = [probe(kind(HOST, mariadb.port), 2, 1.0)[-1] for kind in (TcpTarget, MysqlTarget)]
    error = samples[0].detail
    assert error.removeprefix("error 1129: ") in mariadb.log_in()
    assert {(each.reason, each.detail) for each in samples} == {("server_error", error)}
    assert call_exposure()["error"] == connect_as_trace(mariadb.port) == REFUSAL + error
    assert ask_as_mesh_trace(mariadb.port, "mysql").refusal == error


def test_sshd_gets_few_connections_and_repeats_get_warning(tmp_path, monkeypatch):
    monkeypatch.setattr(greeting, "SETTLE_S", WAIT_S)  # on a busy machine, sshd can need more than a second to greet
    monkeypatch.setattr(greeting, "SILENT_S", WAIT_S)
    with servers.serve_ssh() as server:
        before = len(server.read_log())
        assert len(probe(TcpTarget(HOST, server.port), 20, may_repeat=False)) <= 2
        wait_for(lambda: "Received disconnect" in server.read_log()[before:], "the log line")
        done = run_locally(tmp_path, f"{HOST}:{server.port}", "--count", "20", "-o", "json")
        assert json.loads(done.stdout)["series"][0]["sent"] < 15
        assert "repeated probes are a risk: sshd" in done.stderr


def test_postgres_probe_answers_as_psql(tmp_path):
    rules = f"host all locked all reject\nhostssl all app all scram-sha-256\nhost all {USER} all trust\n"
    with servers.serve_postgres(rules, "-l", files=CertificateFiles(tmp_path).issue("server")) as server:
        before = server.read_log()
        for user in (USER, "app"):
            [sample] = probe(PostgresTarget(HOST, server.port, user, "postgres", "require"))
            assert (sample.reason, set(sample.phases)) == ("ok", {"connect", "tls", "processing"})
        assert server.read_log() == before
        assert probe(PostgresTarget(HOST, server.port, verify="system"))[0].reason == "tls_untrusted"
        assert ask_as_mesh_trace(server.port, "postgres").protocol == "postgres"
        [sample] = probe(PostgresTarget(HOST, server.port, "locked", "postgres"))
        address = f"host={HOST} port={server.port} user=locked dbname=postgres"
        error = try_client(servers.find_postgres_program("psql"), "-w", "-c", "select 1", address)
        assert sample.reason == "server_error"
        assert sample.detail in " ".join(error.split())


@pytest.mark.parametrize("options", [(), ("--replicaof", HOST, "1", "--replica-serve-stale-data", "no")])
def test_redis_probe_answers_as_its_client(options):
    with servers.serve_redis(*options) as server:
        [sample] = probe(RedisTarget(HOST, server.port))
        assert sample.reason == ("server_error" if options else "ok")
        assert call_redis(server.port, "ping").decode().startswith(sample.detail or "PONG")
        assert ask_as_mesh_trace(server.port, "redis").refusal == sample.detail
        assert "SECURITY" not in server.read_log()


def test_checks_of_external_host_count_nothing_in_mariadb(mariadb):
    export = {"key": "db.1", "host": HOST, "port": mariadb.port, "protocol": "tcp", "has_alternative": True}
    state = SharedState()
    state.update_view(config={"exports": [export]})
    check = HostChecker(state)
    for _ in range(150):
        check()
    assert (state.get().view.failed_hosts, mariadb.count_interrupted(), mariadb.log_in()) == (set(), 0, "")
    assert mariadb.count_connections() < 10
    for _ in range(100):
        interrupt(mariadb.port)
    wait_for(lambda: mariadb.count_interrupted() >= 100, "the block")
    HostChecker(state)()
    assert state.get().view.failed_hosts == {"db.1"}
