"""Record the result of one probe, and name the series to which it belongs.

A mechanism fills in a sample while its probe runs. Summaries and metrics then group the samples by their series.

Times are in seconds. Phases that were not reached are missing, not 0. Round-trip times come from the kernel if
possible. Phases come from user-space clocks, which include delays of this process.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from time import monotonic
from typing import Literal

from meshkit.probes.reasons import OK

PEERS = "other nodes"
"""The destination of a node's probes to the agents of its own cluster."""


@dataclass(frozen=True)
class Series:
    """The labels that group samples in summaries and metrics. They never contain addresses.

    ``source`` and ``destination`` are datacenters (or ``local``). ``probe`` is a layer or a name from the user.
    """

    source: str
    destination: str
    service: str
    probe: str

    @property
    def target(self) -> str:
        """The destination and the service. Addresses outside the mesh have the same name in both."""
        return self.service if self.destination == self.service else f"{self.destination}/{self.service}"

    def __str__(self) -> str:
        """Return the series as text for users."""
        return f"{self.source} to {self.target}: {self.probe}"


Clock = Literal["kernel", "user", ""]


@dataclass(slots=True)
class Sample:
    """The result of one probe. The mechanism fills in the fields.

    ``late_s`` is the delay of the start. ``rtt_s`` is one round trip or None. ``retransmits`` counts packets
    that TCP sent again. ``certificate`` is the validity of the first certificate to expire, in Unix seconds.
    ``answers`` are DNS records or the hops of a path. ``phase`` is the current phase, which began at ``phase_began``
    (monotonic time). ``timeout_s`` is the time that the probe may take. In a successful sample, ``detail`` describes an
    address or an attempt that has failed.
    """

    reason: str = OK
    detail: str = ""
    phases: dict[str, float] = field(default_factory=dict)
    rtt_s: float | None = None
    rtt_source: Clock = ""
    rtt_error_s: float = 0.0
    late_s: float = 0.0
    retransmits: int = 0
    certificate: tuple[float, float] | None = None
    answers: tuple[str, ...] | None = None
    phase: str = ""
    phase_began: float = 0.0
    timeout_s: float = 3.0
    address: str = ""
    """The address in use, if the name has several."""
    certificates: tuple[tuple[float, float], ...] = ()
    """The validity for each TLS connection of the probe."""
    has_sent_secret: bool = False
    is_login_refused: bool = False
    """Whether the probe has sent something that can be a password, and the target has not accepted it."""
    earlier_s: float = 0.0
    """The time that earlier attempts of the probe took."""
    handshake_work_s: float = 0.0
    """The time that this process computed TLS handshakes, without waits for the target."""

    @property
    def ok(self) -> bool:
        """Whether the probe succeeded. Expectations are not considered."""
        return self.reason == OK

    @property
    def total_s(self) -> float:
        """Sum of the durations of all phases in seconds."""
        return sum(self.phases.values())

    @property
    def age_s(self) -> float:
        """Seconds since the start, including the phase in which the probe has failed."""
        return self.earlier_s + self.total_s + (monotonic() - self.phase_began if self.phase else 0.0)

    def enter(self, phase: str) -> None:
        """End the current phase and start another. If a phase occurs several times, its durations are added up."""
        now = monotonic()
        if self.phase:
            self.phases[self.phase] = self.phases.get(self.phase, 0.0) + now - self.phase_began
        self.phase = phase
        self.phase_began = now

    def leave(self) -> None:
        """End the current phase."""
        self.enter("")

    def add_certificate(self, validity: tuple[float, float] | None) -> None:
        """Store the validity of a connection's certificates, without hiding an earlier one that expires sooner."""
        if validity:
            self.certificates += (validity,)
            self.certificate = min(self.certificates, key=lambda each: each[1])

    def quote(self, text: str) -> str:
        """Return a target's text for a result, unless the target can have echoed a secret in any encoding."""
        return "<hidden>" if self.has_sent_secret and text else text

    def set_round_trip(self, rtt_s: float, source: Clock, error_s: float) -> None:
        """Store a round-trip time, unless it is 0 or less."""
        if rtt_s > 0:
            self.rtt_s = rtt_s
            self.rtt_source = source
            self.rtt_error_s = error_s
