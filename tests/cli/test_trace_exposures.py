"""Test trace, check and support-bundle with exposures in fake clusters."""

import json
from dataclasses import replace
from datetime import timedelta

import pytest

from cli.test_support_bundle import read_archive
from cli.test_trace_short_forms import write_kubeconfig
from fakes import cases_between, changes, evidence, saved_federations
from fakes.cases import HEAVY
from fakes.proxies import FakeProxies, report_error
from meshkit.api.traces import federated_traces, path_resolution, tracers
from meshkit.api.traces.trace_paths import SidecarPath
from meshkit.base.errors import UnreachableError
from meshkit.base.model.exposure import Place
from meshkit.base.model.federation_state import LostNode
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.diagnosis.health.exposure_checks import CHECKS as EXPOSURE_CHECKS
from meshkit.diagnosis.support import bundle_collection
from meshkit.diagnosis.support.bundle_content import Redactor
from meshkit.diagnosis.trace.common.consul_catalog import Rule
from meshkit.diagnosis.trace.engine.hops import GATEWAY_HOPS
from meshkit.diagnosis.trace.engine.trace_result import PathService
from meshkit.diagnosis.trace.exposed.causes import EXPOSURE_CAUSES
from meshkit.diagnosis.trace.exposed.causes.exposed_application_causes import NO_KEYS, RESET
from meshkit.diagnosis.trace.exposed.collect import exposed_tracer, namespace_proxies
from meshkit.diagnosis.trace.exposed.exposed_evidence import CONNECTED, NEEDS_JWT, TIMED_OUT
from meshkit.diagnosis.trace.mesh.collect import registered_services
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose
from meshkit.diagnosis.trace.trace_arguments import parse_arguments
from meshkit.services.expose import proxy_status
from meshkit.services.expose.planning.site_configs import get_identity
from meshkit.services.expose.pod.proxy_names import CACHE, CLOSED, NO_PODS, PROXY, REFUSAL, REFUSED, UNREACHABLE

PATH, POD = "aks/web eks/shop/api", "10.0.0.9:8080"
CALLER, SERVER = get_identity(Place("aks", "web")), get_identity(Place("eks", "shop"))
EXPOSE = "expose eks/shop/backend --as api"


class Shop(FakeProxies):
    """The exposure api from eks/shop to aks/web. ``failures`` are the results of test connections by address."""

    def __init__(self, world, meshkit):
        super().__init__(world)
        self.aks, self.eks, self._meshkit = world.clusters["aks"], world.clusters["eks"], meshkit
        self.failures, self.mesh = {}, evidence.healthy()
        self.catalog = world.wan.store("eks").health

    def run(self, line, code=0):
        result = self._meshkit(*line.split())
        assert code in (result.code, None), result.out + result.err
        return result

    def answer(self, error, status=503):
        self.pages["/request"] = {"status": status, "error": error, "seconds": 3.0 if TIMED_OUT in error else 0.07}

    def trace(self, path=PATH, code=0):
        found = json.loads(self.run(f"trace {path} -o json", code).out)
        self.cause, self.others = found["cause"], [each["code"] for each in found["other_findings"]]
        return found["verdict"], self.cause and self.cause["code"]

    def check(self, code=0):
        found = json.loads(self.run("check -o json", code).out)
        codes = ("exposure_proxies_unhealthy", "exposure_unavailable")
        return [each["verdict"] for each in found if each["code"] in codes]

    def connect(self, _context, _side, addresses):
        return {each: self.failures.get(each, CONNECTED) for each in addresses}

    def connect_to_applications(self, context, side, keys):
        return dict.fromkeys(keys, self.connect(context, side, [POD]))


@pytest.fixture
def shop(world, meshkit, monkeypatch):
    saved_federations.federate(world)
    made = Shop(world, meshkit)
    made.run(f"{EXPOSE} --to aks/web")
    monkeypatch.setattr(namespace_proxies, "connect", made.connect)
    monkeypatch.setattr(namespace_proxies, "connect_to_applications", made.connect_to_applications)
    monkeypatch.setattr(exposed_tracer, "Trace", lambda *_: lambda: made.mesh)
    return made


