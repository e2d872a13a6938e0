"""Test that follow-ups make findings more exact, and choose the one fix that the evidence supports."""

from contextlib import nullcontext
from dataclasses import replace
from datetime import timedelta

import pytest

from fakes import changes
from fakes import evidence as seen
from fakes.cases import NO_ENDPOINT
from fakes.failover import AKS, EKS, answered_by
from fakes.loopback import FileContent
from fakes.restarted_pods import create_restarted
from meshkit.base.errors import ForbiddenError
from meshkit.diagnosis.trace.engine.cause import Conclusion, Finding
from meshkit.diagnosis.trace.exposed.causes import EXPOSURE_CAUSES
from meshkit.diagnosis.trace.follow_ups import cluster_steps, exposed_follow_ups, sidecar_follow_ups
from meshkit.diagnosis.trace.follow_ups.follow_up_runner import follow_up
from meshkit.diagnosis.trace.follow_ups.sidecar_follow_ups import STEPS
from meshkit.diagnosis.trace.follow_ups.sidecar_subject import Subject
from meshkit.diagnosis.trace.mesh.causes import MESH_CAUSES
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Measurement


def with_pod(manifest):
    evidence = seen.healthy()
    return seen.with_destination(evidence, pod=replace(evidence.destination.pod, manifest=manifest))


def test_tables_name_only_existing_causes():
    assert STEPS.keys() <= {cause.code for cause in MESH_CAUSES}
    assert exposed_follow_ups.STEPS.keys() <= {cause.code for cause in EXPOSURE_CAUSES}


def describe_steps(context, evidence, cause):
    """Return a line for each conclusion of a cause's steps, including those after the first fix."""
    subject = Subject(context, evidence, Finding(cause.code, cause.hop, "aks", "", "", "", "error"))
    conclusions = [step(subject) for step in STEPS[cause.code]]
    return [f"  {each.text or '-'} | {each.fix or '-'}" for each in conclusions if each]


def test_steps_reach_recorded_conclusions_with_complete_and_missing_evidence(context, golden):
    complete = with_pod(create_restarted())
    missing = seen.with_destination(complete, consul=None, pod=None, sidecar=None, gateway=None, gateway_pods=())
    lines = []
    for cause in sorted((each for each in MESH_CAUSES if each.code in STEPS), key=lambda each: each.code):
        for name, evidence in (("complete", complete), ("missing", missing)):
            if conclusions := describe_steps(context, evidence, cause):
                lines += [f"{cause.code}, with {name} evidence", *conclusions]
    text = "\n".join([*lines, ""])

    assert "no intention allows requests from frontend to backend" in text
    assert "None" not in text
    golden("trace-follow-ups.txt", text)


def test_steps_end_with_first_fix_or_error():
    def refuse():
        raise ForbiddenError("can't list pods")

    before = diagnose(with_pod(create_restarted()))
    steps = [lambda: Conclusion("ruled out"), lambda: Conclusion("found", "the fix"), refuse]
    decided = follow_up(before, lambda _: steps)
    refused = follow_up(before, lambda _: steps[::-1])

    assert decided == replace(
        before, cause=replace(before.cause, text=f"{before.cause.text}; ruled out; found", fix="the fix")
    )
    assert refused == replace(before, unavailable=(("details of recent_oom_kill", "can't list pods"),))


def test_quoted_error_has_no_query(context, monkeypatch):
    kube = context.kube["aks"]
    monkeypatch.setattr(kube, "history", lambda *_: "T1 error: old\nT2 \x1b[31mValueError in /pay?card=1234\nT3 done")

    assert cluster_steps.quote_problem(kube, [create_restarted()]) == Conclusion(
        "pod backend logged: ValueError in /pay"
    )


@pytest.mark.parametrize(("throttled", "fix"), [(5, ""), (80, "raise the CPU limit of container app")])
def test_only_frequent_throttling_gets_fix(context, monkeypatch, throttled, fix):
    kube = context.kube["aks"]
    pod = create_restarted()
    pod["spec"]["containers"][0]["resources"] = {"limits": {"cpu": "100m"}}
    counters = FileContent("aks", ["nr_periods 100", f"nr_throttled {throttled}"])
    monkeypatch.setattr(kube, "exec", lambda *_: nullcontext(counters))

    assert cluster_steps.explain_throttling(kube, [pod]).fix == fix


@pytest.mark.parametrize(
    ("pod", "verdict", "lines"),
    [
        (create_restarted(), "degraded", 1),
        (create_restarted(reason="Completed"), "healthy", 1),
        (create_restarted(age=timedelta(hours=2)), "healthy", 0),
    ],
)
def test_working_path_lists_recent_restarts(pod, verdict, lines):
    found = diagnose(with_pod(pod))

    assert (found.verdict, len(found.recent_changes)) == (verdict, lines)


HEALTHY = seen.with_source(
    seen.healthy(), pod=replace(seen.source().pod, manifest=create_restarted("frontend-proxy-pod", "Completed"))
)
CUT = seen.closed(seen.with_measurements(HEALTHY, FORWARD=seen.TIMEOUT, REVERSE=seen.TIMEOUT))
UNRESOLVED = seen.with_measurements(HEALTHY, DNS=Measurement("dns_failed", failed=1))
DROPPING = changes.envoy("destination gateway", counters={"listener.no_filter_chain_match": 1})(HEALTHY)
EXTERNAL = {"entries": {"service-defaults": {"backend": {"ExternalSNI": "example.com"}}}}


def find(context, evidence, code):
    found = sidecar_follow_ups.conclude(context, evidence)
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
    examined = tuple(each for each in findings if each.code in sidecar_follow_ups.STEPS)
    monkeypatch.setattr(sidecar_follow_ups, "diagnose", lambda _: replace(diagnose(HEALTHY), other_findings=examined))

    assert all(each.fix for each in sidecar_follow_ups.conclude(context, HEALTHY).other_findings)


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

    assert "logged nothing" in cluster_steps.quote_problem(context.kube["aks"], [create_restarted()]).text


def test_evicted_pod_is_not_blamed_while_others_run(context, monkeypatch):
    running = create_restarted()
    monkeypatch.setattr(
        type(context.kube["aks"]), "list", lambda *_, **__: [running | {"status": {"phase": "Failed"}}, running]
    )

    assert cluster_steps.list_pods(context.kube["aks"], "shop", "app=backend") == [running]


@pytest.mark.parametrize(
    ("response", "verdict"),
    [
        ({"status": 429, "body": "local_rate_limited", "is_forwarded": True}, "unknown"),
        ({"status": 404, "head": "server: envoy", "is_forwarded": False}, "healthy"),  # a TCP service that is an Envoy
    ],
)
def test_response_decides_if_only_destination_sidecar_is_unreadable(response, verdict):
    assert diagnose(seen.with_request(seen.with_destination(HEALTHY, sidecar=None), **response)).verdict == verdict
