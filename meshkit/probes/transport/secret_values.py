"""Read the values of secrets, keep them current, and give them to probes.

The process that probes never follows a reference itself, so no probe can name one of the agent's files or variables.
Its parent sends the values on stdin.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from functools import cache
from time import monotonic
from typing import Any, TypedDict

from meshkit.base.errors import ForbiddenError, MeshkitError, NotFoundError, UnreachableError
from meshkit.probes.reasons import NO_CREDENTIALS, SPARED, ProbeFailed, format_one_line
from meshkit.probes.sample import Sample
from meshkit.probes.secret_references import SecretReference, check_consent
from meshkit.probes.transport.backoff import Backoff

RETRY_S = 2.0
TOKEN_PAUSE_S = 2.0
"""The first pause between requests for a token, after a failure or a refused token."""


class Reading(TypedDict, total=False):
    """A secret's value, or why it is unavailable. It is empty until the first attempt to read the secret has ended."""

    value: str
    error: str


Readings = Mapping[str, Reading]
"""Readings by the text of their reference."""

ReadSecret = Callable[[str], Mapping[str, Any]]


@dataclass(repr=False)
class Token:
    """An OAuth2 token that probes share, and the last request for one. Times are monotonic."""

    value: str = ""
    expires_at: float = 0.0
    renew_at: float = 0.0
    login: dict[str, str] = field(default_factory=dict)
    requested_at: float = 0.0
    is_requested: bool = False
    error: str = ""
    is_refused: bool = False
    """Whether a target has refused the token."""
    pause: Backoff = field(default_factory=lambda: Backoff(TOKEN_PAUSE_S))


class SecretValues:
    """The secrets of one process's probes."""

    def __init__(self) -> None:
        self.readings: Readings = {}

    def get(self, given: str | SecretReference) -> str:
        """Return a text unchanged, or the value of a reference. Raise ProbeFailed if the value is unavailable."""
        if isinstance(given, str):
            return given
        reading = self.readings.get(str(given))
        if reading is None:
            raise ProbeFailed(NO_CREDENTIALS, format_one_line(f"the prober did not receive {given}"))
        if not reading:
            raise ProbeFailed(SPARED)
        if "error" in reading:
            raise ProbeFailed(NO_CREDENTIALS, format_one_line(reading["error"]))
        return reading["value"]

    def get_line(self, record: Sample, reference: SecretReference) -> str:
        """Return a value that a probe sends, without its last line break."""
        record.has_sent_secret = True
        return parse_line(reference, self.get(reference))


def parse_line(reference: SecretReference, value: str) -> str:
    """Return a value without blank lines at its end. Raise ProbeFailed if it could end a header or a command."""
    first, _, rest = value.partition("\n")
    line = "" if rest.strip() else first.rstrip("\r")
    if not line or not line.isprintable():
        raise ProbeFailed(NO_CREDENTIALS, format_one_line(f"{reference} is not one line of printable text"))
    return line


def _refuse_local(reference: SecretReference) -> str:
    raise MeshkitError(f"scheduled probes can't read {reference}")


class SecretReader:
    """Reads secrets again after ``interval_s``. While the API server is unreachable, the last values stay in use."""

    def __init__(
        self, read_secret: ReadSecret, interval_s: float, read_local: Callable[[SecretReference], str] = _refuse_local
    ) -> None:
        self._read_secret = read_secret
        self._read_local = read_local
        self._interval_s = interval_s
        self._read_at = 0.0
        self._retried_at = 0.0
        self._readings: dict[SecretReference, Reading] = {}

    def get_readings(self, references: Collection[SecretReference]) -> Readings:
        """Return the last readings without waiting. Any thread can call this method."""
        readings = self._readings
        return {str(each): readings.get(each, {}) for each in references}

    def refresh(self, references: Collection[SecretReference]) -> Readings:
        """Read the new and the outdated values, and return all readings."""
        now = monotonic()
        kept = self._readings
        if now - self._read_at >= self._interval_s:
            self._read_at = now
            kept = {}
        elif now - self._retried_at >= RETRY_S:
            self._retried_at = now
            kept = {each: reading for each, reading in kept.items() if "value" in reading}
        read_secret = cache(self._read_secret)  # a certificate and its key must come from one version
        self._readings = {each: kept.get(each) or self._read(each, read_secret) for each in references}
        return self.get_readings(references)

    def _read(self, reference: SecretReference, read_secret: ReadSecret) -> Reading:
        try:
            if not reference.secret:
                return {"value": self._read_local(reference)}
            found = read_secret(reference.secret)
            check_consent(reference.secret, found)
            return {"value": reference.get_text(found)}
        except UnreachableError as error:
            return self._readings.get(reference) or {"error": f"can't read {reference}: {error.text}"}
        except NotFoundError:
            return {"error": f"Secret {reference.secret} does not exist"}
        except ForbiddenError:
            return {"error": f"can't read Secret {reference.secret}: permission denied"}
        except MeshkitError as error:
            return {"error": error.text}
