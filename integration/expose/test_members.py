"""Call the members of a StatefulSet by name. A client in their own cluster gives the right answers."""

import json
import re

import pytest
from bench import stateful_sets
from expose import databases
from expose.apps import Store, build_image, create_pod
from federation.mesh import wait_for
from pasting.shell import paste

from hint_commands import find_commands

pytestmark = pytest.mark.lab
SHOP = "shop"
DOMAIN = "db.shop.svc.cluster.local"
REDIS = """cd /tmp; touch ready; redis-server --protected-mode no --save '' &
until redis-cli set name $(hostname) | grep OK; do sleep 0.2; done; wait"""


class Shop(Store):
    """Redis as the StatefulSet ``db`` in the far cluster, and a client in each cluster."""

    def install(self):
        self.lab.meshkit("lab", "load", str(build_image()), *(f"--cluster={name}" for name in self.lab.names))
        check = ["sh", "-c", "test -e /tmp/ready && redis-cli get name | grep db"]
        probe = {"exec": {"command": check}, "periodSeconds": 2, "timeoutSeconds": 10, "failureThreshold": 1}
        spec = create_pod("db", REDIS, readinessProbe=probe)["spec"]
        port = {"name": "redis", "port": 6379}
        self.apply(
            self.far, SHOP, *stateful_sets.create_members("db", 2, spec, port), create_pod("client", "sleep 9999")
        )
        self.apply(self.near, SHOP, create_pod("client", "sleep 9999"))
        self.kubectl(self.far, SHOP, "rollout", "status", "statefulset/db")

    def ask(self, member):
        return self.run(f"timeout 10 redis-cli -h {member}.db get name", SHOP)

    def wait_for_member(self, member):
        wait_for(lambda: self.ask(member) == member, f"an answer of {member}")

    def resolve(self, name, datacenter=None):
        return set(re.findall(r"Address: (\S+)", self.run(f"nslookup -type=a {name}", SHOP, datacenter=datacenter)))

    def list_srv(self, datacenter):
        answer = self.run(f"nslookup -type=srv _redis._tcp.{DOMAIN}", SHOP, datacenter=datacenter)
        return set(re.findall(r"service = (.+)", answer))

    def trace(self, member):
        ends = f"{self.near}/{SHOP}/client", f"{self.far}/{SHOP}/{member}.db"
        return json.loads(self.lab.meshkit("trace", *ends, "-o", "json", check=False).stdout)


@pytest.fixture(scope="module")
def shop(federated):
    made = Shop(federated.lab, *federated.names)
    try:
        made.install()
        databases.run_block(made.lab, databases.EXPOSE, made.near, made.far)
        yield made
    finally:
        databases.remove(made.lab, SHOP, *made.lab.names)


def test_names_lead_to_their_members_as_in_their_own_cluster(shop):
    assert [shop.ask(name) for name in ("db-0", "db-1") * 3] == ["db-0", "db-1"] * 3
    assert shop.list_srv(shop.near) == shop.list_srv(shop.far)
    assert len(shop.list_srv(shop.near)) == 2
    addresses = shop.resolve(DOMAIN)
    assert addresses == shop.resolve(f"db-0.{DOMAIN}") | shop.resolve(f"db-1.{DOMAIN}")
    assert len(addresses) == 2
    assert shop.list_exposures()["db"]["members"] == {"db-0": "ready", "db-1": "ready"}


