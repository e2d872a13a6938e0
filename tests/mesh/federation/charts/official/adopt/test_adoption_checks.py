"""Test the reasons why installations can't form a federation."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from fakes.installations import Made, values
from meshkit.base.kubernetes import merge_values
from meshkit.clusters.backends.client_protocols import InstalledChart
from meshkit.mesh.federation.charts.official.adopt import adoption_checks, existing_consul
from meshkit.mesh.federation.charts.official.adopt.existing_consul import ClusterSecrets, Installation
from meshkit.mesh.federation.markers import Marker
from meshkit.mesh.pki.secret_types import GossipKey, PrivateKey

MADE, OTHER = Made(), Made()
SECRETS = ClusterSecrets(
    MADE.authority.certificate_pem,
    "secret consul-ca-cert",
    PrivateKey(MADE.key_pem),
    "secret consul-ca-key",
    MADE.gossip,
    MADE.bootstrap,
)
AKS = Installation(
    "aks",
    "consul",
    "consul",
    "consul",
    "1.22.7",
    1,
    values("aks"),
    SECRETS,
    InstalledChart("consul", "1.9.11", "1.22.7"),
)
EKS = replace(AKS, context="eks", values=values("eks"), secrets=replace(SECRETS, key=None, key_from=""))
Change = Callable[[Installation], Installation]


def with_values(**more: Any) -> Change:
    return lambda one: replace(one, values=merge_values(one.values, more))


def with_secrets(**more: Any) -> Change:
    return lambda one: replace(one, secrets=replace(one.secrets, **more))


def rsa_key() -> PrivateKey:
    key = rsa.generate_private_key(65537, 2048)
    form, encryption = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    return PrivateKey(key.private_bytes(serialization.Encoding.PEM, form, encryption).decode())


def test_valid_installations_have_no_problems() -> None:
    assert list(adoption_checks.find_problems((AKS, EKS), "aks")) == []
    assert [row.fact for row in existing_consul.create_rows((AKS, EKS)) if row.differs] == []


REASONS = {
    "same name": (with_values(**{"global": {"datacenter": "aks"}}), "2 clusters use the datacenter name aks"),
    "invalid name": (with_values(**{"global": {"datacenter": "EKS_1"}}), "invalid datacenter name EKS_1"),
    "TLS disabled": (with_values(**{"global": {"tls": {"enabled": False}}}), "eks: TLS is disabled"),
    "ACLs disabled": (with_values(**{"global": {"acls": {"manageSystemACLs": False}}}), "eks: ACLs are disabled"),
    "another CA": (with_secrets(ca=OTHER.authority.certificate_pem), "the installations have different CAs"),
    "expired CA": (lambda one: replace(one, has_expired_ca=True), "eks: the CA has expired"),
    "no CA": (with_secrets(ca=""), "eks: the CA certificate is missing"),
    "unreadable CA": (with_secrets(ca="-----BEGIN"), "eks: the CA certificate is missing"),
    "another gossip key": (with_secrets(gossip=GossipKey.create()), "the installations have different gossip keys"),
    "no gossip key": (with_secrets(gossip=None), "eks: the installation has no gossip key"),
    "unknown chart": (
        lambda one: replace(one, chart=InstalledChart("consul", "1.4.0", "1.18.0")),
        "chart consul 1.4.0 is not supported",
    ),
    "no Helm release": (lambda one: replace(one, chart=None, values={}), "does not belong to a Helm release"),
    "another release name": (
        lambda one: replace(one, release="mesh", prefix="mesh-consul"),
        "the Helm release is named mesh",
    ),
    "another domain": (with_values(**{"global": {"domain": "mesh"}}), "eks: the DNS domain is mesh"),
    "secrets in Vault": (
        with_values(**{"global": {"secretsBackend": {"vault": {"enabled": True}}}}),
        "eks: the installation keeps its secrets in Vault",
    ),
    "admin partitions": (
        with_values(**{"global": {"adminPartitions": {"enabled": True}}}),
        "the installation uses admin partitions",
    ),
    "external servers": (with_values(externalServers={"enabled": True}), "the Consul servers are outside"),
    "incompatible versions": (
        lambda one: replace(one, version="1.18.3"),
        "1.22.7 and 1.18.3 can't be in the same federation",
    ),
    "already adopted": (
        lambda one: replace(one, marker=Marker("11111111", "shop", "eks", "")),
        "Consul already belongs to federation shop",
    ),
    "missing primary": (
        with_values(**{"global": {"federation": {"enabled": True, "primaryDatacenter": "gke"}}}),
        "the installation is a secondary of gke, but the command does not include gke",
    ),
}


BOTH = "aks and eks"
FIXES = {
    "same name": (BOTH, "reinstall Consul with a unique global.datacenter"),
    "invalid name": ("eks", "reinstall Consul with another global.datacenter"),
    "TLS disabled": ("eks", "set global.tls.enabled: true"),
    "ACLs disabled": ("eks", "set global.acls.manageSystemACLs: true"),
    "another CA": (BOTH, "reinstall Consul with the same CA in global.tls.caCert"),
    "expired CA": ("eks", "reinstall Consul with a new CA"),
    "no CA": ("eks", "set global.tls.caCert.secretName"),
    "unreadable CA": ("eks", "set global.tls.caCert.secretName"),
    "another gossip key": (BOTH, "consul keyring -install KEY && consul keyring -use KEY"),
    "no gossip key": ("eks", "set global.gossipEncryption.secretName"),
    "unknown chart": ("eks", "use one of these versions of HashiCorp's chart consul: 1."),
    "no Helm release": ("eks", "reinstall Consul with Helm"),
    "another release name": ("eks", "reinstall Consul as release consul with global.name: consul"),
    "another domain": ("eks", "set global.domain: consul"),
    "secrets in Vault": ("eks", "global.secretsBackend.vault.enabled: false"),
    "admin partitions": ("eks", "global.adminPartitions.enabled: false"),
    "external servers": ("eks", "externalServers.enabled: false"),
    "incompatible versions": (BOTH, "upgrade the older installation"),
    "already adopted": ("eks", "meshkit federate CONTEXT --federation shop"),
    "missing primary": ("eks", "add the context of gke to the command"),
}
"""For each of REASONS, the clusters that have the problem and the fix in its hint."""


@pytest.mark.parametrize("reason", REASONS)
def test_problem_names_cluster_and_fix(reason: str) -> None:
    change, says = REASONS[reason]
    clusters, fix = FIXES[reason]
    found = adoption_checks.find_problems((AKS, change(EKS)), "aks")
    (problem,) = (each for each in found if says in each.message)
    assert problem.message.startswith(f"{clusters}: ")
    assert fix in problem.hint


@pytest.mark.parametrize(
    ("change", "says"),
    [
        pytest.param(with_secrets(key=None), "no cluster has the CA key", id="no key"),
        pytest.param(with_secrets(key=rsa_key()), "meshkit can't use the CA key", id="RSA key"),
        pytest.param(
            with_secrets(key=PrivateKey(OTHER.key_pem)), "meshkit can't use the CA key", id="key of another CA"
        ),
        pytest.param(with_secrets(key=PrivateKey("rubbish")), "meshkit can't use the CA key", id="invalid key"),
        pytest.param(with_secrets(bootstrap=None), "the ACL management token is missing", id="no management token"),
    ],
)
def test_primary_requires_ca_key_and_management_token(change: Change, says: str) -> None:
    found = list(adoption_checks.find_problems((change(AKS), EKS), "aks"))
    assert [says in problem.message for problem in found] == [True]


def test_primary_of_existing_federation_is_kept() -> None:
    follows = with_values(**{"global": {"federation": {"enabled": True, "primaryDatacenter": "aks"}}})(EKS)
    assert list(adoption_checks.find_problems((AKS, follows), "aks")) == []
    (problem, *_) = adoption_checks.find_problems((AKS, follows), "eks")
    assert "--primary aks" in problem.hint


def test_table_contains_no_secrets() -> None:
    shown = str(existing_consul.create_rows((AKS, EKS)))
    secrets = [MADE.gossip.reveal(), MADE.bootstrap.reveal(), *MADE.key_pem.splitlines()[1:3]]
    assert not [secret for secret in secrets if secret in shown or secret[:12] in shown]
    assert existing_consul.create_digest(MADE.gossip) in shown


def test_table_marks_differences() -> None:
    other = replace(EKS, values=values("aks"), secrets=replace(EKS.secrets, gossip=OTHER.gossip))
    assert [row.fact for row in existing_consul.create_rows((AKS, other)) if row.differs] == [
        "datacenter",
        "gossip key",
    ]