def test_working_path_is_healthy_in_all_forms(shop):
    for destination in ("eks/shop/api", "eks/shop/backend:8080", "eks/api", "aks/web/api"):
        assert shop.trace(f"aks/web {destination}") == ("healthy", None)
    assert "HTTP status 200 in eks" in shop.run(f"trace {PATH} -o html").out
    assert shop.check() == ["pass", "pass"]


def deny_probes(probed):
    """Return the evidence without an intention between the mesh probes, as in a new federation."""
    denied = changes.views({"rule": Rule("deny")}, {"rule": Rule("deny")})(probed)
    assert diagnose(denied).cause.code == "intention_missing"
    return denied


def test_working_exposure_has_each_degradation_of_gateways_and_network(shop):
    cases = [each for each in cases_between.CASES if each.verdict == "degraded" and each.hop in GATEWAY_HOPS]
    assert {"packet_loss", "network_slow", "gateway_partly_reachable"} <= {each.code for each in cases}
    for case in cases:
        shop.mesh = case.change(evidence.healthy())
        assert shop.trace(code=None) == ("degraded", case.code)
        shop.mesh = deny_probes(shop.mesh)
        assert shop.trace(code=None) == ("degraded", case.code)


def test_heavy_loss_explains_silent_proxies_although_probes_are_denied(shop):
    shop.mesh = deny_probes(evidence.with_measurements(evidence.healthy(), FORWARD=HEAVY))
    shop.states["eks"] = UNREACHABLE
    shop.answer("source no_healthy_upstream")
    assert shop.trace(code=1) == ("broken", "packet_loss")


def test_untested_network_limits_healthy_verdict(shop):
    assert "as far as tested" not in shop.run(f"trace {PATH}").out
    shop.mesh = replace(evidence.healthy(), measurements={})
    assert "the network could not be tested for packet loss" in shop.run(f"trace {PATH}").out


def test_names_of_consul_services_keep_their_meaning(shop, world, monkeypatch):
    monkeypatch.setattr(type(world.context().consul("aks")), "services", lambda *_: {"web": [], "api": []})
    context = replace(world.context(), federation=world.state.identity().federation)
    assert isinstance(federated_traces.resolve(context, parse_arguments("aks/web", "eks/api")), SidecarPath)
    assert shop.trace() == ("healthy", None)


def test_only_exposures_are_traced_through_federation(shop, monkeypatch):
    plain = []
    healthy = diagnose(evidence.healthy())
    monkeypatch.setattr(
        path_resolution, "resolve_plain", lambda arguments, *_: plain.append(arguments.destination.text)
    )
    monkeypatch.setattr(tracers, "trace", lambda *_, **__: healthy)
    others = ["eks/shop/db:5432", "eks/other/api", "gke/shop/api", "http://api:8080/a/b", "api:8080"]
    for destination in ("eks/shop/api", "eks/shop/backend:8080", "aks/web/api", *others):
        shop.run(f"trace aks/web/frontend {destination}", None)
    shop.run("trace eks/shop/worker eks/shop/backend")
    assert plain == [*others, "eks/shop/backend"]
    assert "support only --path" in shop.run(f"trace {PATH} --watch", 2).err


@pytest.mark.parametrize(
    "end", [{"services": (PathService("aks", "web", name="api", port=8080),)}, {"first_broken": "dns"}]
)
def test_trace_from_workload_continues_at_imported_service(shop, monkeypatch, tmp_path, end):
    write_kubeconfig(tmp_path)
    monkeypatch.setattr(tracers.Tracer, "run", lambda _: replace(diagnose(evidence.healthy()), **end))
    line = "trace aks/web/frontend http://api:8080 -o json"

    assert "HTTP status 200 in eks" in shop.run(line).out
    assert "--via objects sends no requests" in shop.run(f"{line} --via objects").out


