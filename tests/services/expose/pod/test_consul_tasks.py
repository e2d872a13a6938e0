"""Test how replicas share their values from Consul through a Secret, and when they use the stored ones."""

import itertools
import json
import ssl
import time
from dataclasses import replace

import pytest

import released
from meshkit.base.pod import pod_kubernetes
from meshkit.base.pod.log import RequestError, StatusError
from meshkit.services.expose.pod import cached_values, consul_tasks, status_page
from meshkit.services.expose.pod.proxy_agent import Agent, ProxyTask
from meshkit.services.expose.pod.proxy_view import View

UNSIGNED = StatusError("HTTP 500 for /v1/agent/connect/ca/leaf/shop: CA is uninitialized", 500)
DOWN = {"intentions": RequestError("refused")}
NO_PRIMARY = {"dc=aks": StatusError("HTTP 500: No path to datacenter", 500)}
RELEASED_WRITE = """
import dataclasses, json, sys, time
from meshkit.services.expose.pod.consul_values import decode, encode
values = decode(json.loads(sys.argv[1]), "shop")
changed = dataclasses.replace(values, intentions=[("web", sys.argv[2])], read_at=time.time())
print(json.dumps([values.intentions, encode(changed)]))
"""


class Consul:
    """Consul's responses. ``errors`` has the failures by a part of the path."""

    def __init__(self):
        self.action = "allow"
        self.domain = "a.consul"
        self.day = 1
        self.certificate = ""
        self.roots = []
        self.errors = {}
        self.primary_action = None
        """The intention in the primary, if this is a secondary."""

    def request(self, _method, path):
        for part, error in self.errors.items():
            if part in path:
                raise error
        if "replication" in path:
            return {"SourceDatacenter": "aks" if self.primary_action else ""}
        if "intentions" in path and "dc=aks" in path:
            return {"shop": [{"SourceName": "web", "Action": self.primary_action}]}
        if "intentions" in path:
            return {"shop": [{"SourceName": "web", "Action": self.action}] if self.action else None}
        if "roots" in path:
            return {"TrustDomain": self.domain, "Roots": self.roots or [{"RootCert": self.domain}]}
        dates = {"ValidAfter": f"2030-01-0{self.day}T00:00:00Z", "ValidBefore": f"2030-01-0{self.day}T00:10:00Z"}
        return {"CertPEM": self.certificate or f"day {self.day}", "PrivateKeyPEM": "private", **dates}

    def close(self):
        pass


class Secret:
    """The API server's responses for the cache."""

    def __init__(self):
        self.data = {}
        self.version = 0
        self.rival = None

    def get_path(self, _api, resource):
        return resource

    def find(self, _path):
        if self.data is None:
            return None
        return {"metadata": {"resourceVersion": self.version}, "data": self.data}

    def request(self, _method, _path, change):
        if rival := self.rival:
            self.rival = None
            rival.poll()
        if change["metadata"]["resourceVersion"] != self.version:
            raise StatusError("conflict", 409)
        self.data = {key: value for key, value in (self.data | change["data"]).items() if value is not None}
        self.version += 1

    def read(self):
        return cached_values.decode(self.data, "shop")


class Proxy(Agent):
    """An agent whose tasks run on request."""

    def __init__(self):
        super().__init__()
        self.state.update_view(config={"identity": "shop"}, credentials={"token": "test"})
        self.work = {"cache": consul_tasks.CacheUpdater(self.state), "consul": consul_tasks.ConsulReader(self.state)}

    def poll(self, names=("cache", "consul", "cache")):
        """Run the tasks. Return the certificate, and whether the caller is allowed."""
        for name in names:
            ProxyTask(self.state, name, self.work[name]).run_once()
        view = self.state.get().view
        return view.leaf.get("CertPEM"), view.is_allowed("web")

    def list_causes(self):
        return list(self.state.get().error_causes.values())


@pytest.fixture(autouse=True)
def consul(monkeypatch):
    made = Consul()
    monkeypatch.setattr(consul_tasks, "_connect", lambda *_: made)
    monkeypatch.setattr(consul_tasks, "LEAF_S", 0)
    return made


@pytest.fixture(autouse=True)
def secret(monkeypatch):
    made = Secret()
    monkeypatch.setattr(pod_kubernetes, "ApiClient", lambda _: made)
    monkeypatch.setattr(consul_tasks, "CACHE_INTERVAL_S", 0)
    return made


@pytest.fixture
def first():
    made = Proxy()
    assert made.poll() == ("day 1", True)
    return made


