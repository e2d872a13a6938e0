"""Expose nginx, Redis and etcd, then trace, count and move their traffic."""

import base64
import json

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from expose.apps import CALLING, NGINX, SERVING, create_pod
from federation.mesh import wait_for
from pasting.shell import paste

from hint_commands import find_commands
from meshkit.base.model.exposure import Place
from meshkit.services.expose.planning.site_configs import get_identity

pytestmark = pytest.mark.lab
STATUS = "curl -s -m 20 -o /dev/null -w '%{http_code}'"
UPGRADE = (
    r"GET /v3/watch HTTP/1.1\r\nHost: etcd\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    r"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
)
WATCH = r'\201\241\0\0\0\0{"create_request":{"key":"YQ=="}}'
"""A WebSocket frame with 33 bytes of text and an empty mask."""


def test_nearest_datacenter_gets_unchanged_request(store):
    store.wait_for_answers(store.near)
    assert store.run("curl -s -H 'x-meshkit-service: status' web/headers") == "web,"


def wait_for_cause(store, datacenter, verdict, code=None):
    """Trace until the verdict and the cause appear. Return the cause."""
    found = {}

    def has_appeared():
        ends = f"{store.near}/{CALLING}/client", f"{datacenter}/{SERVING}/web"
        found.update(json.loads(store.lab.meshkit("trace", *ends, "-o", "json", check=False).stdout))
        return (found["verdict"], (found["cause"] or {}).get("code"), found["unavailable"]) == (verdict, code, {})

    wait_for(has_appeared, f"a trace with the result {code or verdict}")
    return found["cause"]


def paste_fix(store, cause):
    (command,) = find_commands(cause["fix"])
    done = paste(store.lab, command)
    assert done.returncode == 0, done.stderr


def test_working_paths_raise_no_alarm(store):
    for datacenter in (store.near, store.far):
        wait_for_cause(store, datacenter, "healthy")

    def is_quiet():
        report = store.lab.meshkit("check", "--deep", check=False).stdout
        return "paths traced" in report and "meshkit-ns-" not in report and f"/{SERVING}" not in report

    wait_for(is_quiet, "a deep check without findings about the proxies")


def test_wrong_target_port_is_found_in_spare_datacenter(store):
    def set_target(port):
        patch = json.dumps({"spec": {"ports": [{"port": 80, "targetPort": port}]}})
        store.kubectl(store.far, SERVING, "patch", "service", "web", "-p", patch)

    set_target(9)
    try:
        paste_fix(store, wait_for_cause(store, store.far, "degraded", "application_refuses"))
    finally:
        set_target(8080)


def test_fix_restores_imported_service(store):
    store.kubectl(store.near, CALLING, "delete", "service", "web")
    paste_fix(store, wait_for_cause(store, store.near, "broken", "import_missing"))
    wait_for_cause(store, store.near, "healthy")


def test_edits_of_proxies_are_reported_and_undone(store):
    def read(kind):
        return json.loads(store.kubectl(store.near, CALLING, "get", kind, "meshkit-proxy", "-o", "json"))["spec"]

    policy, deployment = read("networkpolicy"), read("deployment")
    for opening in (
        {"op": "replace", "path": "/spec/ingress/1/from", "value": [{"namespaceSelector": {}}]},
        {"op": "add", "path": "/spec/podSelector/matchLabels/added", "value": "label"},
    ):
        patch = ("--type", "json", "-p", json.dumps([opening]))
        store.kubectl(store.near, CALLING, "patch", "networkpolicy", "meshkit-proxy", *patch)
        assert "NetworkPolicy meshkit-proxy was edited by hand" in store.lab.meshkit("status", check=False).stdout
        store.lab.meshkit("federate")
        assert read("networkpolicy") == policy

    store.kubectl(store.near, CALLING, "set", "env", "deployment/meshkit-proxy", "ADDED=by-hand")
    store.lab.meshkit("federate")
    assert read("deployment") == deployment
    assert "meshkit-proxy" not in store.lab.meshkit("federate", "--dry-run").stdout
    wait_for_cause(store, store.near, "healthy")


