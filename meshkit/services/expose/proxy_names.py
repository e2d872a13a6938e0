"""Define the labels and names by which commands find the proxies and their parts."""

from __future__ import annotations

from meshkit.base.model.exposure import PROXY_LABELS

POD_LABELS = PROXY_LABELS
SELECTOR = "meshkit.dev/proxy=true"
CONTROL_CONTAINER = "control"
VERSION = "meshkit.dev/version"
"""The Deployment's annotation with meshkit's version. The pods lack it, because each new version would restart them."""

GREETING_FILES = tuple(
    f"meshkit/base/protocols/{name}.py" for name in ("blocking", "catalog", "mysql", "redis", "smtp", "ssh", "steps")
)
"""The files with which a test connection answers a server's greeting."""
