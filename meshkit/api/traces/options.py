"""Parse the options of a trace."""

from __future__ import annotations

import ssl
from collections.abc import Mapping, Sequence
from pathlib import Path

from meshkit.api.python_arguments import Duration, File
from meshkit.api.traces.headers import read_headers
from meshkit.base.config import units
from meshkit.base.errors import UsageError
from meshkit.base.files import inputs as input_files
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.diagnosis.trace.plain.arguments import TraceOptions, Via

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
