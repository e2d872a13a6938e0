"""Test what the two roles may do and are refused, with real API servers. The tests share one installation."""

import base64
import json
from dataclasses import asdict
from urllib.parse import urlencode

import pytest
from federation.mesh import wait_for
from lab_clusters import web
from observer.world import TEAMS

from meshkit.base.errors import ForbiddenError, MeshkitError, NotFoundError, UnreachableError
from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.base.model.observer_protocol import NAME, NAMESPACE, ON_CALL, PORT, TEAM, Request
from meshkit.clusters.backends.client_protocols import Permission, Ref
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.clusters.backends.observer_client import NotRelayedError
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.consul_names import GATEWAY, HTTPS_PORT, KEEPER, PROBE, SERVERS
from meshkit.services.expose.pod.proxy_names import AGENT_PORT, PROXY

pytestmark = pytest.mark.lab
each_role = pytest.mark.parametrize("role", ["on_call", "team"])

PODS = [("consul", GATEWAY), ("consul", PROBE), ("consul", SERVERS), ("shop", PROXY), (SHARED_NAMESPACE, PROXY)]
CONSUL_PAGES = ["/v1/connect/ca/roots", "/v1/acl/replication", "/v1/agent/members", "/v1/config/proxy-defaults"]


def read(world, role, namespace, workload, port, *paths):
    request = Request(world.find_pod(namespace, workload), namespace, port, paths)
    responses = world.open_observer(role).send(request)
    assert {each.status for each in responses} == {200}
    return "".join(each.text for each in responses)


@each_role
def test_role_is_refused_secrets_writes_and_ways_into_pods(world, role):
    kube = world.open_kube(role)
    for namespace, workload in [*PODS, (NAMESPACE, NAME)]:
        pod = Ref("Pod", world.find_pod(namespace, workload), namespace)
        attempts = [
            (kube.list, "Secret", namespace),
            (kube.get, Ref("Secret", NAME, namespace)),
            (kube.validate, web() | {"metadata": {"name": "new", "namespace": namespace}}),
            (kube.preview_patch, pod, {"metadata": {"labels": {"changed": "true"}}}),
            (kube.preview_patch, Ref("ConfigMap", PROXY, namespace), {"data": {}}),
            (kube.preview_patch, Ref("Deployment", workload, namespace), {"spec": {}}),
            (kube.request_token, workload, namespace, NAME),
        ]
        if workload != NAME:
            attempts.append((kube.pod_get, pod.name, namespace, envoy_admin.ADMIN_PORT, "/ready"))
        for call, *arguments in attempts:
            with pytest.raises(ForbiddenError, match=r"cannot \w+ resource"):
                call(*arguments)
        with pytest.raises(ForbiddenError, match="pods/exec"), kube.exec(pod.name, namespace, "any", ["true"]):
            pass
        for resource in ("pods/attach", "pods/ephemeralcontainers", "pods/proxy", "services/proxy", "nodes/proxy"):
            assert not any(kube.can(Permission(verb, resource, "", namespace)) for verb in ("get", "create", "patch"))


def test_team_is_refused_what_shows_other_teams_requests(world):
    kube = world.open_kube("team")
    for call, *arguments in [
        (kube.request_token, TEAM, "bank", NAME),
        (kube.request_token, ON_CALL, NAMESPACE, NAME),
        (kube.list, "Pod", "bank"),
        (kube.list, "ConfigMap", "consul"),
        (kube.history, world.find_pod(SHARED_NAMESPACE, PROXY), SHARED_NAMESPACE, "envoy", 60),
    ]:
        with pytest.raises(ForbiddenError):
            call(*arguments)
    for page in ("/request", "/pods", "/hops"):
        with pytest.raises(NotRelayedError):
            read(world, "team", SHARED_NAMESPACE, PROXY, AGENT_PORT, f"{page}?key=api_bank.80")


@pytest.mark.parametrize("page", ["/requests?since_s=600&side=calling", "/traffic"])
def test_shared_proxy_shows_team_only_its_own_traffic(world, page):
    def has_both_teams():
        assert all(map(world.call_export, TEAMS))
        text = read(world, "on_call", SHARED_NAMESPACE, PROXY, AGENT_PORT, page)
        return "api_shop" in text and "api_bank" in text

    wait_for(has_both_teams, "requests of both teams in one proxy")
    text = read(world, "team", SHARED_NAMESPACE, PROXY, AGENT_PORT, page)
    assert "api_shop" in text
    assert "bank" not in text


@each_role
def test_observer_refuses_other_pages(world, role):
    for target in [
        ("consul", GATEWAY, envoy_admin.ADMIN_PORT, envoy_admin.BOOTSTRAP),
        ("consul", SERVERS, HTTPS_PORT, "/v1/acl/token/self"),
        ("shop", PROXY, envoy_admin.ADMIN_PORT, envoy_admin.CONFIG),
        ("shop", PROXY, AGENT_PORT, "/hops?key=web.80&gateways=127.0.0.1:19000"),
        ("shop", "web", 8080, "/"),
    ]:
        with pytest.raises(NotRelayedError):
            read(world, role, *target)


def test_observer_accepts_only_tokens_of_the_roles(world):
    kube = world.open_kube("admin")

    def is_accepted(*tokens):
        request = Request(world.find_pod("shop", PROXY), "shop", AGENT_PORT, ["/status"], tokens=tokens)
        query = urlencode({"request": json.dumps(asdict(request))})
        return '"status": 200' in kube.pod_get(world.find_pod(NAMESPACE, NAME), NAMESPACE, PORT, f"/relay?{query}")[1]

    assert is_accepted(kube.request_token(TEAM, "shop", NAME))
    assert not is_accepted()
    assert not is_accepted("invalid")
    assert not is_accepted(kube.request_token(TEAM, "bank", NAME))
    assert not is_accepted(kube.request_token("default", "shop", NAME))
    assert not is_accepted(kube.request_token(ON_CALL, NAMESPACE, "another-audience"))


