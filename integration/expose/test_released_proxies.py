"""Let federate replace the proxies of 0.1.0, which check only reports as too old."""

import json

import pytest
from expose.apps import CALLING, SERVING

import meshkit
import released

pytestmark = pytest.mark.lab

DOWNLOAD = r"""rm -f /tmp/sum
(printf 'GET large\r\nQUIT\r\n'; until [ -s /tmp/sum ]; do sleep 0.1; done) | nc redis 6379 | sha256sum > /tmp/sum
cat /tmp/sum"""
"""Lets Redis close the connection after its reply. Redis would drop the reply if the client half-closed first."""


def read_checks(store):
    return {each["code"]: each for each in json.loads(store.lab.meshkit("check", "-o", "json", check=False).stdout)}


def list_older_programs(store):
    status = json.loads(store.lab.meshkit("status", "-o", "json", check=False).stdout)
    programs = [program for dc in status["datacenters"] for program in dc["programs"]]
    assert [program["version"] for program in programs if program["kind"] == "agent"] == [meshkit.__version__] * 2
    return {(program["kind"], program["namespace"], program["version"]) for program in programs if program["older"]}


def test_federate_replaces_proxies_that_are_too_old(store, tmp_path):
    release = released.extract(released.COMMITS[2], tmp_path)
    release.accept_current_federation()
    sources = (f"{store.far}/{SERVING}/redis", "--to", f"{store.near}/{CALLING}")
    store.lab.meshkit("expose", *sources)  # that commit can't register proxies reliably in Consul 1.14
    release.meshkit("expose", *sources, environment=store.lab.environment)
    found = read_checks(store)["pods_too_old"]
    assert found["verdict"] == "fail"
    assert list_older_programs(store) == {("proxies", CALLING, "0.1.0"), ("proxies", SERVING, "0.1.0")}

    command = found["hint"].partition(": meshkit ")[2].split()
    assert "calls may fail meanwhile" in store.lab.meshkit(*command, "--dry-run", "-o", "json").stdout
    store.lab.meshkit(*command)
    checks = read_checks(store)
    assert "pods_too_old" not in checks
    assert checks["exposure_proxies_unhealthy"]["verdict"] == "pass"
    assert list_older_programs(store) == set()

    store.run("head -c 20000000 /dev/urandom | redis-cli -x set large", SERVING, "servers", store.far)
    assert store.run(DOWNLOAD) == store.run(DOWNLOAD, SERVING, "servers", store.far)
