"""Send and expect text or bytes on a connection."""

from __future__ import annotations

import re
from collections.abc import Generator, Sequence
from dataclasses import dataclass
from time import monotonic
from typing import Any

from meshkit.probes.mechanisms.pattern_checks import compile_pattern
from meshkit.probes.mechanisms.probe_connections import ByteStream
from meshkit.probes.reasons import UNCHECKED, ProbeFailed, format_one_line, quote_start
from meshkit.probes.sample import Sample
from meshkit.probes.secret_references import SecretReference
from meshkit.probes.transport import searches
from meshkit.probes.transport.probe_loop import Expired, Steps, Wait
from meshkit.probes.transport.probe_resources import ProbeResources

MAX_BYTES = 1 << 20
"""The most that one conversation receives."""

PROMPT_S = 0.1
"""The silence after which text without a line break counts as a line, such as ``login:``."""

PLACEHOLDER = re.compile(rb"\$\{([0-9]|secret)\}")
UNEXPECTED = "reply_unexpected"
NO_LINE_BREAK = r"; send doesn't end with a line break, such as \r\n in double quotes"


@dataclass(frozen=True)
class Step:
    """One action. ``expect`` skips lines until one contains the expression. ``expect_hex`` are exactly the next bytes.

    In ``send``, ``${1}`` is a group of the last ``expect``, and ``${secret}`` is the value of ``secret``.
    """

    expect: str = ""
    expect_hex: str = ""
    send: str = ""
    send_hex: str = ""
    secret: SecretReference | None = None
    starttls: bool = False

    def __post_init__(self) -> None:
        if sum(map(bool, (self.expect, self.expect_hex, self.send, self.send_hex, self.starttls))) != 1:
            raise ValueError("expected exactly one of expect, expect_hex, send, send_hex and starttls in each step")
        if ("${secret}" in self.send) != bool(self.secret):
            raise ValueError("expected both the key secret and ${secret} in send")
        if "\n" in self.expect:
            raise ValueError("expect searches one line without its end, so remove the line break")
        compile_pattern("expect", self.expect.encode())
        if (digits := self.expect_hex or self.send_hex) and not re.fullmatch(r"(?:[0-9A-Fa-f]{2} ?)+", digits):
            raise ValueError('expected pairs of hexadecimal digits, such as "00 2f"')

    @property
    def patterns(self) -> tuple[str]:
        """The regular expression."""
        return (self.expect,)


def check_steps(steps: Sequence[Step]) -> None:
    """Raise ValueError if a step sends a group that the last expression doesn't have."""
    groups = -1
    for step in steps:
        if step.expect:
            groups = compile_pattern("expect", step.expect.encode()).groups
        elif step.starttls:
            groups = -1
        for name in PLACEHOLDER.findall(step.send.encode()):
            if name.isdigit() and int(name) > groups:
                raise ValueError(f"send contains ${{{int(name)}}}, but the expect before it has no such group")


class Conversation:
    """The steps on one stream. Their time is the phase ``processing``, without the searches."""

    def __init__(self, resources: ProbeResources, record: Sample, stream: ByteStream) -> None:
        self._resources = resources
        self._record = record
        self._stream = stream
        self._unread = b""
        self._skipped = b""
        self._received = 0
        self._groups: Sequence[bytes] = ()
        self._sent = ""
        self._has_sent_login = False

    def hold(self, steps: Sequence[Step]) -> Steps:
        """Run the steps. Raise ProbeFailed or OSError if one fails."""
        for step in steps:
            if step.send or step.send_hex:
                self._record.enter("processing")
                self._sent = step.send
                self._has_sent_login |= bool(step.secret)
                yield from self._stream.send(self._create_message(step))
                continue
            self._skipped = b""
            try:
                yield from self._expect_line(step) if step.expect else self._expect_bytes(step)
            except Expired:
                raise self._create_failure(step, "timeout_processing") from None
            self._has_sent_login = False
        self._record.leave()

    def _create_message(self, step: Step) -> bytes:
        if step.send_hex:
            return bytes.fromhex(step.send_hex)
        values = {b"%d" % place: group for place, group in enumerate(self._groups)}
        if step.secret:
            values[b"secret"] = self._resources.secrets.get_line(self._record, step.secret).encode()
        return PLACEHOLDER.sub(lambda found: values[found[1]], step.send.encode())

    def _expect_bytes(self, step: Step) -> Steps:
        wanted = bytes.fromhex(step.expect_hex)
        while not self._unread.startswith(wanted):
            if not wanted.startswith(self._unread) or not (yield from self._receive()):
                raise self._create_failure(step, "closed")
        self._unread = self._unread[len(wanted) :]

    def _expect_line(self, step: Step) -> Steps:
        while True:
            if end := self._unread.rfind(b"\n") + 1:
                if (yield from self._search(step, end)):
                    return
                self._skipped = self._unread[:end].rstrip().rpartition(b"\n")[2] or self._skipped
                self._unread = self._unread[end:]
            if self._unread:
                more = yield from self._receive(PROMPT_S)
                if more:
                    continue
                if (yield from self._search(step, len(self._unread))):
                    self._record.phases["processing"] -= PROMPT_S if more is None else 0.0
                    return
            if not (yield from self._receive()):
                raise self._create_failure(step, "closed")

    def _search(self, step: Step, end: int) -> Generator[Wait, Any, bool]:
        """Return whether a line before ``end`` matches. If so, continue after that line."""
        self._record.leave()
        workers = self._resources.searches
        found = yield from workers.run(step, searches.find_line, step.expect, self._unread[:end])
        if found:
            after, self._groups = found
            self._unread = self._unread[after:]
        return found is not None

    def _receive(self, patience_s: float = 0.0) -> Generator[Wait, Any, bytes | None]:
        self._record.enter("processing")
        try:
            data = yield from self._stream.receive(monotonic() + patience_s if patience_s else 0.0)
        except ConnectionResetError:
            if not (self._unread or self._skipped):
                raise
            return b""  # a server that closes with unread input sends a reset after its last words
        self._unread += data or b""
        self._received += len(data or b"")
        if self._received > MAX_BYTES:
            raise ProbeFailed(UNCHECKED, f"the target sent more than {MAX_BYTES} bytes")
        return data

    def _create_failure(self, step: Step, if_silent: str) -> ProbeFailed:
        wanted = f"expected {step.expect or step.expect_hex!r}"
        note = NO_LINE_BREAK if self._sent and not self._sent.endswith("\n") else ""
        if last := self._unread or self._skipped:
            self._record.is_login_refused = self._has_sent_login
            quoted = self._record.quote(quote_start(last, 80).removeprefix("b"))
            return ProbeFailed(UNEXPECTED, format_one_line(f"{wanted}, received {quoted}{note}"))
        return ProbeFailed(if_silent, format_one_line(f"{wanted}, received nothing{note}"))
