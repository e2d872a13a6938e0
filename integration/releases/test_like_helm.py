"""Verify that meshkit deploy succeeds where ``helm upgrade --install --wait`` does, and that its plan is true.

The cases follow Helm's pages on built-in objects, CRDs and hooks, and its packages action, strvals and kube.
"""

import json
import uuid
from functools import partial

import pytest
from releases.twins import GUARD, WIDGET, Twins, create_crd, create_hook, create_map, create_workload

pytestmark = pytest.mark.lab

RELEASE = (
    create_map(
        "revision-{{ .Release.Revision }}-{{ .Release.IsInstall }}-{{ .Release.IsUpgrade }}",
    )
    + "---\n"
    + create_map("release", revision="{{ .Release.Revision }}", value="{{ .Values.v }}")
)
BUILT_IN = create_map(
    "{{ .Release.Name }}-{{ .Release.Service | lower }}-{{ .Chart.Name }}-{{ .Capabilities.KubeVersion.Minor }}"
    '-{{ .Capabilities.APIVersions.Has "policy/v1beta1" }}-{{ .Capabilities.APIVersions.Has "apps/v1/Deployment" }}'
    '-{{ .Files.Get "files/word.txt" }}-{{ base .Template.Name }}-{{ .Capabilities.HelmVersion.Version | substr 0 2 }}'
    '-{{ len (lookup "v1" "Namespace" "" .Release.Namespace) }}-{{ getHostByName "localhost" }}x'
)
IF_SERVED = '{{ if .Capabilities.APIVersions.Has "OWN.example/v1/Widget" }}\n' + json.dumps(WIDGET) + "\n{{ end }}"
SUBCHART = {
    "Chart.yaml": {
        "apiVersion": "v2",
        "name": "app",
        "version": "1.0.0",
        "dependencies": [{"name": "sub", "version": "1.0.0", "condition": "sub.enabled"}],
    },
    "charts/sub/Chart.yaml": {"apiVersion": "v2", "name": "sub", "version": "1.0.0"},
    "charts/sub/crds/widget.yaml": create_crd(),
    "widget": IF_SERVED,
    "map": create_map("one"),
}
PROBE = {"readinessProbe": {"exec": {"command": ["sh", "-c", "test -e /tmp/ready"]}, "periodSeconds": 1}}
NEW_CRD = "+ customresourcedefinition/widgets.{}.example"


@pytest.fixture
def twins(lab, each_helm, tmp_path):
    context = lab.names[0]
    sides = [f"t-{uuid.uuid4().hex[:8]}" for _ in range(2)]
    for side in sides:
        lab.kubectl(context, "create", "namespace", side)
    yield Twins(lab, each_helm, tmp_path, *sides)
    crds = [f"crd/{kind}.{side}.example" for side in sides for kind in ("widgets", "gadgets")]
    namespaces = [f"namespace/{side}" for side in sides]
    lab.kubectl(context, "delete", *crds, *namespaces, "--ignore-not-found", "--wait=false")


def list_differences(plan):
    return plan["clusters"][0]["differences"]


def test_templates_see_same_release_and_cluster(twins):
    twins.write({"release": RELEASE, "objects": BUILT_IN, "files/word.txt": "word"})
    twins.deploy("--set=v=1000680000", name="my.app")
    plan = twins.deploy("--set=v=2", name="my.app")
    assert "+ configmap/revision-2-false-true" in list_differences(plan)
    assert plan["warnings"] == []


@pytest.mark.parametrize("command", ["uninstall app --keep-history", "uninstall app", "rollback app 1"])
def test_templates_see_same_release_after_helm_command(twins, command):
    twins.write({"release": RELEASE})
    twins.deploy()
    for side in (twins.theirs, twins.ours):
        twins.run_helm(side, *command.split())
    twins.deploy("--set=v=2")


def test_failed_install_continues_as_upgrade(twins):
    twins.write({"release": RELEASE, "hook": create_hook("post-install", "exit 1")})
    done = twins.meshkit(check=False)
    assert twins.upgrade(twins.theirs, check=False).returncode == done.returncode == 1
    assert "only with --wait helm" in done.stderr
    assert "+ configmap/revision-2-false-true" in list_differences(twins.deploy())


