"""Find the pods of applications that have a proxy from the official chart, and explain how to restart them.

These pods keep the CA certificates from when they were created, and log in to Consul only when they start. meshkit
never restarts them, because only their owners know when that is safe.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from meshkit.base.config.wording import format_names
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.federation.context import Context
from meshkit.mesh.pki import certs

ANNOTATION = "consul.hashicorp.com/connect-inject"

# The texts that Go's strconv.ParseBool accepts. The injector refuses pods with other values of the annotation.
TRUE = ("1", "t", "T", "true", "TRUE", "True")
FALSE = ("0", "f", "F", "false", "FALSE", "False")

API_GATEWAY_LABEL = "gateway.consul.hashicorp.com/managed"
STATUS_LABEL = "consul.hashicorp.com/connect-inject-status"
SELECTORS = (f"{STATUS_LABEL}=injected", f"{API_GATEWAY_LABEL}=true")
"""Label selectors for pods with a sidecar, and for the pods of API gateways."""

CA_VARIABLE = "CONSUL_CACERT_PEM"
MAX_NAMES = 5
METADATA = ("metadata.name", "metadata.namespace", "metadata.labels")
FIELDS = (
    *METADATA,
    "metadata.ownerReferences",
    "metadata.deletionTimestamp",
    "spec.initContainers.env.name",
    "spec.initContainers.env.value",
    "status.phase",
    "status.containerStatuses.state",
)
"""The fields to keep from each pod, because a whole pod takes about 100 kB of memory."""


@dataclass(frozen=True)
class ApplicationPod:
    """A pod and its datacenter."""

    datacenter: Datacenter
    manifest: Manifest

    @property
    def name(self) -> str:
        """Return the pod's name as namespace/name."""
        return f"{self.manifest['metadata']['namespace']}/{self.manifest['metadata']['name']}"

    @property
    def workload(self) -> str:
        """Return the workload that ``kubectl rollout restart`` accepts, or an empty string if the pod has none."""
        meta = self.manifest["metadata"]
        suffix = f"-{(meta.get('labels') or {}).get('pod-template-hash')}"
        for owner in meta.get("ownerReferences") or ():
            if owner["kind"] in ("StatefulSet", "DaemonSet"):
                return f"{owner['kind'].lower()}/{owner['name']}"
            if owner["kind"] == "ReplicaSet" and owner["name"].endswith(suffix):
                return f"deployment/{owner['name'].removesuffix(suffix)}"
        return ""

    @property
    def is_api_gateway(self) -> bool:
        """Return whether the pod is an API gateway. Its Deployment contains the CA, and nothing updates this copy."""
        return bool(self.manifest["metadata"]["labels"].get(API_GATEWAY_LABEL) == "true")

    def trusts(self, certificate: str) -> bool:
        """Return whether the pod has a CA certificate. ``certificate`` is PEM."""
        variables = (each for one in self.manifest["spec"].get("initContainers") or () for each in one.get("env") or ())
        copies = (each.get("value", "") for each in variables if each["name"] == CA_VARIABLE)
        return all("".join(certificate.split()) in "".join(copy.split()) for copy in copies)


def list_pods(context: Context, datacenters: Sequence[Datacenter]) -> list[ApplicationPod]:
    """Return the pods that have not ended and are not being deleted."""

    def read(dc: Datacenter) -> list[Manifest]:
        kube = context.kube[dc.name]
        found = (pod for selector in SELECTORS for pod in kube.list("Pod", selector=selector, only=FIELDS))
        return list(filter(_is_active, found))

    found = context.each(read, datacenters)
    return [ApplicationPod(dc, pod) for dc in datacenters for pod in found[dc.name]]


def report_missing_sidecars(context: Context) -> None:
    """Warn about pods that ask for a sidecar and have none, for example because they are older than the injector."""
    for name, pods in find_without_sidecars(context).items():
        text = describe_missing_sidecars(pods)
        if commands := create_commands(pods):
            text += f". To add the sidecars, restart the pods: {' && '.join(commands)}"
        context.observe(Note(text, name))


def report_old_sidecars(context: Context) -> None:
    """Tell the user that an upgrade doesn't change running pods."""
    context.observe(Note("running pods keep their sidecar version until they restart"))


