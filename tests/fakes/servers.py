"""Run local servers with faults, and create their certificates."""

from __future__ import annotations

import base64
import datetime as dt
import hashlib
import json
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from websocket import ABNF

from fakes.listeners import stop_listening

FRAME_BYTES = 32 * 1024
CLOSE = ABNF(1, 0, 0, 0, ABNF.OPCODE_CLOSE, 0, b"").format()
REDIRECTS = range(300, 400)
DAY = dt.timedelta(days=1)


class CertificateFiles:
    """A CA and its certificates as PEM files in a folder. Older clusters have no ``key_identifiers``."""

    def __init__(self, folder: Path, name: str = "ca", *, key_identifiers: bool = True) -> None:
        self._folder = folder
        self._has_key_identifiers = key_identifiers
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        self._number = 0
        self.certificate = self._write(name, self._sign(self._name, self._key, ends_in=DAY, authority=True))

    def issue(self, name: str, *, ends_in: dt.timedelta = DAY, address: str = "127.0.0.1") -> tuple[Path, Path]:
        """Create a certificate and key for a server at ``address``, or for a client with ``name``."""
        key = ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        signed = self._sign(subject, key, ends_in=ends_in, authority=False, address=address)
        encoded = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        path = self._folder / f"{name}.key"
        path.write_bytes(encoded)
        return self._write(name, signed), path

    def _sign(
        self,
        subject: x509.Name,
        key: ec.EllipticCurvePrivateKey,
        *,
        ends_in: dt.timedelta,
        authority: bool,
        address: str = "127.0.0.1",
    ) -> x509.Certificate:
        now = dt.datetime.now(dt.UTC)
        builder = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(self._name)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - 30 * DAY)
            .not_valid_after(now + ends_in)
            .add_extension(x509.BasicConstraints(ca=authority, path_length=None), critical=True)
        )
        if self._has_key_identifiers:
            issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
            builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
            builder = builder.add_extension(issuer, critical=False)
        if authority:
            usage = x509.KeyUsage(
                digital_signature=True,
                content_commitment=False,
                key_encipherment=False,
                data_encipherment=False,
                key_agreement=False,
                key_cert_sign=True,
                crl_sign=True,
                encipher_only=False,
                decipher_only=False,
            )
            builder = builder.add_extension(usage, critical=True)
        else:
            names = x509.SubjectAlternativeName([x509.IPAddress(ip_address(address))])
            builder = builder.add_extension(names, critical=False)
        return builder.sign(self._key, hashes.SHA256())

    def _write(self, name: str, certificate: x509.Certificate) -> Path:
        path = self._folder / f"{name}.crt"
        path.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
        return path


@contextmanager
def api_server(
    certificate: tuple[Path, Path],
    answers: dict[str, tuple[int, str]],
    *,
    client_ca: Path | None = None,
    knows: Callable[[str], bool] = lambda _: True,
    retry_after: str = "",
) -> Iterator[str]:
    """Run an HTTPS server with a fixed response for each path, and yield its URL.

    For a redirect, the response in ``answers`` is the new location. With ``client_ca``, the server requires a client
    certificate. ``knows`` is called with the Authorization header or with the common name in the client certificate. If
    it returns False, the server returns status 401. All responses have ``retry_after`` as their header Retry-After.
    """

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            code, body = answers.get(self.path.partition("?")[0], (404, '{"message": "not found"}'))
            if not knows(self.headers.get("Authorization") or _common_name(self.connection)):
                code, body = status(401, "Unauthorized")
            self.send_response(code)
            if retry_after:
                self.send_header("Retry-After", retry_after)
            if code in REDIRECTS:
                self.send_header("Location", body)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body.encode())

        do_POST = do_PATCH = do_DELETE = do_PUT = do_GET  # noqa: N815 - the names that http.server looks for

        def log_message(self, *_: Any) -> None:
            """Disable the request log."""

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*certificate)
    if client_ca:
        context.verify_mode = ssl.CERT_REQUIRED
        # With TLS 1.3, the server rejects the certificate after the client has started to write. A reset may drop the
        # alert.
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.load_verify_locations(client_ca)
    with _serving(Handler, context) as url:
        yield url


