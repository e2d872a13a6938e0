"""Fail over Redis Cluster and Sentinel between two clusters, with the settings of the guide to databases."""

import re
from contextlib import contextmanager

import pytest
from bench import stateful_sets
from expose import databases
from expose.apps import Store, build_image, create_pod
from federation.mesh import wait_for
from lab_clusters import CUTS_LINKS

pytestmark = [pytest.mark.lab, CUTS_LINKS]
SPACE = "data"
PORTS = {"client": 6379, "bus": 16379, "sentinel": 26379}
NEAR = ("redis-aks-0", "redis-aks-1", "redis-aks-2")
FAR = "redis-eks-0"
MEMBERS = (*NEAR, FAR)
TIMEOUT_MS = 8000
SERVER = "save ''\nrepl-diskless-sync-delay 0\n"
SENTINEL = "-p 26379 sentinel"


def get_short_name(member):
    return f"{member}.{member.rpartition('-')[0]}"


def get_full_name(member):
    return f"{get_short_name(member)}.{SPACE}.svc.cluster.local"


class Redis(Store):
    """Three members in the near cluster, and one in the far cluster. Each test starts its own servers in them."""

    def install(self):
        self.lab.meshkit("lab", "load", str(build_image()), *(f"--cluster={name}" for name in self.lab.names))
        sides = [(self.near, self.far, "redis-aks", len(NEAR)), (self.far, self.near, "redis-eks", 1)]
        for here, _, name, replicas in sides:
            service, members = stateful_sets.create_members(name, replicas, create_pod(name, "sleep 9999")["spec"])
            service["spec"]["ports"] = [{"name": key, "port": port} for key, port in PORTS.items()]
            service["spec"]["publishNotReadyAddresses"] = True
            self.apply(here, SPACE, service, members)
        for here, there, name, _ in sides:
            self.kubectl(here, SPACE, "rollout", "status", f"statefulset/{name}")
            self.lab.meshkit("expose", f"{here}/{SPACE}/{name}", "--to", there)

    def run_in(self, member, script):
        return self.run(script, SPACE, member, self.far if member == FAR else self.near)

    def call(self, member, command):
        return self.run_in(member, f"timeout 20 redis-cli {command}")

    def wait_for_answer(self, member, command, words, count=1):
        wait_for(lambda: self.call(member, command).count(words) == count, f"{words} in {command} of {member}")

    def start(self, member, settings, mode="server"):
        """Start a server or a Sentinel. The member's name replaces that of the guide's example."""
        own = settings.replace(get_short_name(NEAR[0]), get_short_name(member))
        text = f"{own}\nprotected-mode no\ndaemonize yes\npidfile {mode}.pid\nlogfile {mode}.log"
        option = "--sentinel" if mode == "sentinel" else ""
        write = f"mkdir -p /tmp/redis; cd /tmp/redis; cat > {mode}.conf << 'END'\n{text}\nEND"
        assert not self.run_in(member, f"{write}\nredis-server {mode}.conf {option}")
        self.wait_for_answer(member, "ping", "PONG")

    def kill(self, member):
        self.run_in(member, "kill -9 $(cat /tmp/redis/*.pid); rm -r /tmp/redis")

    @contextmanager
    def cut(self):
        self.lab.meshkit("lab", "cut", *self.lab.names)
        try:
            yield
        finally:
            self.lab.meshkit("lab", "heal", *self.lab.names)


@pytest.fixture(scope="module")
def members(federated):
    made = Redis(federated.lab, *federated.names)
    try:
        made.install()
        yield made
    finally:
        databases.remove(made.lab, SPACE, *made.lab.names)


@pytest.fixture
def redis(members):
    yield members
    for member in MEMBERS:
        members.kill(member)


