"""Test how preflight tests the connections that the official chart needs."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any, Literal

import pytest

from fakes import plans
from fakes.faults import Killed, Killer
from fakes.federation import FakeFederation, described, officially
from fakes.network import DROPPED, REACHED, REFUSED, TIMED_OUT
from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.events import Note
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import federation_lock, runner
from meshkit.mesh.federation.charts.official import network_test, resource_store
from meshkit.mesh.federation.charts.official.network_test import CLIENT, LISTENER
from meshkit.mesh.federation.removal import teardown
from meshkit.mesh.federation.steps import preflight_step

PREFLIGHT = [step for step in runner.STEPS if step.name == "preflight"]


def create_world() -> FakeFederation:
    world = FakeFederation(polls=0)
    world.federation = officially(world.federation)
    return world


@pytest.fixture
def world() -> FakeFederation:
    return create_world()


def change(world: FakeFederation, name: str, **fields: Any) -> None:
    datacenters = tuple(replace(dc, **fields) if dc.name == name else dc for dc in world.federation.datacenters)
    world.federation = replace(world.federation, datacenters=datacenters)


def run(world: FakeFederation, killer: Killer | None = None) -> list[str]:
    """Run preflight under the lock, and return its notes."""
    with federation_lock.held(world.context(killer=killer, timeout_s=600)) as locked:
        runner.run(locked, PREFLIGHT)
    return [f"{event.scope}: {event.text}" for event in world.events if isinstance(event, Note)]


def fail(world: FakeFederation) -> CombinedError:
    with pytest.raises(CombinedError) as raised:
        runner.run(world.context())
    assert list_leftovers(world) == []
    return raised.value


def list_leftovers(world: FakeFederation) -> list[str]:
    return [each for cluster in world.clusters.values() for each in cluster.everything() if "network-test" in each]


def list_jobs(world: FakeFederation) -> dict[str, list[str]]:
    return {name: sorted(job["metadata"]["name"] for job in each.jobs) for name, each in world.networks.items()}


def get_pod(world: FakeFederation, name: str, job: str) -> dict[str, Any]:
    return next(each for each in world.networks[name].jobs if each["metadata"]["name"] == job)["spec"]["template"]


def waiting(reason: str, message: str = "") -> dict[str, Any]:
    state = {"waiting": {"reason": reason, "message": message}}
    return {"phase": "Pending", "containerStatuses": [{"name": "test", "ready": False, "state": state}]}


def test_open_network_passes_without_notes_or_leftovers(world: FakeFederation) -> None:
    assert run(world) == []
    assert list_jobs(world) == {"aks": [LISTENER, CLIENT], "eks": [LISTENER]}
    command = get_pod(world, "aks", CLIENT)["spec"]["containers"][0]["command"]
    assert command[4:] == ["eks", "https://eks.example:6443", "CA of eks"]
    assert list_leftovers(world) == []


def test_all_blocked_connections_are_reported_before_anything_is_installed(world: FakeFederation) -> None:
    for each in world.networks.values():
        each.calls = [DROPPED]
    world.networks["aks"].results = {"eks": TIMED_OUT}
    error = fail(world)
    assert [each.message.partition(",")[0] for each in error.errors] == [
        "aks: the API server can't reach pods on TCP 8080",
        "eks: pods in aks can't reach the API server https://eks.example:6443",
        "eks: the API server can't reach pods on TCP 8080",
    ]
    assert error.hint.endswith("set 'chart: light' in mesh.yaml, or use --chart light")
    assert error.__notes__[1] == "left in eks: namespace consul. To delete it: kubectl --context eks delete ns consul"
    assert [each for each in world.clusters["eks"].everything() if "consul" in each] == ["Namespace /consul"]
    assert world.state.identity() is None, "a saved federation could not change to the light chart"


@pytest.mark.parametrize(
    ("platform", "port", "api_server"),
    [
        ("eks", "node_security_group_additional_rules", "publicAccessCidrs"),
        ("gke", "firewall-rules create", "--master-authorized-networks"),
        ("aks", "network security groups", "--api-server-authorized-ip-ranges"),
        ("lab", "meshkit lab up eks --", "meshkit lab up eks --"),
        ("", "allow TCP 8080", "outbound addresses"),
    ],
)
def test_hints_have_platforms_rules(world: FakeFederation, platform: str, port: str, api_server: str) -> None:
    change(world, "eks", platform=platform)
    world.networks["eks"].calls, world.networks["aks"].results = [DROPPED], {"eks": TIMED_OUT}
    first, second = fail(world).errors
    assert api_server in first.hint
    assert port in second.hint


def test_overlay_network_on_eks_gets_no_firewall_rule(world: FakeFederation) -> None:
    change(world, "eks", platform="eks")
    world.networks["eks"].calls = ["Address is not allowed"]
    assert fail(world).errors[0].hint.startswith("use a CNI plugin that gives pods addresses of the VPC")


@pytest.mark.parametrize(
    ("result", "words"),
    [("60 curl: (60) SSL certificate problem", "not from the cluster's own CA"), ("6 curl: (6)", "can't resolve")],
)
def test_unusable_url_names_its_setting(world: FakeFederation, result: str, words: str) -> None:
    world.networks["aks"].results = {"eks": result}
    (error,) = fail(world).errors
    assert words in error.text
    assert error.hint.endswith("datacenters.eks.k8sAuthMethodHost")


def test_late_endpoints_and_rules_are_no_problem(world: FakeFederation) -> None:
    world.networks["eks"].calls = [REFUSED, DROPPED, DROPPED, REACHED]
    assert run(world) == []


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        pytest.param({"calls": [REFUSED]}, "connection refused", id="refused"),
        pytest.param({"calls": ["No agent available"]}, "No agent available", id="no tunnel"),
        pytest.param({"status": waiting("ContainerCreating")}, "not running yet", id="slow image"),
        pytest.param({"status": {"phase": "Failed"}, "calls": [DROPPED]}, "failed", id="no nc"),
        pytest.param({"results": {"eks": "127 sh: curl: not found"}}, "curl: not found", id="no curl"),
        pytest.param({"results": {"eks": ""}}, "logged no result", id="no log"),
    ],
)
def test_test_without_result_is_a_note(world: FakeFederation, fields: dict[str, Any], words: str) -> None:
    vars(world.networks["aks"]).update(fields)
    notes = run(world)
    assert any(note.startswith("aks: could not verify that ") and words in note for note in notes), notes
    assert list_leftovers(world) == []


def test_refused_webhook_is_a_note_and_other_tests_run(world: FakeFederation) -> None:
    def refuse(manifest: dict[str, Any], _: object) -> None:
        if manifest["kind"] == network_test.WEBHOOK_KIND:
            raise MeshkitError("policy no-webhooks denied request")

    world.clusters["aks"].admission = refuse
    world.networks["aks"].results = {"eks": TIMED_OUT}
    assert len(fail(world).errors) == 1
    assert any("no-webhooks" in event.text for event in world.events if isinstance(event, Note))


@pytest.mark.parametrize(
    ("answer", "hint"), [("not found", "check the registry"), ("i/o timeout", "--image-registry HOST")]
)
def test_image_that_cant_be_pulled_is_an_error(world: FakeFederation, answer: str, hint: str) -> None:
    world.networks["aks"].status = waiting("ErrImagePull", f"failed to do request: {answer}")
    error = fail(world)
    (problem,) = error.errors
    assert problem.text.endswith(f"can't pull image hashicorp/consul:2.1.0: {answer}")
    assert hint in problem.hint
    assert "light" not in error.hint


@pytest.mark.parametrize(
    ("selector", "is_error"),
    [
        ({}, True),
        ({"matchLabels": {"app": "consul"}}, True),
        ({"matchLabels": {"app": "shop", "tier": "web"}}, True),
        ({"matchLabels": {"component": "connect-injector"}}, False),
        ({"matchLabels": {"app": "consul", "chart": "consul-helm"}}, False),
        ({"matchExpressions": [{"key": "component", "operator": "NotIn", "values": ["connect-injector"]}]}, False),
    ],
)
def test_policy_that_treats_injector_differently_prevents_verdict(
    world: FakeFederation, selector: dict[str, Any], *, is_error: bool
) -> None:
    metadata = {"name": "theirs", "namespace": "consul"}
    world.clusters["eks"].put({"kind": "NetworkPolicy", "metadata": metadata, "spec": {"podSelector": selector}})
    world.networks["eks"].calls = [DROPPED]
    if is_error:
        assert len(fail(world).errors) == 1
    else:
        (note,) = run(world)
        assert "NetworkPolicy theirs may treat Consul's pods differently" in note


def test_pods_use_users_values(world: FakeFederation) -> None:
    values = {
        "global": {"imagePullSecrets": [{"name": "mirror"}], "extraLabels": {"team": "sre"}},
        "server": {"tolerations": "- key: servers", "extraEnvironmentVars": {"https_proxy": "http://p", "OTHER": 1}},
        "connectInject": {"nodeSelector": "pool: system", "affinity": "nodeAffinity: {a: b}\npodAffinity: {c: d}"},
    }
    change(world, "aks", values=values)
    world.clusters["aks"].patch(Ref("Node", "aks-node"), {"metadata": {"labels": {"pool": "system"}}})
    world.federation = replace(world.federation, image_registry="mirror.example")
    run(world)
    listener, client = (get_pod(world, "aks", job) for job in (LISTENER, CLIENT))
    for pod in (listener, client):
        assert pod["spec"]["containers"][0]["image"] == "mirror.example/hashicorp/consul:2.1.0"
        assert pod["spec"]["imagePullSecrets"] == [{"name": "mirror"}]
        assert pod["metadata"]["labels"]["team"] == "sre"
    assert listener["spec"]["nodeSelector"] == {"kubernetes.io/os": "linux", "pool": "system"}
    assert listener["spec"]["affinity"] == {"nodeAffinity": {"a": "b"}}
    assert client["spec"]["tolerations"] == [{"key": "servers"}]
    assert client["spec"]["containers"][0]["env"] == [{"name": "https_proxy", "value": "http://p"}]


def test_jobs_outlast_the_longest_test() -> None:
    assert network_test.DEADLINE_S > network_test.START_S + network_test.ANSWER_S


@pytest.mark.parametrize(
    ("url", "doubt"),
    [
        ("https://gke-1a-2.europe-west1.gke.goog", "belong to a proxy"),
        ("https://rancher.example/k8s/clusters/c-1", "belong to a proxy"),
        ("https://10.0.0.1", "10.0.0.1 is in a private network"),
        ("https://[oops", "invalid"),
    ],
)
def test_plan_writes_nothing_and_lists_untested_connections(world: FakeFederation, url: str, doubt: str) -> None:
    change(world, "eks", api_server=url)
    killer = Killer(at_write=0)
    changes = network_test.plan(world.context(killer=killer))
    assert killer.writes == 0
    assert [(each.action, each.datacenter) for each in changes] == [("verify", dc) for dc in ("aks", "eks", "eks")]
    assert all(each.why.startswith("not tested yet") for each in changes)
    assert doubt in changes[-1].why


def test_only_new_connections_are_tested_later(official: FakeFederation) -> None:
    assert preflight_step.plan(official.context()) == ()
    official.add_cluster("gke")
    official.federation = officially(described(("aks", "eks", "gke")))
    for each in official.networks.values():
        each.jobs.clear()
    official.networks["aks"].results = {"gke": TIMED_OUT}
    error = fail(official)
    assert list_jobs(official) == {"aks": [CLIENT], "eks": [], "gke": [LISTENER]}
    assert get_pod(official, "aks", CLIENT)["spec"]["containers"][0]["command"][4::3] == ["gke"]
    assert "Only a new federation can use" in error.hint


def test_changed_url_is_tested(official: FakeFederation) -> None:
    change(official, "eks", values={"global": {"federation": {"k8sAuthMethodHost": "https://new.example/"}}})
    assert [each.what for each in preflight_step.plan(official.context())] == [
        "that pods in aks reach the API server https://new.example"
    ]


def test_variable_skips_test(world: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(network_test.SKIP, "1")
    assert network_test.plan(world.context()) == ()


def test_gitops_keeps_objects_without_helm_release(world: FakeFederation) -> None:
    world.federation = replace(world.federation, gitops=True)
    account = {"name": "consul-server", "namespace": "consul", "labels": {"app": "consul", "release": "consul"}}
    world.clusters["aks"].put({"kind": "ServiceAccount", "metadata": account})
    run(world)
    assert list_jobs(world)["eks"] == [LISTENER]
    assert world.clusters["aks"].find(Ref("ServiceAccount", "consul-server", "consul"))


@pytest.mark.long
@pytest.mark.parametrize("moment", ["before", "after"])
@pytest.mark.parametrize("chart", ["official", "light"])
def test_next_run_cleans_up_after_interruption_at_any_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, moment: Literal["before", "after"], chart: str
) -> None:
    counter = Killer(at_write=0)
    runner.run(create_world().context(killer=counter), PREFLIGHT)
    assert counter.writes > 15
    for place in range(1, counter.writes + 1):
        monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / str(place)))
        world = create_world()
        with pytest.raises(Killed):
            runner.run(world.context(killer=Killer(place, moment)), PREFLIGHT)
        if chart == "light":
            world.federation = described()
        assert run(world) == [], f"write {place}"
        assert list_leftovers(world) == [], f"write {place}"


def test_destroy_removes_objects_of_killed_run(official: FakeFederation) -> None:
    cluster, (_, eks) = official.clusters["eks"], official.federation.datacenters
    cluster.create(network_test.create_webhook(cluster.find(Ref("Namespace", "consul")) or {}))
    cluster.create(network_test.create_service(cluster.create(network_test.create_listener(official.federation, eks))))
    cluster.put({"kind": "Namespace", "metadata": {"name": "consul"}})  # the user's namespace stays
    teardown.destroy_federation(plans.for_removal(official.context()), official.federation.datacenters)
    assert list_leftovers(official) == []


def test_test_needs_the_lease(world: FakeFederation, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with federation_lock.held(world.context()) as other:
        other.acquire_lease()
        monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "elsewhere"))
        with pytest.raises(MeshkitError, match="has been changing federation"):
            run(world)
    assert list_jobs(world) == {"aks": [], "eks": []}


def test_hint_for_silent_webhook_names_port(world: FakeFederation) -> None:
    error = resource_store.convert_error(MeshkitError("failed calling webhook"), world.federation.primary)
    assert "TCP 8080" in error.hint
