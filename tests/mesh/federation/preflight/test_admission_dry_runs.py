"""Test the dry run of workloads and their pods."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from fakes.federation import OFFICIAL, FakeFederation, described
from fakes.helm import FakeHelm
from meshkit.base.errors import ForbiddenError, MeshkitError
from meshkit.base.events import Note
from meshkit.base.kubernetes import create_namespace
from meshkit.base.model.changes import UpgradeTarget
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.preflight import admission_dry_runs, chart_checks
from meshkit.mesh.federation.upgrade import upgrade_plan

DENIED = "ValidatingAdmissionPolicy 'team' with binding 'team' denied request: add the label team"


@pytest.fixture
def world() -> FakeFederation:
    """Return two new clusters. Only eks has the namespace."""
    made = FakeFederation()
    made.federation = described(gateways=2)
    made.clusters["eks"].put(create_namespace("consul"))
    return made


def refuse(kind: str, text: str) -> Callable[[Manifest], None]:
    def validate(manifest: Manifest) -> None:
        if manifest["kind"] == kind:
            raise ForbiddenError(f'objects "{manifest["metadata"]["name"]}" is forbidden: {text}')

    return validate


def limit_containers(world: FakeFederation, room: int) -> None:
    """Give eks a quota with room for this many containers. A new datacenter has five."""

    def validate(manifest: Manifest) -> None:
        if manifest["kind"] == "Pod" and len(manifest["spec"]["containers"]) > room:
            raise ForbiddenError('pods "x" is forbidden: exceeded quota: small')

    world.clusters["eks"].put({"kind": "ResourceQuota", "metadata": {"name": "small", "namespace": "consul"}})
    world.clusters["eks"].validators.append(validate)


def change_values(world: FakeFederation, part: str) -> None:
    aks, eks = world.federation.datacenters
    world.federation = replace(world.federation, datacenters=(aks, replace(eks, values={part: {"logLevel": "debug"}})))


def list_notes(world: FakeFederation) -> str:
    return "\n".join(event.text for event in world.events if isinstance(event, Note))


@pytest.mark.parametrize("name", ["aks", "eks"], ids=["new namespace", "existing namespace"])
@pytest.mark.parametrize(("kind", "what"), [("StatefulSet", ""), ("Pod", "the pods of ")])
def test_policy_fails_before_load_balancers(world: FakeFederation, name: str, kind: str, what: str) -> None:
    world.clusters[name].validators.append(refuse(kind, DENIED))
    with pytest.raises(MeshkitError) as raised:
        runner.run(world.context())
    assert raised.value.message == f"{name}: namespace consul refuses {what}statefulset/consul-server: {DENIED}"
    assert "exempt namespace consul" in raised.value.hint
    assert [cluster.list("Service", "consul") for cluster in world.clusters.values()] == [[], []]


@pytest.mark.parametrize("kind", ["MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"])
def test_refused_webhook_names_light_chart(world: FakeFederation, monkeypatch: pytest.MonkeyPatch, kind: str) -> None:
    webhook = {"kind": kind, "metadata": {"name": "injector"}}
    monkeypatch.setattr(FakeHelm, "template", lambda *_: [webhook])
    federation = described(api_server="https://api.example:6443")
    world.federation = replace(federation, chart="hashicorp", chart_path=str(OFFICIAL), chart_version="2.1.0")
    for cluster in world.clusters.values():
        cluster.validators.append(refuse(kind, DENIED))
    world.clusters["eks"].put(webhook)  # Helm doesn't have to create this one

    (problem,) = chart_checks.find_problems(world.context())

    assert problem.message == f"aks: the cluster refuses the official chart's {kind} injector"
    assert DENIED in problem.detail
    assert problem.hint.endswith("--chart light")


def test_only_missing_claims_are_tested() -> None:
    template = {"metadata": {"name": "data"}, "spec": {"resources": {"requests": {"storage": "10Gi"}}}}
    spec = {"replicas": 3, "volumeClaimTemplates": [template]}
    servers = {"kind": "StatefulSet", "metadata": {"name": "server", "namespace": "consul"}, "spec": spec}

    claims = admission_dry_runs.create_claims(admission_dry_runs.Workload(servers), {"data-server-0"})

    assert [claim["metadata"]["name"] for claim in claims] == ["data-server-1", "data-server-2"]
    assert admission_dry_runs.combine_claims(claims)["spec"]["resources"]["requests"] == {"storage": "20480Mi"}


def test_quota_for_load_balancers_fails_before_the_first_one(world: FakeFederation) -> None:
    world.clusters["eks"].validators.append(refuse("Service", "exceeded quota: small"))
    with pytest.raises(MeshkitError, match="refuses service/meshkit-mesh-gateway: exceeded quota: small") as raised:
        runner.run(world.context())
    assert raised.value.hint.endswith("describe resourcequota")
    assert [cluster.list("Service", "consul") for cluster in world.clusters.values()] == [[], []]


def test_plan_creates_no_namespace(world: FakeFederation) -> None:
    assert [(change.action, change.datacenter) for change in admission_dry_runs.plan(world.context())] == [
        ("verify", "aks")
    ]
    assert world.clusters["aks"].find(Ref("Namespace", "consul")) is None


def test_limit_range_is_reported(world: FakeFederation) -> None:
    world.clusters["eks"].validators.append(
        refuse("Pod", "maximum memory usage per Container is 1Gi, but limit is 4Gi")
    )
    with pytest.raises(MeshkitError, match="usage per Container is 1Gi") as raised:
        admission_dry_runs.plan(world.context())
    assert raised.value.hint.endswith("kubectl --context eks -n consul describe limitrange")


def test_quota_counts_all_pods(world: FakeFederation) -> None:
    limit_containers(world, 4)
    with pytest.raises(MeshkitError, match="refuses the 5 new pods together: exceeded quota: small"):
        admission_dry_runs.plan(world.context())


def test_quota_on_number_of_pods_is_reported(world: FakeFederation) -> None:
    status = {"hard": {"pods": "4"}, "used": {"pods": "1"}}
    metadata = {"name": "few", "namespace": "consul"}
    world.clusters["eks"].put({"kind": "ResourceQuota", "metadata": metadata, "status": status})
    with pytest.raises(MeshkitError, match="exceeded quota: few, requested: pods=5, used: pods=1, limited: pods=4"):
        admission_dry_runs.plan(world.context())


def test_full_quota_fails_only_rollouts_with_extra_pod(world: FakeFederation) -> None:
    limit_containers(world, 6)
    runner.run(world.context())
    assert "later rollouts of deployment/consul-mesh-gateway need room for one more pod" in list_notes(world)
    limit_containers(world, 0)
    change_values(world, "server")
    assert admission_dry_runs.plan(world.context()) == ()
    change_values(world, "meshGateway")
    with pytest.raises(MeshkitError, match="the extra pod for the rollout of deployment/consul-mesh-gateway"):
        admission_dry_runs.plan(world.context())


def test_only_changed_releases_are_tested(world: FakeFederation) -> None:
    runner.run(world.context())
    world.clusters["eks"].validators.append(refuse("Pod", DENIED))
    assert admission_dry_runs.plan(world.context()) == ()
    with pytest.raises(MeshkitError, match="can't install the new chart"):
        upgrade_plan.create_plan(world.context(), UpgradeTarget("2.1.2"))


def test_missing_permission_is_only_noted(world: FakeFederation) -> None:
    world.clusters["eks"].validators.append(refuse("Pod", 'User "ann" cannot create resource "pods" in API group ""'))
    world.clusters["eks"].faults.forbid("list", "resourcequotas")
    admission_dry_runs.plan(world.context())
    assert "could not be checked without permission to create pods" in list_notes(world)


def test_policy_about_missing_service_account_is_ignored(world: FakeFederation) -> None:
    world.clusters["eks"].validators.append(refuse("Pod", "denied request: don't use the default service account"))
    assert admission_dry_runs.find_problems(world.context(), world.federation.secondaries) == ()


def test_variable_skips_test(world: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    world.clusters["eks"].validators.append(refuse("Pod", DENIED))
    monkeypatch.setenv(admission_dry_runs.SKIP, "1")
    assert admission_dry_runs.plan(world.context()) == ()


def test_pod_has_volumes_of_claims_and_an_existing_account() -> None:
    template = {"metadata": {}, "spec": {"serviceAccountName": "server", "containers": []}}
    spec = {"template": template, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}
    rendered = [
        {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "server"}, "spec": spec},
        {"kind": "Job", "metadata": {"name": "cleanup", "annotations": {"helm.sh/hook": "pre-delete"}}},
    ]
    (workload,) = map(admission_dry_runs.Workload, admission_dry_runs.select_workloads(rendered, "consul", "mesh"))
    pods = [admission_dry_runs.create_pod(workload, accounts)["spec"] for accounts in ([], ["server"])]
    assert [pod["serviceAccountName"] for pod in pods] == ["default", "server"]
    assert pods[0]["volumes"] == [{"name": "data", "persistentVolumeClaim": {"claimName": "data-server-0"}}]
