"""Export Services with the rights of a team, and operate them with meshkit's commands."""

import json
import subprocess
import tarfile

import pytest
import yaml
from bench.stateful_sets import create_members
from exports import teams
from exports.teams import BANK, CONTROLLER_USER, HTTP, REDIS, SHOP, create_export, create_service, get_host
from expose import apps, databases, test_streams
from federation.mesh import wait_for, writes
from pasting.shell import paste
from ui.test_lab import read_overview, serve

from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.lab import toolchain
from meshkit.services.expose.pod.proxy_names import AGENT_PORT, IMPORT_LABEL, SELECTOR

pytestmark = pytest.mark.lab

BACKEND = get_host("backend")


def trace(mesh, source, destination):
    done = mesh.meshkit("trace", source, destination, "--yes", "-o", "json", check=False)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def wait_for_problem(mesh, code, text):
    def find():
        return [each for each in mesh.status()["problems"] if each["code"] == code and text in each["text"]]

    wait_for(find, f"the problem {code} with {text}")
    return find()[0]


def read_metrics(team, cluster):
    script = ("wget", "-qO-", f"127.0.0.1:{AGENT_PORT}/metrics")
    return team.lab.kubectl(
        cluster, "-n", SHARED_NAMESPACE, "exec", "deploy/meshkit-proxy", "-c", "control", "--", *script
    )


def test_fix_creates_the_missing_export(team, exporting):
    team.apply(team.far, create_service("backend"))
    cause = trace(exporting, f"{team.near}/shop/servers", f"http://{BACKEND}")["cause"]
    assert cause["evidence"].endswith(f"{team.far} has no ServiceExport"), cause
    assert paste(team.lab, cause["fix"].partition(": ")[2]).returncode == 0
    team.wait_for_answer(BACKEND, f"{team.far}/shop")


def test_commands_of_guide_work(team, exporting):
    team.apply(team.far, create_service("backend"))
    databases.run_block(team.lab, teams.EXPORT, team.near, team.far)
    team.wait_for_answer(BACKEND, f"{team.far}/shop")
    stable = team.wait_for_condition(team.far, "backend", "Ready", "Exported").split()[-1]
    assert stable in teams.GUIDE
    assert team.call(stable) == f"{team.far}/shop"
    for source in (f"{team.near}/shop", f"{team.near}/shop/servers"):
        assert trace(exporting, source, f"{team.far}/shop/backend")["verdict"] == "healthy"
    for host in (BACKEND, stable):
        found = trace(exporting, f"{team.near}/shop/servers", f"http://{host}")
        assert found["verdict"] == "healthy", found
        assert "destination gateway" in json.dumps(found["hops"])

    team.export(team.near, "backend")
    team.wait_for_answer(BACKEND, f"{team.near}/shop")
    exporting.wait_until_healthy()
    output = databases.run_block(team.lab, teams.OPERATE, team.near, team.far)
    assert "shop/backend (export)" in output
    assert "backend_shop" in output
    assert "exports-" not in output
    assert not writes(json.loads(exporting.meshkit("federate", "-o", "json").stdout))


def test_clusters_follow_ports_and_restore_deleted_imports(team):
    team.export(team.far, "backend")
    team.wait_for_answer(BACKEND, team.far)
    team.export(team.far, "backend", HTTP | {"port": 81}, REDIS)
    team.wait_for_answer(f"{BACKEND}:81", team.far)
    assert team.run(f"redis-cli -h {BACKEND} ping") == "PONG"
    assert "curl:" in team.call(BACKEND)

    before = team.list_imports(team.near)["shop/backend"]
    team.lab.kubectl(team.near, "-n", SHOP, "delete", "serviceimports,endpointslices", "--all", "--wait=false")
    wait_for(lambda: team.list_imports(team.near), "the import")
    assert team.list_imports(team.near)["shop/backend"]["spec"] == before["spec"]
    for objects in (
        ["configmap/meshkit-peers"],
        ["configmap/meshkit-proxy", "networkpolicy/meshkit-proxy"],
        ["services", "-l", IMPORT_LABEL],
    ):
        team.lab.kubectl(team.near, "-n", SHARED_NAMESPACE, "delete", *objects, "--wait=false")
        team.wait_for_answer(f"{BACKEND}:81", team.far)

    team.kubectl(team.far, "delete", "serviceexport", "backend")
    wait_for(lambda: "Could not resolve" in team.call(f"{BACKEND}:81"), "the end of the name")


