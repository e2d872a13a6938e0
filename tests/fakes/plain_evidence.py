"""Create the evidence of a working path without a federation, which tests then change."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

from meshkit.diagnosis.trace.plain.plain_arguments import Target
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend, Endpoint, Leg
from meshkit.diagnosis.trace.plain.pod.trace_messages import TIMEOUT, Attempt

NOW = datetime(2026, 1, 5, 12, tzinfo=UTC)


def create_pod(name, **labels):
    metadata = {"name": name, "namespace": "shop", "labels": labels, "creationTimestamp": "2026-01-01T00:00:00Z"}
    spec = {"nodeName": "aks-3", "containers": [{"name": "main"}]}
    return {"metadata": metadata, "spec": spec, "status": {"podIP": "10.0.0.1", "hostIP": "10.9.0.1"}}


POD = create_pod("web")
PORT = {"port": 80, "targetPort": 80, "protocol": "TCP"}
SERVICE = {"metadata": create_pod("api")["metadata"], "spec": {"clusterIP": "10.1.0.1", "ports": [PORT]}}
ENDPOINTS = [Endpoint(f"10.0.{n}.2", 80, node=f"aks-{n}", pod=create_pod(f"api-{n}")) for n in (1, 2)]
BACKEND = Backend("aks", "shop", "api", "cluster IP", 80, SERVICE, PORT, ENDPOINTS, [each.pod for each in ENDPOINTS])
GOOD = Attempt("10.1.0.1", "body", status=200, is_answer=True, protocol="http")
DROPPED = Attempt("10.1.0.1", error=TIMEOUT)


def create(*attempts, **fields):
    evidence = PlainEvidence("path", "aks", POD, Target("api", 80), addresses=["10.1.0.1"], first=Leg(BACKEND))
    return replace(evidence, attempts=list(attempts), **{"scheme": "http"} | fields)
