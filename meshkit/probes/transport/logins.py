"""Create the HTTP headers with which a probe logs in to a target or a proxy."""

from __future__ import annotations

import base64
from dataclasses import dataclass, field

from meshkit.probes.sample import Sample
from meshkit.probes.secret_references import SecretReference
from meshkit.probes.transport.http_fields import Fields, parse_header
from meshkit.probes.transport.secret_values import SecretValues


@dataclass(frozen=True)
class Login:
    """A user with a password, or a bearer token. ``headers`` are further headers with secret values."""

    user: str | SecretReference = ""
    password: SecretReference | None = None
    bearer: SecretReference | None = None
    headers: dict[str, SecretReference] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if bool(self.user) != bool(self.password):
            raise ValueError("expected both user and password")
        if isinstance(self.user, str) and ":" in self.user:
            raise ValueError("user must not contain a colon; refer to the password with the key password")
        names = {parse_header(f"{name}:")[0].lower() for name in self.headers}
        if "host" in names or names != set(map(str.lower, self.headers)):
            raise ValueError("expected only names as the keys of headers, and not Host")
        methods = self._list_methods() + sorted(names & {"authorization", "proxy-authorization"})
        if len(methods) > 1:
            raise ValueError(f"{methods[0]} can't be combined with {methods[1]}")
        if not methods and not names:
            raise ValueError("expected a login, such as {bearer: {secret: NAME, key: KEY}}")

    def _list_methods(self) -> list[str]:
        return [name for name in ("password", "bearer") if getattr(self, name)]

    def create_fields(self, secrets: SecretValues, record: Sample, header: str) -> Fields:
        """Return the headers. ``header`` is the one for the password or the token."""
        fields = [(name, secrets.get_line(record, each).strip()) for name, each in self.headers.items()]
        if self.bearer:
            fields.append((header, f"Bearer {secrets.get_line(record, self.bearer).strip()}"))
        if self.password:
            user = self.user if isinstance(self.user, str) else secrets.get_line(record, self.user)
            fields.append((header, format_basic(user, secrets.get_line(record, self.password))))
        return tuple(fields)


def format_basic(user: str, password: str) -> str:
    """Return the value of a header for basic authentication (RFC 7617)."""
    return f"Basic {base64.b64encode(f'{user}:{password}'.encode()).decode()}"
