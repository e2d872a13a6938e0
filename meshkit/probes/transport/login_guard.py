"""Keep probes from repeating a password that the target has refused, which could lock the account."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from time import monotonic

from meshkit.probes.reasons import SPARED, ProbeFailed, describe_failure
from meshkit.probes.sample import Sample
from meshkit.probes.secret_references import SecretReference
from meshkit.probes.transport.backoff import Backoff
from meshkit.probes.transport.loop import Steps
from meshkit.probes.transport.secret_values import SecretValues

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
