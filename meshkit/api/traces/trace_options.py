"""Parse the options of a trace, and read the files that they name.

All options are checked before a trace touches a cluster. Headers come from arguments, files or stdin. Their values
can be secrets, so errors quote neither a value nor the name of its file.
"""

from __future__ import annotations

import ssl
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from meshkit.api.python_arguments import Duration, File, as_texts
from meshkit.base.config import units
from meshkit.base.errors import UsageError
from meshkit.base.files import inputs
from meshkit.base.files import inputs as input_files
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.diagnosis.trace.common.user_headers import MAX_BYTES, Headers, parse_headers
from meshkit.diagnosis.trace.plain.plain_arguments import TraceOptions, Via

MAX_CA_BYTES = input_files.MIB
MAX_TIMEOUT_S = 300.0
MAX_IDLE_S = 3600.0
MAX_WATCH_S = 7 * 86_400.0


def parse_options(  # noqa: PLR0913 - the options of the command
    *,
    path: str = "/",
    headers: Mapping[str, str] | Sequence[str] = (),
    via: Via = "auto",
    image: str = "",
    ca_file: File | None = None,
    timeout: Duration = "5s",
    watch: Duration = 0,
    idle: Duration = 0,
    connections: int = 0,
) -> TraceOptions:
    """Return the options of a trace, or raise UsageError. ``watch`` is the longest time to wait for a failure."""
    if not path.startswith("/") or not path.isprintable() or " " in path:
        raise UsageError(f"--path: invalid URL path {path!r}", hint="use a path such as /healthz")
    options = TraceOptions(
        path,
        via,
        image=image or DEFAULT_IMAGE,
        ca=_read_ca(Path(ca_file)) if ca_file else "",
        timeout_s=units.parse_duration_option("--timeout", timeout, units.MIN_TIMEOUT_S, MAX_TIMEOUT_S),
        watch_s=units.parse_duration_option("--for", watch, least_s=0, most_s=MAX_WATCH_S),
        idle_s=units.parse_duration_option("--idle", idle, least_s=0, most_s=MAX_IDLE_S),
        connections=connections,
        headers=read_headers(headers),
    )
    if via == "objects" and (options.watch_s or options.idle_s or connections):
        raise UsageError("--watch, --idle and --connections need requests", hint="remove --via objects")
    return options


def _read_ca(file: Path) -> str:
    """Return only the certificates of a PEM file, so that a key in the same file never reaches the pod."""
    hint = "pass a PEM file with the CA certificates that the application trusts"
    try:
        text = input_files.decode(input_files.read_limited(file, MAX_CA_BYTES))
        bodies = (each.partition(ssl.PEM_FOOTER)[0].split() for each in text.split(ssl.PEM_HEADER)[1:])
        certificates = "".join("\n".join((ssl.PEM_HEADER, *body, ssl.PEM_FOOTER, "")) for body in bodies)
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=certificates)
    except (ssl.SSLError, ValueError, TypeError):
        raise UsageError(f"--ca-file: {file} contains no valid certificate", hint) from None
    except OSError as error:
        raise UsageError(f"--ca-file: can't read {file}: {error.strerror}", hint) from error
    return certificates


def read_headers(given: Mapping[str, str] | Sequence[str]) -> Headers:
    """Return the headers of a mapping, or of texts such as ``Name: value``, ``@FILE`` and ``@-``. Raise UsageError."""
    if isinstance(given, Mapping):
        pairs = zip(as_texts(given.keys()), as_texts(given.values()), strict=True)
        return parse_headers(f"{name}: {value}" for name, value in pairs)
    lines = []
    for text in as_texts(given):
        lines += _read_lines(text.removeprefix("@")) if text.startswith("@") else [text]
    return parse_headers(lines)


def _read_lines(name: str) -> list[str]:
    """Return the lines that aren't blank. Errors omit the file's name, which is a secret after ``@$(cat FILE)``."""
    origin = "stdin" if name == "-" else "the file after @"
    hint = "pass a text file with one header on each line, as in: -H @headers.txt"
    try:
        if name == "-":
            content = inputs.read_rest(sys.stdin.buffer, MAX_BYTES) if sys.stdin else b""
        else:
            content = inputs.read_limited(Path(name), MAX_BYTES)
        text = inputs.decode(content)
    except OSError as error:
        raise UsageError(f"--header: can't read {origin}: {error.strerror}", hint) from None
    except ValueError as error:
        raise UsageError(f"--header: can't read {origin}: {error}", hint) from None
    lines = [line.removesuffix("\r") for line in text.split("\n") if line.strip()]
    if not lines:
        raise UsageError(f"--header: {origin} contains no header", hint)
    return lines
