"""Read files and logs of the containers on a path."""

from __future__ import annotations

import re
import time
from collections.abc import Sequence
from contextlib import suppress

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, get_name
from meshkit.base.protocols.header_fields import Fields
from meshkit.base.redaction import shorten
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.diagnosis.trace.common.log_lines import HIDDEN
from meshkit.diagnosis.trace.plain.request_headers import hide_values

MAX_BYTES = 8 << 20
READ_S = 10.0
SHOWN_LINES = 3
MAX_LENGTH = 500


def read_output(kube: Kube, pod: Manifest, container: str, command: Sequence[str]) -> str:
    """Return the output of a command such as ``cat``, also if some files are missing. After other errors, return ''."""
    data = bytearray()
    try:
        with kube.exec(get_name(pod), pod["metadata"]["namespace"], container, command) as execution:
            for chunk in execution.chunks(time.monotonic() + READ_S):
                data += chunk
                if len(data) > MAX_BYTES:
                    return ""
    except MeshkitError as error:
        if "cat: " not in error.detail:  # the rest of the message depends on the container's language
            return ""
    return data.decode(errors="replace")


def read_log(kube: Kube, pod: Manifest, container: str, since_s: float) -> list[str]:
    """Return the recent lines of a container's log, or no lines if the log can't be read."""
    with suppress(MeshkitError):
        log = kube.history(get_name(pod), pod["metadata"]["namespace"], container, since_s)
        return [line.partition(" ")[2] for line in log.splitlines()]
    return []


def quote_lines(lines: Sequence[str], headers: Fields) -> list[str]:
    """Return the last lines without secrets. Of lines that differ only in numbers, keep the last one."""
    distinct: dict[str, str] = {}
    for line in reversed(lines):
        if line.strip() and len(distinct) < SHOWN_LINES:
            distinct.setdefault(re.sub(r"\d+", "", HIDDEN.sub("", line)), line)
    return [shorten(HIDDEN.sub("", hide_values(each, headers)), MAX_LENGTH) for each in reversed(distinct.values())]
