"""Read the credentials that a kubeconfig contains or names: tokens, passwords and client certificates."""

from __future__ import annotations

import base64
import re
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from typing import Protocol

from meshkit.base import redaction
from meshkit.base.errors import UsageError
from meshkit.base.files.inputs import MIB, read_limited
from meshkit.base.yaml.kubeconfig_yaml import CHECK
from meshkit.clusters.backends.kubeconfig_files import Entry

MAX_FILE_BYTES = 4 * MIB
"""The maximum size of a token, certificate or key file. The bundle of all public CAs has 220 KB."""

CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0a-\x1f\x7f\ud800-\udfff]")
"""A pattern for characters that HTTP headers can't contain."""


@dataclass(frozen=True)
class Credential:
    """An Authorization header, a client certificate with its key in PEM format, or both."""

    header: str = field(default="", repr=False)
    certificate: bytes = field(default=b"", repr=False)
    key: bytes = field(default=b"", repr=False)
    expires: datetime | None = None

    def __post_init__(self) -> None:
        redaction.remember(self.header.partition(" ")[2], self.key.decode(errors="replace"))


class Login(Protocol):
    """A source of credentials. Only one thread at a time calls it."""

    def get(self) -> Credential:
        """Return a current credential, or raise MeshkitError."""

    def discard(self, rejected: Credential) -> bool:
        """Stop using a credential that the API server rejected. Return whether ``get`` can return another one."""


class StaticLogin:
    """The credential of a user entry. Files are read for each request, because other programs renew them."""

    def __init__(self, context: str, user: Entry) -> None:
        self._context = context
        self._user = user
        self._last = self._read()

    def get(self) -> Credential:
        """Return the credential that was last readable."""
        with suppress(UsageError):  # a file can be missing or empty while it is renewed
            self._last = self._read()
        return self._last

    def discard(self, rejected: Credential) -> bool:
        """Return whether the files have changed since the request."""
        return self.get() != rejected

    def _read(self) -> Credential:
        certificate = read_data(self._context, self._user, "client-certificate")
        key = read_data(self._context, self._user, "client-key") if certificate else b""
        if certificate and not key:
            raise create_entry_error(self._context, "the user has a client certificate, but no client key")
        return Credential(self._read_header(), certificate, key)

    def _read_header(self) -> str:
        fields = self._user.fields
        token = check_header(self._context, "token", fields.get("token", ""))
        if fields.get("tokenFile"):
            try:
                token = self._read_token_file()
            except UsageError:
                if not token:
                    raise
        if token and (fields.get("username") or fields.get("password")):
            raise create_entry_error(self._context, "the user has both a token and a username or password")
        if fields.get("username"):
            return encode_basic(fields["username"], fields.get("password", ""))
        return f"Bearer {token}" if token else ""

    def _read_token_file(self) -> str:
        token = _read_named_file(self._context, self._user, "tokenFile").decode("utf-8-sig", "surrogateescape").strip()
        if not token or CONTROL_CHARACTER.search(token):
            text = (
                "the user's tokenFile must contain one line of UTF-8 text" if token else "the user's tokenFile is empty"
            )
            raise create_entry_error(self._context, text)
        return token


def encode_basic(user: str, password: str) -> str:
    """Return the Authorization header for a user and a password."""
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


def check_header(context: str, name: str, value: str) -> str:
    """Return a field's value for use in an HTTP header, or raise UsageError."""
    if CONTROL_CHARACTER.search(value):
        raise create_entry_error(context, f"{name} contains a line break or another control character")
    return value.strip(" \t")


def read_data(context: str, entry: Entry, name: str) -> bytes:
    """Return the content of the field ``NAME-data``, or of the file in the field NAME. Raise UsageError."""
    encoded = entry.fields.get(f"{name}-data")
    path = entry.fields.get(name)
    if encoded and path:
        raise create_entry_error(context, f"both {name} and {name}-data are set")
    if encoded in ("DATA+OMITTED", "REDACTED"):
        hint = "export the kubeconfig again with its secrets: kubectl config view --raw"
        raise create_entry_error(context, f"{name}-data is a placeholder", hint)
    try:
        if path:
            return _read_named_file(context, entry, name)
        return base64.b64decode("".join((encoded or "").split()), validate=True)
    except ValueError:
        raise create_entry_error(context, f"{name}-data is not valid base64") from None


def _read_named_file(context: str, entry: Entry, name: str) -> bytes:
    """Return the content of the file in a field. Errors omit the path, because users paste secrets in its place."""
    try:
        return read_limited(entry.resolve(entry.fields[name]), MAX_FILE_BYTES)
    except OSError as error:
        hint = f"correct {name} in {entry.file}; relative paths start at that file's directory"
        raise create_entry_error(context, f"can't read the file in {name}: {error.strerror}", hint) from None


def create_entry_error(context: str, reason: str, hint: str = CHECK) -> UsageError:
    """Return the error for a context whose cluster or user is invalid."""
    return UsageError(f"can't use the kubeconfig entry: {reason}", hint=hint, scope=context)