def form_cluster(redis):
    """Start three masters, and a replica of the far one. The key ``a`` belongs to the far master."""
    first, second, replica = NEAR
    for member in MEMBERS:
        redis.start(member, f"{databases.REDIS_CLUSTER}{SERVER}cluster-node-timeout {TIMEOUT_MS}")
    for member, slots in {first: "0 5000", second: "5001 10000", FAR: "10001 16383"}.items():
        assert redis.call(member, f"cluster addslotsrange {slots}") == "OK"
    for member in (second, replica, FAR):
        redis.wait_for_answer(first, f"-h {get_full_name(member)} ping", "PONG")
        (address,) = re.findall(r"Address: (\S+)", redis.run_in(first, f"nslookup -type=a {get_full_name(member)}"))
        assert redis.call(first, f"cluster meet {address} 6379") == "OK"
    wait_for_bus(redis)
    assert redis.call(replica, f"cluster replicate {redis.call(FAR, 'cluster myid')}") == "OK"
    redis.wait_for_answer(replica, "info replication", "master_link_status:up")


def wait_for_bus(redis):
    def is_connected(member):
        lines = [each for each in redis.call(member, "cluster nodes").splitlines() if "fail" not in each]
        names = {each.split()[1].partition(":")[0] for each in lines if " connected" in each}
        return names == set(map(get_short_name, MEMBERS))

    wait_for(lambda: all(map(is_connected, MEMBERS)), "links between all members")


def test_cluster_fails_over_in_both_directions(redis):
    client, _, replica = NEAR
    form_cluster(redis)
    redis.wait_for_answer(client, "-c set a before", "OK")
    redis.wait_for_answer(replica, "dbsize", "1")

    with redis.cut():
        redis.wait_for_answer(replica, "info replication", "role:master")
        redis.wait_for_answer(client, "-c get a", "before")
        assert redis.call(client, "-c set a during") == "OK"
    redis.wait_for_answer(FAR, "info replication", "master_link_status:up")
    wait_for_bus(redis)

    redis.kill(replica)
    redis.wait_for_answer(FAR, "info replication", "role:master")
    redis.wait_for_answer(client, "-c get a", "during")
    assert redis.call(client, "-c set a after") == "OK"
    assert redis.call(FAR, "get a") == "after"


def start_sentinels(redis):
    """Start the far master, two replicas and three Sentinels. The first replica may never become the master."""
    client, replica, _ = NEAR
    master = f"{get_full_name(FAR)} 6379"
    roles = {FAR: "", replica: f"replicaof {master}", client: f"replicaof {master}\nreplica-priority 0"}
    for member, role in roles.items():
        redis.start(member, f"{databases.REDIS_REPLICA}{SERVER}{role}")
    redis.wait_for_answer(FAR, "info replication", "svc.cluster.local,port=6379,state=online", count=2)
    monitor = (
        f"sentinel monitor main {master} 2\n"
        f"sentinel down-after-milliseconds main {TIMEOUT_MS}\n"
        f"sentinel failover-timeout main {2 * TIMEOUT_MS}"
    )
    for member in roles:
        redis.start(member, databases.REDIS_SENTINEL + monitor, mode="sentinel")
    for member in roles:
        redis.wait_for_answer(member, "-p 26379 info sentinel", "slaves=2,sentinels=3")


def test_sentinel_fails_over_in_both_directions(redis):
    client, replica, _ = NEAR
    find_master = f"{SENTINEL} get-master-addr-by-name main"
    start_sentinels(redis)
    assert redis.call(client, f"-h {get_full_name(FAR)} set a before") == "OK"
    redis.wait_for_answer(replica, "get a", "before")

    with redis.cut():
        redis.wait_for_answer(client, find_master, get_full_name(replica))
        assert redis.call(client, f"-h {get_full_name(replica)} getset a during") == "before"
    redis.wait_for_answer(FAR, "get a", "during")
    redis.wait_for_answer(FAR, find_master, get_full_name(replica))

    redis.kill(replica)
    redis.wait_for_answer(client, find_master, get_full_name(FAR))
    assert redis.call(client, f"-h {get_full_name(FAR)} getset a after") == "during"
    redis.wait_for_answer(client, "get a", "after")
