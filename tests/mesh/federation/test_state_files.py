"""Test how the federation's secrets are replaced during a rotation."""

from __future__ import annotations

from meshkit.mesh.federation.state_files import GOSSIP, TOKEN_NAMES, FederationSecrets
from meshkit.mesh.pki.secret_types import GossipKey, Token

SECRETS = FederationSecrets(GossipKey.create(), {name: Token.create() for name in TOKEN_NAMES})


def test_dump_can_be_parsed() -> None:
    during = SECRETS.prepare((GOSSIP, "agent")).switch(("agent",))
    assert (set(during.upcoming), set(during.retired)) == ({GOSSIP}, {"agent"})
    for secrets in (SECRETS, during):
        assert FederationSecrets.parse(secrets.dump()) == secrets


def test_prepare_keeps_existing_replacements() -> None:
    once = SECRETS.prepare((GOSSIP,))
    again = once.prepare((GOSSIP, "dns"))
    assert again.upcoming[GOSSIP] == once.upcoming[GOSSIP]
    assert set(again.upcoming) == {GOSSIP, "dns"}


def test_prepare_skips_names_whose_replacements_are_in_use() -> None:
    switched = SECRETS.prepare(("agent",)).switch(("agent",))
    assert set(switched.prepare(("agent", "dns")).upcoming) == {"dns"}


def test_switch_keeps_replaced_values_until_they_are_forgotten() -> None:
    prepared = SECRETS.prepare(("agent",))
    switched = prepared.switch(("agent",))
    assert switched.tokens == {**SECRETS.tokens, "agent": prepared.upcoming["agent"]}
    assert switched.retired == {"agent": SECRETS.tokens["agent"]}
    assert switched.switch(("agent",)) == switched
    assert switched.forget(("agent",)) == FederationSecrets(SECRETS.gossip, switched.tokens)


def test_representation_contains_no_secret() -> None:
    during = SECRETS.prepare((GOSSIP, "agent")).switch(("agent",))
    values = [during.gossip, *during.tokens.values(), *during.upcoming.values(), *during.retired.values()]
    assert [value for value in values if value.reveal() in repr(during)] == []
