"""Trace exposures by the addresses that applications use, and test that each fix is the one that applies."""

import json

import pytest
from bench import stateful_sets
from expose.accounts import log_in
from expose.apps import CALLING, NGINX, SERVING, create_pod
from federation.mesh import wait_for
from pasting.shell import paste
from verdict.breaking.base import denied
from verdict.breaking.caller_faults import CALLER_FAULTS
from verdict.breaking.outages import OUTAGES

from meshkit.lab import cluster_registry, wan

pytestmark = pytest.mark.lab
SLOW = """cat > /tmp/slow << 'END'
sleep 2; printf 'HTTP/1.1 200 OK\\r\\nContent-Length: 0\\r\\n\\r\\n'; sleep 1
END
nc -ll -p 8081 -e sh /tmp/slow &"""
LATE_GREETING = """cat > /tmp/greet << 'END'
sleep 1.5; printf 'SSH-2.0-late\\r\\n'; sleep 1
END
nc -ll -p 2222 -e sh /tmp/greet"""
PAGES = """location / { return 200; } location /mixed { return %d; }
location /slow { proxy_pass http://127.0.0.1:8081; }
location /tenant { set $both $http_x_tenant$http_user_agent; if ($both != blue) { return 500; } return 200; }"""


def create_object(version, kind, name, **body):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **body}


def create_nginx(name, app, pages):
    probe = {"tcpSocket": {"port": 8080}, "periodSeconds": 2, "timeoutSeconds": 10}
    pod = create_pod(name, f"{SLOW}\n{NGINX % pages}; wait", readinessProbe=probe)
    pod["metadata"]["labels"] = {"app": app, "controller-revision-hash": name}
    return pod


def create_service(name):
    ports = [{"port": 80, "targetPort": 8080, "appProtocol": "http"}]
    return create_object("v1", "Service", name, spec={"selector": {"app": name}, "ports": ports})


@pytest.fixture(scope="module", autouse=True)
def exposures(shop, tmp_path_factory):
    """Add ``pair``, whose two pods differ, and ``crash``, whose member exits at its start."""
    spec = create_pod("crash", "echo the data directory is locked; exit 14")["spec"] | {"restartPolicy": "Always"}
    spec["containers"][0]["readinessProbe"] = {"tcpSocket": {"port": 27017}}
    service, members = stateful_sets.create_members("crash", 1, spec, {"port": 27017})
    service["spec"]["publishNotReadyAddresses"] = True
    pair = create_nginx("old", "pair", PAGES % 200), create_nginx("new", "pair", PAGES % 500)
    shop.apply(shop.far, SERVING, service, members, *pair, create_service("pair"))
    for name in ("web", "db", "pair", "crash"):
        shop.expose(name, only_far=True)
    shop.expose_with_jwt(tmp_path_factory.mktemp("keys"))


def trace(shop, destination, *options, lab=None):
    source = f"{shop.near}/{CALLING}/client"
    done = (lab or shop.lab).meshkit("trace", source, destination, *options, "--yes", "-o", "json", check=False)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def trace_exposure(shop, name, *options):
    return trace(shop, f"{shop.far}/{SERVING}/{name}", *options)


def require_cause(found, code, *words):
    """Return the fix of the expected cause."""
    cause = found["cause"] or {}
    assert cause.get("code") == code, json.dumps(found, indent=1)
    assert all(word in cause["evidence"] for word in words), json.dumps(found, indent=1)
    return cause["fix"]


def paste_fix(shop, fix):
    done = paste(shop.lab, fix.partition(": ")[2])
    assert done.returncode == 0, done.stderr
    return done.stdout


def wait_for_calls(shop, *, works):
    with shop.calling("web") as client:
        client.wait_until(works=works)


@pytest.mark.parametrize("destination", ["http://web", "redis://db-0.db", "db:6379"])
def test_working_import_shows_hops_of_both_clusters(shop, destination):
    found = trace(shop, destination)
    hops = {each["hop"]: each["verdict"] for each in found["hops"]}
    assert (found["verdict"], found["tested"]) == ("healthy", "application"), json.dumps(found, indent=1)
    assert {hops[name] for name in ("source pod", "dns", "destination gateway", "destination sidecar")} == {"passes"}


