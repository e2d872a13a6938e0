"""Serve the certificates in the Secrets without their keys, for users who may not read Secrets."""

from __future__ import annotations

import base64
import re
from http import HTTPStatus

from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_kubernetes import Object
from meshkit.base.pod.pod_server import Page, create_json_page, create_text_page
from meshkit.mesh.consul import names
from meshkit.mesh.keeper.pod.objects import ClusterObjects

CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")


def create_page(objects: ClusterObjects) -> Page:
    """Return the certificates as PEM by the name of their Secret, as the cluster has them now."""
    try:
        secrets = {name: objects.find("secrets", name) for name in (names.CA, names.SERVER_CERT, names.FUTURE_CERTS)}
    except ProgramError:
        return create_text_page("can't read the Secrets\n", HTTPStatus.SERVICE_UNAVAILABLE)
    return create_json_page({name: _list_certificates(secret) for name, secret in secrets.items()})


def _list_certificates(secret: Object) -> list[str]:
    """Return only certificates, also if a user has put a key into the same file."""
    data = secret.get("data") or {}
    keys = ["tls.crt"] if "tls.crt" in data else sorted(key for key in data if key.endswith(".crt"))
    text = "".join(base64.b64decode(data[key] or "").decode("ascii", errors="ignore") for key in keys)
    return [f"{each}\n" for each in CERTIFICATE.findall(text)]