@pytest.mark.usefixtures("first")
@pytest.mark.parametrize(
    ("errors", "cause"),
    [
        ({"leaf": UNSIGNED}, status_page.CANNOT_SIGN),
        ({"roots": RequestError("timed out")}, status_page.CONSUL_FAILED),
        ({"intentions": StatusError("HTTP 403", 403)}, status_page.TOKEN_REJECTED),
        (DOWN, status_page.CONSUL_FAILED),
    ],
)
def test_new_proxy_uses_cache_and_reports_error_until_consul_works(consul, errors, cause):
    consul.errors = errors
    new = Proxy()
    assert (new.poll(), new.list_causes(), new.state.get().view.roots) == (("day 1", True), [cause], "a.consul")
    assert "private" not in repr(new.state.get())
    consul.errors = {}
    consul.day = 2
    assert (new.poll(), new.list_causes()) == (("day 2", True), [])


@pytest.mark.usefixtures("first")
@pytest.mark.parametrize("action", ["deny", ""])
def test_intentions_of_consul_replace_cached_ones_even_from_the_future(consul, secret, action):
    secret.data = cached_values.encode(replace(secret.read(), read_at=time.time() + 3600))
    consul.action = action
    consul.errors = {"leaf": UNSIGNED}
    assert Proxy().poll() == ("day 1", False)
    consul.errors = DOWN
    assert Proxy().poll() == ("day 1", False)


def test_restored_secret_allows_no_denied_caller_and_is_rewritten(consul, secret, first):
    old = secret.data
    consul.action = "deny"
    consul.day = 2
    first.poll()
    consul.errors = DOWN
    secret.data = old
    assert first.poll() == Proxy().poll() == ("day 2", False)


def test_replica_without_consul_follows_the_other(consul, first):
    consul.action = "deny"
    consul.day = 2
    Proxy().poll()
    consul.errors = DOWN
    assert first.poll() == ("day 2", False)


def test_replica_without_consul_follows_one_whose_clock_is_ahead(consul, secret, first):
    first.state.update_view(intentions_read_at=time.time() - 60)
    denied = replace(secret.read(), intentions=(("web", "deny"),), read_at=time.time() + 30)
    secret.data = cached_values.encode(denied)
    consul.errors = DOWN
    assert (first.poll(), secret.read()) == (("day 1", False), denied)


def test_running_proxy_takes_no_permission_from_replica_whose_clock_is_ahead(consul, secret, first):
    secret.data = cached_values.encode(replace(secret.read(), read_at=time.time() + consul_tasks.MAX_SKEW_S))
    consul.action = "deny"
    first.poll()
    consul.errors = DOWN
    assert first.poll() == ("day 1", False)


def test_released_and_new_proxies_share_cache(consul, secret, tmp_path):
    release = released.extract(released.NEWEST, tmp_path)

    def write_in_release(action):
        intentions, data = json.loads(release.python(RELEASED_WRITE, json.dumps(secret.data), action))
        secret.data |= data
        return intentions

    for _ in "without", "with the release's second copy":
        consul.errors = {}
        Proxy().poll()
        assert write_in_release("deny") == [["web", "allow"]]
        consul.errors = DOWN
        assert Proxy().poll() == ("day 1", False)


@pytest.mark.usefixtures("first")
def test_new_proxy_starts_from_cache_with_former_keys(consul, secret):
    secret.data = {key.removeprefix("consistent-"): value for key, value in secret.data.items()}
    consul.errors = DOWN
    assert Proxy().poll() == ("day 1", True)


def test_secondary_without_primary_applies_denial_and_reports_withheld_permission(consul, first):
    consul.primary_action = "allow"
    consul.errors = NO_PRIMARY
    consul.action = "deny"
    assert (first.poll(), first.list_causes()) == (("day 1", False), [])
    consul.action = "allow"
    new = Proxy()
    assert new.poll(["consul"]) == (None, False)
    for proxy in (first, new):
        assert (proxy.poll(), proxy.list_causes()) == (("day 1", False), [status_page.CONSUL_FAILED])
    consul.errors = {}
    assert (first.poll(), first.list_causes()) == (("day 1", True), [])


@pytest.mark.parametrize("data", [{}, None])
def test_proxy_starts_without_cache_and_primary(consul, secret, data):
    secret.data = data
    consul.primary_action = "allow"
    consul.errors = NO_PRIMARY
    assert Proxy().poll() == ("day 1", True)


def test_replica_that_missed_denial_does_not_store_outdated_permission(consul, first):
    consul.action = consul.primary_action = "deny"
    Proxy().poll()
    consul.action = "allow"
    consul.errors = NO_PRIMARY
    first.poll(["consul", "cache"])
    assert Proxy().poll() == first.poll() == ("day 1", False)


@pytest.mark.parametrize("errors", [{}, {"dc=aks": StatusError(consul_tasks.REPLAYING, 500)}])
def test_permission_stays_while_secondary_catches_up(consul, first, errors):
    consul.primary_action = "allow"
    consul.action = ""
    consul.errors = errors
    assert first.poll() == ("day 1", True)


