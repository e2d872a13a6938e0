"""Test the differences that a trace finds, the log lines and changes that it shows, and the fixes that repair."""

from __future__ import annotations

import json
import shlex
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from fakes.kube import FakeCluster
from fakes.plain_evidence import BACKEND, DROPPED, ENDPOINTS, GOOD, SERVICE, create, create_pod
from meshkit.diagnosis.trace.common.container_readings import Sockets
from meshkit.diagnosis.trace.plain.collect.cluster_objects import Objects
from meshkit.diagnosis.trace.plain.collect.path_history import list_changes
from meshkit.diagnosis.trace.plain.collect.proxy_log import select_lines
from meshkit.diagnosis.trace.plain.path_record import Inside, NameServer, Origin
from meshkit.diagnosis.trace.plain.plain_diagnosis import diagnose
from meshkit.diagnosis.trace.plain.plain_path import Leg, Route
from meshkit.diagnosis.trace.plain.pod.trace_messages import REFUSED, TIMEOUT, Attempt, Lookup
from meshkit.report.trace_output import as_text

SAME_NODE = Origin("pod", "another pod on node aks-3")
OTHER_NODE = Origin("node", "a pod on node aks-1")


def get_patch(found):
    return json.loads(shlex.split(found.cause.fix.partition("kubectl ")[2])[-1])


@pytest.mark.parametrize(
    ("same", "other", "hop", "text"),
    [(GOOD, GOOD, "source pod", "only from pod web"), (DROPPED, GOOD, "network", "only from node aks-3")],
)
def test_smallest_difference_between_sources_is_the_cause(same, other, hop, text):
    found = diagnose(create(DROPPED, origins={SAME_NODE: [same] * 3, OTHER_NODE: [other] * 3}))
    assert (found.verdict, found.first_broken, found.cause.code) == ("broken", hop, "works_elsewhere")
    assert [text in each for each in found.differences] == [True]
    assert as_text(found).count(text) == 2  # the hop and the evidence


def test_source_that_works_only_sometimes_is_no_difference():
    found = diagnose(create(DROPPED, origins={OTHER_NODE: [GOOD, DROPPED, GOOD]}))
    assert (found.verdict, found.differences) == ("unknown", ())


def test_failing_endpoint_is_named_with_its_node():
    found = diagnose(create(GOOD, DROPPED, direct={ENDPOINTS[0]: [GOOD] * 3, ENDPOINTS[1]: [DROPPED] * 3}))
    assert found.differences == (
        "requests fail only at pod api-2, the only endpoint on node aks-2; they work at pod api-1",
    )


def test_silent_dns_pod_is_named():
    slow = Lookup(["10.1.0.1"], names=["api"], servers=["10.1.0.10"], silent=["10.1.0.10"])
    results = {"DNS pod coredns-a": Lookup(error=TIMEOUT), "DNS pod coredns-b": Lookup(["10.1.0.1"])}
    servers = {NameServer(text, is_pod=True): [each] * 3 for text, each in results.items()}
    found = diagnose(create(GOOD, lookups=[slow] * 3, name_servers=servers))
    assert (found.verdict, found.cause.code) == ("degraded", "dns_unreliable")
    assert found.differences[0].startswith("lookups fail only at DNS pod coredns-a")


def test_open_connection_alone_is_named_in_headline():
    found = diagnose(create(Attempt("10.1.0.1", "response"), scheme="tcp"))
    assert (found.verdict, found.tested, found.hops[-1].verdict) == ("healthy", "connection", "unknown")
    assert "the application was not tested" in as_text(found)


def test_log_has_only_problems_of_route_without_queries():
    log = """\
2026/01/01 [error] 7#7: *1 upstream sent too big header, request: "GET /?a=canary", upstream: "http://10.0.1.2:80/"
2026/01/01 [error] 7#7: *2 connect() failed, upstream: "http://10.0.1.22:80/", host: "other-api"
10.0.0.1 - "GET / HTTP/1.1" 502 "meshkit-trace"
2026/01/01 [error] 7#7: *3 upstream sent too big header, request: "GET /?a=canary", upstream: "http://10.0.1.2:80/"
"""
    evidence = create(route=Route("aks", "Ingress", SERVICE, "routes", backend=BACKEND))
    assert select_lines(log, evidence) == [log.splitlines()[3].replace("?a=canary", "")]
    assert select_lines(log.splitlines()[2], evidence) == [log.splitlines()[2]]


def test_changes_of_last_day_are_listed_without_status_updates():
    kube = FakeCluster("aks")
    writes = [
        {"manager": "helm", "time": "2026-01-05T11:50:00Z"},
        {"manager": "cloud-controller", "time": "2026-01-05T11:59:00Z", "subresource": "status"},
    ]
    service = SERVICE | {"metadata": SERVICE["metadata"] | {"managedFields": writes}}
    evidence = create(first=Leg(replace(BACKEND, service=service)))
    found = list_changes(evidence, [Objects(kube, "shop", {})], datetime(2026, 1, 5, 12, tzinfo=UTC))
    assert found == ["10 min ago: Service aks/shop/api was changed by helm"]


@pytest.mark.parametrize(
    ("selector", "expected"),
    [
        ({"app": "backnd"}, {"app": "backend"}),
        ({"app": "backend", "tier": "api"}, {"app": "backend"}),
        ({"app": "orders"}, None),
        ({"app": "worker-3"}, None),
        ({"app": "backend", "version": "v2"}, None),
    ],
)
def test_selector_is_repaired_only_if_one_group_of_pods_is_meant(selector, expected):
    pods = [create_pod(app, app=app, version="v1") for app in ("backend", "worker-1", "worker-2")]
    service = SERVICE | {"spec": SERVICE["spec"] | {"selector": selector}}
    backend = replace(BACKEND, service=service, endpoints=[], pods=[], neighbors=pods)
    found = diagnose(create(DROPPED, first=Leg(backend)))
    assert (get_patch(found)[0]["value"] if " patch " in found.cause.fix else None) == expected


@pytest.mark.parametrize(("ports", "expected"), [([8080], 8080), ([8080, 9090], None)])
def test_target_port_is_repaired_only_if_pod_has_one_port(ports, expected):
    sockets = Sockets(frozenset(("::", each) for each in ports), frozenset(), {})
    found = diagnose(create(replace(DROPPED, error=REFUSED), inside={ENDPOINTS[0]: Inside(after=sockets)}))
    assert (get_patch(found)[0]["value"] if " patch " in found.cause.fix else None) == expected
