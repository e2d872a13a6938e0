"""Simulate Helm with releases, their statuses and the workloads of meshkit's charts."""

from __future__ import annotations

import hashlib
import json
import tarfile
import threading
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import yaml

from fakes.definitions import DEFINITION
from fakes.kube import FakeCluster, Rollout
from meshkit.base.errors import MeshkitError
from meshkit.base.yaml import yaml_loader
from meshkit.clusters.backends.client_protocols import HelmRelease, InstalledChart, Manifest, Ref

Condition = Callable[[str], str]
CONSUL_IMAGE = "docker.io/hashicorp/consul"
PENDING = ("pending-install", "pending-upgrade", "uninstalling")


def nothing(workload: str) -> str:
    """Return an empty string, because the workload waits only for its Secrets."""
    del workload
    return ""


class FakeHelm:
    """``base.Helm`` for one cluster.

    ``waits_for`` returns the reason why a workload is not ready, or an empty string.
    """

    def __init__(self, cluster: FakeCluster, waits_for: Condition = nothing, *, polls: int = 0) -> None:
        self.cluster = cluster
        self.uses_secrets = False  # it stores releases in the fake cluster, like another of Helm's drivers
        self.polls = polls
        self.fails_with = ""
        self.refuses = ""
        self.repository: dict[str, Path | MeshkitError] = {}
        self.pulls: list[str] = []
        self.hooks: Callable[[threading.Event | None], None] = lambda _: None
        self.begins: Callable[[threading.Event | None], None] = lambda _: None
        self.brings: Callable[[], object] = lambda: None
        self.installs: list[str] = []
        self.dropped_crds: set[str] = set()
        """The CRDs that the chart no longer contains, and that the next upgrade deletes."""
        self._foreign: set[tuple[str, str]] = set()
        self.broken: dict[str, Rollout] = {}
        """Rollouts that replace the normal rollout of a workload, by the workload's name."""
        self._waits_for = waits_for
        self._releases: dict[tuple[str, str], HelmRelease] = {}
        self._values: dict[tuple[str, str], Mapping[str, Any]] = {}
        self._secrets: dict[tuple[str, str], tuple[str, ...]] = {}
        self._charts: dict[tuple[str, str], InstalledChart] = {}

    def release(self, name: str, namespace: str) -> HelmRelease | None:
        self.cluster.faults.check("get", "secrets")
        return self._releases.get((namespace, name))

    def chart(self, name: str, namespace: str) -> InstalledChart | None:
        self.cluster.faults.check("get", "secrets")
        return self._charts.get((namespace, name))

    def values(self, name: str, namespace: str) -> Mapping[str, Any]:
        return self._values.get((namespace, name), {})

    def leave(self, name: str, namespace: str, status: str, *, foreign: bool = False) -> None:
        """Set a release's status, as an interrupted helm would leave it.

        ``foreign`` is whether a program other than meshkit started helm.
        """
        self._foreign = {*self._foreign, (namespace, name)} if foreign else self._foreign - {(namespace, name)}
        before = self._releases.get((namespace, name))
        self._releases[namespace, name] = HelmRelease(status, before.revision + 1 if before else 1, "")

    def pull(self, repository: str, chart: str, version: str, folder: Path) -> Path:
        """Return the archive of a version in ``repository``."""
        self.pulls.append(f"{repository} {chart} {version}")
        found = self.repository.get(version, MeshkitError(f"{repository} has no chart {chart} {version}"))
        if isinstance(found, MeshkitError):
            raise found
        with tarfile.open(folder / f"{chart}-{version}.tmp", "w:gz") as archive:
            archive.add(found, chart)
        return folder / f"{chart}-{version}.tmp"

    def template(self, name: str, namespace: str, chart: Path | str, values: Mapping[str, Any]) -> list[Manifest]:
        """Return a chart's objects. Raise an error if ``refuses`` contains an error message of the chart."""
        found = _chart(self.cluster.context, chart)
        if self.refuses:
            place = "execution error at (consul/templates/workloads.yaml:1:4)"
            raise MeshkitError(f"helm: {place}: {self.refuses}", scope=self.cluster.context)
        return [*_manifests(found, name, namespace, values), *self._list_crds(name, namespace)]

    def _list_crds(self, name: str, namespace: str) -> list[Manifest]:
        """Return the CRDs that ``brings`` has added to a release, and that the chart still contains."""
        return [
            {
                "apiVersion": "apiextensions.k8s.io/v1",
                "kind": DEFINITION,
                "metadata": {"name": each["metadata"]["name"]},
            }
            for each in self.cluster.every(DEFINITION)
            if _is_of_release(each, name, namespace) and each["metadata"]["name"] not in self.dropped_crds
        ]

    def deliver(self, name: str, namespace: str, chart: Path, values: Mapping[str, Any]) -> None:
        """Create a chart's objects without a Helm release, like Argo CD."""
        self.install(name, namespace, chart, values, "")
        self._releases.pop((namespace, name))
        self._charts.pop((namespace, name))

    def withdraw(self, name: str, namespace: str) -> None:
        """Delete a chart's objects like Argo CD."""
        self._releases[namespace, name] = HelmRelease("deployed", 1, "")
        self.uninstall(name, namespace)

    def repair(self, name: str, namespace: str, *, confirm: Callable[[], None] = lambda: None) -> None:
        confirm()
        found = self._releases.get((namespace, name))
        self._check_origin(name, namespace)
        if found and found.status in PENDING:
            self._releases[namespace, name] = HelmRelease("failed", found.revision, "")

    def _check_origin(self, name: str, namespace: str) -> None:
        found = self._releases.get((namespace, name))
        if (namespace, name) in self._foreign or (found and found.status == "pending-rollback"):
            raise MeshkitError(f"another program is changing Helm release {name}", scope=self.cluster.context)

    def install(  # noqa: PLR0913 - that of base.Helm
        self,
        name: str,
        namespace: str,
        chart: Path | str,
        values: Mapping[str, Any],
        description: str,
        *,
        timeout_s: float = 60.0,
        stop: threading.Event | None = None,
        confirm: Callable[[], None] = lambda: None,
    ) -> None:
        """Install a release. Call ``begins`` before the objects are created, and ``hooks`` afterwards."""
        del timeout_s
        if name == "consul":
            self.begins(stop)
        confirm()
        self.cluster.faults.check("apply", "secrets")
        where = self.cluster.context
        read = _chart(where, chart)
        with self.cluster.lock:
            if not self._namespace_open(namespace):
                raise MeshkitError(f'{where}: helm: create: failed to create: namespaces "{namespace}" not found')
            self._check_origin(name, namespace)
            before = self._releases.get((namespace, name))
            if before and before.status in PENDING:
                self.uninstall(name, namespace)
                before = None
            revision = before.revision + 1 if before else 1
            if self.fails_with:
                self._releases[namespace, name] = HelmRelease("failed", revision, self.fails_with)
                raise MeshkitError(f"helm: {self.fails_with}", scope=where)
            self.installs.append(name)
            self._values[namespace, name] = json.loads(json.dumps(values))
            self._charts[namespace, name] = read
            if values.get("connectInject", {}).get("enabled") and not self.cluster.every("CustomResourceDefinition"):
                self.brings()
            for crd in self.cluster.every(DEFINITION) if self.dropped_crds else ():
                meta = crd["metadata"]
                is_kept = meta.get("annotations", {}).get("helm.sh/resource-policy") == "keep"
                if meta["name"] in self.dropped_crds and _is_of_release(crd, name, namespace) and not is_kept:
                    self.cluster.delete(Ref(DEFINITION, meta["name"]))
            for manifest in _manifests(read, name, namespace, values):
                self._put(manifest, values)
            self._releases[namespace, name] = HelmRelease("pending-install", revision, "")
        try:
            self.hooks(stop) if name == "consul" else None
        except MeshkitError:
            self._releases[namespace, name] = HelmRelease("failed", revision, "")
            raise
        self._releases[namespace, name] = HelmRelease("deployed", revision, description)

    def uninstall(self, name: str, namespace: str, *, hooks: bool = True) -> None:
        del hooks
        self.cluster.faults.check("delete", "secrets")
        with self.cluster.lock:
            if (namespace, name) not in self._releases:
                return
            self.leave(name, namespace, "uninstalling")
            for manifest in self._of_release(name, namespace):
                self.cluster.remove(Ref(manifest["kind"], manifest["metadata"]["name"], namespace))
            self._remove_templates(name, namespace)
            del self._releases[namespace, name]
            self._values.pop((namespace, name), None)
            self._charts.pop((namespace, name), None)

    def _remove_templates(self, name: str, namespace: str) -> None:
        """Delete the objects with Helm's annotations.

        If a CRD can't be deleted because it still has objects, raise the error of a real Helm.
        """
        for kind in ("MutatingWebhookConfiguration", "Service", DEFINITION):
            for manifest in self.cluster.every(kind):
                meta = manifest["metadata"]
                if _is_of_release(manifest, name, namespace):
                    self.cluster.delete(Ref(kind, meta["name"], meta.get("namespace", "")))
        self.cluster.settle(DEFINITION, "", "")
        going = [
            d["metadata"]["name"] for d in self.cluster.every(DEFINITION) if d["metadata"].get("deletionTimestamp")
        ]
        if going:
            where = self.cluster.context
            raise MeshkitError("helm: uninstallation completed with 1 error(s): context deadline exceeded", scope=where)

    def _namespace_open(self, namespace: str) -> bool:
        found = self.cluster.find(Ref("Namespace", namespace))
        return found is not None and found["status"]["phase"] == "Active"

    def _put(self, manifest: Manifest, values: Mapping[str, Any]) -> None:
        """Create or update an object. A changed workload rolls out again."""
        if manifest["kind"] == "ConfigMap":
            self.cluster.put(manifest)
            return
        name, namespace = manifest["metadata"]["name"], manifest["metadata"]["namespace"]
        before = self.cluster.find(Ref(manifest["kind"], name, namespace))
        self._secrets[namespace, name] = tuple(_secret_names(values))
        if before is None or before["spec"] != manifest["spec"]:
            self.cluster.rollouts[manifest["kind"], namespace, name] = self.broken.get(name) or Rollout(
                self.polls, lambda: self._lacking_secret(namespace, name) or self._waits_for(name)
            )
        self.cluster.put(manifest)
        if manifest["kind"] == "StatefulSet":
            self._claim(manifest)

    def _claim(self, servers: Manifest) -> None:
        """Create the servers' volume claims, which stay after an uninstall."""
        namespace = servers["metadata"]["namespace"]
        for place in range(servers["spec"]["replicas"]):
            name = f"data-{namespace}-{servers['metadata']['name']}-{place}"
            if self.cluster.held(Ref("PersistentVolumeClaim", name, namespace)) is None:
                labels = dict(servers["metadata"]["labels"])
                meta = {"name": name, "namespace": namespace, "labels": labels}
                self.cluster.put({"kind": "PersistentVolumeClaim", "metadata": meta, "status": {"phase": "Bound"}})

    def _lacking_secret(self, namespace: str, workload: str) -> str:
        for name in self._secrets[namespace, workload]:
            if self.cluster.held(Ref("Secret", name, namespace)) is None:
                return "ContainerCreating"
        return ""

    def _of_release(self, name: str, namespace: str) -> list[Manifest]:
        return [
            manifest | {"kind": kind}
            for kind in ("StatefulSet", "Deployment", "ConfigMap", "Service")
            for manifest in self.cluster.list(kind, namespace, selector=f"release={name}")
        ]


