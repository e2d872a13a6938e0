"""Assign the proxies' ports under seeded churn, and check each version of the policy."""

from collections import defaultdict
from dataclasses import replace
from itertools import count
from random import Random

import pytest

from fakes.exports import SITE, STATE
from meshkit.base.model.exposure import ExposedPort, SharedExposure
from meshkit.services.exports.pod import export_documents, listener_ports
from meshkit.services.exports.pod.export_documents import Listeners
from meshkit.services.expose.planning import exposure_objects
from meshkit.services.expose.pod.proxy_names import IMPORT_PORTS

TEAMS = ("shop", "bank", "web")
GUESTS = ((), (), ("ingress",), ("ingress", "web"))
LIMIT = 23
STEPS = 200


class Cluster:
    """Imports by namespace and name. Each pass fails if a port is open, or was recently, to a wrong caller."""

    def __init__(self):
        self.imports = {}
        self.ports = Listeners()
        self.policy = None
        self.now = 0
        self.excess = {}
        self._numbers = count(1)
        self._opened = defaultdict(dict)
        self._served = {}

    def put(self, namespace, name, size, guests=()):
        """Add an import, or replace all its ports, as the rollout of a headless Service does."""
        ports = tuple(ExposedPort("", next(self._numbers), "tcp") for _ in range(size))
        self.imports[namespace, name] = SharedExposure(
            f"{name}_{namespace}", namespace, name, callers=(SITE.place,), ports=ports, allowed=(namespace, *guests)
        )

    def run_pass(self, after_s=1, mentioned=()):
        """Return the namespaces that lack ports."""
        self.now += after_s
        opened = exposure_objects.read_access(self.policy)
        for caller, ports in opened.items():
            self._opened[caller] |= dict.fromkeys(ports, self.now)
        before = self.ports.by_key
        self.ports, reserved = listener_ports.assign(self.ports, [*self.imports.values()], mentioned, opened, self.now)
        by_key = self.ports.by_key
        assert len(set(by_key.values())) == len(by_key)
        complete = [each for each in self.imports.values() if by_key.keys() >= set(each.list_keys())]
        exposures = [each.with_listeners(by_key) for each in complete]
        self.policy = exposure_objects.create_policy(SITE, exposures, reserved)
        self.excess = exposure_objects.describe_excess(SITE, exposures, reserved)
        self._check(complete, before)
        return {each.namespace for each in self.imports.values() if each not in complete}

    def count_entries(self, caller):
        return sum(len(rule["ports"]) for rule in self.policy["spec"]["ingress"] if repr(caller) in repr(rule))

    def _check(self, exposures, before):
        access = exposure_objects.read_access(self.policy)
        recently = self.now - listener_ports.REST_S
        for each in exposures:
            for key in each.list_keys():
                port = self.ports.by_key[key]
                assert port == before.get(key, port)
                assert all(port in access[caller] for caller in each.allowed)
                if key not in before:
                    earlier = {name for name, times in self._opened.items() if times.get(port, recently) > recently}
                    assert earlier <= set(each.allowed)
                    self._require_admitted(port, each.allowed)
                self._served[port] = (self.now, each.allowed)
        for caller, ports in access.items():
            for port in self._served.keys() & ports:
                self._require_admitted(port, [caller])

    def _require_admitted(self, port, callers):
        at, allowed = self._served.get(port, (0, callers))
        assert self.now - at >= listener_ports.REST_S or set(callers) <= set(allowed)


def churn(cluster, random):
    key = (random.choice(TEAMS), f"s{random.randrange(12)}")
    old = cluster.imports.pop(key, None)
    if random.random() < 0.8:
        cluster.put(*key, random.choice((1, 1, 2, 3, 20)), old.allowed[1:] if old else random.choice(GUESTS))
        kept = tuple(port for port in old.ports if random.random() < 0.3) if old else ()
        cluster.imports[key] = replace(cluster.imports[key], ports=kept + cluster.imports[key].ports)


