"""Restart a secondary's servers and proxies without the primary, and re-create the objects that proxies use.

The tests share one federation, and run in this order. ``near`` is the secondary.
"""

import base64
import json
import tarfile
from dataclasses import replace
from datetime import timedelta

import pytest
from datapath.mesh import TRUST_DOMAIN, Authority
from expose.apps import CALLING, SERVING, Store
from federation.mesh import wait_for

import meshkit
from meshkit.base.model.exposure import Place
from meshkit.services.expose.planning.site_configs import get_identity
from meshkit.services.expose.pod import cached_values
from meshkit.services.expose.pod.proxy_names import CACHE, PROXY, RULES, SELECTOR

pytestmark = [pytest.mark.lab, pytest.mark.slow]

DEPLOYMENT = f"deployment/{PROXY}"
GRPC = r"""printf '\0\0\0\0\0' | curl -si -m 5 --http2-prior-knowledge -H 'content-type: application/grpc' \
--data-binary @- etcd-mesh:2379/etcdserverpb.Maintenance/Status | grep -ac 'grpc-status: 0'"""
TRAFFIC = """rm -f /tmp/stop /tmp/stopped; (until [ -e /tmp/stop ]; do curl -sS -m 20 --rate 20/s 'web-mesh/[1-10]'
redis-cli -h redis-mesh get cluster; done; touch /tmp/stopped) > /tmp/answers 2>&1 &"""
ANSWERS = "touch /tmp/stop; until [ -e /tmp/stopped ]; do sleep 0.1; done; cat /tmp/answers"


@pytest.fixture(scope="module")
def store(unfederated):
    """Yield the applications. The secondary serves the same namespace, another one and the primary."""
    near, far = unfederated.names
    unfederated.federate("--primary", far)
    made = Store(unfederated.lab, near, far)
    made.install()
    others = ("--to", f"{near}/{CALLING}", "--to", far)
    for name, more in (("web", others), ("redis", ()), ("etcd", ())):
        made.lab.meshkit("expose", f"{near}/{SERVING}/{name}", "--as", f"{name}-mesh", "--to", near, *more)
    yield made
    scale_primary(made, 1)  # after a failed test
    made.remove()


def read(store, name):
    return json.loads(store.kubectl(store.near, SERVING, "get", name, "-o", "json"))


def read_cache(store):
    return cached_values.decode(
        read(store, f"secret/{CACHE}").get("data", {}), get_identity(Place(store.near, SERVING))
    )


def write_cache(store, data):
    store.lab.kubectl(store.near, "replace", "-f-", text=json.dumps(read(store, f"secret/{CACHE}") | {"data": data}))


def can_call(store, datacenter, namespace):
    pod = "servers" if namespace == SERVING else "client"
    return store.run("curl -sS -m 5 web-mesh", namespace, pod, datacenter) == store.near


def assert_local_calls(store):
    wait_for(lambda: can_call(store, store.near, SERVING), "the new proxies in their Services")
    assert store.run("redis-cli -h redis-mesh get cluster", SERVING, "servers") == store.near
    assert store.run(GRPC, SERVING, "servers") == "1"


def trace(store, namespace):
    ends = f"{store.near}/{namespace}", f"{store.near}/{SERVING}/web-mesh"
    return json.loads(store.lab.meshkit("trace", *ends, "-o", "json", check=False).stdout)


def list_codes(found):
    return [each["code"] for each in (found["cause"], *found["other_findings"]) if each]


def wait_for_health(store):
    wait_for(lambda: can_call(store, store.far, SERVING), "calls from the primary")
    wait_for(lambda: trace(store, CALLING)["verdict"] == "healthy", "a healthy trace")


def scale(store, namespace, replicas):
    store.kubectl(store.near, namespace, "scale", DEPLOYMENT, f"--replicas={replicas}")
    if replicas:
        store.kubectl(store.near, namespace, "rollout", "status", DEPLOYMENT, "--timeout=5m")
    else:
        wait_for(lambda: not store.kubectl(store.near, namespace, "get", "pods", "-l", SELECTOR), "the proxies' end")


