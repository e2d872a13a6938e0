"""Run real servers on loopback with their default limits, and ask their own clients whether they work."""

import shutil
import signal
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import grpc
from datapath.mesh import WAIT_S, wait_for
from datapath.programs import HOST, TOOLS_ENVIRONMENT, run, serve
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from ports import reserve_port

from linux_only import require_root

USER = "nobody"
UNPRIVILEGED = (f"--reuid={USER}", "--regid=nogroup", "--clear-groups")
CLIENT_ADDRESS = "127.0.0.2"
"""MariaDB never blocks 127.0.0.1, and blocks other addresses only if they have a name."""


@dataclass(frozen=True)
class Server:
    """A running server."""

    port: int
    log: Path

    def read_log(self):
        return self.log.read_text(errors="replace")


@dataclass(frozen=True)
class MariaDb(Server):
    """A running MariaDB. Its administrator connects to ``socket``."""

    socket: Path

    def administer(self, statement):
        return run("mariadb", "--no-defaults", f"--socket={self.socket}", "-NBe", statement).decode().strip()

    def count_interrupted(self):
        """Return the counter that blocks the client's address at 100."""
        return int(self.administer("select coalesce(sum(sum_connect_errors), 0) from performance_schema.host_cache"))

    def count_connections(self):
        return int(self.administer("select count_authentication_errors from performance_schema.host_cache") or 0)

    def log_in(self):
        return try_client("mariadb", "--no-defaults", "-h", HOST, "-P", self.port, "-u", "app", "-e", "select 1")


def try_client(*command):
    """Return a client's error, or an empty string if it succeeds."""
    argv = [*map(str, command)]
    done = subprocess.run(argv, env=TOOLS_ENVIRONMENT, capture_output=True, text=True, timeout=WAIT_S, check=False)
    return (done.stderr + done.stdout or "failed") if done.returncode else ""


@contextmanager
def create_folder():
    """Yield a folder of USER, who can't enter pytest's. It is deleted when the pipe closes, so also after a kill."""
    require_root("servers that run as another user")
    path = Path(tempfile.mkdtemp(prefix="meshkit-server-"))
    shutil.chown(path, USER)
    command = ["sh", "-c", 'cat; until rm -rf "$0"; do sleep 1; done', path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True):
        yield path


def find_postgres_program(name):
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    assert found, "these tests need PostgreSQL, which scripts/setup installs"
    return found[-1].with_name(name)


@contextmanager
def _serve_logged(folder, port, *command, **options):
    log = folder / f"{port}.log"
    with log.open("w") as file, serve(port, *command, cwd=folder, stdout=file, stderr=file, **options):
        yield Server(port, log)


@contextmanager
def serve_mariadb(*options):
    """Yield a server with the user ``app``. Its port is that of a relay, so that all clients have CLIENT_ADDRESS."""
    with create_folder() as folder:
        settings = ["--no-defaults", f"--datadir={folder}/data", "--innodb-log-file-size=4M", "--user=root"]
        run("mariadb-install-db", *settings, "--skip-test-db", "--skip-name-resolve")
        (folder / "hosts").write_text(f"{CLIENT_ADDRESS} client.test\n")
        own_hosts = ["unshare", "--mount", "sh", "-c", 'mount --bind hosts /etc/hosts && exec "$@"', "sh"]
        inner = reserve_port()
        outer = reserve_port()
        settings += [f"--bind-address={HOST}", f"--port={inner}", f"--socket={folder}/socket", "--performance-schema"]
        relay = [f"TCP-LISTEN:{outer},bind={HOST},fork,backlog=128", f"TCP:{HOST}:{inner},bind={CLIENT_ADDRESS}"]
        with (
            _serve_logged(folder, inner, *own_hosts, "mariadbd", *settings, *options) as server,
            _serve_logged(folder, outer, "socat", *relay),
        ):
            wait_for(lambda: "ready for connections" in server.read_log(), "the start of MariaDB")
            made = MariaDb(outer, server.log, folder / "socket")
            made.administer("create user app")
            yield made


@contextmanager
def serve_postgres(rules, *options, files=()):
    """Yield a server with these lines in pg_hba.conf. ``files`` are copied to its data directory."""
    with create_folder() as folder:
        run(*UNPRIVILEGED, find_postgres_program("initdb"), "--no-sync", "--wal-segsize=1", "data", cwd=folder)
        (folder / "data/pg_hba.conf").write_text(rules)
        for file in files:
            shutil.chown(copy := Path(shutil.copy(file, folder / "data")), USER)
            copy.chmod(0o600)
        port = reserve_port()
        command = [find_postgres_program("postgres"), "-D", "data", "-h", HOST, "-p", port, "-k", "", "-F", *options]
        with _serve_logged(folder, port, *UNPRIVILEGED, *command, stop=signal.SIGQUIT) as server:
            wait_for(lambda: "ready to accept" in server.read_log(), "the start of PostgreSQL")
            yield server


@contextmanager
def serve_redis(*options):
    """Yield a server. Debian's redis-server is a link to redis-check-rdb."""
    with create_folder() as folder:
        program = folder / "redis-server"
        program.symlink_to(shutil.which("redis-check-rdb"))
        port = reserve_port()
        settings = [str(each).format(port=port) for each in ("--bind", HOST, "--port", port, "--save", "", *options)]
        with _serve_logged(folder, port, program, *settings) as server:
            yield server


@contextmanager
def serve_ssh():
    with create_folder() as folder:
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "key")
        Path("/run/sshd").mkdir(exist_ok=True)
        port = reserve_port()
        options = ["-De", "-f", "/dev/null", "-h", folder / "key", f"-oListenAddress={HOST}:{port}", "-oPidFile=none"]
        with _serve_logged(folder, port, "/usr/sbin/sshd", *options) as server:
            yield server


@contextmanager
def serve_grpc(state="SERVING", certificate=()):
    """Yield the port of a server of grpcio. Without a ``state``, it has no health check."""
    with ThreadPoolExecutor(4) as pool:
        server = grpc.server(pool)
        if state:
            checks = health.HealthServicer()
            checks.set("", health_pb2.HealthCheckResponse.ServingStatus.Value(state))
            health_pb2_grpc.add_HealthServicer_to_server(checks, server)
        address = f"{HOST}:{(port := reserve_port())}"
        if certificate:
            chain, key = (each.read_bytes() for each in certificate)
            server.add_secure_port(address, grpc.ssl_server_credentials([(key, chain)]))
        else:
            server.add_insecure_port(address)
        server.start()
        try:
            yield port
        finally:
            server.stop(0).wait()


def check_grpc(port, authority=None):
    """Return what grpcio's client gets from the health check: the state, or the name of the error."""
    address = f"{HOST}:{port}"
    options = [("grpc.enable_http_proxy", 0)]
    if authority:
        channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(authority.read_bytes()), options)
    else:
        channel = grpc.insecure_channel(address, options)
    with channel:
        try:
            found = health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest(), timeout=WAIT_S)
        except grpc.RpcError as error:
            return error.code().name
    return health_pb2.HealthCheckResponse.ServingStatus.Name(found.status)