def test_traffic_counts_requests(store):
    def count():
        flows = json.loads(store.lab.meshkit("traffic", "web", "--for", "1s", "-o", "json").stdout)["flows"]
        return sum(flow["total"]["requests"] for flow in flows)

    before = count()
    store.count_answers(25)
    assert count() - before == 25


def test_grpc_and_websocket_streams_outlast_default_timeouts(store):
    store.expose("etcd", only_far=True)
    grpc = (
        "curl -s -D - -o /dev/null --http2-prior-knowledge -H content-type:application/grpc --data-binary @/tmp/empty"
    )
    assert "grpc-status: 0" in store.run(
        f"head -c 5 /dev/zero > /tmp/empty; {grpc} etcd:2379/grpc.health.v1.Health/Check"
    )
    # Envoy's default timeout and the renewal of connections are 15 s. curl's exit code 28 is its own timeout.
    output = store.run(
        f"({grpc} -m 17 etcd:2379/grpc.health.v1.Health/Watch; echo exit $?) & "
        f"(printf '{UPGRADE}'; sleep 17; printf '{WATCH}'; for _ in $(seq 60); do "
        "grep -q created /tmp/ws || sleep 1; done) | nc etcd 80 > /tmp/ws; wait; strings /tmp/ws"
    )
    assert "exit 28" in output
    assert '"created":true' in output


def test_drain_waits_for_open_connection_of_redis(store):
    store.expose("redis")
    wait_for(lambda: store.run("redis-cli -h redis get cluster") == store.near, "the near Redis")
    wait_for(lambda: set(store.list_exposures()["redis"]["states"].values()) == {"ready"}, "both datacenters")
    store.run("redis-cli -h redis blpop jobs 0 > /tmp/job 2>&1 &")
    wait_for(lambda: "blocked_clients:1" in store.run("redis-cli -h redis info clients"), "a waiting client")
    done = store.lab.meshkit("drain", store.near, "redis", "--timeout", "8s", check=False)
    assert "1 requests or TCP connections still open" in done.stderr
    assert store.run("redis-cli -h redis get cluster") == store.far
    store.run("redis-cli rpush jobs finished", SERVING, "servers")
    store.lab.meshkit("drain", store.near, "redis")
    assert "finished" in store.run("cat /tmp/job")
    assert "last healthy datacenter of redis" in store.lab.meshkit("drain", store.far, "redis", check=False).stderr


def test_ingress_in_allowed_namespace_fails_over(store):
    nginx = NGINX % f"location / {{ proxy_pass http://web.{CALLING}; }}"
    store.apply(store.near, "edge", create_pod("client", f"{nginx}; sleep 9999"))
    assert store.run(f"{STATUS} -m 2 web.{CALLING}", "edge") == "000"
    assert "NetworkPolicies, or" not in store.expose("web", "--allow-namespace", "edge").stderr

    def wait_for_ingress(name):
        wait_for(lambda: store.run("curl -s -m 3 localhost:8080", "edge") == name, f"an answer from {name}")

    wait_for_ingress(store.near)
    with store.unready(store.near):
        wait_for_ingress(store.far)
    wait_for_ingress(store.near)


