"""Test the conditions of the pod webhook, and how installed webhooks get them."""

from __future__ import annotations

from dataclasses import replace

import pytest
import yaml

from fakes.federation import FakeFederation, officially
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.charts.official import pod_webhook
from meshkit.mesh.federation.steps import trust_step


def parse(injector):
    return yaml.safe_load(f"- name: pods\n  failurePolicy: {pod_webhook.create_failure_policy(injector)}\n")[0]


@pytest.mark.parametrize(("given", "policy"), [(None, "Fail"), ("Fail", "Fail"), ("Ignore", "Ignore")])
def test_value_adds_conditions_and_keeps_policy(given, policy):
    webhook = parse({"failurePolicy": given})
    assert webhook["failurePolicy"] == policy
    assert [condition["name"] for condition in webhook["matchConditions"]] == ["asks-for-sidecar"]


def test_conditions_of_adopted_release_are_replaced():
    adopted = pod_webhook.create_failure_policy({"failurePolicy": "Ignore"})
    value = pod_webhook.create_failure_policy({"failurePolicy": adopted, "default": True})
    assert value.count("matchConditions") == 1
    assert value.startswith("Ignore\n")
    assert "namespace-not-denied" in value


def test_namespace_names_stay_text():
    conditions = parse({"default": True, "k8sAllowNamespaces": ['a"\n  b: c']})["matchConditions"]
    assert conditions[-1]["expression"] == r'request.namespace in ["a\"\n  b: c"]'


OTHER = {"name": "mutate-mesh.consul.hashicorp.com", "failurePolicy": "Fail"}
OLD = {"aks": "v1.27.16-eks-1", "eks": "v1.28.0"}


def create_webhooks(namespace="consul"):
    pods = {"name": pod_webhook.NAME, "clientConfig": {"caBundle": "Y2E=", "service": {"namespace": namespace}}}
    return {"kind": pod_webhook.KIND, "metadata": {"name": pod_webhook.WEBHOOKS.name}, "webhooks": [OTHER, pods]}


@pytest.fixture
def clusters():
    made = FakeFederation()
    made.federation = officially(made.federation)
    return made


def test_step_adds_conditions_and_keeps_other_fields(clusters):
    trust_step.act(clusters.context())
    clusters.clusters["eks"].put(create_webhooks())
    (result,) = runner.run(clusters.context(), runner.STEPS[:1])
    assert [change.datacenter for change in result.changes] == ["eks"]
    expected = create_webhooks()["webhooks"][1] | {"matchConditions": pod_webhook.create_conditions({})}
    assert clusters.clusters["eks"].get(pod_webhook.WEBHOOKS)["webhooks"] == [OTHER, expected]
    assert pod_webhook.plan(clusters.context()) == ()


def test_webhook_of_other_installation_is_not_changed(clusters):
    clusters.clusters["aks"].put(create_webhooks())
    assert pod_webhook.plan(clusters.context()) == ()
    trust_step.create_credentials(clusters.context())
    assert pod_webhook.plan(clusters.context()) == (), "the cluster has no marker"
    trust_step.act(clusters.context())
    clusters.clusters["aks"].put(create_webhooks("other"))
    assert pod_webhook.plan(clusters.context()) == ()


def test_new_cluster_without_conditions_is_refused(clusters):
    (problem,) = pod_webhook.check_versions(clusters.context(), OLD)
    assert problem.message.startswith("aks: with Kubernetes v1.27.16-eks-1, the cluster can't create any pod")
    assert problem.hint.endswith("--chart light")


def test_existing_cluster_without_conditions_gets_warning(clusters):
    clusters.control()
    assert list(pod_webhook.check_versions(clusters.context(), OLD)) == []
    assert [event.scope for event in clusters.events if isinstance(event, Note)] == ["aks"]


def test_own_selector_allows_old_cluster(clusters):
    values = {"connectInject": {"namespaceSelector": "matchLabels: {mesh: 'true'}"}}
    datacenters = tuple(replace(dc, values=values) for dc in clusters.federation.datacenters)
    clusters.federation = replace(clusters.federation, datacenters=datacenters)
    assert list(pod_webhook.check_versions(clusters.context(), OLD)) == []


def test_chart_that_ignores_conditions_is_refused():
    with pytest.raises(MeshkitError, match="would block all new pods"):
        pod_webhook.check_chart([create_webhooks()])