def scale_primary(store, replicas):
    """Stop or start the primary's server. The lab can't stop the only node of a cluster."""
    store.kubectl(store.far, "consul", "scale", "statefulset/consul-server", f"--replicas={replicas}")
    if replicas:
        store.kubectl(store.far, "consul", "rollout", "status", "statefulset/consul-server")
    else:
        wait_for(lambda: "consul-server-0" not in store.kubectl(store.far, "consul", "get", "pods"), "the server's end")


def delete(store, datacenter, namespace, name):
    """Delete an object, and return a function that re-creates it. A Service gets another address."""
    found = store.lab.get(datacenter, "-n", namespace, name)
    for key in ("clusterIP", "clusterIPs"):
        found.get("spec", {}).pop(key, None)
    store.kubectl(datacenter, namespace, "delete", name)
    return lambda: store.lab.kubectl(datacenter, "create", "-f-", text=json.dumps(found))


def test_account_may_write_only_its_cache(store):
    def is_allowed(request, namespace=SERVING):
        account = f"--as=system:serviceaccount:{SERVING}:{PROXY}"
        found = store.lab.kubectl(store.near, "-n", namespace, "auth", "can-i", *request.split(), account, check=False)
        return {"yes": True, "no": False}[found.split()[0]]

    allowed = [f"get secret/{CACHE}", f"patch secret/{CACHE}"]
    refused = [
        *(f"{verb} secret/{CACHE}" for verb in ("create", "delete")),
        *(f"{verb} secrets" for verb in ("create", "list", "watch")),
        *(f"{verb} secret/other" for verb in ("get", "patch")),
        *(f"patch {kind}/{PROXY}" for kind in ("secret", "configmap", "service", "deployment", "role")),
        f"patch configmap/{PROXY}-program",
    ]
    assert list(filter(is_allowed, allowed + refused)) == allowed
    assert not any(is_allowed(each, CALLING) for each in allowed)


def test_token_may_register_only_its_own_entry_and_does_so(store):
    own, other = (get_identity(Place(store.near, each)) for each in (SERVING, CALLING))
    token = base64.b64decode(read(store, f"secret/{PROXY}")["data"]["token"]).decode()
    rights = {
        ("node", own, "write"): True,
        ("service", own, "write"): True,
        ("node", other, "write"): False,
        ("node", "consul-server-0", "read"): False,
        ("service", other, "write"): False,
        ("service", "mesh-gateway", "write"): False,
        ("intention", own, "write"): False,
        ("acl", "", "read"): False,
    }
    with meshkit.Fleet(store.lab.kubeconfig, state_dir=store.lab.state).mesh()._connect() as (_, context):
        consul = context.consul(store.near)
        granted = list(consul.authorize(token, list(rights)))
        assert granted == list(rights.values())
        consul.deregister_node(own)
        wait_for(lambda: bool(consul.health(own, store.near)), "the catalog entry")
    wait_for_health(store)


def test_deleted_objects_are_reported_until_they_return(store):
    names = (f"secret/{PROXY}", f"secret/{CACHE}", f"configmap/{PROXY}", f"configmap/{RULES}")
    restores = [delete(store, store.near, SERVING, name) for name in names]
    wait_for(lambda: list_codes(trace(store, SERVING)).count("proxies_object_missing") == len(names), "all reports")
    assert_local_calls(store)
    for restore in restores:
        restore()
    write_cache(store, {cached_values.VALUES_KEY: "e30="})
    wait_for(lambda: bool(read_cache(store)), "a repaired cache")
    wait_for_health(store)


def test_no_local_call_fails_during_rollout(store):
    store.run(TRAFFIC, SERVING, "servers")
    for action in ("restart", "status"):
        store.kubectl(store.near, SERVING, "rollout", action, DEPLOYMENT)
    wait_for(lambda: "Terminating" not in store.kubectl(store.near, SERVING, "get", "pods"), "the end of old pods")
    assert set(store.run(ANSWERS, SERVING, "servers").splitlines()) == {store.near}