def test_external_host_requires_jwt(store, tmp_path):
    def encode(value):
        return (
            base64.urlsafe_b64encode(value if isinstance(value, bytes) else json.dumps(value).encode())
            .decode()
            .rstrip("=")
        )

    def call(signer, issuer):
        text = f"{encode({'alg': 'EdDSA'})}.{encode({'iss': issuer})}"
        return store.run(f"{STATUS} -H 'Authorization: Bearer {text}.{encode(signer.sign(text.encode()))}' vm")

    key, file = Ed25519PrivateKey.generate(), tmp_path / "keys.json"
    file.write_text(
        json.dumps({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": encode(key.public_key().public_bytes_raw())}]})
    )
    host = ("--host", f"web.{SERVING}.svc.cluster.local", "--port", "80", "--protocol", "http")
    assert (
        "HTTP 401" in store.expose("vm", *host, "--jwt-issuer", "test", "--jwt-keys", str(file), only_far=True).stdout
    )
    wait_for(lambda: call(key, "test") == "200", "the keys in all proxies")
    wait_for(lambda: {call(key, "other"), call(Ed25519PrivateKey.generate(), "test")} == {"401"}, "refusals")


def test_shift_splits_requests_and_deny_overrides_it(store):
    ends = [get_identity(Place(*place)) for place in ((store.near, CALLING), (store.far, SERVING))]
    store.lab.meshkit("shift", "web", f"{store.near}=1", f"{store.far}=1")
    wait_for(lambda: set(store.count_answers()) == {store.near, store.far}, "answers from both datacenters")
    store.lab.meshkit("deny", *ends)
    wait_for(lambda: store.list_exposures()["web"]["states"][store.far] == "denied", "the denial")
    store.wait_for_answers(store.near)
    store.lab.meshkit("allow", *ends)
    store.lab.meshkit("shift", "web", "--reset")


def test_denial_blocks_one_service_until_its_hint_is_pasted(store):
    def read_rows():
        rows = json.loads(store.lab.meshkit("intentions", "-o", "json").stdout)
        return {each["destination"]: each for each in rows if each["source"] == caller}

    caller = f"{store.near}/{CALLING}"
    store.wait_for_answers(store.near)
    assert read_rows()[f"{SERVING}/web"]["last_used"]
    store.lab.meshkit("deny", caller, f"{store.far}/{SERVING}/web")
    assert store.run(f"{STATUS} web") in ("403", "503")
    assert [name for name, each in read_rows().items() if each["action"] == "deny"] == [f"{SERVING}/web"]
    assert "exposure_denied" not in store.lab.meshkit("status", "-o", "json", check=False).stdout
    paste_fix(store, wait_for_cause(store, store.far, "broken", "exposure_denied"))
    store.wait_for_answers(store.near)


def test_takeover_moves_service_at_its_address_and_hands_it_back(store):
    def read_spec():
        return store.lab.get(store.get_context(store.near), "-n", SERVING, "service", "web")["spec"]

    def call():
        return set(store.run(f"for _ in $(seq 10); do curl -sS -m 5 {before['clusterIP']}; done").splitlines())

    before = read_spec()
    place = f"{store.near}/{SERVING}"
    store.lab.meshkit("expose", f"{place}/web", "--to", place, "--take-over", "--yes")
    assert call() == {store.near}
    store.lab.meshkit("shift", "web", f"{store.far}=100", "--at-once", "--yes")
    wait_for(lambda: call() == {store.far}, "answers from the other cluster")
    store.lab.meshkit("shift", "web", "--reset", "--yes")
    with store.without_failures(f"web.{SERVING}"):
        store.lab.meshkit("expose", "delete", "web", "--to", place, "--yes")
    assert (read_spec(), call()) == (before, {store.near})


def test_delete_leaves_only_applications(store):
    for name in store.list_exposures():
        store.lab.meshkit("expose", "delete", name, "--yes")
    kinds = "deployments,services,configmaps,secrets,networkpolicies,roles,rolebindings,serviceaccounts,pdb"
    for place in ((store.near, CALLING), (store.near, SERVING), (store.far, SERVING)):
        assert store.kubectl(*place, "get", kinds, "-l", "meshkit.dev/proxy", "-o", "name") == ""
    assert "meshkit-ns" not in store.lab.meshkit("consul", "--", "intention", "list").stdout
    assert "meshkit-ns" not in store.lab.meshkit("consul", "--", "acl", "policy", "list").stdout
    assert store.run("curl -s web", SERVING, "servers") == store.near