def create_numbered_members(replicas, number):
    """Return a Service and a StatefulSet whose named port has this number. A pod changes only if it is deleted."""
    script = teams.SERVERS.replace("NAME", "$hostname").replace("listen 8080", f"listen {number}")
    probe = teams.READINESS | {"httpGet": {"path": "/ready", "port": number}}
    spec = apps.create_pod("db", script, readinessProbe=probe, ports=[{"name": "web", "containerPort": number}])["spec"]
    service, stateful_set = create_members("db", replicas, spec, HTTP | {"targetPort": "web"})
    stateful_set["spec"]["updateStrategy"] = {"type": "OnDelete"}
    return service, stateful_set


def test_members_follow_their_stateful_set(team, exporting):
    team.apply(team.far, *create_numbered_members(1, 8080), create_export("db"))
    first, second = (get_host(f"db-{number}.{team.far}.db") for number in range(2))
    team.wait_for_answer(f"{first}:8080", "db-0")
    read_address = f"-o /dev/null -w '%{{remote_ip}}' {first}:8080"
    address = team.call(read_address)

    team.kubectl(team.far, "scale", "statefulset/db", "--replicas=2")
    team.wait_for_answer(f"{second}:8080", "db-1")
    found = trace(exporting, f"{team.near}/shop", f"{team.far}/shop/{second}")
    assert found["verdict"] == "healthy", json.dumps(found)
    team.kubectl(team.far, "scale", "statefulset/db", "--replicas=1")
    wait_for(lambda: "Could not resolve" in team.call(f"{second}:8080"), "the end of the name")
    team.lab.delete_pods(team.far, SHOP, "db-0")
    team.wait_for_answer(f"{first}:8080", "db-0")
    assert team.call(read_address) == address

    _, renumbered = create_numbered_members(2, 8081)
    team.kubectl(team.far, "patch", "statefulset/db", "--type=merge", "-p", json.dumps({"spec": renumbered["spec"]}))
    team.wait_for_answer(f"{second}:8081", "db-1")
    assert team.call(f"{first}:8080").startswith("db-0")
    team.lab.delete_pods(team.far, SHOP, "db-0")
    team.wait_for_answer(f"{first}:8081", "db-0")
    team.kubectl(team.far, "delete", "statefulset/db")


def test_callers_use_nearest_cluster_and_fail_over(team, exporting):
    for cluster in team.lab.names:
        team.export(cluster, "backend")
    team.wait_for_answer(BACKEND, team.near)
    team.wait_for_answer(BACKEND, team.far, cluster=team.far)
    with team.unready(team.near):
        team.wait_for_answer(BACKEND, team.far)
    team.wait_for_answer(BACKEND, team.near)

    exporting.meshkit("drain", team.near)
    try:
        assert team.call(BACKEND) == f"{team.far}/shop"
        for cluster in team.lab.names:
            team.export(cluster, "later")
        wait_for(
            lambda: len(team.list_imports(team.far).get("shop/later", {}).get("status", {}).get("clusters", ())) == 2,
            "both exports",
        )
        team.wait_for_answer(get_host("later"), team.far)
    finally:
        exporting.meshkit("undrain", team.near)
    team.wait_for_answer(get_host("later"), team.near)


def test_equal_names_in_two_namespaces_stay_apart(team, exporting):
    for namespace in (SHOP, BANK):
        team.export(team.far, "backend", namespace=namespace)
    for namespace in (SHOP, BANK):
        team.wait_for_answer(get_host("backend", namespace), f"{team.far}/{namespace}", namespace=namespace)
    assert "timed out" in team.call(BACKEND, namespace=BANK).lower().replace("timeout", "timed out")

    proxy = team.lab.get(team.near, "-n", SHARED_NAMESPACE, "pods", "-l", SELECTOR)["items"][0]["status"]["podIP"]
    services = team.lab.get(team.near, "-n", SHARED_NAMESPACE, "services")["items"]
    (port,) = (each["spec"]["ports"][0]["targetPort"] for each in services if "-bank-" in each["metadata"]["name"])
    assert team.call(f"{proxy}:{port}", namespace=BANK) == f"{team.far}/bank"
    team.kubectl(team.far, "delete", "serviceexport", "backend", namespace=BANK)
    team.export(team.far, "successor")
    team.wait_for_answer(get_host("successor"), team.far)
    for namespace in (SHOP, BANK):
        assert "curl:" in team.call(f"{proxy}:{port}", namespace=namespace)

    from_pod = trace(exporting, f"{team.near}/bank/servers", f"http://{BACKEND}")["cause"]
    cause = trace(exporting, f"{team.near}/bank", f"{team.far}/shop/backend")["cause"]
    assert (cause["code"], from_pod["code"]) == ("caller_not_exposed", "caller_not_exposed")
    assert paste(team.lab, cause["fix"].partition(": ")[2]).returncode == 0
    team.wait_for_answer(BACKEND, f"{team.far}/shop", namespace=BANK)