def test_wrong_arguments_get_hints(shop):
    for arguments, words in {
        "aks/web eks/shop/api:1": "use one of 8080",
        "aks/web eks/shop/api:x": "or CLUSTER/NAMESPACE/NAME[:PORT]",
        "aks eks/shop/api": "or CLUSTER/NAMESPACE[/WORKLOAD]",
        "aks/web ekss/shop/api": "use eks",
        "aks/web eks/other/api": f"meshkit trace {PATH}",
        "aks/web eks/shop/db": "meshkit expose create eks/shop/db --to aks/web",
        f"{PATH} --path x": "invalid URL path",
    }.items():
        assert words in shop.run(f"trace {arguments}", 2).err


@pytest.mark.parametrize(
    ("code", "damage"),
    [
        ("import_missing", lambda shop: shop.aks.remove(Ref("Service", "api", "web"))),
        ("proxies_missing", lambda shop: shop.aks.delete(Ref("Deployment", PROXY, "web"))),
        ("proxies_missing", lambda shop: shop.eks.remove(Ref("Service", PROXY, "shop"))),
        ("proxies_not_registered", lambda shop: shop.catalog[SERVER, False].clear()),
        ("proxies_not_registered", lambda shop: shop.catalog[SERVER, False][0]["Service"].update(Address="192.0.2.1")),
        ("exposure_denied", lambda shop: shop.run(f"intentions delete {CALLER} {SERVER}")),
        ("exposure_drained", lambda shop: shop.run("drain eks --force")),
    ],
)
def test_fix_repairs_cause(shop, code, damage):
    damage(shop)
    shop.answer("source failed")
    assert shop.trace(code=1) == ("broken", code)
    assert "fail" in shop.check(1)
    shop.answer("", 200)
    shop.run(shop.cause["fix"].partition(": meshkit ")[2])
    assert shop.trace() == ("healthy", None)


@pytest.mark.parametrize("destination", [SERVER, "shop/api"])
def test_denial_breaks_trace_but_no_check(shop, destination):
    shop.run(f"deny {CALLER} {destination}")
    shop.answer("source failed")
    assert shop.trace(code=1) == ("broken", "exposure_denied")
    assert "fail" not in shop.check(0)
    shop.answer("", 200)
    shop.run(shop.cause["fix"].partition(": meshkit ")[2])
    assert shop.trace() == ("healthy", None)


def test_failed_request_gets_only_a_verified_cause(shop):
    for error, failures, code in [
        ("", {}, "application_errors"),
        (RESET + "{protocol_error}", {}, "application_protocol"),
        (RESET + "{connection_termination}", {}, "application_closes"),
        (RESET + "{Connection_refused}", {POD: REFUSED}, "application_refuses"),
        ("client timed out", {POD: TIMED_OUT}, "application_unreachable"),
        ("client timed out", {"api:8080": TIMED_OUT}, "import_unreachable"),
        ("client timed out", {}, "application_slow"),
        ("source upstream_reset_before_response_started{protocol_error}", {}, None),
    ]:
        shop.answer(error)
        shop.failures = failures
        assert shop.trace(code=1) == ("broken" if code else "unknown", code)


def test_lost_node_explains_request_without_result(shop, monkeypatch):
    def stall(*_):
        raise UnreachableError("port 9100 did not respond within 15 s")

    monkeypatch.setattr(
        namespace_proxies, "_find_lost_nodes", lambda _, name: (LostNode("aks-2"),) if name == "aks" else ()
    )
    assert shop.trace() == ("degraded", "node_lost")
    monkeypatch.setattr(proxy_status, "send_request", stall)
    assert shop.trace(code=1) == ("broken", "node_lost")


def test_problems_of_proxies_degrade_working_path(shop):
    for code, status in {
        "proxies_token_rejected": report_error(
            "consul", "HTTP 403 for /v1/connect/intentions/match", "proxies_token_rejected"
        ),
        "proxies_consul_failed": {"errors": {"consul": "timed out"}},
        "proxies_task_failed": {"errors": {"endpoints": "timed out"}},
        "proxies_account_rejected": report_error("endpoints", "HTTP 403 for /apis", "proxies_account_rejected"),
        "proxies_object_missing": report_error("cache", f"Secret {CACHE} is missing", "proxies_object_missing"),
        "proxies_config_rejected": {"unapplied": ["listeners"]},
        "proxies_relay_silent": {"unapplied": ["relay"]},
        "proxies_outdated": {"config": "old"},
        "proxies_certificate_expired": {"certificate_expires": "2000-01-01T00:00:00Z"},
    }.items():
        shop.status = status
        assert shop.trace() == ("degraded", code)