def test_chart_sees_its_own_crds_only_in_install(twins):
    files = {"crds/widget.yaml": create_crd(), "guard": GUARD, "widget": WIDGET}
    twins.write(files)
    assert NEW_CRD.format(twins.ours) in list_differences(twins.deploy())
    files |= {"crds/gadget.yaml": create_crd("Gadget")}
    twins.write(files)
    plan = twins.deploy()
    assert list_differences(plan) == []
    assert "Helm ignores crds/ in an upgrade" in plan["warnings"][0]
    twins.write(files | {"gadget": WIDGET | {"kind": "Gadget"}})
    assert "no kind Gadget" in twins.refuse()


@pytest.mark.parametrize("is_enabled", [True, False])
def test_subchart_installs_crds_only_if_enabled(twins, is_enabled):
    twins.write(SUBCHART)
    lines = list_differences(twins.deploy(f"--set=sub.enabled={is_enabled}"))
    assert (NEW_CRD.format(twins.ours) in lines, "+ widget/one" in lines) == (is_enabled, is_enabled)


def test_existing_crd_of_someone_else_stays(twins):
    twins.create(create_crd())
    twins.write({"crds/widget.yaml": create_crd(), "widget": WIDGET})
    assert list_differences(twins.deploy()) == ["+ widget/one"]
    twins.write({"crd": create_crd(), "widget": WIDGET})
    assert "is not a part of release app" in twins.refuse()


def test_helm_decides_if_chart_looks_up_its_own_crd(twins):
    found = 'lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" "widgets.OWN.example"'
    guard = "{{ if not (" + found + ') }}{{ fail "no CRD" }}{{ end }}'
    twins.write({"crds/widget.yaml": create_crd(), "guard": guard, "widget": WIDGET})
    twins.upgrade(twins.theirs)
    assert "the objects are unknown until Helm has installed crds/" in twins.meshkit().stdout
    assert twins.read_objects(twins.ours, "app") == twins.read_objects(twins.theirs, "app") == [WIDGET]


def test_release_sees_crds_of_its_needs(twins):
    twins.write({"crd": create_crd()}, "base")
    twins.write({"guard": GUARD, "widget": WIDGET})
    first, last = twins.deploy_both()
    assert list_differences(first) == list_differences(last) == ["+ widget/one"]


def test_release_looks_up_objects_of_its_needs(twins):
    found = '(lookup "v1" "ConfigMap" .Release.Namespace "base").metadata'
    twins.write({"map": create_map("base")}, "base")
    twins.write({"map": create_map('after-{{ (required "no base" ' + found + ").name }}")})
    first, last = twins.deploy_both()
    assert "the objects are unknown until the rollout has deployed base" in first["warnings"][0]
    assert (list_differences(last), last["warnings"]) == (["+ configmap/after-base"], [])


def test_unchanged_chart_follows_cluster(twins):
    count = create_map("count", secrets='{{ len (lookup "v1" "Secret" .Release.Namespace "new") }}')
    twins.write({"widget": IF_SERVED, "count": count})
    twins.deploy()
    twins.create(create_crd())
    assert list_differences(twins.deploy()) == ["+ widget/one"]
    assert twins.deploy()["clusters"][0]["action"] == "none"
    twins.create({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "new"}})
    assert list_differences(twins.deploy(own=["--new-revision"]))


@pytest.mark.parametrize(
    ("files", "text"),
    [
        ({"crd": create_crd(), "widget": WIDGET}, "no kind Widget"),
        ({"crds/gadget.yaml": create_crd("Gadget"), "guard": GUARD, "widget": WIDGET}, "no kind Widget"),
        ({"crds/widget.yaml": create_crd(), "map": '{{ required "no value" .Values.v }}'}, "no value"),
        ({"values.schema.json": {"required": ["v"]}, "map": create_map("one")}, "specifications"),
        ({"pods": create_workload("DaemonSet", minReadySeconds=-1)}, "spec.minReadySeconds"),
        ({"templates/NOTES.txt": '{{ fail "notes" }}'}, "notes"),
    ],
)
def test_dry_run_fails_where_helm_does(twins, files, text):
    twins.write(files)
    assert text in twins.refuse()


