"""Test which path the two arguments of a trace name."""

import json
from dataclasses import replace

import pytest

from meshkit.api.traces import federated_traces, path_resolution
from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import Place
from meshkit.diagnosis.trace.engine.hops import ServiceRef
from meshkit.diagnosis.trace.exposed.exposed_path import Origin
from meshkit.diagnosis.trace.plain.plain_arguments import TraceOptions
from meshkit.diagnosis.trace.trace_arguments import ShortName, parse_arguments
from meshkit.mesh.federation.desired.federation_lookup import FederationChoice

ARN = "arn:aws:eks:eu-west-1:1:cluster/prod"


@pytest.fixture
def resolve(world, tmp_path, monkeypatch):
    """Return a function that resolves arguments in a federation whose datacenter eks has an ARN as its context."""
    contexts = [{"name": name, "context": {"cluster": name}} for name in ("aks", ARN)]
    (tmp_path / "kubeconfig").write_text(json.dumps({"contexts": contexts}))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    aks, eks = world.federation.datacenters
    federation = replace(world.federation, datacenters=(aks, replace(eks, context=ARN)))
    monkeypatch.setattr(FederationChoice, "find_for_reading", lambda *_, **__: (federation, world.state))
    monkeypatch.setattr("meshkit.api.traces.path_resolution._has_pods", lambda *_: False)

    def resolve(*texts):
        with path_resolution.resolve(None, parse_arguments(*texts), FederationChoice("mesh"), TraceOptions()) as path:
            return path

    return resolve


def test_ambiguous_argument_has_all_readings():
    source = parse_arguments("aks/web", "eks/api").source

    assert source.service == ServiceRef("aks", "web")
    assert source.exposed == Origin(Place("aks", "web"))
    assert source.plain == ShortName("web", namespace="aks")


def test_readings_show_no_password():
    assert "canary" not in repr(parse_arguments("caller", "postgres://app:canary@db/shop"))


@pytest.mark.parametrize("end", ["", "."])
def test_full_name_of_export_is_called_from_namespace_of_source(end):
    _, named = parse_arguments("aks/web", f"db.shop.svc.clusterset.local{end}").place_export().get_exposed()

    assert (named.place, named.host.namespace, named.host.name) == (Place("aks", "web"), "shop", "db")


def test_plain_path_has_contexts_of_datacenters(resolve):
    assert resolve("aks/shop/caller", "eks/shop/web").title == f"aks/shop/caller to {ARN}/shop/web"


def test_context_with_slash_does_not_become_namespace(resolve):
    with pytest.raises(UsageError) as refused:
        resolve("aks/shop/caller", "eks/web")
    assert refused.value.hint == "add the namespace: eks/shop/web"


@pytest.mark.parametrize(("source", "crosses"), [("eks/frontend", True), ("aks/frontend", False)])
def test_two_services_name_path_between_sidecars(world, source, crosses):
    ends = federated_traces.resolve(world.context(), parse_arguments(source, "aks/backend")).ends

    assert (str(ends), ends.crosses) == (f"{source} to aks/backend", crosses)


@pytest.mark.parametrize("text", ["frontend", "/frontend", "eks/", "eks/front end", "eks/*", "eks/a/b"])
def test_invalid_service_is_rejected(text):
    with pytest.raises(UsageError, match="expected DATACENTER/SERVICE"):
        parse_arguments(text, "aks/backend").get_services()


@pytest.mark.parametrize(
    ("name", "hint"),
    [("ekss", "use eks/web"), ("gks", "use aks/web or eks/web"), ("gcp", "use one of these datacenters: aks, eks")],
)
def test_unknown_datacenter_gets_suggestion(world, name, hint):
    with pytest.raises(UsageError, match=f"federation mesh has no datacenter {name}") as refused:
        federated_traces.resolve(world.context(), parse_arguments(f"{name}/web", "aks/backend"))
    assert refused.value.hint == hint


@pytest.mark.parametrize("secret", ["postgres://app:canary@db/shop", "app:canary@db", "db/x?token=canary"])
def test_errors_about_federated_forms_show_no_password(secret):
    for texts in (("aks/web", secret), (secret, "aks/web")):
        with pytest.raises(UsageError) as refused:
            parse_arguments(*texts).check_federated()
        assert "canary" not in refused.value.message


def test_export_without_port_is_not_taken_for_local_service():
    with pytest.raises(UsageError, match="needs a port number"):
        parse_arguments("caller", "db.shop.svc.clusterset.local").get_plain()
    assert parse_arguments("caller", "db.shop.svc.cluster.local").get_plain()[1] == ShortName("db", namespace="shop")
