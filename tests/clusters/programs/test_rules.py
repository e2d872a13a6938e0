"""Test that all pods and ephemeral containers that meshkit creates follow the same rules.

A new pod needs a function in ``BUILDERS``, or a chart in charts/. HashiCorp's chart and the add-ons of the lab's
clusters are not meshkit's pods.
"""

from __future__ import annotations

import ast
import re
from dataclasses import dataclass, replace
from fnmatch import fnmatch
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml
from kubernetes.utils import parse_quantity

import meshkit
from charts import rendering
from fakes.federation import FakeFederation, described, officially
from fakes.kube import FakeCluster
from meshkit.base.model.exposure import Place
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.diagnosis.capture import capture_container
from meshkit.diagnosis.connectivity import scratch_namespace
from meshkit.diagnosis.trace.plain.collect import source_access
from meshkit.lab import lab_images
from meshkit.mesh.federation import datacenter_values
from meshkit.mesh.federation.charts.official import network_test
from meshkit.probes.node_control.node_agents import NodeAgents
from meshkit.probes.plain.plain_agents import TemporaryAgents
from meshkit.services.exports import export_objects
from meshkit.services.expose import proxy_objects
from meshkit.services.observer import observer_objects
from meshkit.services.sites import junction_objects, site_units
from meshkit.services.sites.pod.site_files import SiteFile, SiteOptions

SOURCE = Path(meshkit.__file__).parent
REGISTRY = "mirror.example"
IMAGE = f"{REGISTRY}/python:3.12"
SECRETS = [{"name": "mirror-login"}]
FEDERATION = replace(described(values={"global": {"imagePullSecrets": SECRETS}}), image_registry=REGISTRY)
PRIMARY = FEDERATION.primary
SITE = SiteFile("edge", "mesh", "aks", "0" * 16, "", (), "", "")
SOURCE_POD = {
    "metadata": {"name": "web", "namespace": "shop", "labels": {"app": "web", "sidecar.istio.io/inject": "true"}},
    "spec": {"containers": [{"name": "main"}], "imagePullSecrets": SECRETS},
}

NO_MESH = {
    "labels": {"sidecar.istio.io/inject": "false", "istio.io/dataplane-mode": "none"},
    "annotations": {"linkerd.io/inject": "disabled", "consul.hashicorp.com/connect-inject": "false"},
}
EPHEMERAL = {
    "resources": "Kubernetes allows none for ephemeral containers",
    "pull secrets": "the container uses those of its pod",
    "meshes": "the container joins a running pod",
}
NET_RAW = {"user": "raw sockets need root and NET_RAW"}
PLAIN_AGENT = {"pull secrets": "the command has no values, so the pod uses those of the default service account"}
EXCEPTIONS = {
    "capture": EPHEMERAL | NET_RAW,
    "trace": EPHEMERAL,
    "export DNS": {"user": "CoreDNS's image starts only with NET_BIND_SERVICE, although the user isn't root"},
    "temporary agent": PLAIN_AGENT,
    "temporary agent for paths": PLAIN_AGENT | NET_RAW,
    "site": {"pull secrets": "the site's owner applies the objects, and can add some to their service account"},
    "shutdown delay": dict.fromkeys(("pull secrets", "meshes"), "the pod belongs to HashiCorp's chart"),
}
"""The rules that a pod can't follow, with the reasons. A stand-in needs none: it has the source's pull secrets."""


@dataclass(frozen=True)
class Pod:
    """A pod's template. ``secrets`` are the pull secrets of its service account."""

    name: str
    template: dict
    secrets: list | None = None

    @property
    def containers(self):
        spec = self.template["spec"]
        return [*spec.get("initContainers", ()), *spec["containers"]]

    def list_security(self):
        """Return the effective security context of each container."""
        return [self.template["spec"].get("securityContext", {}) | each["securityContext"] for each in self.containers]


def list_pods(manifests):
    """Yield the pods of objects of any kind."""
    accounts = {each["metadata"]["name"]: each for each in manifests if each["kind"] == "ServiceAccount"}
    for manifest in manifests:
        for template in find_templates(manifest):
            account = accounts.get(template["spec"].get("serviceAccountName"), {})
            yield Pod(f"{manifest['kind']} {manifest['metadata']['name']}", template, account.get("imagePullSecrets"))