def find_without_sidecars(context: Context) -> dict[str, list[ApplicationPod]]:
    """Return the pods that ask for a sidecar and have none, by datacenter. Skip clusters that can't list pods."""
    found, _ = call_all({dc.name: partial(_find_without_sidecar, context, dc) for dc in context.federation.datacenters})
    return {name: pods for name, pods in found.items() if pods}


def describe_missing_sidecars(pods: Sequence[ApplicationPod]) -> str:
    """Return a text with the first of a datacenter's pods from ``find_without_sidecars``."""
    return f"these pods ask for a sidecar, but have none: {format_names([pod.name for pod in pods], MAX_NAMES)}"


def _find_without_sidecar(context: Context, dc: Datacenter) -> list[ApplicationPod]:
    kube = context.kube[dc.name]
    listed = (pod["metadata"] for pod in kube.list("Pod", only=(*METADATA, "metadata.annotations")))
    names = [
        Ref("Pod", metadata["name"], metadata["namespace"])
        for metadata in listed
        if (metadata.get("annotations") or {}).get(ANNOTATION) in TRUE
        and STATUS_LABEL not in (metadata.get("labels") or {})
    ]
    return [ApplicationPod(dc, pod) for pod in map(kube.get, names) if pod and _is_active(pod)]


def _is_active(pod: Manifest) -> bool:
    has_ended = pod.get("status", {}).get("phase") in ("Succeeded", "Failed")
    return not has_ended and not pod["metadata"].get("deletionTimestamp")


def find_without_new_ca(context: Context, datacenters: Sequence[Datacenter]) -> list[ApplicationPod]:
    """Return the pods that lack the new CA of an unfinished rotation."""
    trusted = context.state.ca_certificate() or ""
    if len(certs.inspect_all(trusted)) == 1:
        return []
    newest = "".join(trusted.partition("-----END CERTIFICATE-----")[:2])
    return [pod for pod in list_pods(context, datacenters) if not pod.trusts(newest)]


def require_new_ca(context: Context, datacenters: Sequence[Datacenter]) -> None:
    """Raise MeshkitError if pods would reject the servers' certificates from the new CA of an unfinished rotation."""
    if pods := find_without_new_ca(context, datacenters):
        commands = (*create_commands(pods, for_ca=True), "meshkit rotate ca")
        warning = "\nan API gateway is down until the chart's controller has re-created its deleted Deployment"
        raise MeshkitError(
            "can't use the new CA yet, because these pods trust only the old CA",
            hint=f"restart the pods, then continue on this machine: {' && '.join(commands)}",
            detail=describe(pods) + (warning if any(pod.is_api_gateway for pod in pods) else ""),
        )


def plan_restarts(context: Context, *, has_new_ca: bool) -> tuple[Change, ...]:
    """Return the pods that lack the new CA. Before it exists, these are all pods."""
    find = find_without_new_ca if has_new_ca else list_pods
    return tuple(
        Change("await", f"restart of pod {pod.name}", pod.datacenter.name, "restart it when the command stops")
        for pod in find(context, context.federation.datacenters)
    )


def report_old_ca(context: Context) -> None:
    """Tell the user if there are pods, because all of them still trust the revoked CA."""
    if list_pods(context, context.federation.datacenters):
        context.observe(Note("the pods of applications also trust the old CA until their next restart"))


def describe(pods: Sequence[ApplicationPod]) -> str:
    """Return a line for each pod."""
    remark = " (no command can restart it: delete it, and create it again)"
    return "\n".join(f"{pod.datacenter.name}: pod {pod.name}{'' if pod.workload else remark}" for pod in pods)


def create_commands(pods: Sequence[ApplicationPod], *, for_ca: bool = False) -> list[str]:
    """Return the commands that restart the pods' workloads.

    With ``for_ca``, the commands also wait for the new pods, and delete the workloads of API gateways.
    """
    workloads: dict[str, set[str]] = {}
    for pod in pods:
        if pod.workload:
            command = kubectl(pod.datacenter.context, pod.manifest["metadata"]["namespace"])
            verbs = ["rollout restart"]
            if for_ca:
                verbs = ["delete"] if pod.is_api_gateway else [*verbs, "rollout status"]
            for verb in verbs:
                workloads.setdefault(f"{command} {verb}", set()).add(pod.workload)
    return [f"{command} {' '.join(sorted(names))}" for command, names in workloads.items()]