def test_bad_exports_are_explained_and_harm_no_other(team, exporting):
    many = [{"name": f"p{number}", "port": number} for number in range(1, 500)]
    team.apply(
        team.far,
        create_export("orphan"),
        create_service("labeled"),
        create_export("labeled", exportedLabels={"a b": "c"}),
    )
    team.export(team.far, "huge", *many)
    team.export(team.far, "backend", HTTP, {"name": "dns", "port": 53, "protocol": "UDP"})
    team.wait_for_answer(BACKEND, team.far)
    for name, reason in (("orphan", "NoService"), ("labeled", "InvalidMetadata"), ("huge", "TooLarge")):
        team.wait_for_condition(team.far, name, "Valid", reason)
    assert "53/UDP" in team.wait_for_condition(team.far, "backend", "Limited", "OnlyTCP")
    problem = wait_for_problem(exporting, "export_problem", "has no Service orphan")
    assert "NoService" in paste(team.lab, problem["fix"].partition(": ")[2]).stdout
    assert 'exposure="shop/orphan",kind="NoService"} 1' in read_metrics(team, team.far)


def test_refused_import_is_reported_until_it_succeeds(team, exporting):
    quota = "--hard=count/endpointslices.discovery.k8s.io=0"
    team.lab.kubectl(team.near, "-n", BANK, "create", "quota", "none", quota)
    try:
        wait_for(lambda: team.lab.get(team.near, "-n", BANK, "quota", "none")["status"], "the quota")
        for namespace in (BANK, SHOP):
            team.export(team.far, "backend", namespace=namespace)
        team.wait_for_answer(BACKEND, team.far)
        assert wait_for_problem(exporting, "export_problem", "exceeded quota")["subject"] == "bank/backend"
    finally:
        team.lab.kubectl(team.near, "-n", BANK, "delete", "quota", "none")
    exporting.wait_until_healthy()


def test_outages_reach_status_metrics_and_trace(team, exporting):
    team.export(team.far, "backend")
    team.wait_for_answer(BACKEND, team.far)
    proxies = f"{team.near}/{SHARED_NAMESPACE}"
    with team.unready(team.far):
        assert wait_for_problem(exporting, "application_no_pods", f"{team.far}/shop")["severity"] == "error"
        wait_for(lambda: f'target="{BACKEND}:80"}} 0' in read_metrics(team, team.near), "the metric")
        cause = trace(exporting, proxies, f"{proxies}/{BACKEND}:80")["cause"]  # the command of the alert
        assert cause["code"] == "application_no_pods"
        assert "servers" in cause["evidence"]
    with team.without_controller(team.far):
        wait_for_problem(exporting, "application_no_pods", f"the controller in {team.far} is not ready")
        team.wait_for_answer(BACKEND, team.far)
    team.lab.kubectl(team.near, "-n", SHARED_NAMESPACE, "delete", "deployment", "meshkit-exports-dns")
    try:
        assert "meshkit federate" in wait_for_problem(exporting, "import_unreachable", BACKEND)["fix"]
    finally:
        exporting.meshkit("federate")
    exporting.wait_until_healthy()


def test_page_follows_new_export_and_its_outage(team, exporting):
    with serve(exporting) as address:
        team.export(team.far, "backend")
        wait_for(
            lambda: "backend_shop" in json.dumps(found := read_overview(address)) and found["healthy"], "the export"
        )
        with team.unready(team.far):
            wait_for(lambda: "has no ready pods" in json.dumps(read_overview(address)), "the problem")
            assert not read_overview(address)["healthy"]