def _is_of_release(manifest: Manifest, name: str, namespace: str) -> bool:
    ours = {"meta.helm.sh/release-name": name, "meta.helm.sh/release-namespace": namespace}
    return bool(ours.items() <= manifest["metadata"].get("annotations", {}).items())


def _chart(where: str, chart: Path | str) -> InstalledChart:
    """Return a chart's Chart.yaml. Raise MeshkitError for an unknown chart."""
    try:
        read = yaml.load(_described(Path(chart)), yaml_loader.SAFE)  # noqa: S506 - a safe loader
    except OSError as error:
        raise MeshkitError(f"helm: path {Path(chart).name!r} not found", scope=where) from error
    if read["name"] not in _WORKLOADS:
        raise MeshkitError(f"helm: chart {read['name']!r} is not one that the fake knows", scope=where)
    return InstalledChart(read["name"], str(read["version"]), str(read.get("appVersion", "")))


def _described(chart: Path) -> bytes:
    """Read the Chart.yaml of a folder or an archive."""
    if chart.is_dir():
        return (chart / "Chart.yaml").read_bytes()
    with tarfile.open(chart) as archive:
        return archive.extractfile(next(m for m in archive if m.name.endswith("/Chart.yaml"))).read()  # type: ignore[union-attr]


def _secret_names(values: object) -> Iterator[str]:
    """Yield the names of all Secrets in the values."""
    if isinstance(values, Mapping):
        for key, value in values.items():
            if key == "secretName" and value:
                yield str(value)
            else:
                yield from _secret_names(value)