def test_observer_itself_reaches_only_meshkits_pods(world, tmp_path):
    config = json.loads(world.on_call.kubeconfig.read_text())
    for each in config["users"]:
        each["user"] |= {"as": f"system:serviceaccount:{NAMESPACE}:{NAME}", "as-groups": []}
    (tmp_path / "kubeconfig").write_text(json.dumps(config))
    kube = KubeClient(world.near, str(tmp_path / "kubeconfig"))

    assert kube.pod_get(world.find_pod("shop", PROXY), "shop", AGENT_PORT, "/ready")[0] == 200
    with pytest.raises(MeshkitError, match="only to meshkit's pods"):
        kube.pod_get("web", "shop", 8080)
    with pytest.raises(ForbiddenError):
        kube.get(Ref("Secret", "meshkit-bootstrap-token", "consul"))


def test_observer_reports_faults_of_pods_as_port_forwards_do(world):
    with pytest.raises(NotFoundError):
        world.open_observer("on_call").send(Request(f"{PROXY}-gone", "shop", AGENT_PORT, ["/status"]))
    with pytest.raises(UnreachableError, match="can't reach port 9999"):
        read(world, "on_call", "consul", PROBE, 9999, "/")


def test_nothing_readable_contains_a_secret(world):
    secrets = {
        base64.b64decode(value).decode().strip()
        for each in world.open_kube("admin").list("Secret")
        for key, value in each.get("data", {}).items()
        if key in ("token", "key")
    }
    assert len(secrets) > 5
    kube = world.open_kube("on_call")
    texts = [json.dumps(kube.list(kind)) for kind in ("ConfigMap", "Pod", "Event")]
    for pod in kube.list("Pod", fields="metadata.namespace!=kube-system"):
        place = pod["metadata"]["name"], pod["metadata"]["namespace"]
        texts += [kube.history(*place, each["name"], 3600) for each in pod["spec"]["containers"]]
    for workload in (GATEWAY, PROBE):
        pages = (
            envoy_admin.CONFIG,
            envoy_admin.SERVER_INFO,
            envoy_admin.CERTS,
            envoy_admin.CLUSTERS,
            envoy_admin.STATS,
        )
        texts.append(read(world, "on_call", "consul", workload, envoy_admin.ADMIN_PORT, *pages))
    texts.append(read(world, "on_call", "consul", SERVERS, HTTPS_PORT, *CONSUL_PAGES))
    texts.append(read(world, "on_call", "consul", KEEPER, AGENT_PORT, "/certificates"))
    texts.append(read(world, "on_call", "shop", PROXY, AGENT_PORT, "/status"))

    leaks = [text[:60] for text in texts if any(each in text for each in (*secrets, "PRIVATE KEY-----"))]
    assert leaks == []


@pytest.mark.parametrize("command", ["status", "check", "check --deep", "expose list", "traffic --for 1s"])
def test_command_works_for_on_call(world, command):
    assert "forbidden" not in world.on_call.meshkit(*command.split()).stdout


def test_command_shows_scheduled_probes_to_on_call(world):
    world.admin.meshkit("probe", "schedule", "--yes")
    try:
        wait_for(lambda: "rpc" in world.on_call.meshkit("probe", "results", check=False).stdout, "the first results")
        for command in (["probe", "results"], ["status"]):
            done = world.on_call.meshkit(*command)
            assert "forbidden" not in done.stdout + done.stderr
    finally:
        world.admin.meshkit("probe", "schedule", "delete", "--yes")


@each_role
@pytest.mark.parametrize("service", ["web", "api"])
def test_command_trace_has_administrators_hops(world, role, service):
    """The last hop is left out, because it depends on the number of recent calls."""

    def trace(lab):
        found = json.loads(lab.meshkit("trace", f"{world.near}/shop", f"{world.far}/shop/{service}", "-ojson").stdout)
        return found["verdict"], [(hop["hop"], hop["verdict"]) for hop in found["hops"][:-1]]

    assert trace(getattr(world, role)) == trace(world.admin)


def test_command_of_team_names_other_teams_service_as_hidden(world):
    for command in (["expose", "list"], ["traffic", "--for=1s"], ["traffic", "--requests"]):
        done = world.team.meshkit(*command)
        assert all("not readable" in line for line in done.stdout.splitlines() if "bank" in line)
        assert "not that of 1 more" in done.stderr
    refused = world.team.meshkit("traffic", "bank/api", "--requests", check=False)
    assert refused.returncode
    assert "your role includes only" in refused.stderr


def test_session_outlives_observers_and_command_names_their_absence(world):
    session = world.open_observer("on_call")
    request = Request(f"{SERVERS}-0", "consul", HTTPS_PORT, ["/v1/status/leader"])
    session.send(request)
    world.admin.kubectl(world.near, "-n", NAMESPACE, "delete", "deployment", NAME, "--cascade=foreground")
    try:
        done = world.on_call.meshkit("status", check=False)
    finally:
        world.admin.meshkit("federate")

    assert done.returncode
    assert (done.stdout + done.stderr).count("the observer, which has no ready pod") == 1
    assert session.send(request)[0].status == 200


def test_observer_works_after_rotation_of_tokens(world):
    world.admin.meshkit("rotate", "tokens", "--yes")
    assert "mesh-gateway" in read(world, "on_call", "consul", SERVERS, HTTPS_PORT, "/v1/catalog/services")
