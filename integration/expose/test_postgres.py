"""Stream from a PostgreSQL primary to a replica in another cluster, which verifies the primary's own certificate."""

import time

import pytest
from bench import stateful_sets
from expose import databases
from federation.mesh import wait_for
from lab_clusters import CUTS_LINKS
from plain import real_servers

pytestmark = [pytest.mark.lab, CUTS_LINKS]
SPACE = "ledger"
HOST = f"db-0.db.{SPACE}.svc.cluster.local"
OUTAGE_S = 30
PRIMARY = """
    initdb --no-sync --username=postgres data
    install -m 600 /files/tls.key data/server.key
    cp /files/tls.crt data/server.crt
    printf 'local all all trust\\nhostssl replication all all trust\\n' > data/pg_hba.conf
    postgres -D data -h '*' -k /tmp -F -c ssl=on -c wal_sender_timeout=0 &
    wait  # as process 1, PostgreSQL would take the end of pgbench for a crash
"""
REPLICA = f"""
    source="host={HOST} user=postgres sslmode=verify-full sslrootcert=/files/tls.crt"
    pg_basebackup -d "$source" -D data --no-sync --checkpoint=fast --write-recovery-conf --create-slot --slot=replica
    exec postgres -D data -h '*' -k /tmp -F -c wal_receiver_timeout=0
"""
"""TCP can wait longer than PostgreSQL's timeouts after an outage. Without them, only a proxy can end the stream."""

LOCAL = "-h /tmp -U postgres"
PGBENCH = f"pgbench {LOCAL} --client=4 --rate=50 --time=9999 postgres"
DUMP = f"pg_dump {LOCAL} --data-only postgres | grep -Ev '^.(un)?restrict' | sort | sha256sum"


class Ledger:
    """The primary in the second cluster, and the replica in the first one."""

    def __init__(self, lab):
        self.lab = lab
        self.places = {"db-0": lab.names[1], "replica-0": lab.names[0]}

    def start(self, name, script):
        context = self.places[f"{name}-0"]
        spec = real_servers.create_spec(script, 5432) | {"terminationGracePeriodSeconds": 0}
        self.lab.apply(context, SPACE, *stateful_sets.create_members(name, 1, spec, {"port": 5432}))
        self.lab.kubectl(context, "-n", SPACE, "rollout", "status", f"statefulset/{name}", "--timeout=300s")
        wait_for(lambda: "accepting" in self.run(f"{name}-0", f"pg_isready {LOCAL}; true"), "PostgreSQL")

    def run(self, pod, script):
        return self.lab.kubectl(self.places[pod], "-n", SPACE, "exec", pod, "--", "/bin/sh", "-c", script).strip()

    def query(self, pod, text):
        return self.run(pod, f'psql {LOCAL} -Atc "{text}"')

    def count(self, pod):
        return int(self.query(pod, "select count(*) from pgbench_history"))

    def wait_for_replica(self):
        position = self.query("db-0", "select pg_current_wal_lsn()")
        wait_for(lambda: self.query("replica-0", f"select pg_last_wal_replay_lsn() >= '{position}'") == "t", "replay")


@pytest.fixture
def ledger(federated, tmp_path):
    lab = federated.lab
    files = [f"--from-file={each}" for each in real_servers.create_certificate(tmp_path, HOST)]
    made = Ledger(lab)
    try:
        for context in lab.names:
            lab.kubectl(context, "create", "namespace", SPACE)
            lab.kubectl(context, "-n", SPACE, "create", "secret", "generic", "real", *files)
        made.start("db", PRIMARY)
        lab.meshkit("expose", f"{lab.names[1]}/{SPACE}/db", "--to", lab.names[0])
        made.start("replica", REPLICA)
        yield made
    finally:
        lab.kubectl(lab.names[0], "-n", SPACE, "delete", "statefulsets", "--all")  # proxies wait for connections
        databases.remove(lab, SPACE, *lab.names)


def test_replica_has_same_rows_after_outage(ledger, federated):
    ledger.run("db-0", f"pgbench {LOCAL} --initialize --scale=2 --quiet postgres")
    ledger.wait_for_replica()
    sender = ledger.query("db-0", "select pid from pg_stat_replication")
    ledger.run("db-0", f"{PGBENCH} > /dev/null 2>&1 & echo $! > /tmp/pgbench")
    wait_for(lambda: ledger.count("replica-0") > 100, "transactions in the replica")

    federated.meshkit("lab", "cut", *federated.names)
    try:
        time.sleep(OUTAGE_S)
        assert ledger.count("db-0") > ledger.count("replica-0") + 100
    finally:
        federated.meshkit("lab", "heal", *federated.names)
    written = ledger.count("db-0")
    wait_for(lambda: ledger.count("replica-0") > written, "new transactions in the replica")

    ledger.run("db-0", "kill $(cat /tmp/pgbench)")
    clients = "select count(*) from pg_stat_activity where application_name = 'pgbench'"
    wait_for(lambda: ledger.query("db-0", clients) == "0", "the end of pgbench")
    ledger.wait_for_replica()
    assert ledger.count("replica-0") == ledger.count("db-0")
    assert ledger.run("replica-0", DUMP) == ledger.run("db-0", DUMP)
    assert ledger.query("db-0", "select pid from pg_stat_replication") == sender, "the connection didn't survive"
    federated.wait_until_healthy()
