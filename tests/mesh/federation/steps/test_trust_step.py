"""Test the step that creates certificates, keys and tokens."""

from __future__ import annotations

import base64
from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta

import pytest

from fakes.federation import FakeFederation
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation.steps import trust_step
from meshkit.mesh.pki import certs

YEAR = timedelta(days=365)


def get_server_fingerprint(mesh: FakeFederation, datacenter: str) -> str:
    """Return the fingerprint of a cluster's server certificate."""
    return certs.inspect(read_secret(mesh, datacenter, consul_names.SERVER_CERT, "tls.crt")).fingerprint


def read_secret(mesh: FakeFederation, datacenter: str, secret: str, key: str) -> str:
    """Return a value from a cluster's Secret."""
    found = mesh.clusters[datacenter].find(Ref("Secret", secret, "consul"))
    assert found, f"{datacenter} has no secret {secret}"
    return base64.b64decode(found["data"][key]).decode()


def list_secrets(mesh: FakeFederation, datacenter: str) -> set[str]:
    return {s["metadata"]["name"] for s in mesh.clusters[datacenter].list("Secret", "consul")}


def test_only_primary_has_bootstrap_token(mesh: FakeFederation) -> None:
    everywhere = {
        consul_names.CA,
        consul_names.SERVER_CERT,
        consul_names.FUTURE_CERTS,
        consul_names.GOSSIP,
        "meshkit-state",
    } | {secret for name, secret in consul_names.TOKENS.items() if name not in ("bootstrap", "replication")}
    assert list_secrets(mesh, "aks") == everywhere | {consul_names.TOKENS["bootstrap"]}
    assert list_secrets(mesh, "eks") == everywhere | {consul_names.TOKENS["replication"]}


def test_no_cluster_has_ca_key(mesh: FakeFederation) -> None:
    for cluster in mesh.clusters.values():
        keys = [
            secret["metadata"]["name"]
            for secret in cluster.list("Secret")
            for data in secret["data"].values()
            if b"PRIVATE KEY" in base64.b64decode(data)
        ]
        assert keys == [consul_names.FUTURE_CERTS] * 14 + [consul_names.SERVER_CERT]
    authority = (mesh.state.path / "authority.pem").read_text().partition("PRIVATE KEY-----\n")[2][:60]
    assert authority
    assert authority not in read_secret(mesh, "aks", consul_names.SERVER_CERT, "tls.key")


def test_datacenters_share_ca_and_gossip_key(mesh: FakeFederation) -> None:
    assert read_secret(mesh, "aks", consul_names.CA, "tls.crt") == read_secret(mesh, "eks", consul_names.CA, "tls.crt")
    assert read_secret(mesh, "aks", consul_names.GOSSIP, "key") == read_secret(mesh, "eks", consul_names.GOSSIP, "key")
    assert get_server_fingerprint(mesh, "aks") != get_server_fingerprint(mesh, "eks")


@pytest.mark.parametrize(
    ("age", "replaced"),
    [
        pytest.param(YEAR / 2, False, id="half"),
        pytest.param(YEAR * 0.66, False, id="shortly before two thirds"),
        pytest.param(YEAR * 0.67, True, id="shortly after two thirds"),
        pytest.param(YEAR * 1.5, True, id="expired"),
    ],
)
def test_server_certificate_is_renewed_after_two_thirds_of_its_life(
    mesh: FakeFederation, age: timedelta, *, replaced: bool
) -> None:
    before, authority = get_server_fingerprint(mesh, "eks"), read_secret(mesh, "eks", consul_names.CA, "tls.crt")
    mesh.clock.advance(age.total_seconds())
    changes = trust_step.plan(mesh.context())
    assert {c.action for c in changes} == ({"replace"} if replaced else set())
    assert {c.datacenter for c in changes} == ({"aks", "eks"} if replaced else set())
    trust_step.act(mesh.context())
    assert (get_server_fingerprint(mesh, "eks") != before) is replaced
    assert read_secret(mesh, "eks", consul_names.CA, "tls.crt") == authority
    assert trust_step.plan(mesh.context()) == ()


def test_certificate_with_other_names_is_replaced(mesh: FakeFederation) -> None:
    other = mesh.state.server_certificate("aks")
    assert other
    mesh.state.save_server_certificate("eks", *other)
    for name in (consul_names.SERVER_CERT, consul_names.FUTURE_CERTS):
        mesh.clusters["eks"].remove(Ref("Secret", name, "consul"))
    change, _ = trust_step.plan(mesh.context())
    assert (change.action, change.datacenter) == ("replace", "eks")
    assert change.why == "DNS names or IP addresses have changed"
    trust_step.act(mesh.context())
    assert trust_step.plan(mesh.context()) == ()