def test_dry_run_finds_immutable_field_and_invalid_custom_resource(twins):
    twins.create(create_crd())
    twins.write({"pods": create_workload("StatefulSet", replicas=0, serviceName="a")})
    twins.deploy()
    twins.write({"pods": create_workload("StatefulSet", replicas=0, serviceName="b")})
    assert "can't change spec.serviceName" in twins.refuse()
    twins.write({"widget": WIDGET | {"spec": {"size": "big"}}})
    assert "spec.size" in twins.refuse()


@pytest.mark.parametrize(
    ("manifest", "text"),
    [
        (create_workload("Deployment", replicas=-1), "spec.replicas"),
        ({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "OWN-new"}}, "contains its own namespace"),
    ],
)
def test_dry_run_fails_before_namespace_exists(twins, manifest, text):
    twins.write({"object": manifest})
    done = twins.meshkit("-n", f"{twins.ours}-new", "--dry-run", check=False)
    assert done.returncode == 2
    assert text in done.stderr


def test_plan_shows_unknown_fields_of_new_and_changed_objects(twins):
    for field in ("volumeMount", "enviroment"):
        twins.write({"pods": create_workload("Deployment", container={field: []}, replicas=0)})
        (plan,) = json.loads(twins.meshkit().stdout)
        assert plan["warnings"] == [f'deployment/app: unknown field "spec.template.spec.containers[0].{field}"']


def test_long_number_is_integer_unless_chart_needs_text(twins):
    schema = {"properties": {"user": {"type": "integer"}}}
    twins.write({"values.schema.json": schema, "map": create_map('user-{{ printf "%d" .Values.user }}')})
    twins.deploy("--set=user=1000680000")
    twins.write({"map": create_map("tag-{{ .Values.tag | lower }}")})
    assert "+ configmap/tag-20261227" in twins.meshkit("--set=tag=20261227").stdout
    assert '"action": "none"' in twins.meshkit("--set=tag=20261227").stdout


def test_values_file_keeps_its_text_without_placeholders(twins, tmp_path):
    (file := tmp_path / "values.yaml").write_text("v: 1\nv: ${env.HOME} ${cluster.name} $${env.X} ${env.PORT:5432}")
    twins.write({"map": create_map("sum-{{ adler32sum .Values.v }}")})
    assert twins.deploy(f"--values={file}", own=["--no-placeholders"])["warnings"] == []


def test_hook_may_fail_until_limit_of_its_job(twins):
    script = "echo >> /tries/all; test $(wc -l < /tries/all) -ge 5"
    mounts = {"volumeMounts": [{"name": "tries", "mountPath": "/tries"}]}
    volumes = [{"name": "tries", "emptyDir": {}}]
    hook = create_hook("pre-install", script, 10, restartPolicy="OnFailure", container=mounts, volumes=volumes)
    twins.write({"hook": hook, "map": create_map("one")})
    twins.deploy()


@pytest.mark.parametrize("wait", ["helm", "none"])
def test_workload_that_waits_for_person_deploys_and_rolls_back(twins, wait):
    sealed = create_workload("StatefulSet", container=PROBE, updateStrategy={"type": "OnDelete"})
    twins.write({"pods": sealed, "map": create_map("one", value="{{ .Values.v }}")})
    for value in (1, 2):
        twins.deploy(f"--set=v={value}", own=[f"--wait={wait}"])
    twins.lab.meshkit("deploy", "rollback", "app", "-n", twins.ours, "--context", twins.lab.names[0], "--yes")
    assert twins.read_objects(twins.ours, "app")[0]["metadata"]["labels"] == {"value": "1"}


def test_last_hook_runs_after_pods_are_ready_if_helm_waits(twins):
    pods = create_workload("Deployment", "sleep 5; touch /tmp/ready; sleep 3600", PROBE)
    twins.write({"pods": pods, "hook": create_hook("post-install", "true")})
    twins.deploy(own=["--wait=helm"])
    context = twins.lab.names[0]
    conditions = twins.lab.get(context, "-n", twins.ours, "deployment/app")["status"]["conditions"]
    (ready,) = (each["lastTransitionTime"] for each in conditions if each["type"] == "Available")
    assert twins.lab.get(context, "-n", twins.ours, "job/hook")["metadata"]["creationTimestamp"] >= ready


def run_command(twins, *arguments, check=True):
    """Run a subcommand of meshkit deploy on meshkit's side."""
    return twins.lab.meshkit("deploy", *arguments, "-n", twins.ours, "--context", twins.lab.names[0], check=check)


