"""Test the evidence that a trace collects from the objects of a cluster."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from fakes.kube import FakeCluster
from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.diagnosis.trace.plain.collect.cluster_objects import Objects
from meshkit.diagnosis.trace.plain.collect.experiments import find_denied_proxy
from meshkit.diagnosis.trace.plain.collect.plain_tracer import Tracer, explain_loss
from meshkit.diagnosis.trace.plain.path_record import Inside
from meshkit.diagnosis.trace.plain.plain_arguments import Target
from meshkit.diagnosis.trace.plain.plain_diagnosis import diagnose
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend, Endpoint, Leg
from meshkit.diagnosis.trace.plain.pod.trace_messages import CLOSED, REFUSED, TIMEOUT, Attempt

POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "web", "namespace": "shop", "labels": {"app": "web"}},
    "spec": {"nodeName": "node", "containers": [{"name": "main"}]},
    "status": {"podIP": "10.0.0.1"},
}


@pytest.mark.parametrize(("port", "code"), [(443, "egress_policy_denies"), (3128, "proxy_failed")])
def test_policy_that_blocks_http_proxy_is_named(port, code):
    kube = FakeCluster("eks")
    spec = {"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"ports": [{"port": port}]}]}
    metadata = {"name": "only", "namespace": "shop"}
    kube.put({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec})
    evidence = PlainEvidence("path", "eks", POD, Target("api.example", 443), proxy="proxy.example:3128")
    evidence.proxied = Attempt("192.0.2.1", error=TIMEOUT)
    assert diagnose(find_denied_proxy(evidence, [Objects(kube, "shop", {})]) or evidence).cause.code == code


def test_deleted_source_pod_gets_clear_error():
    kube = FakeCluster("eks")
    pod = kube.put(POD)
    with pytest.raises(MeshkitError, match="exit code"), explain_loss(kube, pod):
        raise MeshkitError("exit code 137")
    kube.remove(Ref("Pod", "web", "shop"))
    with pytest.raises(MeshkitError, match="shop/web was deleted"), explain_loss(kube, pod):
        raise MeshkitError("exit code 137")


@pytest.mark.parametrize(
    ("first", "exited"), [(Attempt("", "response", CLOSED), ["web"]), (Attempt("", error=REFUSED), [])]
)
def test_trace_awaits_report_of_exit_only_if_port_was_open(first, exited):
    kube = FakeCluster("eks")
    endpoint = Endpoint("10.0.0.1", 80, pod=kube.put(POD))
    status = {"containerStatuses": [{"name": "main", "state": {"terminated": {"exitCode": 137}}}]}
    clock = SimpleNamespace(sleep=lambda _: kube.put(endpoint.pod | {"status": status}))
    backend = Backend("eks", "shop", "api", "cluster IP", 80, {"spec": {"selector": {"app": "web"}}}, {}, [endpoint])
    evidence = PlainEvidence("path", "eks", POD, Target("api", 80), first=Leg(backend), inside={endpoint: Inside()})
    evidence.attempts = [first, Attempt("", error=REFUSED)]
    Tracer(SimpleNamespace(kube={"eks": kube}, clock=clock), "path", None, None, None, None).read_ended(evidence)
    assert list(evidence.exited) == exited
