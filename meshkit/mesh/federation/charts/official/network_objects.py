"""Create the manifests of the network test.

The Jobs end and disappear by themselves if meshkit is killed, together with the Service. The webhook matches only the
ConfigMap from ``create_request``, which is never stored.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import yaml

from meshkit.base.kubernetes import MANAGED, get_value
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.yaml import yaml_loader
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.programs import pod_specs
from meshkit.mesh.consul import pod_placement
from meshkit.mesh.consul.common_values import PLACEHOLDER_ADDRESS
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE, INJECTOR_PORT, NETWORK_TEST
from meshkit.mesh.federation.charts.official import chart_images
from meshkit.mesh.federation.charts.official.network_cleanup import CLIENT, LISTENER, WEBHOOK_KIND
from meshkit.mesh.federation.charts.official.values import SERVER_USER, create_values

CONTAINER = "test"
WEBHOOK = "network-test.meshkit.dev"
WEBHOOK_TIMEOUT_S = 4

# Seconds after which Kubernetes stops a Job, and for which it keeps a Job that has ended.
DEADLINE_S = 150
KEPT_S = 60

PROXY_VARIABLES = frozenset({"HTTPS_PROXY", "NO_PROXY"})
_REQUEST_LABELS = {"meshkit.dev/network-test": "request"}

_LISTEN = f"""\
command -v nc || exit 127
while :; do echo 'HTTP/1.0 400 Bad Request' | nc -l -p {INJECTOR_PORT} >/dev/null || sleep 1; done
"""
"""Responds without TLS. The API server's error about that response shows that it reached the pod."""

_CONNECT = """\
connect() {
  printf '%s\\n' "$3" >"/tmp/$1"
  for limit in 3 3 6; do
    error=$(curl -gsS -o /dev/null -m $limit --cacert "/tmp/$1" --capath /none --url "$2/version" 2>&1)
    code=$?
    [ $code = 0 ] && break
    sleep 1
  done
  echo "$1 $code $(echo "$error" | head -n 1)"
}
while [ $# -gt 0 ]; do connect "$1" "$2" "$3" & shift 3; done
wait
"""
"""Prints a line for each datacenter with its name, curl's exit code and curl's error.

Without ``--capath``, curl would also trust the image's public CAs, which Consul doesn't.
"""


def get_values(federation: Federation, datacenter: Datacenter) -> Mapping[str, Any]:
    """Return the values of a datacenter's Consul release, before the gateways have addresses."""
    addresses = dict.fromkeys((datacenter.name, federation.primary.name), PLACEHOLDER_ADDRESS)
    return create_values(federation, datacenter, addresses)


def create_listener(federation: Federation, datacenter: Datacenter) -> Manifest:
    """Create the Job that listens on the injector's port, on a node on which the injector could run."""
    fields = {"command": ["/bin/sh", "-c", _LISTEN], "resources": _create_resources(32)}
    return _create_job(federation, datacenter, LISTENER, "connectInject", fields)


def create_client(federation: Federation, targets: Sequence[tuple[str, str, str]]) -> Manifest:
    """Create the Job that connects to API servers like the primary's servers. A target is a name, a URL and a CA."""
    variables = get_value(federation.primary.values, "server.extraEnvironmentVars")
    given = variables.items() if isinstance(variables, Mapping) else ()
    fields = {
        "command": ["/bin/sh", "-c", _CONNECT, "sh", *(word for target in targets for word in target)],
        "env": [{"name": name, "value": str(value)} for name, value in given if str(name).upper() in PROXY_VARIABLES],
        "resources": _create_resources(32 + 4 * len(targets)),  # all requests run at the same time
    }
    return _create_job(federation, federation.primary, CLIENT, "server", fields)