def _manifests(chart: InstalledChart, name: str, namespace: str, values: Mapping[str, Any]) -> Iterator[Manifest]:
    """Yield a chart's objects. Without an image in the values, the servers run the chart's Consul version."""
    for manifest in _WORKLOADS[chart.name](name, namespace, values):
        if manifest["kind"] == "StatefulSet":
            container = manifest["spec"]["template"]["spec"]["containers"][0]
            container.setdefault("image", f"{CONSUL_IMAGE}:{chart.app_version}")
        if manifest["kind"] == "Deployment" and chart.name == "mesh-probe":
            manifest["metadata"]["labels"]["chart"] = f"{chart.name}-{chart.version}"
        yield manifest


def _consul(name: str, namespace: str, values: Mapping[str, Any]) -> Iterator[Manifest]:
    if not isinstance(values.get("global", {}).get("datacenter"), str):
        raise MeshkitError("helm: values don't meet the specifications of the schema: global.datacenter is required")
    server, gateway = values.get("server", {}), values.get("meshGateway", {})
    labels = {"app": "consul", "release": name}
    made = _workload("StatefulSet", _meta("consul-server", namespace, labels | {"component": "server"}), server)
    certificate = server.get("serverCert", {}).get("secretName")
    if certificate:
        made["spec"]["template"]["spec"]["volumes"] = [{"name": "server-cert", "secret": {"secretName": certificate}}]
    if values["global"].get("image"):
        made["spec"]["template"]["spec"]["containers"][0]["image"] = values["global"]["image"]
    yield made
    if gateway.get("enabled"):
        yield _workload(
            "Deployment", _meta("consul-mesh-gateway", namespace, labels | {"component": "mesh-gateway"}), gateway
        )
    injector = values.get("connectInject", {})
    if injector.get("enabled"):
        labels = labels | {"component": "connect-injector"}
        yield _workload("Deployment", _meta("consul-connect-injector", namespace, labels), injector)


