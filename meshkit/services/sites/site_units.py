"""Create what keeps a site running: a systemd unit for a machine, or the objects for a cluster. Neither has a key."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence

import meshkit
from meshkit.base.kubernetes import MANAGED, RBAC
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.backends.kube_paths import KINDS
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.programs.pod_program import Program
from meshkit.services.sites.junction_objects import RELAY_FILES
from meshkit.services.sites.pod.site_files import SiteFile, SiteOptions
from meshkit.services.sites.pod.site_main import LABEL, get_object_name
from meshkit.services.sites.pod.site_relay import MEMORY_BYTES

UNIT = """\
# Save this as ~/.config/systemd/user/{unit}.service, and start it now and after each boot:
#   systemctl --user enable --now {unit} && loginctl enable-linger
# Behind an HTTP proxy, write HTTPS_PROXY=http://HOST:PORT into ~/.config/meshkit/site.env.
[Unit]
Description=meshkit site {name}
StartLimitIntervalSec=0

[Service]
ExecStart={command}
EnvironmentFile=-%E/meshkit/site.env
Restart=always
RestartSec=2
NoNewPrivileges=yes

[Install]
WantedBy=default.target
"""

PROGRAM = Program(
    name="program",
    module="meshkit.services.sites.pod.site_main",
    files=RELAY_FILES,
    is_updated_in_place=True,
    omits_docstrings=True,
)


def create_unit(file: SiteFile, command: Sequence[str]) -> str:
    """Return a systemd unit that runs a command."""
    return UNIT.format(unit=get_object_name(file.name), name=file.name, command=" ".join(map(_quote, command)))


def _quote(word: str) -> str:
    """Return one word of ExecStart, as in systemd.syntax(7)."""
    quoted = word if re.fullmatch(r"[-\w./:=\[\]]+", word, re.ASCII) else json.dumps(word, ensure_ascii=False)
    return quoted.replace("%", "%%").replace("$", "$$")


def create_objects(file: SiteFile, options: SiteOptions, image: str) -> Iterator[Manifest]:
    """Yield the objects for any namespace. The user creates the Secret with the file, and with HTTPS_PROXY."""
    name = get_object_name(file.name)
    labels = {LABEL: file.name}
    selector = {"matchLabels": labels}

    def create(kind: str, **body: object) -> Manifest:
        return {"apiVersion": KINDS[kind][0], "kind": kind, "metadata": {"name": name, "labels": dict(MANAGED)}, **body}

    yield create("ServiceAccount")
    rules = [
        {"apiGroups": [""], "resources": ["services"], "verbs": ["list", "create", "patch", "delete"]},
        {"apiGroups": [""], "resources": ["serviceaccounts"], "resourceNames": [name], "verbs": ["get"]},
    ]
    yield create("Role", rules=rules)
    role = {"apiGroup": RBAC, "kind": "Role", "name": name}
    yield create("RoleBinding", roleRef=role, subjects=[{"kind": "ServiceAccount", "name": name}])
    rule: Manifest = {"from": [{"podSelector": {}}]}
    yield create("NetworkPolicy", spec={"podSelector": selector, "policyTypes": ["Ingress"], "ingress": [rule]})
    yield create("ConfigMap", binaryData=PROGRAM.binary_data)
    proxy = {"secretKeyRef": {"name": name, "key": "HTTPS_PROXY", "optional": True}}
    container = pod_specs.create_container(
        "site",
        image=image,
        command=PROGRAM.create_command(meshkit.__version__, json.dumps(options.offers)),
        imagePullPolicy="IfNotPresent",
        env=[{"name": "HTTPS_PROXY", "valueFrom": proxy}],
        resources={"requests": {"cpu": "10m", "memory": "48Mi"}, "limits": {"memory": f"{MEMORY_BYTES >> 20}Mi"}},
        volumeMounts=[PROGRAM.create_mount(), {"name": "site", "mountPath": "/site", "readOnly": True}],
    )
    template = pod_specs.create_template(
        [container],
        user=pod_specs.DEFAULT_USER,
        labels=labels,
        annotations={"meshkit.dev/program": PROGRAM.digest[:16], "meshkit.dev/key": file.key_id},
        serviceAccountName=name,
        automountServiceAccountToken=True,
        volumes=[PROGRAM.create_volume(name), {"name": "site", "secret": {"secretName": name}}],
    )
    spec = {"replicas": 1, "strategy": {"type": "Recreate"}, "selector": selector, "template": template}
    yield create("Deployment", spec=spec)
