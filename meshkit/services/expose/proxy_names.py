"""Define the labels and names by which commands find the proxies and their parts."""

from __future__ import annotations

from meshkit.services.expose.pod.names import PROXY_LABEL

POD_LABELS = {PROXY_LABEL: "true"}
SELECTOR = "meshkit.dev/proxy=true"
CONTROL_CONTAINER = "control"
VERSION = "meshkit.dev/version"
"""The Deployment's annotation with meshkit's version. The pods lack it, because each new version would restart them."""

GREETING_FILES = tuple(
    f"meshkit/base/protocols/{name}.py" for name in ("blocking", "catalog", "mysql", "redis", "smtp", "ssh", "steps")
)
"""The files with which a test connection answers a server's greeting."""
