"""Validate the URL path that all tracers request."""

from __future__ import annotations

from meshkit.base.errors import UsageError


def check_url_path(path: str) -> None:
    """Raise UsageError for an invalid --path."""
    if not path.startswith("/") or any(not c.isprintable() or c == " " for c in path):
        raise UsageError(f"--path: invalid URL path {path!r}", hint="use a path such as /healthz")