def find_templates(value):
    if isinstance(value, dict):
        if isinstance(value.get("spec"), dict) and "containers" in value["spec"]:
            yield value
        for each in value.values():
            yield from find_templates(each)


def add_to_foreign_pod(added):
    return [Pod(added["name"], {"metadata": {}, "spec": {"containers": [added]}})]


def create_temporary_agent(*, net_raw):
    session = SimpleNamespace(kube={"aks": FakeCluster("aks")})
    return list_pods([TemporaryAgents(session, IMAGE, net_raw=net_raw)._create_job(PlainCluster("aks", "aks"))])


def create_node_agent():
    session = SimpleNamespace(kube={"aks": FakeCluster("aks")})
    given = {"aks": datacenter_values.schedule_values(FEDERATION, PRIMARY, rendering.ARCHIVE)}
    return list_pods([NodeAgents(session, "", given)._create_job(PlainCluster("aks", "aks"))])


def create_stand_in():
    kube = FakeCluster("aks")
    kube.put({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}})
    session = SimpleNamespace(wait=lambda *_, **__: None)
    with source_access.start_stand_in(session, kube, SOURCE_POD, IMAGE, 0):
        return list(list_pods(kube.every("Job")))


def create_capture():
    world = FakeFederation()
    world.federation = FEDERATION
    metadata = {"name": "gateway", "namespace": "consul", "labels": {"app": "consul", "component": "mesh-gateway"}}
    gateway = {"kind": "Pod", "metadata": metadata, "spec": {"containers": []}, "status": {"phase": "Running"}}
    world.clusters["aks"].put(gateway)
    target = capture_container.find_capture_target(world.context(), PRIMARY)
    capture_container.ensure_container(world.context(), target, "gateway")
    (pod,) = world.clusters["aks"].every("Pod")
    return add_to_foreign_pod(*pod["spec"]["ephemeralContainers"])


def create_network_test():
    federation = officially(FEDERATION)
    listener = network_test.create_listener(federation, federation.primary)
    return list_pods([listener, network_test.create_client(federation, [("eks", "https://eks.example", "CA")])])


def create_shutdown_delay():
    federation = officially(FEDERATION)
    given = datacenter_values.consul_values(federation, federation.primary, rendering.ADDRESSES)
    return add_to_foreign_pod(*given["server"]["extraContainers"])


BUILDERS = {
    "capture": ("diagnosis/capture/capture_container.py", create_capture),
    "trace": (
        "diagnosis/trace/plain/collect/source_access.py",
        lambda: add_to_foreign_pod(source_access._create_container(SOURCE_POD, IMAGE, 1)),
    ),
    "stand-in": ("diagnosis/trace/plain/collect/source_access.py", create_stand_in),
    "temporary agent": ("probes/plain/plain_agents.py", lambda: create_temporary_agent(net_raw=False)),
    "temporary agent for paths": ("probes/plain/plain_agents.py", lambda: create_temporary_agent(net_raw=True)),
    "node agent": ("probes/node_control/node_agents.py", create_node_agent),
    "proxies": (
        "services/expose/proxy_objects.py",
        lambda: list_pods(list(proxy_objects.create_objects(FEDERATION, PRIMARY, Place("aks", "shop")))),
    ),
    "connectivity test": (
        "diagnosis/connectivity/scratch_namespace.py",
        lambda: list_pods(list(scratch_namespace.create_objects(FEDERATION, PRIMARY))),
    ),
    "observer": (
        "services/observer/observer_objects.py",
        lambda: list_pods(list(observer_objects.create_all(FEDERATION, PRIMARY))),
    ),
    "junction": (
        "services/sites/junction_objects.py",
        lambda: list_pods(list(junction_objects.create_all(FEDERATION, PRIMARY))),
    ),
    "site": (
        "services/sites/site_units.py",
        lambda: list_pods(list(site_units.create_objects(SITE, SiteOptions(), IMAGE))),
    ),
    "export controller": (
        "services/exports/export_objects.py",
        lambda: list_pods(list(export_objects.create_controller(FEDERATION, PRIMARY))),
    ),
    "export DNS": (
        "services/exports/export_objects.py",
        lambda: list_pods(list(export_objects.create_dns_server(FEDERATION, PRIMARY))),
    ),
    "network test": ("mesh/federation/charts/official/network_test.py", create_network_test),
    "shutdown delay": ("mesh/federation/charts/official/official_values.py", create_shutdown_delay),
}
"""The file that creates each kind of pod, and a function that returns these pods for a private mirror."""