def _probe(name: str, namespace: str, values: Mapping[str, Any]) -> Iterator[Manifest]:
    labels = {"app": "mesh-probe", "release": name}
    made = _workload("Deployment", _meta(name, namespace, labels), dict(values) | {"replicas": 1})
    if values.get("agent", {}).get("enabled", True):
        made["spec"]["template"]["spec"]["containers"].append({"name": "agent"})
    ports = {upstream["datacenter"]: upstream["port"] for upstream in values.get("upstreams", ())}
    made["spec"]["template"]["metadata"].setdefault("annotations", {})["meshkit.dev/upstream-ports"] = json.dumps(ports)
    yield made
    keeper = values.get("keeper", {})
    if keeper.get("archive") and keeper.get("enabled", True):
        yield _workload("Deployment", _meta("mesh-keeper", namespace, labels | {"app": "mesh-keeper"}), keeper)


def _digits(name: str, namespace: str, values: Mapping[str, Any]) -> Iterator[Manifest]:
    labels = {"app": "digits", "release": name}
    yield _workload("Deployment", _meta(name, namespace, labels), dict(values) | {"replicas": 1})
    spec = {"selector": labels, "ports": [{"name": "http", "port": 8080, "appProtocol": "http"}]}
    yield {"apiVersion": "v1", "kind": "Service", "metadata": _meta(name, namespace, labels), "spec": spec}


def _schedule(name: str, namespace: str, values: Mapping[str, Any]) -> Iterator[Manifest]:
    labels = {"app": "mesh-probe", "release": name}
    probes = json.dumps({"probes": values["probes"], "window_s": 60, "outages": values.get("outages", {})})
    data = {"probes.json": probes, "wanted.json": values["wanted"]}
    packed = {f"{key}.json.gz": text for key, text in values.get("packed", {}).items()}
    content = {"binaryData": packed} if packed else {"data": data}
    yield {"apiVersion": "v1", "kind": "ConfigMap", "metadata": _meta(name, namespace, labels), **content}
    if values["jobs"]:
        jobs = {f"{job['name']}.json": json.dumps({"probes": job["probes"]}) for job in values["jobs"]}
        metadata = _meta(f"{name}-jobs", namespace, labels)
        yield {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": jobs}


def _meta(name: str, namespace: str, labels: Mapping[str, str]) -> Manifest:
    return {"name": name, "namespace": namespace, "labels": dict(labels)}


def _workload(kind: str, metadata: Manifest, values: Mapping[str, Any]) -> Manifest:
    """Return a workload whose pod template changes with its values."""
    checksum = hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()
    labels, container = metadata["labels"], metadata["name"].removeprefix("consul-")
    template = {
        "metadata": {"labels": dict(labels), "annotations": {"checksum": checksum}},
        "spec": {"containers": [{"name": container}]},
    }
    spec = {"replicas": int(values.get("replicas", 1)), "selector": {"matchLabels": dict(labels)}, "template": template}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": metadata, "spec": spec}


_WORKLOADS = {"consul": _consul, "mesh-probe": _probe, "mesh-probe-schedule": _schedule, "digits": _digits}
