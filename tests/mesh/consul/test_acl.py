"""Test ACL policies and tokens.

Test interpreting the status of ACL replication.
"""

from __future__ import annotations

from typing import Any

import pytest

from meshkit.mesh.consul import acl, consul_names
from meshkit.mesh.consul.acl import POLICIES, TokenSpec, tokens

SPEC = TokenSpec("probe", ("meshkit-probe",), ("mesh-probe-aks", "mesh-probe-eks"))


def held(**changes: Any) -> dict[str, Any]:
    """Return a token as Consul returns it."""
    read = SPEC.body() | {
        "AccessorID": "x",
        "Policies": [{"ID": "1", "Name": "meshkit-probe"}],
        "CreateIndex": 5,
        "Hash": "y",
    }
    return read | changes


def test_all_tokens_except_management_token_are_created() -> None:
    assert {spec.name for spec in tokens(["aks", "eks"])} == set(consul_names.TOKENS) - {"bootstrap"}


def test_token_set_has_only_policies_of_written_tokens() -> None:
    chosen = acl.TokenSet(primary=("bootstrap", "probe"), secondary=("replication", "probe"), written=("probe",))
    assert [token.name for token in chosen.create_specs(["aks"])] == ["probe"]
    assert list(chosen.policies) == ["meshkit-probe"]
    assert chosen.names == {"bootstrap", "replication", "probe"}


def test_policies_match_tokens() -> None:
    assert {name for spec in tokens(["aks"]) for name in spec.policies} == set(POLICIES)


def test_only_replication_policy_can_write_acls() -> None:
    assert [name for name, rules in POLICIES.items() if 'acl = "write"' in rules] == ["meshkit-replication"]


def test_dns_policy_is_read_only() -> None:
    assert '"write"' not in POLICIES["meshkit-dns"]


def test_probe_token_has_service_identity_per_datacenter() -> None:
    probe = next(spec for spec in tokens(["aks", "eks"]) if spec.name == "probe")
    assert probe.services == ("mesh-probe-aks", "mesh-probe-eks")


def test_matches_accepts_created_token() -> None:
    assert SPEC.matches(held())
    assert SPEC.matches(held(Roles=None, NodeIdentities=[], TemplatedPolicies=None))
    assert TokenSpec("agent", ("a",)).matches({"Policies": [{"Name": "a"}], "ServiceIdentities": None})


DIFFERENT: dict[str, dict[str, Any]] = {
    "no policy": {"Policies": None},
    "another policy": {"Policies": [{"Name": "other"}]},
    "one policy more": {"Policies": [{"Name": "meshkit-probe"}, {"Name": "global-management"}]},
    "a service less": {"ServiceIdentities": [{"ServiceName": "mesh-probe-aks"}]},
    "a service more": {"ServiceIdentities": [*SPEC.body()["ServiceIdentities"], {"ServiceName": "web"}]},
    "a service in one datacenter only": {
        "ServiceIdentities": [
            {"ServiceName": "mesh-probe-aks"},
            {"ServiceName": "mesh-probe-eks", "Datacenters": ["aks"]},
        ]
    },
    "a role": {"Roles": [{"Name": "admin"}]},
    "a node identity": {"NodeIdentities": [{"NodeName": "n", "Datacenter": "aks"}]},
    "a templated policy": {"TemplatedPolicies": [{"TemplateName": "builtin/service"}]},
}


@pytest.mark.parametrize("changes", DIFFERENT.values(), ids=DIFFERENT.keys())
def test_matches_rejects_other_permissions(changes: dict[str, Any]) -> None:
    assert not SPEC.matches(held(**changes))


def test_body_contains_no_secret() -> None:
    assert not {"SecretID", "AccessorID"} & set(SPEC.body())


@pytest.mark.parametrize(
    ("status", "reason"),
    [
        pytest.param({"Enabled": False}, "ACL replication is disabled", id="off"),
        pytest.param({"Enabled": True, "Running": False}, "ACL replication is not running", id="not running"),
        pytest.param(
            {
                "Enabled": True,
                "Running": True,
                "LastError": "2026-01-02T00:00:00Z",
                "LastSuccess": "2026-01-01T00:00:00Z",
                "LastErrorMessage": "no path",
            },
            "ACL replication failed: no path",
            id="failing since the last success",
        ),
        pytest.param(
            {"Enabled": True, "Running": True, "LastSuccess": "2026-01-01T00:00:00Z", "ReplicatedTokenIndex": 0},
            "ACL tokens have not been replicated yet",
            id="running, but without tokens",
        ),
        pytest.param(
            {
                "Enabled": True,
                "Running": True,
                "LastError": "2026-01-01T00:00:00Z",
                "LastSuccess": "2026-01-02T00:00:00Z",
                "ReplicatedTokenIndex": 7,
            },
            "",
            id="works since the last failure",
        ),
    ],
)
def test_find_replication_problem(status: dict[str, Any], reason: str) -> None:
    assert acl.find_replication_problem(status) == reason
