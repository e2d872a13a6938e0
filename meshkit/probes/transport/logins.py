"""Log in to a target or a proxy with HTTP headers, without locking the account.

A probe repeats, and so would a wrong password. After a refusal, the ``LoginGuard`` of a probe pauses its logins for
longer each time, or ends the probe.
"""

from __future__ import annotations

import base64
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from time import monotonic

from meshkit.probes.reasons import SPARED, ProbeFailed, describe_failure
from meshkit.probes.sample import Sample
from meshkit.probes.secret_references import SecretReference
from meshkit.probes.transport.backoff import Backoff
from meshkit.probes.transport.http_fields import Fields, parse_header
from meshkit.probes.transport.probe_loop import Steps
from meshkit.probes.transport.secret_values import SecretValues


@dataclass(frozen=True)
class Login:
    """A user with a password, or a bearer token. ``headers`` are further headers with secret values.

    Some services take an API key as the user or as the password, and expect the other one to be empty.
    """

    user: str | SecretReference = ""
    password: SecretReference | None = None
    bearer: SecretReference | None = None
    headers: dict[str, SecretReference] = field(default_factory=dict)

    def __post_init__(self) -> None:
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

    @property
    def is_basic(self) -> bool:
        """Whether the login uses basic authentication."""
        return bool(self.user or self.password)

    def _list_methods(self) -> list[str]:
        return [name for name in ("password" if self.password else "user", "bearer") if getattr(self, name)]

    def create_fields(self, secrets: SecretValues, record: Sample, header: str) -> Fields:
        """Return the headers. ``header`` is the one for the password or the token."""
        fields = [(name, secrets.get_line(record, each).strip()) for name, each in self.headers.items()]
        if self.bearer:
            fields.append((header, f"Bearer {secrets.get_line(record, self.bearer).strip()}"))
        if self.is_basic:
            user = self.user if isinstance(self.user, str) else secrets.get_line(record, self.user)
            password = secrets.get_line(record, self.password) if self.password else ""
            fields.append((header, format_basic(user, password)))
        return tuple(fields)


def format_basic(user: str, password: str) -> str:
    """Return the value of a header for basic authentication (RFC 7617)."""
    return f"Basic {base64.b64encode(f'{user}:{password}'.encode()).decode()}"


FIRST_PAUSE_S = 60.0


@dataclass
class LoginGuard:
    """The logins of one probe. Without ``may_repeat``, the probe ends after a refusal."""

    secrets: SecretValues
    references: Collection[SecretReference]
    may_repeat: bool
    is_trying: bool = False
    """Whether a login is in flight that could be refused. The next probe must wait for its end."""
    _values: list[object] = field(default_factory=list, repr=False)
    _pause: Backoff = field(default_factory=lambda: Backoff(FIRST_PAUSE_S))
    _refusal: tuple[str, str] = ("", "")
    _is_tried: bool = False

    def run(self, observe: Callable[[], Steps], record: Sample) -> Steps:
        """Run a probe. During the pause after a refusal, repeat its result instead. New secrets end the pause."""
        values: list[object] = [self.secrets.readings.get(str(each)) for each in self.references]
        if values != self._values:
            self._values = values
            self._pause.reset()
            self._is_tried = False
        self._check_pause()
        is_trial = not self._is_tried
        self.is_trying |= is_trial
        self._is_tried = True
        try:
            yield from observe()
            self._pause.reset()
        except ProbeFailed as error:
            if record.is_login_refused:
                self._note_refusal(error)
            raise
        finally:
            self.is_trying &= not is_trial

    def _check_pause(self) -> None:
        if self._pause.until and not self.may_repeat:
            raise ProbeFailed(SPARED)
        if monotonic() < self._pause.until:
            reason, text = self._refusal
            raise ProbeFailed(reason, f"{text}; the login waits {self._pause.length_s / 60:g} min, or for a new secret")

    def _note_refusal(self, error: ProbeFailed) -> None:
        self._is_tried = False
        self._refusal = error.reason, describe_failure(error.reason, error.detail)
        if monotonic() >= self._pause.until:  # several probes can have been in flight
            self._pause.extend(monotonic())
        if not self.may_repeat:
            error.detail = f"{self._refusal[1]}; stopped, because more logins could lock the account"
