"""Test the Helm value that limits the pod webhook. integration/official/test_first_run.py evaluates the conditions."""

from __future__ import annotations

import pytest
import yaml

from meshkit.mesh.federation.charts.official import pod_webhook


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
