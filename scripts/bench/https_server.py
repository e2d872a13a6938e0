"""Run nginx as the HTTPS target of all probers. It requires a bearer token and a full handshake of TLS 1.3."""

from __future__ import annotations

import secrets

from bench.ground import Ground
from meshkit.lab.lab_processes import run, wait_until

PORT = 7004
NAME = "bench.test"
TOKEN = secrets.token_hex(16)
CONFIG = f"""\
daemon off; master_process off; pid nginx.pid; error_log stderr crit;
events {{ worker_connections 8192; }}
http {{
  access_log off;
  server {{
    listen {PORT} ssl backlog=4096;
    ssl_certificate server.pem; ssl_certificate_key server.key; ssl_protocols TLSv1.3;
    if ($http_authorization != "Bearer {TOKEN}") {{ return 401; }}
    return 200 "ok\n";
  }}
}}
"""


def start(ground: Ground) -> None:
    """Write the files ``ca.pem`` and ``token`` for the probers, and wait until the server listens."""
    folder = ground.folder
    create = ("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
    run(*create, "-subj", "/CN=bench CA", "-keyout", folder / "ca.key", "-out", folder / "ca.pem")
    issuer = ("-CA", folder / "ca.pem", "-CAkey", folder / "ca.key")
    subject = ("-subj", f"/CN={NAME}", "-addext", f"subjectAltName=DNS:{NAME}")
    run(*create, *issuer, *subject, "-keyout", folder / "server.key", "-out", folder / "server.pem")
    (folder / "token").write_text(TOKEN, encoding="ascii")
    (folder / "nginx.conf").write_text(CONFIG, encoding="ascii")
    ground.start("nginx", "-e", "stderr", "-p", folder, "-c", folder / "nginx.conf")
    wait_until((folder / "nginx.pid").exists, 30, "the start of nginx")