def test_support_bundle_lacks_cache(store, tmp_path):
    store.lab.meshkit("support-bundle", "--write", str(tmp_path / "bundle.tar.gz"))
    with tarfile.open(tmp_path / "bundle.tar.gz") as archive:
        text = b"".join(archive.extractfile(each).read() for each in archive if each.isfile())
    stored = read(store, f"secret/{CACHE}")["data"][cached_values.VALUES_KEY]
    has_secret = any(each.encode() in text for each in (stored, read_cache(store).leaf["PrivateKeyPEM"].split("\n")[1]))
    assert (PROXY.encode() in text, has_secret) == (True, False)


def test_cache_follows_new_mesh_ca(store):
    before = read_cache(store)
    store.lab.meshkit("rotate", "mesh-ca", "--yes")
    wait_for(lambda: read_cache(store).leaf != before.leaf, "a new certificate in the cache")
    assert read_cache(store).roots != before.roots


def test_new_proxies_serve_without_primary(store):
    scale_primary(store, 0)
    store.lab.delete_pods(store.near, "consul", "consul-server-0")
    store.kubectl(store.near, "consul", "rollout", "status", "statefulset/consul-server")
    for replicas in (0, 2):
        for namespace in (SERVING, CALLING):
            scale(store, namespace, replicas)

    assert_local_calls(store)
    wait_for(lambda: can_call(store, store.near, CALLING), "calls from another namespace")
    found = trace(store, CALLING)
    assert (found["verdict"], found["cause"]["code"]) == ("degraded", "proxies_cannot_renew")
    views = (store.lab.meshkit(name, "-o", "json", check=False).stdout for name in ("status", "check"))
    for text in (found["cause"]["evidence"], *views):
        assert f"{store.near} can't sign certificates until the primary {store.far} returns" in text
        assert "fail in 71 h" in text
        assert "CA is uninitialized" in text


def test_new_proxies_serve_own_namespace_with_expired_certificate_and_no_consul(store):
    """Consul signs for at least an hour, so the expired certificate is from another CA."""
    store.kubectl(store.near, "consul", "scale", "statefulset/consul-server", "--replicas=0")
    try:
        scale(store, SERVING, 0)
        wait_for(
            lambda: "consul-server-0" not in store.kubectl(store.near, "consul", "get", "pods"), "the server's end"
        )
        authority = Authority()
        leaf = authority.issue(Place(store.near, SERVING), timedelta(minutes=-1))
        expired = replace(read_cache(store), trust_domain=TRUST_DOMAIN, roots=authority.pem, leaf=leaf)
        write_cache(store, cached_values.encode(expired))
        scale(store, SERVING, 2)

        assert_local_calls(store)
        assert not can_call(store, store.near, CALLING)
        assert trace(store, SERVING)["verdict"] == "degraded"
        found = trace(store, CALLING)
        assert (found["verdict"], found["cause"]["code"]) == ("broken", "proxies_certificate_expired")
    finally:
        store.kubectl(store.near, "consul", "scale", "statefulset/consul-server", "--replicas=1")


def test_proxies_recover_when_primary_returns(store):
    scale_primary(store, 1)
    wait_for(lambda: can_call(store, store.near, CALLING), "calls from another namespace")
    wait_for_health(store)
    assert read_cache(store).trust_domain != TRUST_DOMAIN


def test_missing_public_service_of_calling_gateway_is_reported_until_it_returns(store):
    """Calls from the primary don't pass its public address, so only ``status`` has to notice the loss."""

    def is_reported():
        return "gateway_address_missing" in store.lab.meshkit("status", "-o", "json", check=False).stdout

    restore = delete(store, store.far, "consul", "service/meshkit-mesh-gateway")
    wait_for(is_reported, "the report")
    restore()
    wait_for(lambda: not is_reported(), "the end of the report")
    wait_for_health(store)


@pytest.mark.parametrize(("namespace", "name"), [(SERVING, PROXY), ("consul", "consul-server-api")])
def test_calls_return_after_service_gets_other_address(store, namespace, name):
    restore = delete(store, store.near, namespace, f"service/{name}")
    wait_for(
        lambda: not can_call(store, store.far, SERVING) or trace(store, SERVING)["verdict"] != "healthy", "a failure"
    )
    restore()
    wait_for_health(store)