@pytest.mark.parametrize("run", [trace, trace_exposure])
def test_crashing_member_is_one_finding_with_exit_code(shop, run):
    found = run(shop, "crash-0.crash:27017")
    fix = require_cause(found, "application_no_pods", "exited with code 14", "the data directory is locked")
    assert (found["verdict"], found["other_findings"]) == ("broken", [])
    assert "the data directory is locked" in paste_fix(shop, fix)


def test_deep_check_reads_why_member_crashes(shop):
    found = json.loads(shop.lab.meshkit("check", "--deep", "-o", "json", check=False).stdout)
    texts = [each["evidence"] for each in found["issues"] if each["code"] == "application_no_pods"]
    assert any("exited with code 14" in each for each in texts), found


def test_user_without_federation_learns_where_path_continues(shop, tmp_path):
    resources = "pods,pods/ephemeralcontainers,pods/exec,pods/attach,services,endpointslices,networkpolicies,configmaps"
    shop.apply(shop.far, CALLING)
    shop.kubectl(
        shop.near, CALLING, "create", "role", "team", "--verb=get,list,create,patch", f"--resource={resources}"
    )
    shop.kubectl(shop.near, CALLING, "create", "rolebinding", "team", "--role=team", f"--serviceaccount={CALLING}:test")
    found = trace(shop, "crash-0.crash:27017", lab=log_in(shop.lab, CALLING, "test", tmp_path))
    fix = require_cause(found, "path_continues", f"is imported from {shop.far}")
    assert found["verdict"] == "broken"
    assert "meshkit-proxy" not in fix


def test_headers_pass_proxy_that_requires_jwt(shop, tmp_path):
    header = shop.run("cat /tmp/token")
    (tmp_path / "valid").write_text(header)
    (tmp_path / "invalid").write_text(header[:-8] + "A" * 8)
    valid, invalid = (trace_exposure(shop, "secure", "-H", f"@{tmp_path}/{name}") for name in ("valid", "invalid"))
    assert (valid["verdict"], valid["tested"], valid["other_findings"]) == ("healthy", "application", [])
    require_cause(invalid, "jwt_rejected", "Jwt verification fails")
    is_quoted = header.split(".")[1] in json.dumps([valid, invalid])
    assert not is_quoted


@pytest.mark.parametrize("run", [trace, trace_exposure])
def test_headers_reach_application_and_remove_default(shop, run):
    found = run(shop, "pair:80", "--path=/tenant", "-H", "X-Tenant: blue", "-H", "User-Agent:")
    assert found["verdict"] == "healthy", json.dumps(found, indent=1)


def test_slow_application_degrades_path(shop):
    found = trace_exposure(shop, "pair", "--path=/slow")
    require_cause(found, "exposure_slow", "the application took")
    assert (found["verdict"], found["first_broken"]) == ("degraded", "service")


def test_exposure_has_packet_loss_of_its_link(shop):
    ends = [cluster_registry.find(shop.get_context(each)) for each in (shop.near, shop.far)]
    wan.set_link(*ends, wan.LinkChange(loss=0.1))
    try:
        found = trace_exposure(shop, "web")
    finally:
        wan.set_link(*ends, wan.LinkChange(loss=0.0))
    codes = [each["code"] for each in (found["cause"], *found["other_findings"]) if each]
    assert found["verdict"] != "healthy"
    assert "packet_loss" in codes, json.dumps(found, indent=1)
    wait_for(lambda: trace_exposure(shop, "web")["verdict"] == "healthy", "a healthy path after the loss")


def test_late_greeting_degrades_tcp_path(shop):
    pod = create_pod("late", LATE_GREETING, readinessProbe={"tcpSocket": {"port": 2222}, "periodSeconds": 2})
    pod["metadata"]["labels"] = {"app": "late"}
    service = create_object(
        "v1", "Service", "late", spec={"selector": {"app": "late"}, "ports": [{"port": 22, "targetPort": 2222}]}
    )
    shop.apply(shop.far, SERVING, pod, service)
    shop.kubectl(shop.far, SERVING, "wait", "--for=condition=Ready", "pod/late", "--timeout=120s")
    shop.expose("late", only_far=True)
    found = trace_exposure(shop, "late")
    require_cause(found, "exposure_slow", "the application took")
    assert found["verdict"] == "degraded"


