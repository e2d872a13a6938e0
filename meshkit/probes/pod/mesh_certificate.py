"""Fetch the agent's mesh certificate from Consul's HTTPS API.

The files are replaced atomically. If Consul doesn't respond, the old certificate stays in use. Without a certificate,
probes that need one fail with ``no_identity``.
"""

from __future__ import annotations

import os
from datetime import datetime
from functools import partial
from pathlib import Path
from time import time
from typing import Any
from urllib.parse import quote

from meshkit.base.errors import ForbiddenError, UnreachableError
from meshkit.base.pod.log import ProgramError, StatusError
from meshkit.base.pod.pod_consul import ConsulClient, read_credentials
from meshkit.probes.pod import agent_config
from meshkit.probes.reasons import format_one_line
from meshkit.probes.transport.tls_contexts import CERTIFICATE, KEY, ROOTS

TIMEOUT_S = 10.0
FORBIDDEN = (401, 403)


def fetch(settings: agent_config.CertificateSource) -> tuple[float, float]:
    """Fetch and store the certificate and roots. Return the certificate's validity in Unix seconds.

    Errors contain no secrets.
    """
    response = _request(settings, f"/v1/agent/connect/ca/leaf/{quote(settings.service, safe='')}")
    roots = _fetch_roots(settings)
    try:
        certificate = str(response["CertPEM"])
        key = str(response["PrivateKeyPEM"])
        begin, end = (datetime.fromisoformat(response[name]).timestamp() for name in ("ValidAfter", "ValidBefore"))
    except (KeyError, TypeError, ValueError) as error:
        raise UnreachableError("Consul did not return a valid leaf certificate") from error
    if end <= time():
        raise UnreachableError("Consul returned an expired certificate")
    folder = Path(settings.directory)
    try:
        folder.mkdir(parents=True, exist_ok=True)
        for name, text in ((ROOTS, roots), (KEY, key), (CERTIFICATE, certificate)):
            _write(folder / name, text)
    except OSError as error:
        raise UnreachableError(f"can't write to {folder}: {error.strerror}") from error
    return begin, end


def _fetch_roots(settings: agent_config.CertificateSource) -> str:
    # Other reads return old roots while a restarted server replays its log.
    response = _request(settings, "/v1/connect/ca/roots?consistent")
    try:
        return "\n".join(str(root["RootCert"]).strip() for root in response["Roots"]) + "\n"
    except (KeyError, TypeError) as error:
        raise UnreachableError("Consul did not return the CA roots") from error


def _request(settings: agent_config.CertificateSource, path: str) -> Any:
    credentials = partial(read_credentials, settings.ca, settings.token_file)
    try:
        return ConsulClient(settings.server, settings.server_name, credentials, TIMEOUT_S).request("GET", path)
    except ProgramError as error:
        if isinstance(error, StatusError) and error.status in FORBIDDEN:
            text = f"Consul's ACL token is invalid or lacks the permission service:write for {settings.service}"
            raise ForbiddenError(text) from error
        raise UnreachableError(format_one_line(str(error))) from error


def _write(path: Path, text: str) -> None:
    """Replace a file atomically if its text differs. Only its owner can read it."""
    if path.exists() and path.read_bytes() == text.encode():
        return
    partial = path.with_name(f".{path.name}.{os.getpid()}")
    partial.unlink(missing_ok=True)
    descriptor = os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(descriptor, "w", encoding="ascii") as file:
        file.write(text)
    partial.replace(path)