@pytest.mark.parametrize("seed", range(3))
def test_churn_stays_within_limit(seed):
    random = Random(seed)
    cluster = Cluster()
    for _ in range(STEPS):
        churn(cluster, random)
        assert not cluster.run_pass(random.choice((0, 1, 1, 5, 30, 200)))
        assert max(map(cluster.count_entries, (*TEAMS, "ingress"))) <= LIMIT


@pytest.mark.parametrize("seed", range(3))
def test_changed_callers_open_no_foreign_port(seed):
    random = Random(seed)
    cluster = Cluster()
    cluster.put("shop", "lasting", 1)
    for _ in range(STEPS):
        churn(cluster, random)
        key = random.choice(list(cluster.imports))
        cluster.imports[key] = replace(cluster.imports[key], allowed=(key[0], *random.choice(GUESTS)))
        assert not cluster.run_pass(random.choice((0, 1, 30, 200)))
        assert cluster.excess.keys() == {each for each in (*TEAMS, "ingress") if cluster.count_entries(each) > LIMIT}
        assert "shop" not in cluster.excess


def test_one_team_cannot_use_up_ports():
    cluster = Cluster()
    waiting = set()
    for number in range(45):
        cluster.put("shop", "restless", 300, guests=[f"guest-{number}"])
        cluster.put("bank", f"s{number}", 5)
        waiting |= cluster.run_pass()
    assert waiting == {"shop"}
    assert not cluster.run_pass(after_s=3600)
    cluster.imports.clear()
    for _ in range(3):
        cluster.run_pass(after_s=3600)
    assert cluster.ports == Listeners()


def test_scarce_ports_return_from_teams_that_no_longer_need_them():
    cluster = Cluster()
    for team in "abcde":
        cluster.put(team, "lasting", 1)
        cluster.put(team, "burst", 2000)
        cluster.run_pass()
        del cluster.imports[team, "burst"]
    for _ in range(3):
        cluster.run_pass(after_s=3600)
    cluster.put("shop", "burst", 2000)
    assert not cluster.run_pass()


def test_port_is_not_reused_while_an_object_has_it():
    cluster = Cluster()
    cluster.put("shop", "new", 1)
    cluster.run_pass(mentioned=[IMPORT_PORTS.start])
    assert IMPORT_PORTS.start not in cluster.ports.by_key.values()


@pytest.mark.parametrize("fix", ["re-create", "delete others"])
def test_scattered_ports_stay_and_are_reported_until_fixed(fix):
    cluster = Cluster()
    for number in range(60):
        cluster.put(TEAMS[number % 2], f"s{number}", 1)
    keys = [key for each in cluster.imports.values() for key in each.list_keys()]
    cluster.ports = Listeners(dict(zip(keys, count(IMPORT_PORTS.start))))
    cluster.run_pass()
    assert cluster.excess.keys() == {"shop", "bank"}
    cluster.run_pass(after_s=3600)
    for key in list(cluster.imports):
        if (fix, key[0]) == ("re-create", "shop"):
            cluster.put(*key, 1)
        elif (fix, key[0]) == ("delete others", "bank"):
            del cluster.imports[key]
        cluster.run_pass(after_s=60)
    assert "shop" not in cluster.excess


def test_controller_writes_ranges_and_reports_crowded_caller(mesh):
    for number in range(48):
        mesh.put_export("eks", f"s{number:02}")
    mesh.settle()
    (policy,) = mesh.clusters["aks"].every("NetworkPolicy")
    assert len(policy["spec"]["ingress"]) == 4
    for number in range(0, 48, 2):
        mesh.put_export("eks", f"s{number:02}", annotations={"meshkit.dev/allow-namespaces": "web"})
    mesh.settle()
    (problem,) = export_documents.parse_state(mesh.clusters["aks"].find(STATE)).problems
    assert "25 port ranges for callers from web" in problem.text