OWN_IMAGE = {"imagePython": IMAGE, "imagePullSecrets": SECRETS}
SCHEDULE = rendering.schedule_values("aks") | datacenter_values.schedule_values(FEDERATION, PRIMARY, rendering.ARCHIVE)
RELEASES = {
    "Consul": ("consul", datacenter_values.consul_values(FEDERATION, PRIMARY, rendering.ADDRESSES)),
    "mesh probe": (
        "mesh-probe",
        datacenter_values.probe_values(FEDERATION, PRIMARY, rendering.ARCHIVE, rendering.KEEPER_ARCHIVE),
    ),
    "plain agent": ("mesh-probe", OWN_IMAGE | {"mesh": False, "agent": {"archive": rendering.ARCHIVE}}),
    "schedule": ("mesh-probe-schedule", SCHEDULE),
    "schedule for nodes": ("mesh-probe-schedule", SCHEDULE | {"nodes": {"probes": SCHEDULE["probes"]}}),
    "plain schedule": ("mesh-probe-schedule", SCHEDULE | {"mesh": False}),
    "digits": ("digits", OWN_IMAGE),
}
"""A chart, and its values for a private mirror."""


def is_locked(pod):
    return all(
        each["allowPrivilegeEscalation"] is False
        and each["readOnlyRootFilesystem"] is True
        and each["capabilities"]["drop"] == ["ALL"]
        and each["capabilities"].get("add", ["NET_RAW"]) in (["NET_RAW"], ["NET_BIND_SERVICE"])
        and each["seccompProfile"] == {"type": "RuntimeDefault"}
        and not each.get("privileged")
        for each in pod.list_security()
    )


def is_unprivileged(pod):
    return all(
        each["runAsNonRoot"] is True and each.get("runAsUser") != 0 and "add" not in each["capabilities"]
        for each in pod.list_security()
    )


def has_resources(pod):
    found = [each.get("resources", {}) for each in pod.containers]
    return all({"cpu", "memory"} <= set(each.get("requests", ())) and "memory" in each["limits"] for each in found)


def declines_meshes(pod):
    return all(wanted.items() <= pod.template["metadata"].get(key, {}).items() for key, wanted in NO_MESH.items())


RULES = {
    "security context": is_locked,
    "user": is_unprivileged,
    "resources": has_resources,
    "registry": lambda pod: all(each["image"].startswith(f"{REGISTRY}/") for each in pod.containers),
    "pull secrets": lambda pod: (pod.template["spec"].get("imagePullSecrets") or pod.secrets) == SECRETS,
    "meshes": declines_meshes,
}


def create_pods(name):
    return list(BUILDERS[name][1]() if name in BUILDERS else list_pods(rendering.render(*RELEASES[name])))


def sum_resource(pod, kind, resource):
    return sum(parse_quantity(each["resources"][kind][resource]) for each in pod.template["spec"]["containers"])


@pytest.mark.parametrize("name", sorted({*BUILDERS, *RELEASES} - {"capture", "trace", "shutdown delay"}))
def test_manual_lists_pod_with_its_resources(name):
    page = (SOURCE.parent / "docs/reference/pods.md").read_text()
    rows = re.findall(r"^\| `(\S+)` .* (\d+)m, (\d+)Mi \| (\d+)Mi \|$", page, re.MULTILINE)
    for pod in create_pods(name):
        listed = [list(map(int, figures)) for pattern, *figures in rows if fnmatch(pod.name, f"* {pattern}")]
        memory = [sum_resource(pod, kind, "memory") / 2**20 for kind in ("requests", "limits")]
        assert [sum_resource(pod, "requests", "cpu") * 1000, *memory] in listed, pod.name