def test_denial_applies_without_mesh_ca(consul, first):
    consul.action = "deny"
    consul.errors = {"roots": StatusError("HTTP 500: CA has not finished initializing", 500)}
    assert (first.poll(), first.list_causes()) == (("day 1", False), [status_page.CANNOT_SIGN])
    assert first.state.get().view.roots == "a.consul"


def test_restricted_intentions_allow_exactly_callers_that_both_allow():
    rules = list(itertools.product(("a", "b", "*"), ("allow", "deny")))
    lists = [each for size in range(3) for each in itertools.permutations(rules, size)]
    for one, other, caller in itertools.product(lists, lists, "abc"):
        expected = all(View(intentions=each).is_allowed(caller) for each in (one, other))
        assert View(intentions=cached_values.restrict(one, other)).is_allowed(caller) == expected


def test_registration_pauses_while_consul_fails(consul, first, monkeypatch):
    attempts = []
    consul.errors = {"/v1/": StatusError("HTTP 403", 403)}
    first.state.update_view(services={"meshkit-proxy": {"clusterIP": "10.0.0.1"}})
    first.work["registration"] = consul_tasks.Registrar(first.state)
    first.poll(["consul"])
    monkeypatch.setattr(consul_tasks, "_connect", lambda _: attempts.append(1) or consul)
    first.poll(["registration", "registration"])
    assert len(attempts) == 1


def test_replicas_keep_newest_certificate_after_conflict_and_stop_writing(consul, secret, first):
    consul.day = 2
    first.poll(["consul"])
    consul.day = 3
    second = Proxy()
    secret.rival = second
    for each in (first, first, second, first):
        each.poll(["cache"])
        assert (secret.read().leaf["CertPEM"], secret.version, each.list_causes()) == ("day 3", 2, [])


@pytest.mark.parametrize("damage", ["empty", "cut", "digest", "other namespace"])
def test_damaged_secret_is_ignored_and_rewritten(consul, secret, first, damage):
    secret.data = {
        "empty": {},
        "cut": {key: value[:-9] for key, value in secret.data.items()},
        "digest": secret.data | {key: "/w==" for key in secret.data if key.endswith(cached_values.DIGEST_KEY)},
        "other namespace": cached_values.encode(replace(secret.read(), identity="other")),
    }[damage]
    consul.errors = DOWN
    new = Proxy()
    assert new.poll() == (None, False)
    first.poll()
    assert new.poll() == ("day 1", True)


def test_certificate_of_other_mesh_is_not_used(consul, secret):
    consul.day = 5
    Proxy().poll()
    consul.day = 1
    consul.domain = "b.consul"
    consul.errors = {"leaf": UNSIGNED}
    new = Proxy()
    assert new.poll() == (None, True)
    consul.errors = {}
    assert new.poll()[0] == secret.read().leaf["CertPEM"] == "day 1"


def test_deleted_secret_is_reported_and_does_not_block_start(secret):
    secret.data = None
    new = Proxy()
    assert (new.poll(), new.list_causes()) == (("day 1", True), [status_page.OBJECT_MISSING])


def test_certificate_of_new_key_replaces_one_that_was_signed_in_the_same_second(consul):
    proxy = Proxy()
    for key in (b"old", b"new"):
        consul.roots = [{"RootCert": "root", "ID": key.decode(), "Active": True, "SigningKeyID": key.hex(":")}]
        consul.certificate = ssl.DER_cert_to_PEM_cert(key)
        assert proxy.poll() == (consul.certificate, True)
        assert proxy.state.get().view.issuer == key.decode()


def test_refusal_outlasts_old_certificate_of_other_server(consul, first):
    for errors in ({"leaf": UNSIGNED}, {}):
        consul.errors = errors
        first.poll()
        assert first.list_causes() == [status_page.CANNOT_SIGN]


def test_certificate_for_ten_minutes_is_read_every_six_seconds(consul, monkeypatch):
    monkeypatch.setattr(consul_tasks, "LEAF_S", 30)
    proxy = Proxy()
    found = []
    for now in (100, 105, 106):
        monkeypatch.setattr(time, "monotonic", lambda now=now: now)
        found.append(proxy.poll()[0])
        consul.day = 2
    assert found == ["day 1", "day 1", "day 2"]


@pytest.mark.parametrize(("revoked", "trusted"), [("", ["old", "new"]), ("old", ["new"]), ("old new", ["new"])])
def test_revoked_roots_are_dropped_unless_active(consul, secret, revoked, trusted):
    consul.roots = [{"ID": name, "RootCert": name, "Active": name == "new"} for name in ("old", "new")]
    proxy = Proxy()
    proxy.poll()
    proxy.state.update_view(credentials={"token": "test", "revoked-roots": revoked})
    proxy.poll()
    assert proxy.state.get().view.roots.split() == secret.read().roots.split() == trusted
