"""Manage the gossip key and the ACL tokens, including old and new values during a rotation.

A rotation first creates new values, and uses them as soon as all datacenters accept them. It keeps the old values until
no datacenter accepts them anymore. So another run can continue an interrupted rotation.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Self

from meshkit.mesh.pki.secret_types import GossipKey, Secret, Token

TOKEN_NAMES = ("bootstrap", "replication", "agent", "dns", "mesh-gateway", "probe")
GOSSIP = "gossip"
PROMOTED = "promoted"
"""The name of the next primary's management token. It is no part of a rotation, which may be unfinished too."""


@dataclass(frozen=True)
class FederationSecrets:
    """The secrets in use. During a rotation, ``upcoming`` contains their new values and ``retired`` their old values.

    The keys of these two mappings are GOSSIP and the names of tokens.
    """

    gossip: GossipKey
    tokens: dict[str, Token]
    upcoming: Mapping[str, Secret] = field(default_factory=dict)
    retired: Mapping[str, Secret] = field(default_factory=dict)
    due: Mapping[str, str] = field(default_factory=dict)
    """The rotations that must replace a secret that may have leaked, each with a fingerprint of that secret."""
    former_members: tuple[str, ...] = ()
    """The removed datacenters whose servers may still run, until no rotation is due."""
    revoked_roots: Mapping[str, float] = field(default_factory=dict)
    """The IDs of the mesh's former root CAs, each with the Unix time until which users' sidecars accept it, or 0."""

    @classmethod
    def parse(cls, content: bytes) -> Self:
        """Parse the JSON from ``dump``. Raise MeshkitError, ValueError, KeyError, TypeError or AttributeError."""
        data: dict[str, Any] = json.loads(content)
        tokens = {name: Token.parse(text) for name, text in data["tokens"].items()}
        upcoming, retired = (
            {name: _parse(name, text) for name, text in data.get(key, {}).items()} for key in _ROTATION
        )
        return cls(
            GossipKey.parse(data[GOSSIP]),
            tokens,
            upcoming=upcoming,
            retired=retired,
            due={name: str(leaked) for name, leaked in data.get("due", {}).items()},
            former_members=tuple(map(str, data.get("former_members", ()))),
            revoked_roots={root: float(until) for root, until in data.get("revoked_roots", {}).items()},
        )

    @property
    def all_tokens(self) -> frozenset[Secret]:
        """Return the tokens that Consul may accept, including the tokens of an unfinished rotation."""
        groups = (self.tokens, self.upcoming, self.retired)
        return frozenset(secret for group in groups for name, secret in group.items() if name != GOSSIP)

    def dump(self) -> bytes:
        """Return all secrets as JSON."""
        data: dict[str, Any] = {GOSSIP: self.gossip.reveal(), "tokens": _reveal(self.tokens)}
        rotation = {key: _reveal(found) for key in _ROTATION if (found := getattr(self, key))}
        leaks = {key: found for key in ("due", "former_members", "revoked_roots") if (found := getattr(self, key))}
        return json.dumps(data | rotation | leaks).encode()

    def prepare(self, names: Collection[str]) -> Self:
        """Return a copy with new values for these secrets in ``upcoming``. Skip secrets whose rotation has begun."""
        missing = [name for name in names if name not in self.retired]
        created = {name: GossipKey.create() if name == GOSSIP else Token.create() for name in missing}
        return replace(self, upcoming={**created, **self.upcoming})

    def switch(self, names: Collection[str]) -> Self:
        """Return a copy that uses the new values of these secrets, and contains the old values in ``retired``."""
        changed = {name: value for name, value in self.upcoming.items() if name in names}
        current: dict[str, Any] = {GOSSIP: self.gossip, **self.tokens}
        used = current | changed
        return replace(
            self,
            gossip=used[GOSSIP],
            tokens={name: used[name] for name in self.tokens},
            upcoming=_without(self.upcoming, names),
            retired={**self.retired, **{name: current[name] for name in changed}},
        )

    def prepare_promotion(self) -> Self:
        """Return a copy with a management token for the next primary. Retire that of an abandoned promotion."""
        abandoned = self.upcoming.get(PROMOTED)
        retired = self._retire(abandoned) if abandoned else self.retired
        return replace(self, upcoming={**self.upcoming, PROMOTED: Token.create()}, retired=retired)

    def promote(self) -> Self:
        """Return a copy that uses the next primary's management token, if there is one."""
        if PROMOTED not in self.upcoming:
            return self
        return replace(
            self,
            tokens={**self.tokens, "bootstrap": Token(self.upcoming[PROMOTED].reveal())},
            upcoming=_without(self.upcoming, {PROMOTED}),
            retired=self._retire(self.tokens["bootstrap"]),
        )

    @property
    def demoted(self) -> dict[str, Secret]:
        """Return the part of ``retired`` with the management tokens of former primaries."""
        return {name: secret for name, secret in self.retired.items() if name.startswith(_DEMOTED)}

    def _retire(self, token: Secret) -> dict[str, Secret]:
        return {**self.retired, f"{_DEMOTED}{len(self.demoted)}": token}

    def forget(self, names: Collection[str]) -> Self:
        """Return a copy without the old values of these secrets."""
        return replace(self, retired=_without(self.retired, names))


_ROTATION = ("upcoming", "retired")
_DEMOTED = "demoted-"


def _parse(name: str, text: str) -> Secret:
    return GossipKey.parse(text) if name == GOSSIP else Token.parse(text)


def _reveal(secrets: Mapping[str, Secret]) -> dict[str, str]:
    return {name: secret.reveal() for name, secret in secrets.items()}


def _without(secrets: Mapping[str, Secret], names: Collection[str]) -> dict[str, Secret]:
    return {name: secret for name, secret in secrets.items() if name not in names}