def test_failing_pod_is_named_whichever_pod_answers(shop):
    found = trace_exposure(shop, "pair", "--path=/mixed")
    fix = require_cause(found, "application_errors", "1 of 2 pods: new", "has revision new")
    assert fix.endswith("/pair --requests")  # the pod's log is empty


def start_ingress(shop):
    """Put nginx with an Ingress in front of the import ``web``, and return its URL."""
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    rule = {"host": "www", "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
    ingress = create_object("networking.k8s.io/v1", "Ingress", "web", spec={"rules": [rule]})
    controller = create_nginx("entry", "entry", "location / { proxy_http_version 1.1; proxy_pass http://web; }")
    alias = {"type": "ExternalName", "externalName": f"entry.{CALLING}.svc.cluster.local"}
    services = create_service("entry"), create_object("v1", "Service", "www", spec=alias)
    shop.apply(shop.near, CALLING, ingress, controller, *services)
    url = "http://www"
    wait_for(lambda: shop.run(f"curl -s -m 5 {url}") == "hello", "an answer through the Ingress")
    return url


def test_each_address_of_import_has_cause_of_exposure(shop):
    cluster_ip = shop.read(shop.near, CALLING, "service/web")["spec"]["clusterIP"]
    destinations = [f"{shop.far}/{SERVING}/web", "http://web", "svc/web", f"{cluster_ip}:80", start_ingress(shop)]
    with OUTAGES["target_port_closed"].run(shop):
        wait_for_calls(shop, works=False)
        for destination in destinations:
            require_cause(trace(shop, destination), "application_refuses", "doesn't listen on port 9")


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("pods_not_ready", "Readiness probe failed"),
        ("member_has_no_pod", "because of other=label"),
        ("dns_down", "so DNS fails; Deployment coredns has 0 replicas"),
    ],
)
def test_trace_decides_between_possibilities(shop, name, words):
    breakage = OUTAGES[name]
    call = "db" if breakage.call == "db" else "web"
    with shop.calling(call) as client:
        with breakage.run(shop):
            client.wait_until(works=False)
            found = trace_exposure(shop, call)
        client.wait_until(works=True)
    require_cause(found, breakage.code, words)


def test_silent_dns_server_is_found(shop):
    with shop.calling("web") as client:
        with denied(shop, shop.near, "kube-system", "Ingress", {"k8s-app": "kube-dns"}):
            client.wait_until(works=False)
            found = trace_exposure(shop, "web")
        client.wait_until(works=True)
    require_cause(found, "import_unreachable", "name not resolved within", "so DNS fails")


@pytest.mark.parametrize("name", ["policy_denies_proxies", "policy_denies_client"])
def test_pasted_policy_removes_finding(shop, name):
    breakage = (OUTAGES | CALLER_FAULTS)[name]

    def find_fix():
        found = trace_exposure(shop, "web")
        findings = filter(None, (found["cause"], *found["other_findings"]))
        return next((each["fix"] for each in findings if each["code"] == breakage.code), "")

    place = (shop.far, SERVING) if name in OUTAGES else (shop.near, CALLING)
    with breakage.run(shop):
        shop.run(
            "kill -HUP $(cat /tmp/pid)", SERVING, "deployment/servers", shop.far
        )  # policies spare open connections
        wait_for_calls(shop, works=False)
        created = paste_fix(shop, find_fix()).split()[0]
        wait_for(lambda: not find_fix(), "a trace without the finding")
        shop.kubectl(*place, "delete", created)
    wait_for_calls(shop, works=True)


def test_name_of_deleted_import_leads_to_its_exposure(shop):
    with OUTAGES["import_deleted"].run(shop):
        wait_for(lambda: "resolve" in shop.run("curl -sS -m 2 web"), "the end of the name")
        paste_fix(shop, require_cause(trace(shop, "http://web"), "import_missing"))
    wait_for_calls(shop, works=True)
