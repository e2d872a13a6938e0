"""Send messages to a webhook. Its URL is a secret, so errors contain no part of it, and no text from the receiver."""

from __future__ import annotations

import base64
import json
import os
import socket
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Any
from urllib.parse import SplitResult, unquote_to_bytes, urlsplit

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.pod import pod_http
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.timed_http import ServerVerification
from meshkit.probes.outages.settings import Webhook
from meshkit.probes.pod.outages.messages import Message

TIMEOUT_S = 10.0
MAX_RESPONSE_BYTES = 1 << 20
CA_KEY = "ca.crt"
REJECTIONS = (400, 413, 422)
"""The statuses for a message that the receiver will never accept."""


class RejectedError(MeshkitError):
    """The receiver refuses the content of a message, so a retry would only hold up the later messages."""


@dataclass(frozen=True, repr=False)
class Receiver:
    """A webhook with the values from its Secret."""

    webhook: Webhook
    url: SplitResult
    trust: ServerVerification | None

    @classmethod
    def parse(cls, webhook: Webhook, secret: Mapping[str, Any]) -> Receiver:
        """Return the receiver in a Secret, or raise MeshkitError."""
        url = _parse_url(webhook.url.get_text(secret).strip())
        if url is None:
            raise MeshkitError(f"{webhook.url} is not an http:// or https:// URL in ASCII without spaces")
        ca = replace(webhook.url, key=CA_KEY)
        try:
            return cls(webhook, url, pod_http.trust_ca_text(ca.get_text(secret)) if CA_KEY in secret["data"] else None)
        except (OSError, ValueError, TypeError):
            raise MeshkitError(f"{ca} contains no valid certificate") from None

    def send(self, message: Message) -> None:
        """Send a message. Raise RejectedError, or UnreachableError if a later attempt can succeed."""
        body = message.as_slack() if self.webhook.format == "slack" else message.as_alertmanager()
        headers = {"Content-Type": "application/json", "User-Agent": "meshkit-probe"}
        login, _, headers["Host"] = self.url.netloc.rpartition("@")
        if login:
            pair = unquote_to_bytes(login if ":" in login else f"{login}:")
            headers["Authorization"] = f"Basic {base64.b64encode(pair).decode()}"
        try:
            response = pod_http.request(
                self.url.geturl(),
                "POST",
                body=json.dumps(body).encode(),
                headers=headers,
                trust=self.trust,
                timeout_s=TIMEOUT_S,
                limit=MAX_RESPONSE_BYTES,
            )
        except ProgramError as error:
            raise UnreachableError(f"can't reach the webhook: {_describe(error.__cause__)}") from None
        if response.status in REJECTIONS:
            raise RejectedError(
                f"the webhook rejected a message in the format {self.webhook.format}: HTTP {response.status}"
            )
        if not HTTPStatus.OK <= response.status < HTTPStatus.MULTIPLE_CHOICES:
            raise UnreachableError(f"the webhook returned HTTP status {response.status}")


def _parse_url(text: str) -> SplitResult | None:
    try:
        url = urlsplit(text)
        has_address = bool(url.hostname) and url.port != 0
    except ValueError:
        return None
    is_plain = text.isascii() and text.isprintable() and " " not in text
    return url._replace(path=url.path or "/") if is_plain and has_address and url.scheme in ("http", "https") else None


def _describe(error: BaseException | None) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not trusted, has expired or has another name. A private CA belongs in {CA_KEY}"
    if isinstance(error, ssl.SSLError):
        return "the TLS handshake failed"
    if isinstance(error, socket.gaierror):
        return "its host name doesn't resolve"
    if isinstance(error, OSError) and error.errno:
        return os.strerror(error.errno).lower()
    return f"no valid response within {TIMEOUT_S:g} s"