@pytest.mark.parametrize("name", [*BUILDERS, *RELEASES])
def test_pod_follows_all_rules_except_stated_ones(name):
    pods = create_pods(name)

    assert pods
    for pod in pods:
        assert {rule for rule, check in RULES.items() if not check(pod)} == set(EXCEPTIONS.get(name, ())), pod.name


def test_all_charts_are_checked():
    found = {each.parent.name for each in rendering.CHARTS.glob("*/Chart.yaml")}
    assert found == {chart for chart, _ in RELEASES.values()}


def read_sources(pattern):
    """Return the texts of the files outside meshkit/clusters/programs that match a regular expression, by name."""
    texts = {str(each.relative_to(SOURCE)): each.read_text() for each in SOURCE.rglob("*.py")}
    return {
        name: text
        for name, text in texts.items()
        if not name.startswith("clusters/programs/") and re.search(pattern, text)
    }


def test_all_files_that_create_pods_are_checked():
    found = read_sources(r"\bpod_specs\.create_(container|template|job)\b|programs\.pod_specs import")
    only_dry_runs = {"probes/node_control/node_schedules.py"}
    assert set(found) == {file for file, _ in BUILDERS.values()} | only_dry_runs


POD_FIELDS = ("containers", "initContainers", "ephemeralContainers", "securityContext")


def writes_pod_field(text):
    """Return whether Python code puts one of the fields that only pods have into a dictionary."""
    for node in ast.walk(ast.parse(text)):
        keys = []
        if isinstance(node, ast.Dict):
            keys = [each.value for each in node.keys if isinstance(each, ast.Constant)]
        elif isinstance(node, ast.Subscript) and isinstance(node.ctx, ast.Store):
            keys = [getattr(node.slice, "value", None)]
        elif isinstance(node, ast.Call) and ast.unparse(node.func) == "dict":
            keys = [each.arg for each in node.keywords]
        if any(key in POD_FIELDS for key in keys):
            return True
    return False


@pytest.mark.parametrize(
    ("text", "is_found"),
    [
        ('spec = {"containers": []}', True),
        ('spec["ephemeralContainers"] = []', True),
        ("container = dict(securityContext={})", True),
        ('first = spec["containers"][0]', False),
    ],
)
def test_search_finds_pod_specs(text, is_found):
    assert writes_pod_field(text) == is_found


def test_only_package_pods_writes_pod_specs():
    found = {name for name, text in read_sources("|".join(POD_FIELDS)).items() if writes_pod_field(text)}
    assert found == {
        "services/expose/proxy_admission.py",  # multiplies the proxies' containers for a dry run
        "mesh/federation/install/mesh_releases.py",  # selects fields to compare
        "mesh/federation/preflight/admission_dry_runs.py",  # combines the charts' containers for a dry run
        "diagnosis/trace/plain/causes/repairs.py",  # prints a patch for the user's own workload
    }
    manifests = {each for each in SOURCE.rglob("*.yaml") if re.search(r"(?m)^\s*containers:", each.read_text())}
    assert manifests == {SOURCE / "lab/addons.yaml", SOURCE / "lab/strict/dns_cache.yaml"}


def test_lab_and_charts_name_default_image():
    defaults = [yaml.safe_load(each.read_text()) for each in rendering.CHARTS.glob("*/values.yaml")]
    assert {each["imagePython"] for each in defaults if "imagePython" in each} == {DEFAULT_IMAGE}
    assert lab_images.PYTHON == DEFAULT_IMAGE


@pytest.mark.parametrize(
    ("release", "key", "count"), [("Consul", "server.annotations", 1), ("mesh probe", "annotations", 2)]
)
def test_annotation_of_user_replaces_opt_out(release, key, count):
    """Kustomize, which Flux uses, refuses a key that appears twice."""
    chart, given = RELEASES[release]
    text = rendering.helm("template", chart, rendering.with_value(given, key, "linkerd.io/inject: enabled")).stdout
    assert text.count("linkerd.io/inject: enabled") == count
    assert text.count("linkerd.io/inject:") == 3