def test_lost_primary_is_named_with_time_left_and_expiry_breaks_only_other_paths(shop):
    shop.run("expose delete api --yes")
    shop.run(f"{EXPOSE} --to eks/shop")
    end = shop.eks.clock() + timedelta(hours=30, minutes=30)
    shop.status = report_error("consul", "HTTP 500: CA is uninitialized", "proxies_cannot_renew")
    shop.status["certificate_expires"] = end.isoformat()
    assert shop.trace("eks/shop eks/shop/api") == ("degraded", "proxies_cannot_renew")
    for words in ("eks can't sign certificates until the primary aks returns", "fail in 30 h", "CA is uninitialized"):
        assert words in shop.cause["evidence"]
        assert words in shop.run("status", None).out

    shop.status["certificate_expires"] = "2000-01-01T00:00:00Z"
    assert shop.check() == ["warn", "pass"]
    shop.run(f"{EXPOSE} --to eks/web")
    assert shop.check(1)[0] == "fail"
    shop.answer("source failed")
    assert shop.trace("eks/web eks/shop/api", 1) == ("broken", "proxies_cannot_renew")
    assert "have failed since 2000-01-01" in shop.cause["evidence"]


def test_proxies_that_run_only_from_their_cache_fail_federate_and_show_time_left(shop):
    end = shop.eks.clock() + timedelta(hours=30, minutes=30)
    shop.status = {"errors": {"consul": "timed out"}, "certificate_expires": end.isoformat()}
    assert shop.trace() == ("degraded", "proxies_consul_failed")
    assert "fail in 30 h" in shop.cause["evidence"]
    result = shop.run("federate --yes --timeout 5s", None)
    assert result.code != 0
    assert "can't read from Consul: timed out" in result.err


def test_path_within_namespace_works_without_service_of_proxies(shop):
    shop.run(f"{EXPOSE} --to eks/shop")
    shop.eks.remove(Ref("Service", PROXY, "shop"))
    assert shop.trace("eks/shop eks/shop/api") == ("degraded", "proxies_missing")


def test_federate_adds_cache_and_rights_and_keeps_cached_data(shop, world):
    cache = Ref("Secret", CACHE, "shop")
    consul = world.context().consul("aks")
    consul.write_policy(SERVER, f'service "{SERVER}" {{ policy = "write" }}', "")
    shop.eks.remove(cache)
    shop.run("federate --yes")
    assert f'node "{SERVER}"' in consul.policy_rules([SERVER])[SERVER]

    shop.eks.patch(cache, {"data": {"consul.json": "e30="}})
    assert CACHE not in shop.run("federate --dry-run").out
    shop.run("federate --yes")
    assert shop.eks.get(cache)["data"] == {"consul.json": "e30="}
    shop.run("expose delete api --yes")
    assert shop.eks.get(cache) is None


def test_token_explains_failure_only_if_no_proxy_is_ready(shop, monkeypatch):
    shop.answer("source failed")
    shop.status = report_error("consul", "HTTP 403 for /v1/connect/intentions/match", "proxies_token_rejected")
    assert shop.trace(code=1) == ("unknown", None)
    parse = namespace_proxies.parse_pod
    monkeypatch.setattr(namespace_proxies, "parse_pod", lambda pod: replace(parse(pod), ready=False))
    assert shop.trace(code=1) == ("broken", "proxies_token_rejected")
    shop.status = {}
    assert shop.trace(code=1) == ("broken", "proxies_not_ready")


def test_other_namespace_needs_to_be_caller_or_allowed(shop):
    assert shop.trace("aks/shop eks/shop/api", 1) == ("broken", "caller_not_exposed")
    assert shop.cause["fix"].endswith("--as api --to aks/shop")
    shop.run(f"{EXPOSE} --allow-namespace shop")
    assert shop.trace("aks/shop eks/shop/api") == ("healthy", None)


