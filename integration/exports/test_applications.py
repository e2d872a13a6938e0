"""Use through exports what works with local Services: many ports, shuffled names, manual endpoints and an Ingress."""

import re

import pytest
import yaml
from bench.stateful_sets import create_members
from exports import teams
from exports.teams import BANK, HTTP, SHOP, create_export, create_service, get_host
from exports.test_teams import wait_for_problem
from expose import apps
from federation.mesh import wait_for
from lab_clusters import pod
from plain import real_servers

from meshkit.base.model.exposure import SHARED_NAMESPACE

pytestmark = pytest.mark.lab

BACKEND = get_host("backend")
TRAEFIK = (
    "exec /programs/traefik --global.checknewversion=false --global.sendanonymoususage=false "
    "--entrypoints.web.address=:8080 --providers.kubernetesingress.allowexternalnameservices"
)


def read_example(kind):
    examples = map(yaml.safe_load, re.findall(r"(?s)```yaml\n(.*?)```", teams.GUIDE))
    return next(each for each in examples if each.get("kind") == kind)


def read_address(team, cluster, namespace, name="servers"):
    return team.lab.get(cluster, "-n", namespace, "pod", name)["status"]["podIP"]


@pytest.fixture
def traefik(team):
    """Yield the address of an ingress controller in the other team's namespace."""
    volume = {"name": "programs", "hostPath": {"path": str(real_servers.install("Traefik") / "bin")}}
    container = {"volumeMounts": [{"name": "programs", "mountPath": "/programs", "readOnly": True}]}
    kinds = "services,secrets,nodes,endpointslices,ingresses,ingressclasses"
    lab = team.lab
    lab.kubectl(team.near, "create", "clusterrole", "traefik", "--verb=get,list,watch", f"--resource={kinds}")
    lab.kubectl(
        team.near, "create", "clusterrolebinding", "traefik", "--clusterrole=traefik", f"--serviceaccount={BANK}:test"
    )
    lab.apply(
        team.near, BANK, pod("traefik", TRAEFIK, container=container, volumes=[volume], serviceAccountName="test")
    )
    yield f"{read_address(team, team.near, BANK, 'traefik')}:8080"
    lab.kubectl(team.near, "-n", BANK, "delete", "pod,clusterrolebinding,clusterrole", "traefik")
    lab.kubectl(team.near, "-n", SHARED_NAMESPACE, "delete", "ingresses", "--all")


def test_ranges_of_ports_admit_only_their_callers(team):
    team.export(team.far, "backend", *(HTTP | {"name": f"p{port}", "port": port} for port in range(80, 110)))
    team.export(team.far, "backend", namespace=BANK)
    team.wait_for_answer(f"{BACKEND}:109", team.far)
    team.wait_for_answer(get_host("backend", BANK), team.far, namespace=BANK)
    rules = team.lab.get(team.near, "-n", SHARED_NAMESPACE, "networkpolicy", "meshkit-proxy")["spec"]["ingress"]
    assert sum(len(each.get("ports", ())) for each in rules) < 24
    assert "curl: (28)" in team.call(f"{BACKEND}:109", namespace=BANK)
    assert "curl: (28)" in team.call(get_host("backend", BANK))

    allowed = {"meshkit.dev/allow-ranges": f"{read_address(team, team.near, BANK)}/32"}
    team.apply(team.far, create_export("backend", allowed))
    team.wait_for_answer(f"{BACKEND}:109", team.far, namespace=BANK)


def test_cluster_with_harmless_difference_answers(team):
    port = {"name": "t", "port": 8080}
    team.apply(team.near, create_service("backend", port, selector={"app": "absent"}), create_export("backend"))
    wait_for(lambda: team.list_imports(team.far), "the older export")
    team.export(team.far, "backend", port | {"name": "other", "appProtocol": "tcp"})
    assert f"in {team.far} gets calls" in team.wait_for_condition(team.far, "backend", "Conflict", "PortConflict")
    for cluster in team.lab.names:
        team.wait_for_answer(f"{BACKEND}:8080", team.far, cluster=cluster)


def test_plain_clients_of_headless_service_use_all_pods(team):
    spec = apps.create_pod("db", teams.SERVERS.replace("NAME", "$hostname"), readinessProbe=teams.READINESS)["spec"]
    team.apply(team.far, *create_members("db", 2, spec, HTTP), create_export("db"))
    for name in ("db-0", "db-1"):
        team.wait_for_answer(get_host(f"{name}.{team.far}.db") + ":8080", name)
    answers = team.run(f"for each in $(seq 30); do curl -sS -m 10 {get_host('db')}:8080; done")
    assert {each.partition(".")[0] for each in answers.split()} == {"db-0", "db-1"}
    team.kubectl(team.far, "delete", "statefulset/db")


def test_ingresses_of_guide_work(team, traefik):
    team.apply(team.far, create_service("backend"), create_export("backend", {"meshkit.dev/allow-namespaces": BANK}))
    ingress = read_example("Ingress")
    team.lab.kubectl(team.near, "apply", "-f", "-", text=yaml.safe_dump(ingress))
    team.wait_for_answer(f"-H 'Host: shop.example.com' {traefik}", f"{team.far}/shop")

    ingress["metadata"]["namespace"] = SHOP
    (rule,) = ingress["spec"]["rules"]
    rule["host"] = "own.example.com"
    rule["http"]["paths"][0]["backend"]["service"]["name"] = "backend-mesh"
    team.apply(team.near, read_example("Service"), ingress)
    team.wait_for_answer(f"-H 'Host: own.example.com' {traefik}", f"{team.far}/shop")


def test_manual_endpoints_work_within_allowed_ranges(team, exporting, tmp_path):
    def point_to(address, port_name="http"):
        subset = {"addresses": [{"ip": address}], "ports": [{"name": port_name, "port": 8080}]}
        endpoints = {"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "vm"}, "subsets": [subset]}
        team.lab.kubectl(team.far, "-n", SHOP, "apply", "-f", "-", text=yaml.safe_dump(endpoints))

    machine = read_address(team, team.far, SHOP)
    team.apply(team.far, create_service("vm", selector={}), create_export("vm"))
    point_to(machine)
    assert "exportEndpoints" in team.wait_for_condition(team.far, "vm", "Valid", "InvalidServiceType")
    settings = yaml.safe_load(exporting.meshkit("init").stdout)
    file = tmp_path / "mesh.yaml"
    file.write_text(yaml.safe_dump(settings | {"exportEndpoints": {SHOP: [f"{machine}/32"]}}))
    assert "belongs to a pod" in exporting.meshkit("federate", "-f", str(file), "--yes").stderr
    team.wait_for_answer(get_host("vm"), f"{team.far}/shop")

    point_to(machine, port_name="wrong")
    problem = wait_for_problem(exporting, "application_no_pods", "no ready endpoint for its port http")
    assert "wrong" in team.lab.kubectl(team.far, *problem["fix"].partition(f"--context {team.far}")[2].split())

    point_to(read_address(team, team.far, BANK))
    team.wait_for_condition(team.far, "vm", "Valid", "EndpointNotAllowed")
    assert BANK not in team.call(get_host("vm"))