def test_traffic_has_row_for_each_member(shop):
    def count():
        flows = json.loads(shop.lab.meshkit("traffic", "db", "--for", "1s", "-o", "json").stdout)["flows"]
        return {flow["service"]: flow["total"]["sent_bytes"] for flow in flows}

    before = count()
    shop.run("head -c 100000 /dev/zero | redis-cli -h db-1.db -x set large", SHOP)
    assert {name: (sent - before[name]) // 100_000 for name, sent in count().items()} == {"db-0.db": 0, "db-1.db": 1}
    assert "db-0" not in shop.lab.meshkit("traffic", "db-1.db", "--for", "1s").stdout


def test_unready_member_has_no_substitute_and_keeps_its_address(shop):
    (address,) = shop.resolve(f"db-1.{DOMAIN}")
    shop.run("rm /tmp/ready", SHOP, "db-1", shop.far)
    wait_for(lambda: shop.list_exposures()["db"]["members"]["db-1"] == "no ready pods", "an unready member")
    assert "db-" not in shop.run(f"redis-cli -r 5 -h {address} get name", SHOP)
    assert shop.ask("db-0") == "db-0"
    shop.lab.delete_pods(shop.far, SHOP, "db-1")
    wait_for(lambda: shop.run(f"redis-cli -h {address} get name", SHOP) == "db-1", "the new pod at the old address")


def test_scaling_keeps_connections_to_other_members(shop):
    shop.run("redis-cli -h db-0.db blpop jobs 0 > /tmp/job 2>&1 &", SHOP)
    wait_for(lambda: "blocked_clients:1" in shop.run("redis-cli -h db-0.db info clients", SHOP), "a waiting client")
    databases.run_block(shop.lab, databases.SCALE, shop.near, shop.far)
    shop.wait_for_member("db-2")

    shop.kubectl(shop.far, SHOP, "scale", "statefulset/db", "--replicas", "4")
    checks = json.loads(shop.lab.meshkit("check", "-o", "json", check=False).stdout)
    (found,) = (each for each in checks if "are not exposed: db-3" in each["detail"])
    (command,) = find_commands(found["hint"])
    assert paste(shop.lab, command).returncode == 0
    shop.wait_for_member("db-3")

    shop.kubectl(shop.far, SHOP, "scale", "statefulset/db", "--replicas", "2")
    wait_for(lambda: "db-2" not in shop.kubectl(shop.far, SHOP, "get", "pods"), "the end of the pods")
    shop.lab.meshkit("federate")
    wait_for(lambda: len(shop.resolve(DOMAIN)) == 2, "the end of the names")

    shop.run("redis-cli rpush jobs finished", SHOP, "db-0", shop.far)
    wait_for(lambda: bool(shop.run("cat /tmp/job", SHOP)), "the client's end")
    assert shop.run("cat /tmp/job", SHOP).split() == ["jobs", "finished"]


def test_other_namespace_needs_permission(shop):
    call = f"timeout 3 redis-cli -h db-1.{DOMAIN} get name"
    shop.apply(shop.near, "reports", create_pod("client", "sleep 9999"))
    try:
        assert "db-1" not in shop.run(call, "reports").splitlines()
        shop.lab.meshkit("expose", f"{shop.far}/{SHOP}/db", "--allow-namespace", "reports")
        wait_for(lambda: shop.run(call, "reports") == "db-1", "an answer")
    finally:
        shop.lab.kubectl(shop.near, "delete", "namespace", "reports")


def test_fix_of_trace_restores_names(shop):
    shop.kubectl(shop.near, SHOP, "delete", "endpointslice", "meshkit-db")
    found = shop.trace("db-0")
    assert (found["verdict"], found["cause"]["code"]) == ("broken", "import_missing")
    (command,) = find_commands(found["cause"]["fix"])
    assert paste(shop.lab, command).returncode == 0
    shop.wait_for_member("db-0")
    wait_for(lambda: shop.trace("db-0")["verdict"] == "healthy", "a healthy trace")


def test_deleted_import_takes_its_addresses_along(shop):
    shop.kubectl(shop.near, SHOP, "delete", "service", "db")
    wait_for(lambda: "/meshkit-db\n" not in shop.kubectl(shop.near, SHOP, "get", "endpointslices", "-oname"), "its end")
    shop.lab.meshkit("expose", f"{shop.far}/{SHOP}/db")
    shop.wait_for_member("db-0")
    shop.lab.meshkit("expose", "verify", "db")


def test_delete_leaves_only_application(shop):
    shop.lab.meshkit("expose", "delete", "db", "--yes")
    wait_for(lambda: not shop.kubectl(shop.near, SHOP, "get", "services,endpoints,endpointslices"), "no objects")
    assert shop.run("redis-cli -h db-0.db get name", SHOP, datacenter=shop.far) == "db-0"