def test_support_bundle_has_log_and_state_of_controller(team, exporting, tmp_path):
    team.export(team.far, "backend")
    team.wait_for_answer(BACKEND, team.far)
    exporting.meshkit("support-bundle", "--write", str(tmp_path / "bundle.tar.gz"))
    with tarfile.open(tmp_path / "bundle.tar.gz") as archive:
        own = [name for name in archive.getnames() if name.startswith(f"bundle/exports/{team.near}/")]
        files = {name.rpartition("/")[2]: archive.extractfile(name).read().decode() for name in own}
    assert "shop/serviceimports/backend" in files["controller.log"]
    assert "shop/backend" in json.loads(files["state.json"])["imported"]


def test_rendered_objects_change_nothing_for_gitops(team, exporting, tmp_path):
    def read_versions():
        names = ("configmap/meshkit-proxy", "networkpolicy/meshkit-proxy")
        listed = team.lab.get(team.near, "-n", SHARED_NAMESPACE, *names)["items"]
        return [each["metadata"]["resourceVersion"] for each in listed]

    team.export(team.far, "backend")
    team.wait_for_answer(BACKEND, team.far)
    before = read_versions()
    exporting.meshkit("render", "--output-dir", str(tmp_path))
    rendered = yaml.safe_load_all((tmp_path / team.near / "meshkit.yaml").read_text())
    own = [each for each in rendered if "consul" not in each["metadata"].values()]
    like_flux = ("--server-side", "--force-conflicts")
    applied = team.lab.kubectl(team.near, "apply", *like_flux, "-f", "-", text=yaml.safe_dump_all(own))
    assert "deployment.apps/meshkit-controller" in applied
    assert read_versions() == before


def test_ends_observe_what_they_do_on_a_direct_connection(team):
    team.lab.apply(team.far, SHOP, *test_streams.create_objects(test_streams.PROGRAM))
    team.lab.apply(team.near, SHOP, *test_streams.create_objects("sleep 9999"))
    team.apply(
        team.far,
        create_service("scripts", {"port": test_streams.PORT}, selector={"app": "scripts"}),
        create_export("scripts"),
    )
    team.export(team.far, "witness")  # a test connection would count among the server's observations
    team.wait_for_answer(get_host("witness"), team.far)
    script = f"{test_streams.PROGRAM} {get_host('scripts')} {test_streams.SEEDS}"
    test_streams.compare_with_direct(
        client=team.kubectl(team.near, "exec", "scripts", "--", "sh", "-c", script).splitlines(),
        read_server=lambda: team.kubectl(team.far, "logs", "scripts").splitlines(),
    )


def test_rights_end_at_own_objects(team):
    def attempt(line, manifest=None, user=CONTROLLER_USER):
        command = [toolchain.tool("kubectl"), f"--context={team.far}", f"--as={user}", *line.split()]
        done = subprocess.run(
            command, env=team.lab.environment, input=json.dumps(manifest), capture_output=True, text=True, check=False
        )
        assert done.returncode, line
        return done.stderr

    team.export(team.far, "backend")
    team.wait_for_answer(BACKEND, team.far)
    for line in (
        "-n shop get secrets",
        "-n shop delete service backend",
        "-n shop delete serviceexport backend",
        "-n consul get secret meshkit-bootstrap-token",
        "-n meshkit-system get secret meshkit-proxy",
        "-n meshkit-system run pod --image=any",
        "-n meshkit-system create configmap other",
        "-n meshkit-system label configmap meshkit-exports a=b",
        "-n meshkit-system delete configmap meshkit-controller",
        "-n meshkit-system delete networkpolicy meshkit-proxy",
    ):
        assert "forbidden" in attempt(line)
    assert "forbidden" in attempt("-n shop delete serviceimport backend", user=SHOP)

    assert "only its own" in attempt("-n meshkit-system delete service meshkit-exports-dns")
    assert "only its own" in attempt("-n shop delete endpointslices -l kubernetes.io/service-name=backend")
    metadata = {"name": "thief", "labels": {IMPORT_LABEL: "true", "kubernetes.io/service-name": "backend"}}
    endpoints = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": metadata,
        "addressType": "IPv4",
        "endpoints": [],
    }
    assert "endpoints of a Service" in attempt("-n shop create -f -", endpoints)
    for spec in ({"externalIPs": ["192.0.2.1"]}, {"type": "NodePort"}):
        service = create_service("thief", **spec) | {"metadata": metadata}
        assert "only with a cluster IP" in attempt("-n meshkit-system create -f -", service)