def test_certificate_has_names_from_values(mesh: FakeFederation) -> None:
    profile = certs.load_profile("server").sans(datacenter="eks", namespace="consul")
    for dns, ip in ((["consul.example.com", "localhost"], ["::1", "2001:DB8::0:1"]), ([], []), (["*.example.com"], [])):
        tls = {"serverAdditionalDNSSANs": dns, "serverAdditionalIPSANs": ip}
        aks, eks = mesh.federation.datacenters
        eks = replace(eks, values={"global": {"tls": tls}})
        mesh.federation = replace(mesh.federation, datacenters=(aks, eks))
        replaced = [(each.datacenter, each.why) for each in trust_step.plan(mesh.context()) if each.action == "replace"]
        assert replaced == [("eks", "DNS names or IP addresses have changed")] * 2  # also the future certificates
        trust_step.act(mesh.context())
        assert trust_step.plan(mesh.context()) == ()
        found = certs.inspect(read_secret(mesh, "eks", consul_names.SERVER_CERT, "tls.crt")).sans
        assert found.dns == (*profile.dns, *(name for name in dns if name != "localhost"))
        assert found.ip == (*profile.ip, *(["2001:db8::1"] if ip else []))


@pytest.mark.parametrize(
    "secret", sorted({consul_names.CA, consul_names.SERVER_CERT, consul_names.GOSSIP, consul_names.TOKENS["agent"]})
)
@pytest.mark.parametrize("damage", ["deleted", "changed"])
def test_deleted_or_changed_secret_is_restored(mesh: FakeFederation, secret: str, damage: str) -> None:
    ref = Ref("Secret", secret, "consul")
    before = mesh.clusters["eks"].find(ref)
    assert before
    if damage == "deleted":
        mesh.clusters["eks"].remove(ref)
    else:
        mesh.clusters["eks"].patch(ref, {"data": dict.fromkeys(before["data"], "Zm9yZWlnbg==")})
    (change,) = trust_step.plan(mesh.context())
    expected = {"deleted": "create", "changed": "update"}[damage]
    assert (change.action, change.what, change.datacenter) == (expected, f"Secret {secret}", "eks")
    trust_step.act(mesh.context())
    after = mesh.clusters["eks"].find(ref)
    assert after
    assert after["data"] == before["data"]


def test_additional_labels_are_ignored(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].patch(
        Ref("Secret", consul_names.GOSSIP, "consul"), {"metadata": {"labels": {"cost-center": "7"}}, "immutable": False}
    )
    assert trust_step.plan(mesh.context()) == ()


def test_new_namespace_is_labeled(mesh: FakeFederation) -> None:
    namespace = mesh.clusters["aks"].find(Ref("Namespace", "consul"))
    assert namespace
    assert namespace["metadata"]["labels"] == {"app.kubernetes.io/managed-by": "meshkit"}


def test_existing_namespace_is_not_changed(world: FakeFederation) -> None:
    made = world.clusters["aks"].put({"kind": "Namespace", "metadata": {"name": "consul", "labels": {"team": "sre"}}})
    for _ in range(2):
        trust_step.act(world.context())
        assert world.clusters["aks"].find(Ref("Namespace", "consul")) == made
    assert world.clusters["aks"].find(Ref("ConfigMap", "meshkit-federation", "consul"))


def test_marker_is_written_before_secrets(world: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    # The marker shows which federation the objects belong to, even if the run is interrupted.
    written: list[str] = []
    cluster = world.clusters["eks"]

    def watch(write: Callable[[Manifest], Manifest]) -> Callable[[Manifest], Manifest]:
        def watched(manifest: Manifest) -> Manifest:
            written.append(manifest["kind"])
            return write(manifest)

        return watched

    monkeypatch.setattr(cluster, "apply", watch(cluster.apply))
    monkeypatch.setattr(cluster, "create", watch(cluster.create))
    trust_step.act(world.context())
    assert written[:2] == ["Namespace", "ConfigMap"]
    # The marker gets the generation of the stored state.
    assert set(written[2:]) == {"Secret", "ConfigMap", "NetworkPolicy"}


def test_plan_creates_nothing(world: FakeFederation) -> None:
    changes = trust_step.plan(world.context())
    assert changes[0].what == f"CA, gossip key and ACL tokens in {world.state.path}"
    assert [c.datacenter for c in changes] == ["", "aks", "eks"]
    assert not world.state.path.exists()


def test_changed_layout_is_written_everywhere(mesh: FakeFederation) -> None:
    mesh.add_cluster("gke")
    mesh.grow(("aks", "eks", "gke"))
    found = [(c.action, c.what, c.datacenter) for c in trust_step.plan(mesh.context())]
    assert found == [
        ("update", f"desired state in {mesh.state.path}", ""),
        ("update", "ConfigMap meshkit-federation", "aks"),
        ("update", "ConfigMap meshkit-federation", "eks"),
        ("create", "server certificate", "gke"),
        ("create", "future server certificates", "gke"),
    ]
