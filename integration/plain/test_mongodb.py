"""Trace the URLs of a real MongoDB replica set, before and after it gets its members."""

from __future__ import annotations

import json
import sys

import pytest
from plain import real_servers as real
from plain.world import SPACE, wait

pytestmark = [pytest.mark.lab, pytest.mark.usefixtures("real_programs")]
PORT = 27_017
SETTINGS = "--dbpath /tmp --bind_ip_all --replSet shop --oplogSize 1 --wiredTigerCacheSizeGB 0.25 --quiet"


def test_trace_follows_members_of_replica_set(w):
    folder = real.install("MongoDB")
    service = w.service(app="mongo", clusterIP="None", ports=[{"name": "mongodb", "port": PORT}])
    domain = f"{service}.{SPACE}.svc.cluster.local"
    script = f"exec {folder}/bin/mongod {SETTINGS}"
    pod = real.start(w, script, PORT, app="mongo", user=0, folders=[folder], hostname="mongo-0", subdomain=service)
    seed = real.publish(w, "mongo", PORT)
    primary = {"_id": 0, "host": f"mongo-0.{domain}:{PORT}"}

    def command(expected="\x01ok\0\0\0\0\0\0\0\ufffd?", **fields):
        """Wait until a command's reply has these bytes. The default is the field ok with the value 1."""
        line = f"{sys.executable} /files/mongo_program.py '{json.dumps(fields)}'"
        wait(lambda: expected in real.run(w, pod, line)[1], next(iter(fields)))

    def configure(*members):
        command(replSetReconfig={"_id": "shop", "version": 2, "members": list(members)}, force=1)
        command("isWritablePrimary\0\1", hello=1)

    w.expect("broken member_primary_missing", f"mongodb://app:canary@{seed}", text="rs.initiate()")
    command(replSetInitiate={"_id": "shop", "members": [primary]})
    command("isWritablePrimary\0\1", hello=1)
    w.expect("healthy", f"mongodb+srv://app:canary@{domain}/orders?tls=false", text="the role primary")
    w.expect("broken tls_not_offered", f"mongodb+srv://{domain}", text="tls=false")
    w.expect("broken dns_srv_missing", f"mongodb+srv://{seed}.{SPACE}.svc.cluster.local/?tls=false")

    configure(primary, {"_id": 1, "host": f"mongo-1.{domain}:{PORT}", "votes": 0, "priority": 0})
    w.expect("degraded dns_pod_record_missing", f"mongodb://{seed},{service}", text="advertises the member mongo-1")

    configure(primary | {"host": f"mongo-0:{PORT}"})
    w.expect("broken member_name_unusable", f"mongodb://{seed}/?replicaSet=shop", text="mongo-0:27017")
    w.expect("healthy", f"mongodb://{seed}/?directConnection=true")
