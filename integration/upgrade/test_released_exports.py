"""Update a federation with an exposure and ServiceExports under traffic. The newest release has created them."""

import json
import os
from collections import Counter
from contextlib import contextmanager
from functools import partial

import pytest
from bench.stateful_sets import create_members
from exports import teams
from exports.teams import BANK, HTTP, SHOP, create_export, create_service, get_host
from expose import apps
from expose.mesh_pods import find_relay_bugs
from federation.mesh import wait_for, writes

from meshkit.lab import toolchain
from meshkit.services.expose.pod.proxy_names import SELECTOR
from released import NEWEST, extract

pytestmark = [pytest.mark.lab, pytest.mark.slow]

TCP = {"name": "raw", "port": 81, "targetPort": 8080}
TRAFFIC = """(until [ -e /tmp/stop ]; do
curl -sS -m 30 --rate 5/s '{address}/[1-5]' --next -sS -m 30 -H 'Connection: close' '{address}/[1-5]'
done; touch /tmp/{address}.end) > /tmp/{address} 2>&1 &"""
"""Requests on one connection alternate with requests on their own, so both open and new connections meet the update."""


@pytest.fixture
def team(unfederated, tmp_path_factory):
    release = extract(NEWEST, tmp_path_factory.mktemp("release"))
    # A release looks for its own version of the lab's tools.
    search_path = f"{toolchain.tool('helm').parent}{os.pathsep}{os.environ['PATH']}"
    run = partial(release.meshkit, environment=unfederated.lab.environment | {"PATH": search_path})
    with teams.install_team(unfederated.lab) as made:
        run("federate", *unfederated.names, "--service-exports")
        made.export(made.far, "web", HTTP, TCP)
        member = apps.create_pod("db", teams.SERVERS.replace("NAME", "$hostname"), readinessProbe=teams.READINESS)
        made.apply(made.far, *create_members("db", 1, member["spec"], HTTP), create_export("db"))
        made.apply(made.far, create_service("api", HTTP, TCP), namespace=BANK)
        run("expose", f"{made.far}/{BANK}/api", "--to", f"{made.near}/{SHOP}")
        yield made


@contextmanager
def count_answers(team, addresses):
    """Call the addresses constantly. Afterwards, the yielded dict has their answers and errors."""
    answers = {}
    for address in addresses:
        team.run(TRAFFIC.format(address=address))
    yield answers
    for address in addresses:
        script = f"touch /tmp/stop; until [ -e /tmp/{address}.end ]; do sleep 0.1; done; cat /tmp/{address}"
        answers[address] = Counter(team.run(script).splitlines())


def list_proxies(lab):
    return {
        pod["metadata"]["uid"] for name in lab.names for pod in lab.get(name, "pods", "-A", "-l", SELECTOR)["items"]
    }


def test_federate_replaces_all_proxies_without_failed_request(team, unfederated):
    expected = {
        "api:80": f"{team.far}/{BANK}",
        "api:81": f"{team.far}/{BANK}",
        f"{get_host('web')}:80": f"{team.far}/{SHOP}",
        f"{get_host('web')}:81": f"{team.far}/{SHOP}",
        get_host(f"db-0.{team.far}.db") + ":8080": "db-0",
    }
    for address, text in expected.items():
        team.wait_for_answer(address, text)
    old = list_proxies(team.lab)
    assert old

    with count_answers(team, expected) as answers:
        unfederated.federate()
        wait_for(lambda: old.isdisjoint(list_proxies(team.lab)), "the end of the released proxies")

    assert all(answers[address].keys() == {text} for address, text in expected.items()), json.dumps(answers, indent=1)
    assert find_relay_bugs(team.lab) == []
    assert writes(unfederated.federate("--dry-run")) == []