def test_other_datacenter_answers_for_destination(shop):
    shop.run("expose aks/shop/backend --as api")
    assert (shop.trace(), shop.others) == (("healthy", None), ["traffic_elsewhere"])
    shop.answer("", 500)
    assert shop.trace(code=1) == ("broken", "traffic_elsewhere")
    assert shop.trace("aks/web aks/web/api", 1) == ("broken", "application_errors")
    shop.answer("", 200)
    shop.states["eks"] = NO_PODS
    assert shop.trace() == ("degraded", "application_no_pods")
    assert shop.check() == ["pass", "warn"]
    shop.states["aks"] = NO_PODS
    assert shop.check(1) == ["pass", "fail"]


def test_required_jwt_is_no_fault_and_hides_none(shop):
    shop.run(f"{EXPOSE} --jwt-issuer https://login.example")
    shop.answer(NEEDS_JWT + "}", 401)
    assert (shop.trace(), shop.others) == (("healthy", None), ["jwt_required"])
    shop.failures[POD] = REFUSED
    assert shop.trace(code=1) == ("broken", "application_refuses")
    shop.answer("destination failed", 403)
    shop.states["eks"] = NO_KEYS
    assert shop.trace(code=1) == ("broken", "jwt_keys_missing")


def test_json_shows_how_far_test_went(shop):
    def read_tested():
        return json.loads(shop.run(f"trace {PATH} -o json").out)["tested"]

    assert read_tested() == "application"
    shop.answer(NEEDS_JWT + "}", 401)
    assert read_tested() == "proxy"
    shop.answer("", 200)
    shop.run(f"{EXPOSE} --protocol 8080=tcp --yes")
    assert read_tested() == "connection"
    shop.pages["/request"]["greeting"] = "mysql"
    assert read_tested() == "application"


def test_refusal_in_greeting_breaks_path_and_is_not_repeated(shop):
    error = "error 1129: Host '10.0.0.7' is blocked"
    shop.answer(REFUSAL + error, 0)
    assert shop.trace(code=1) == ("broken", "application_rejects_proxy")
    assert (shop.cause["hop"], error in shop.cause["evidence"]) == ("service", True)
    assert f"api:8080 refused the connection: {error}" in shop.run("expose verify api", 1).err
    shop.answer(RESET + "{protocol_error}", 502)
    assert "api:8080 doesn't use the protocol of its exposure" in shop.run("expose verify api", 1).err


@pytest.mark.parametrize(("second_error", "code"), [("", 0), (CLOSED, 1)])
def test_server_that_greets_gets_one_more_test_after_a_closed_connection(shop, monkeypatch, second_error, code):
    answers = [{"status": 200, "error": each, "seconds": 0.07, "greeting": "mysql"} for each in (CLOSED, second_error)]
    monkeypatch.setattr(proxy_status, "send_request", lambda *_: answers.pop(0))
    assert ("doesn't try again" in shop.run("expose verify api", code).err) == bool(code)
    assert answers == []


def test_mesh_probes_explain_unreachable_proxies(shop):
    shop.answer("source failed")
    shop.states["eks"] = UNREACHABLE
    rule = {"rule": Rule("deny", "frontend", "backend")}
    shop.mesh = evidence.closed(evidence.with_views(evidence.healthy(), rule, rule))
    assert shop.trace(code=1) == ("broken", "proxies_no_response")
    shop.mesh = evidence.with_destination(shop.mesh, gateway_ready=0, gateway_desired=0, gateway_pods=(), gateway=None)
    assert (shop.trace(code=1), shop.others) == (("broken", "gateway_down"), [])


@pytest.mark.parametrize("address", [None, "192.0.2.1", "registered"])
def test_gateway_without_route_is_named(shop, address):
    shop.answer("source failed")
    shop.states["eks"] = UNREACHABLE
    entry = shop.catalog[SERVER, False][0]["Service"]
    entry["Address"] = "registered"
    shop.eks.patch(Ref("Service", PROXY, "shop"), {"spec": {"clusterIP": "registered"}})
    hosts = [{"address": {"socket_address": {"address": address, "port_value": entry["Port"]}}}]
    clusters = [{"name": f"{SERVER}.default.eks.internal.a.consul", "host_statuses": hosts}] if address else []
    (pod,) = (each["metadata"]["name"] for each in shop.eks.list("Pod", "consul", selector="component=mesh-gateway"))
    shop.eks.loopback.admin[pod] = {"/clusters?format=json": json.dumps({"cluster_statuses": clusters})}
    if address == "registered":
        assert shop.trace(code=1) == ("broken", "proxies_no_response")
    else:
        assert (shop.trace(code=1), shop.others) == (("broken", "gateway_lacks_route"), [])
        assert pod in shop.run("check", 1).out


