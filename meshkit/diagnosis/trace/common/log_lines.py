"""Define which lines of a log a trace quotes, and what it leaves out of them."""

from __future__ import annotations

import re

PROBLEM = re.compile(
    r"(?i)(error|exception)\b|\b(warn|fatal|panic|crit(ical)?\b|emerg|fail(s|ed|ure|ing)?\b|invalid\b|timed out)"
    r"|refused|denied|\b(i/o|read|connect|connection) timeout"
)
HIDDEN = re.compile(r"\x1b\[[0-9;]*m|\?[^\s\"]+|[^ -~]")
"""Colors, control characters, and the queries of URLs, which can contain other clients' secrets."""
