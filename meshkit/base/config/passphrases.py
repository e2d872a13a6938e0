"""Read a passphrase from a file or the environment."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from pathlib import Path

from meshkit.base.errors import UsageError
from meshkit.base.files.inputs import MIB, read_limited

MAX_BYTES = MIB


def read_passphrase(file: Path | None, environment: Mapping[str, str]) -> bytes | None:
    """Return the passphrase from a file or the environment, or None."""
    if file is None:
        # Kubernetes Secrets from files often end with a newline.
        return environment.get("MESHKIT_CA_PASSPHRASE", "").rstrip("\r\n").encode() or None
    try:
        content = read_limited(file, MAX_BYTES)
    except OSError as error:
        raise UsageError(
            f"can't read the passphrase file {file}: {error.strerror}",
            hint=f"check the path and the file's permissions: ls -l {shlex.quote(str(file))}",
        ) from error
    passphrase = content.rstrip(b"\r\n")
    if not passphrase:
        raise UsageError(f"the passphrase file {file} is empty", hint="write the passphrase to the file")
    return passphrase
