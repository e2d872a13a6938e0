"""Test which rule of Istio or of an ingress controller a trace names for a refused request."""

import pytest

from meshkit.diagnosis.trace.plain.causes.policy_causes import explain_mesh_denial
from meshkit.diagnosis.trace.plain.causes.route_causes import NGINX, find_guards
from meshkit.diagnosis.trace.plain.plain_arguments import Target
from meshkit.diagnosis.trace.plain.plain_diagnosis import diagnose
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend, Leg, Route
from meshkit.diagnosis.trace.plain.pod.trace_messages import Attempt, Lookup
from meshkit.diagnosis.trace.plain.service_meshes import Authorization

METADATA = {"name": "api", "namespace": "shop"}
POD = {"metadata": METADATA, "spec": {"nodeName": "a", "containers": [{"name": "a"}]}, "status": {"podIP": "10.0.0.1"}}
WEB = "cluster.local/ns/shop/sa/web"
REQUEST = {
    "principals": WEB,
    "namespaces": "shop",
    "ipBlocks": "10.0.0.1",
    "requestPrincipals": "",
    "ports": "80",
    "methods": "GET",
    "paths": "/",
}


def create_evidence(**fields):
    first = Leg(Backend("eks", "shop", "api", "cluster IP", 80))
    return PlainEvidence("path", "eks", POD, Target("api", 80), addresses=["10.0.0.2"], first=first, **fields)


def policy(*rules, **spec):
    return {"metadata": METADATA, "spec": {"rules": rules, "selector": {"matchLabels": {"app": "api"}}, **spec}}


def source(**fields):
    return {"from": [{"source": fields}]}


def operation(**fields):
    return {"to": [{"operation": fields}]}


@pytest.mark.parametrize(
    ("rule", "expected"),
    [
        ({}, True),
        (source(principals=["*/sa/web"]), True),
        (source(principals=["cluster.local/ns/shop/*"], notNamespaces=["shop"]), False),
        (source(principals=["example.org/ns/shop/sa/web"]), None),
        (source(principals=["example.org/ns/shop/sa/db"]), False),
        (source(requestPrincipals=["*"]), False),
        (source(notRequestPrincipals=["*"]), True),
        (source(ipBlocks=["10.0.0.1"]), True),
        (source(remoteIpBlocks=["10.0.0.0/8"]), None),
        (source(remoteIpBlocks=["10.0.0.0/8"]) | operation(ports=["81"]), False),
        (operation(paths=["/{*}/x"]), None),
        ({"when": [{"key": "source.namespace", "notValues": ["shop"]}]}, False),
        ({"when": [{"key": "request.auth.claims[iss]", "values": ["a"]}]}, None),
    ],
)
def test_rule_matches_as_documented(rule, expected):
    assert Authorization([policy(rule)], REQUEST).match("ALLOW") is expected


@pytest.mark.parametrize(
    ("policies", "expected"),
    [
        ([policy({}), policy(operation(ports=["1"]), source(namespaces=["shop"]), action="DENY")], "rule 2 of"),
        ([policy()], f'"/spec/rules", "value": [{{"from": [{{"source": {{"principals": ["{WEB}"]'),
        ([policy(selector=None)], "add an AuthorizationPolicy"),
        ([policy(source(requestPrincipals=["*"]))], "send the JWT"),
        ([policy(operation(paths=["/api*"]))], "--path"),
        ([policy(operation(methods=["POST"]))], "method GET"),
        ([policy({}, action="CUSTOM", provider={"name": "sso"})], "credentials for sso"),
        ([policy(source(remoteIpBlocks=["10.0.0.0/8"]))], "can't evaluate"),
        ([policy({}), policy({}, action="AUDIT")], "pod allow the request"),
    ],
)
def test_denial_has_one_fix(policies, expected):
    found = explain_mesh_denial(create_evidence(authorization=Authorization(policies, REQUEST)))
    assert expected in found.text + found.fix


@pytest.mark.parametrize(
    ("annotations", "middleware", "status", "expected"),
    [
        ({"denylist-source-range": "1.0.0.0/8, 10.0.0.0/8"}, {}, 403, "denies 10.0.0.0/8"),
        ({"denylist-source-range": "1.0.0.0/8", "auth-url": "http://sso"}, {}, 403, "--header"),
        ({"auth-url": "http://sso", "rewrite-target": "/$2"}, {}, 404, "rewrite-target-"),
        ({"server-snippet": "# deny all;\nlocation / { return 403; }"}, {}, 403, "'return 403'"),
        ({}, {"ipAllowList": {"sourceRange": ["1.0.0.0/8"]}}, 403, '"10.0.0.1/32"'),
        ({}, {"ipAllowList": {"sourceRange": ["10.0.0.0/8"]}, "forwardAuth": {"address": "a"}}, 403, "--header"),
        ({"rewrite-target": "/"}, {"addPrefix": {"prefix": "/a"}}, 404, "with addPrefix"),
    ],
)
def test_only_guard_that_fits_request_is_named(annotations, middleware, status, expected):
    metadata = METADATA | {"annotations": {f"{NGINX}/{key}": value for key, value in annotations.items()}}
    evidence = create_evidence(middlewares=[{"metadata": METADATA, "spec": middleware}])
    (found,) = find_guards(evidence, Route("eks", "Ingress", {"metadata": metadata}, ""), status)
    assert expected in found.text + found.fix


def test_answer_through_search_domain_is_not_healthy():
    lookups = [Lookup(["10.0.0.2"], names=["api.example.org.corp.example"])]
    attempts = [Attempt("10.0.0.2", "body", status=200)]
    found = diagnose(create_evidence(lookups=lookups, attempts=attempts, hidden_address="192.0.2.1"))
    assert (found.verdict, found.cause.code) == ("degraded", "dns_name_shadowed")
