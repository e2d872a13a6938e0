"""Test finding the tokens of a path and checking their rights."""

from __future__ import annotations

import pytest

from fakes import envoy as pages
from fakes.shop import Shop
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Right, TokenCheck
from meshkit.mesh.consul import envoy_admin

SECRET = "canary-secret"
IDENTITY = {"ServiceName": "frontend"}
LOGIN = {"AuthMethod": "kubernetes", "Description": 'token created via login: {"pod":"shop/frontend"}'}


def give_token(shop: Shop, secret: str) -> None:
    """Put a token into the bootstrap configuration of the source's Envoy."""
    shop.cluster("eks").loopback.admin["frontend"][envoy_admin.BOOTSTRAP] = pages.bootstrap(secret)


def check_source(shop: Shop) -> TokenCheck:
    """Return the check of the source's token, and make sure that the evidence lacks the secret."""
    evidence = shop.trace()
    assert SECRET not in repr(evidence)
    return next(check for check in evidence.tokens if check.holder == "source sidecar")


def test_tokens_of_healthy_path_lack_nothing(shop: Shop) -> None:
    found = shop.trace().tokens

    assert [(bool(check.accessor), check.unmet, check.partly_met) for check in found] == [(True, (), ())] * 4


def test_identity_for_one_datacenter_lacks_rights_in_the_other(shop: Shop) -> None:
    give_token(shop, SECRET)
    shop.write_token(SECRET, ServiceIdentities=[IDENTITY | {"Datacenters": ["eks"]}])

    found = check_source(shop)

    assert found.unmet[:2] == (
        (Right("aks", "service", "backend", "read"),),
        (Right("aks", "node", "backend-node", "read"),),
    )
    assert found.scopes == ("its service identity frontend applies only in eks",)


def test_local_token_of_login_is_replaced_in_other_datacenter(shop: Shop) -> None:
    give_token(shop, "")
    shop.write_token(SECRET, ServiceIdentities=[IDENTITY], Local=True, **LOGIN)

    found = check_source(shop)

    assert found.is_replaced
    assert {right.datacenter for need in found.unmet for right in need} == {"aks"}


def test_deleted_token_has_no_accessor(shop: Shop) -> None:
    give_token(shop, SECRET)

    assert check_source(shop) == TokenCheck("source sidecar", "eks")


@pytest.mark.parametrize("secret", ["", "two words"])
def test_connected_envoy_without_known_token_is_listed_as_unchecked(shop: Shop, secret: str) -> None:
    give_token(shop, secret)

    error = shop.trace().find_error("ACL token of the source sidecar")

    assert error
    assert "has no token in its configuration" in error.text
