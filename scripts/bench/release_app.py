"""Provide an image and values for the chart that ``helm create`` writes. nginx exits at once on SIGTERM."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

from meshkit.base.events import ignore
from meshkit.lab import lab_images, toolchain
from meshkit.lab.lab_processes import run

IMAGE = "meshkit.local/release"
PORT = 8080
CONFIG = """daemon off; pid /tmp/pid; events {} http { access_log off; client_body_temp_path /tmp; proxy_temp_path /tmp;
fastcgi_temp_path /tmp; uwsgi_temp_path /tmp; scgi_temp_path /tmp; server { listen 8080; location /ready { return 200; }
location / { add_header x-cluster ${cluster.name}; return %d "%s ${cluster.name}\\n"; } } }"""


def build_image() -> Path:
    """Return the archive of the image, which also contains curl."""
    files = {f"/usr/bin/{name}": Path(shutil.which(name) or name) for name in ("nginx", "curl")}
    command = ("/usr/bin/nginx", "-e", "stderr", "-c", "/config/nginx.conf")
    return lab_images._build(lab_images.Image(f"{IMAGE}:1", files, "100", command), ignore)  # noqa: SLF001 - not a lab's image


def create_chart(folder: Path) -> Path:
    """Write the chart ``backend``."""
    run(toolchain.tool("helm"), "create", folder / "backend")
    return folder / "backend"


def create_values(version: str, *, status: int = 200, starts: bool = True) -> dict[str, Any]:
    """Return the values of a server that answers with its version and its cluster."""
    config = {"path": "nginx.conf", "fieldRef": {"fieldPath": "metadata.annotations['config']"}}
    return {
        "image": {"repository": IMAGE, "tag": "1" if starts else "missing", "pullPolicy": "Never"},
        "service": {"port": PORT},
        "podAnnotations": {"config": CONFIG % (status, version)},
        "volumes": [{"name": "config", "downwardAPI": {"items": [config]}}],
        "volumeMounts": [{"name": "config", "mountPath": "/config"}],
        "livenessProbe": None,
        "readinessProbe": {"httpGet": {"path": "/ready"}, "periodSeconds": 1, "timeoutSeconds": 10},
    }
