"""Test that follow-ups choose the one fix that the evidence supports."""

from dataclasses import replace

import pytest

from fakes import changes
from fakes import evidence as seen
from fakes.cases import NO_ENDPOINT
from fakes.failover import AKS, EKS, answered_by
from fakes.restarted_pods import create_restarted
from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.follow_ups import logs, pods
from meshkit.diagnosis.trace.mesh.causes import MESH_CAUSES
from meshkit.diagnosis.trace.mesh.diagnosis import diagnose
from meshkit.diagnosis.trace.mesh.evidence import Measurement
from meshkit.diagnosis.trace.mesh.follow_ups import table

HEALTHY = seen.with_source(
    seen.healthy(), pod=replace(seen.source().pod, manifest=create_restarted("frontend-proxy-pod", "Completed"))
)
CUT = seen.closed(seen.with_measurements(HEALTHY, FORWARD=seen.TIMEOUT, REVERSE=seen.TIMEOUT))
UNRESOLVED = seen.with_measurements(HEALTHY, DNS=Measurement("dns_failed", failed=1))
DROPPING = changes.envoy("destination gateway", counters={"listener.no_filter_chain_match": 1})(HEALTHY)
EXTERNAL = {"entries": {"service-defaults": {"backend": {"ExternalSNI": "example.com"}}}}


def find(context, evidence, code):
    found = table.conclude(context, evidence)
    return next(each for each in (found.cause, *found.other_findings) if each.code == code)


@pytest.mark.parametrize(
    ("code", "evidence", "fix"),
    [
        ("servers_apart", seen.with_views(HEALTHY, {"peers": None}, {}), "the problem has ended"),
        ("replication_stopped", seen.with_views(HEALTHY, {"replication": "ACL not found"}, {}), "create the token"),
        ("failover_active", answered_by(1, replace(AKS, passing=0), EKS), "start backend in aks"),
        ("failover_active", answered_by(1, reason="failed_outlier_check"), "wait until Envoy"),
        ("dns_not_forwarded", seen.with_source(UNRESOLVED, dns_forwards=True), "restore the forwarding"),
        ("sni_unknown", DROPPING, "another client"),
        ("sni_unknown", seen.with_views(DROPPING, EXTERNAL, {}), "remove ExternalSNI"),
        ("no_endpoint", changes.envoy("source sidecar", clusters={seen.FAR: NO_ENDPOINT})(HEALTHY), "re-create pod"),
        ("roots_differ", changes.envoy("source sidecar", trusted=frozenset("d"))(HEALTHY), "re-create pod frontend"),
        ("gateway_no_route", changes.envoy("source gateway", clusters={})(HEALTHY), "eks -n consul rollout restart"),
        ("gateway_not_known", changes.views({"gateways": {}}, {"lan_gateways": ()})(HEALTHY), "aks -n consul rollout"),
    ],
)
def test_evidence_decides_fix(context, code, evidence, fix):
    assert fix in find(context, evidence, code).fix


@pytest.mark.parametrize("code", ["servers_apart", "replication_stopped", "gateway_not_known", "wan_member_failed"])
def test_consequence_gets_fix_of_its_reason(context, code):
    view = {"peers": None, "replication": "timeout", "gateways": {}, "wan": {"consul-server-0.aks": "failed"}}
    evidence = seen.with_views(CUT, view, {})
    found = find(context, evidence, code)

    assert "follows from link_cut" in found.text
    assert found.fix == find(context, evidence, "link_cut").fix


def test_reasons_never_form_a_cycle(context, monkeypatch):
    findings = [Finding(each.code, each.hop, "eks", "", "", "fix", "error") for each in MESH_CAUSES]
    examined = tuple(each for each in findings if each.code in table.STEPS)
    monkeypatch.setattr(table, "diagnose", lambda _: replace(diagnose(HEALTHY), other_findings=examined))

    assert all(each.fix for each in table.conclude(context, HEALTHY).other_findings)


@pytest.mark.parametrize(
    ("log", "counter", "fix"),
    [
        ("T warning config stream closed: CERTIFICATE_VERIFY_FAILED", "", "CA certificate"),
        ("", "membership_total: 0", "resolve the name"),
        ("", "upstream_cx_connect_fail: 3", "network plugin"),
    ],
)
def test_disconnected_envoy_gets_fix_for_its_error(context, monkeypatch, log, counter, fix):
    monkeypatch.setattr(type(context.kube["eks"]), "history", lambda *_: log)
    monkeypatch.setattr(type(context.kube["eks"]), "loopback_get", lambda *_: [f"cluster.local_agent.{counter}\n"])

    assert fix in find(context, seen.with_proxy(HEALTHY, "source sidecar", connected=False), "xds_disconnected").fix


def test_unreadable_log_rules_nothing_out(context, monkeypatch):
    monkeypatch.setattr(type(context.kube["aks"]), "history", lambda *_: "")

    assert "logged nothing" in logs.quote_problem(context.kube["aks"], [create_restarted()]).text


def test_evicted_pod_is_not_blamed_while_others_run(context, monkeypatch):
    running = create_restarted()
    monkeypatch.setattr(
        type(context.kube["aks"]), "list", lambda *_, **__: [running | {"status": {"phase": "Failed"}}, running]
    )

    assert pods.list_pods(context.kube["aks"], "shop", "app=backend") == [running]


@pytest.mark.parametrize(
    ("response", "verdict"),
    [
        ({"status": 429, "body": "local_rate_limited", "is_forwarded": True}, "unknown"),
        ({"status": 404, "head": "server: envoy", "is_forwarded": False}, "healthy"),  # a TCP service that is an Envoy
    ],
)
def test_response_decides_if_only_destination_sidecar_is_unreadable(response, verdict):
    assert diagnose(seen.with_request(seen.with_destination(HEALTHY, sidecar=None), **response)).verdict == verdict