def read_status(twins, name="app"):
    (status,) = json.loads(run_command(twins, "status", name, "-ojson", check=False).stdout)
    return status["state"], status["drift"]


@pytest.mark.parametrize(
    ("kind", "spec", "note"),
    [
        ("Deployment", {"paused": True}, "deployment/app is paused"),
        ("StatefulSet", {"updateStrategy": {"type": "OnDelete"}}, "OnDelete, so only 0 of 1 pods are updated"),
        ("StatefulSet", {"updateStrategy": {"rollingUpdate": {"partition": 1}}}, "partition 1, so only 0 of 1"),
        ("DaemonSet", {"updateStrategy": {"type": "OnDelete"}}, "OnDelete, so only 0 of"),
    ],
    ids=["paused", "on-delete", "partition", "daemon-set"],
)
def test_held_update_succeeds_with_note(twins, kind, spec, note):
    twins.write({"pods": create_workload(kind, **({} if kind == "Deployment" else spec))})
    twins.deploy()
    twins.write({"pods": create_workload(kind, "sleep 7200", **spec)})
    if kind == "DaemonSet" and twins.run_helm(twins.theirs, "version", "--short").stdout.startswith("v4"):
        # Unlike Helm 3 and meshkit, Helm 4 waits for this update until its timeout.
        assert "Updated: 0/" in twins.upgrade(twins.theirs, "--timeout=10s", check=False).stderr
    else:
        twins.upgrade(twins.theirs)
    assert note in twins.meshkit().stderr
    assert twins.read_objects(twins.ours, "app") == twins.read_objects(twins.theirs, "app")
    assert read_status(twins) == ("up to date", [])


def test_held_install_succeeds_without_pods(twins):
    twins.write({"pods": create_workload("Deployment", paused=True)})
    twins.deploy()
    assert read_status(twins) == ("not ready", [])


def test_longest_name_with_dots_works_in_all_commands(twins):
    name = "shop.example.v1.".ljust(53, "x")
    twins.write({"map": create_map("one", value="{{ .Values.v }}")})
    for value in (1, 2):
        twins.deploy(f"--set=v={value}", name=name)
    assert read_status(twins, name) == ("up to date", [])
    assert name in run_command(twins, "history", name, "-ojson").stdout
    twins.run_helm(twins.theirs, "rollback", name)
    run_command(twins, "rollback", name, "--yes")
    assert twins.read_objects(twins.ours, name) == twins.read_objects(twins.theirs, name)
    run_command(twins, "delete", name, "--yes")
    assert twins.read_objects(twins.ours, name) == []
    assert twins.upgrade(twins.theirs, name=f"{name}x", check=False).returncode
    assert twins.meshkit(name=f"{name}x", check=False).returncode == 2


def test_zeros_that_server_fills_in_are_no_drift(twins):
    ports = [
        {"name": "tcp", "port": 53, "protocol": "TCP", "targetPort": 0},
        {"name": "udp", "port": 53, "protocol": "UDP", "nodePort": 0},
    ]
    spec = {"type": "NodePort", "ports": ports}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "dns"}, "spec": spec}
    zeros = dict.fromkeys(("initialDelaySeconds", "periodSeconds", "timeoutSeconds", "failureThreshold"), 0)
    container = {"readinessProbe": {"exec": {"command": ["true"]}} | zeros, "stdin": False}
    twins.write({"service": service, "pods": create_workload("Deployment", container=container, replicas=0)})
    twins.deploy()
    assert read_status(twins) == ("up to date", [])

    kubectl = partial(twins.lab.kubectl, twins.lab.names[0], "-n", twins.ours)
    read_ports = partial(kubectl, "get", "service/dns", "-ojsonpath={.spec.ports}")
    allocated = read_ports()
    for target, path in (
        ("service/dns", "/spec/ports/0/targetPort"),
        ("deployment/app", "/spec/template/spec/containers/0/readinessProbe/periodSeconds"),
    ):
        kubectl("patch", target, "--type=json", "-p", json.dumps([{"op": "replace", "path": path, "value": 60}]))
    state, lines = read_status(twins)
    assert (state, len(lines)) == ("drifted", 2), lines
    run_command(twins, "--heal", "--yes")
    assert read_status(twins) == ("up to date", [])
    assert read_ports() == allocated