class _WebSocketHandler(BaseHTTPRequestHandler):
    """The server's side of a WebSocket to a pod."""

    def _accept(self) -> None:
        key = self.headers["Sec-WebSocket-Key"] + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"  # RFC 6455, 1.3
        self.send_response(101)
        self.send_header("Upgrade", "websocket")
        self.send_header("Connection", "Upgrade")
        self.send_header("Sec-WebSocket-Accept", base64.b64encode(hashlib.sha1(key.encode()).digest()).decode())  # noqa: S324
        self.send_header("Sec-WebSocket-Protocol", self.headers["Sec-WebSocket-Protocol"].split(",")[0])
        self.end_headers()
        for channel in (0, 1):
            self._send(bytes((channel, 0x35, 0x21)))

    def _send(self, payload: bytes) -> None:
        self.wfile.write(ABNF(1, 0, 0, 0, ABNF.OPCODE_BINARY, 0, payload).format())

    def _received(self, pinged: Callable[[], bytes]) -> bytes:
        """Return the payload of a WebSocket frame of less than 126 bytes, or nothing after the last frame."""
        while (head := self.rfile.read(6))[:1] == bytes((0x80 | ABNF.OPCODE_PING,)):
            self.wfile.write(ABNF(1, 0, 0, 0, ABNF.OPCODE_PONG, 0, b"").format() + pinged())
        if len(head) < 6:
            return b""
        return bytes(ABNF.mask(head[2:], self.rfile.read(head[1] & 0x7F)))

    def log_message(self, *_: Any) -> None:
        """Disable the request log."""


@contextmanager
def pod_server(
    certificate: tuple[Path, Path],
    answer: Callable[[bytes], bytes],
    *,
    opening: Callable[[], None] = lambda: None,
    ending: bytes | None = None,
    pinged: Callable[[], bytes] = bytes,
) -> Iterator[str]:
    """Run an API server that forwards connections to a pod's port, and yield its URL.

    ``answer`` returns the response to each piece of data. An empty response closes the connection. ``opening`` is
    called before the server accepts a port forward. With ``ending``, the server sends these frames after the first
    response and closes the connection. ``pinged`` returns the frames to send after a ping.
    """

    class Handler(_WebSocketHandler):
        def do_GET(self) -> None:
            opening()
            self._accept()
            while (piece := self._received(pinged)) and (said := answer(piece[1:])):
                for begin in range(0, len(said), FRAME_BYTES):
                    self._send(b"\0" + said[begin : begin + FRAME_BYTES])
                if ending is not None:
                    break
            self.wfile.write(CLOSE if ending is None else ending)
            self.close_connection = True

    with serve_https(Handler, certificate) as url:
        yield url


def serve_https(handler: type[BaseHTTPRequestHandler], certificate: tuple[Path, Path]) -> AbstractContextManager[str]:
    """Run an HTTPS server with a request handler. The context manager returns the server's URL."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*certificate)
    return _serving(handler, context)


@contextmanager
def _serving(handler: type[BaseHTTPRequestHandler], context: ssl.SSLContext) -> Iterator[str]:
    """Run an HTTPS server and yield its URL."""

    class Quiet(ThreadingHTTPServer):
        def handle_error(self, *_: Any) -> None:
            """Ignore failed handshakes, which tests cause."""

    server = Quiet(("127.0.0.1", 0), handler)
    server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    thread = threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True)
    thread.start()
    try:
        yield f"https://127.0.0.1:{server.server_address[1]}"
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def _common_name(connection: Any) -> str:
    peer = connection.getpeercert() or {}
    return next((value for part in peer.get("subject", ()) for key, value in part if key == "commonName"), "")


@contextmanager
def raw_server(greeting: bytes, taken: list[socket.socket] | None = None) -> Iterator[str]:
    """Run a server that sends ``greeting`` and closes the connection, and yield its URL.

    With an empty greeting, the server sends nothing and keeps connections open. It adds them to ``taken``.
    """
    with socket.create_server(("127.0.0.1", 0)) as listener:
        held = [] if taken is None else taken

        def serve() -> None:
            while True:
                try:
                    connection, _ = listener.accept()
                except OSError:
                    return
                if not greeting:
                    held.append(connection)
                    continue
                connection.recv(1024)
                connection.sendall(greeting)
                connection.close()

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield f"https://127.0.0.1:{listener.getsockname()[1]}"
        stop_listening(listener)
        thread.join()
        for connection in held:
            connection.close()


def kubeconfig(path: Path, server: str, authority: Path, **user: Any) -> str:
    """Write a kubeconfig with the context ``aks`` and return its path."""
    cluster = {"server": server, "certificate-authority": str(authority)}
    content = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "aks",
        "clusters": [{"name": "c", "cluster": cluster}],
        "contexts": [{"name": "aks", "context": {"cluster": "c", "user": "u"}}],
        "users": [{"name": "u", "user": user}],
    }
    path.write_text(yaml.safe_dump(content))
    return str(path)


def status(code: int, message: str, **more: Any) -> tuple[int, str]:
    """Return the status code and the body of an API server's error response."""
    return code, json.dumps({"kind": "Status", "apiVersion": "v1", "code": code, "message": message, **more})