def test_unreachable_cluster_has_exit_code_3(shop):
    shop.answer("source failed")
    shop.eks.faults.unreachable = True
    assert shop.trace(code=3)[1] == "cluster_unreachable"
    assert shop.check(3) == ["skip", "skip"]


def test_egress_policy_of_workload_is_reported(shop):
    metadata = {"name": "front", "namespace": "web"}
    shop.aks.put({"kind": "Deployment", "metadata": metadata, "spec": {"replicas": 0}})
    assert shop.trace("aks/web/front eks/shop/api") == ("healthy", None)
    shop.aks.put({"kind": "NetworkPolicy", "metadata": metadata, "spec": {"policyTypes": ["Egress"]}})
    assert shop.trace("aks/web/front eks/shop/api", code=1) == ("broken", "caller_egress_denied")


def test_proxies_are_not_checked_as_sidecars(shop, world, monkeypatch):
    context = world.context()
    shop.catalog[SERVER, True] = shop.catalog[SERVER, False]
    monkeypatch.setattr(type(context.consul("eks")), "services", lambda *_: {SERVER: []})
    assert registered_services.find_issues(context, context.get_cluster("eks"))[0] == []


def test_bundle_has_proxies_and_deep_check_but_no_configuration_of_envoy(shop, tmp_path):
    shop.failures[POD] = REFUSED
    files = read_archive(shop.run(f"support-bundle --write {tmp_path}/bundle.tar.gz"))
    assert "application_refuses" in files["doctor.txt"]
    assert any(name.startswith("proxies/eks/shop/status/") for name in files)
    assert not any("config_dump" in name and PROXY in name for name in files)


def record_failure(shop, **fields):
    entry = {"key": "api.8080", "side": "calling", "at": 1.7e9, "duration_s": 0.1, "age_s": 5, "datacenter": "eks"}
    failed = entry | {"outcome": "failed", "stage": "application", "status": 500} | fields
    shop.pages["/requests"] = {"complete_s": 60, "requests": [entry, *[failed] * 20]}


def test_bundle_has_recorded_requests_without_paths_and_secrets(shop, tmp_path):
    record_failure(shop, method="GET", path="/users/jane@example.com", reason="password=canary-4711-canary")
    listed = json.loads(shop.run("traffic --requests -o json", None).out)["requests"]
    files = read_archive(shop.run(f"support-bundle --write {tmp_path}/bundle.tar.gz"))
    bundled = json.loads(files["requests.json"])["requests"]
    assert {each["path"] for each in listed} == {"/users/jane@example.com"}
    assert [each | {"reason": ""} for each in bundled] == [each | {"reason": "", "path": None} for each in listed]
    assert [name for name, text in files.items() if "jane" in text or "canary-4711" in text] == []


def test_bundle_omits_the_requests_of_a_cluster_whose_secrets_are_unknown(shop, tmp_path, monkeypatch):
    record_failure(shop)
    monkeypatch.setattr(bundle_collection, "create_redactor", lambda _: (Redactor({}), {"eks": "permission denied"}))
    files = read_archive(shop.run(f"support-bundle --write {tmp_path}/bundle.tar.gz"))
    document = json.loads(files["requests.json"])
    assert (document["requests"], list(document["missing"])) == ([], ["eks/shop"])
    assert "requests of eks/shop" in files["index.html"]


def test_all_codes_have_pages(meshkit):
    result = meshkit("explain", *(each.code for each in (*EXPOSURE_CAUSES, *EXPOSURE_CHECKS)))
    assert result.code == 0
    assert "{" not in result.out