def create_service(listener: Manifest) -> Manifest:
    """Create a Service like the injector's for the listener's existing Job."""
    metadata = {"name": NETWORK_TEST, "namespace": listener["metadata"]["namespace"], "labels": dict(MANAGED)}
    metadata["ownerReferences"] = [pod_specs.create_owner_reference(listener)]
    spec = {"selector": {"component": LISTENER}, "ports": [{"port": 443, "targetPort": INJECTOR_PORT}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}


def create_webhook(namespace: Manifest) -> Manifest:
    """Create the webhook configuration that calls the listener. It is deleted with the existing ``namespace``."""
    name = namespace["metadata"]["name"]
    hook = {
        "name": WEBHOOK,
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "failurePolicy": "Fail",
        "timeoutSeconds": WEBHOOK_TIMEOUT_S,
        "clientConfig": {"service": {"name": NETWORK_TEST, "namespace": name}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]}],
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}},
        "objectSelector": {"matchLabels": dict(_REQUEST_LABELS)},
    }
    owners = [pod_specs.create_owner_reference(namespace)]
    metadata = {"name": NETWORK_TEST, "labels": dict(MANAGED), "ownerReferences": owners}
    version = "admissionregistration.k8s.io/v1"
    return {"apiVersion": version, "kind": WEBHOOK_KIND, "metadata": metadata, "webhooks": [hook]}


def create_request(namespace: str) -> Manifest:
    """Create the object for a dry run that makes the API server call the webhook."""
    metadata = {"name": NETWORK_TEST, "namespace": namespace, "labels": MANAGED | _REQUEST_LABELS}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}


def get_labels(values: Mapping[str, Any], section: str, component: str) -> dict[str, str]:
    """Return the labels of a pod with the values in ``section``. The chart's webhook ignores pods with these labels."""
    extra = (get_value(values, f"{where}.extraLabels") for where in (section, "global"))
    theirs = {key: str(value) for labels in extra if isinstance(labels, Mapping) for key, value in labels.items()}
    return theirs | {"app": "consul", "release": CONSUL_RELEASE, "component": component}


def _create_job(federation: Federation, datacenter: Datacenter, name: str, section: str, fields: Manifest) -> Manifest:
    """Create a Job with the servers' image. Its pod is placed like the pods with the values in ``section``."""
    values = get_values(federation, datacenter)
    image = get_value(values, "server.image") or get_value(values, "global.image")
    container = pod_specs.create_container(
        CONTAINER,
        image=image or chart_images.get_server_image(federation, datacenter),
        imagePullPolicy=get_value(values, "global.imagePullPolicy") or "IfNotPresent",
        volumeMounts=[{"name": "tmp", "mountPath": "/tmp"}],  # noqa: S108 - in the pod
        **fields,
    )
    labels = get_labels(values, section, name)
    template = pod_specs.create_template(
        [container],
        user=pod_specs.ASSIGNED_USER
        if get_value(values, "global.openshift.enabled")
        else pod_specs.User(uid=SERVER_USER),
        labels=labels,
        volumes=[{"name": "tmp", "emptyDir": {}}],
        restartPolicy="Never",
        terminationGracePeriodSeconds=0,
        imagePullSecrets=get_value(values, "global.imagePullSecrets") or [],
        priorityClassName=get_value(values, f"{section}.priorityClassName") or "",
        affinity=_get_affinity(values, section),
        **pod_placement.get_placement(datacenter, section).to_spec(),
    )
    namespace = datacenter.namespace
    return pod_specs.create_job(
        name, template, namespace=namespace, deadline_s=DEADLINE_S, kept_s=KEPT_S, labels=labels
    )


def _get_affinity(values: Mapping[str, Any], section: str) -> Manifest:
    """Return the user's node affinity, unless only Helm's templates can evaluate it."""
    try:
        affinity = yaml.load(str(get_value(values, f"{section}.affinity")), yaml_loader.SAFE)  # noqa: S506 - safe
    except yaml_loader.ERRORS:
        return {}
    nodes = get_value(affinity, "nodeAffinity")
    return {"nodeAffinity": nodes} if nodes else {}


def _create_resources(memory_mi: int) -> Manifest:
    return {"requests": {"cpu": "10m", "memory": f"{memory_mi}Mi"}, "limits": {"memory": f"{memory_mi}Mi"}}
