"""Create the objects of a cluster's observer."""

from __future__ import annotations

from collections.abc import Iterator

from meshkit.base.kubernetes import create_namespace
from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.model.observer_protocol import LABELS, NAME, NAMESPACE, PORT
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.programs.pod_program import RUNTIME, Program
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.mesh.federation import datacenter_values
from meshkit.services.exports.manifests import create_object
from meshkit.services.expose.proxy_objects import create_placement
from meshkit.services.observer import rights

PROGRAM = Program(
    name="observer",
    module="meshkit.services.observer.pod.main",
    files=(
        RUNTIME,
        "meshkit/services/observer/pod/*.py",
        "meshkit/services/expose/pod/proxy_names.py",
        "meshkit/mesh/consul/consul_names.py",
        "meshkit/base/model/observer_protocol.py",
    ),
    is_updated_in_place=True,
)
RESOURCES = {"requests": {"cpu": "10m", "memory": "32Mi"}, "limits": {"memory": "256Mi"}}
REPLICAS = 2
"""The on-call engineer also needs an observer while a node is lost."""

CONNECT = ["python3", "-IS", "-c", f"import socket; socket.create_connection(('127.0.0.1', {PORT}))"]
"""The kubelet's own probes can't reach loopback. This command runs only at the start, because it takes CPU time."""


def create_all(federation: Federation, dc: Datacenter) -> Iterator[Manifest]:
    """Yield the objects that GitOps may own too, which exclude the Secret."""
    yield create_namespace(NAMESPACE)
    yield from rights.create_for_teams(dc, has_exports=bool(federation.service_exports))
    yield from rights.create_for_on_call()
    yield from rights.create_for_observer(dc)
    policy = {"podSelector": {"matchLabels": LABELS}, "policyTypes": ["Ingress", "Egress"], "egress": [{}]}
    yield create_object("NetworkPolicy", NAME, NAMESPACE, spec=policy)
    yield create_object("ConfigMap", NAME, NAMESPACE, binaryData=PROGRAM.binary_data)
    yield _create_deployment(federation, dc)


def _create_deployment(federation: Federation, dc: Datacenter) -> Manifest:
    probe = datacenter_values.probe_values(federation, dc, "")
    selector = {"matchLabels": LABELS}
    container = pod_specs.create_container(
        PROGRAM.name,
        image=probe.get("imagePython") or DEFAULT_IMAGE,
        command=PROGRAM.create_command(dc.namespace, SHARED_NAMESPACE),
        imagePullPolicy=probe.get("imagePullPolicy") or "IfNotPresent",
        resources=RESOURCES,
        volumeMounts=[PROGRAM.create_mount()],
        startupProbe={"exec": {"command": CONNECT}, "periodSeconds": 2, "timeoutSeconds": 10, "failureThreshold": 60},
    )
    template = pod_specs.create_template(
        [container],
        labels=LABELS,
        annotations={"meshkit.dev/program": PROGRAM.digest[:16]},
        serviceAccountName=NAME,
        automountServiceAccountToken=True,
        volumes=[PROGRAM.create_volume(NAME)],
        **create_placement(probe, dc, selector),
    )
    spec = {"replicas": REPLICAS, "selector": selector, "template": template}
    return create_object("Deployment", NAME, NAMESPACE, spec=spec)
