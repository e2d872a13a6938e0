"""Write the commands that repair a path when the right value is known."""

from __future__ import annotations

import json
import shlex
from collections.abc import Sequence

from meshkit.base.kubernetes import Manifest, get_name, kubectl
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend


def create_command(context: str, verb: str, kind: str, manifest: Manifest, *arguments: str) -> str:
    """Return a kubectl command for one object."""
    command = kubectl(context, manifest["metadata"]["namespace"])
    return " ".join((command, verb, kind.lower(), shlex.join((get_name(manifest), *arguments))))


def create_patch(context: str, kind: str, manifest: Manifest, operations: Sequence[Manifest]) -> str:
    """Return a command that applies a JSON patch."""
    return create_command(context, "patch", kind, manifest, "--type=json", "-p", json.dumps(operations))


def set_service_field(backend: Backend, field: str, value: object) -> str:
    """Return a command that sets a field of a Service's spec."""
    operation = {"op": "add", "path": f"/spec/{field}", "value": value}
    return create_patch(backend.context, "service", backend.service, [operation])


def set_port_field(backend: Backend, field: str, value: object) -> str:
    """Return a command that sets a field of the traced port of a Service."""
    return set_service_field(backend, f"ports/{backend.spec['ports'].index(backend.service_port)}/{field}", value)


def annotate(context: str, kind: str, manifest: Manifest, key: str, value: str) -> str:
    """Return a command that sets an annotation."""
    return create_command(context, "annotate", kind, manifest, "--overwrite", f"{key}={value}")


def patch_server(e: PlainEvidence, container: Manifest) -> str:
    """Return a command that merges fields into a container of the destination's workload, or an empty string."""
    workload = e.server_workload
    if not e.backend or not workload or workload["kind"] == "Job":
        return ""
    patch = json.dumps({"spec": {"template": {"spec": {"containers": [container]}}}})
    return create_command(e.backend.context, "patch", workload["kind"], workload, "-p", patch)
