"""Run ordinary servers on loopback."""

import socket
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

from datapath.mesh import wait_for
from ports import reserve_port

from linux_only import require_programs
from meshkit.lab import toolchain

NGINX = """daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
http { access_log off; client_max_body_size 0; client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp;
uwsgi_temp_path temp; scgi_temp_path temp; root .; %s }
"""


@contextmanager
def run(folder, port, *command):
    """Run a program until the context exits. Yield its port once it accepts connections."""
    require_programs(command[0])
    folder.mkdir(exist_ok=True)
    log = folder / f"{port}.log"
    command = ["setpriv", "--pdeathsig=KILL", *map(str, command)]
    with log.open("w") as file, subprocess.Popen(command, cwd=folder, stdout=file, stderr=file) as process:

        def is_listening():
            assert process.poll() is None, log.read_text()
            with suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", port)):
                return True
            return False

        try:
            wait_for(is_listening, f"the start of {command[2]}")
            yield port
        finally:
            process.kill()


def run_nginx(folder, server, http="", listen=""):
    """Run nginx with these directives for its one server, for the block ``http``, and for ``listen``."""
    port = reserve_port()
    folder.mkdir(exist_ok=True)
    config = folder / f"{port}.conf"
    config.write_text(NGINX % f"{http} server {{ listen 127.0.0.1:{port} {listen}; {server} }}")
    return run(folder, port, "nginx", "-e", "stderr", "-p", folder, "-c", config)


def run_node(folder, module):
    """Run http_echo.js with Node.js's module ``http`` or ``http2``."""
    port = reserve_port()
    return run(folder, port, "node", Path(__file__).with_name("http_echo.js"), module, port)


def run_python(folder):
    port = reserve_port()
    return run(folder, port, sys.executable, "-m", "http.server", "--bind", "127.0.0.1", port)


def run_etcd(folder):
    port = reserve_port()
    url = f"http://127.0.0.1:{port}"
    options = [f"--listen-client-urls={url}", f"--advertise-client-urls={url}", "--unsafe-no-fsync"]
    return run(folder, port, toolchain.tool("etcd"), *options, f"--listen-peer-urls=http://127.0.0.1:{reserve_port()}")
