"""Name and parse the files of a state directory. Backups and clusters store the same files.

The identity has the federation's ID and desired state. It omits the keys of unused features, so that older releases
can read it, and a release refuses keys that it doesn't know.

The secrets are the gossip key and the ACL tokens. A rotation first creates new values, and uses them as soon as all
datacenters accept them. It keeps the old values until no datacenter accepts them anymore. So another run can continue
an interrupted rotation.
"""

from __future__ import annotations

import json
import uuid
from collections.abc import Collection, Mapping
from dataclasses import asdict, dataclass, field, fields, replace
from functools import lru_cache
from typing import Any, Self

from meshkit.base.errors import MeshkitError
from meshkit.base.files import formats
from meshkit.base.kubernetes import get_value
from meshkit.base.model.exposure import Exposure, Place, ProxySettings, SiteEntry
from meshkit.base.model.federation import LIGHT_CHART, OFFICIAL_CHART, Datacenter, Federation, Promotion
from meshkit.mesh.consul import consul_names
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import examine_key
from meshkit.mesh.pki.secret_types import GossipKey, Secret, Token

TOKEN_NAMES = tuple(consul_names.TOKENS)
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
    sites: Mapping[str, Secret] = field(default_factory=dict)
    """By ``key_id``: a site's certificate, followed by its junction's certificate and key. Only a site has its key."""

    @classmethod
    def parse(cls, content: bytes) -> Self:
        """Parse the JSON from ``dump``. Raise MeshkitError, ValueError, KeyError, TypeError or AttributeError."""
        data: dict[str, Any] = json.loads(content)
        tokens = {name: Token.parse(text) for name, text in data["tokens"].items()}
        upcoming, retired = (
            {name: _parse_secret(name, text) for name, text in data.get(key, {}).items()} for key in _ROTATION
        )
        return cls(
            GossipKey.parse(data[GOSSIP]),
            tokens,
            upcoming=upcoming,
            retired=retired,
            due={name: str(leaked) for name, leaked in data.get("due", {}).items()},
            former_members=tuple(map(str, data.get("former_members", ()))),
            revoked_roots={root: float(until) for root, until in data.get("revoked_roots", {}).items()},
            sites={key_id: Secret(str(text)) for key_id, text in data.get("sites", {}).items()},
        )

    @property
    def all_tokens(self) -> frozenset[Secret]:
        """Return the tokens that Consul may accept, including the tokens of an unfinished rotation."""
        groups = (self.tokens, self.upcoming, self.retired)
        return frozenset(secret for group in groups for name, secret in group.items() if name != GOSSIP)

    def dump(self) -> bytes:
        """Return all secrets as JSON."""
        data: dict[str, Any] = {GOSSIP: self.gossip.reveal(), "tokens": _reveal(self.tokens)}
        groups = {key: _reveal(found) for key in (*_ROTATION, "sites") if (found := getattr(self, key))}
        leaks = {key: found for key in ("due", "former_members", "revoked_roots") if (found := getattr(self, key))}
        return json.dumps(data | groups | leaks).encode()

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


def _parse_secret(name: str, text: str) -> Secret:
    return GossipKey.parse(text) if name == GOSSIP else Token.parse(text)


def _reveal(secrets: Mapping[str, Secret]) -> dict[str, str]:
    return {name: secret.reveal() for name, secret in secrets.items()}


def _without(secrets: Mapping[str, Secret], names: Collection[str]) -> dict[str, Secret]:
    return {name: secret for name, secret in secrets.items() if name not in names}


IDENTITY = "federation.json"
AUTHORITY = "authority.pem"
SECRETS = "secrets.json"
LEASE = "lease"
BACKUPS = "backups"
LEAVING = "leaving-"
FORMAT = "format"
_SERVER = "server-"
KEY_BEGIN = "-----BEGIN PRIVATE KEY-----"
ENCRYPTED = b"-----BEGIN ENCRYPTED PRIVATE KEY-----"
DAMAGE = (ValueError, KeyError, TypeError, AttributeError, OverflowError, RecursionError)
"""Exceptions that damaged files cause."""

UNSTORED_CONSUL = "1.22.7"
"""The light chart's Consul in a state without ``default_consul``. Releases before 0.5.0 had no other default."""


def has_key(authority: bytes) -> bool:
    """Return whether the content of the file AUTHORITY contains the CA key, which may be encrypted."""
    return KEY_BEGIN.encode() in authority or ENCRYPTED in authority


@dataclass(frozen=True)
class FederationIdentity:
    """A federation's ID and desired state. ``generation`` counts its changes, and is 0 before a cluster has a copy."""

    id: str
    federation: Federation
    generation: int = 0

    @classmethod
    @lru_cache(maxsize=8)  # parsing a large federation takes time, and each cluster has a copy
    def parse(cls, content: bytes) -> Self:
        """Parse the JSON from ``dump``. Raise an exception from DAMAGE, or NewerVersionError for unknown keys."""
        data: dict[str, Any] = json.loads(content)
        # Files from before there were copies in the clusters have no generation.
        found = str(uuid.UUID(data.pop("id")))
        generation = data.pop("generation", 1)
        entries = data.pop("datacenters")
        exposed = [(entry, Exposure) for entry in data.get("exposures", ())]
        proxies = [(entry, ProxySettings) for entry in data.get("proxies", ())]
        sites = [(entry, SiteEntry) for entry in data.get("sites", ())]
        for part, kind in ((data, Federation), *((each, Datacenter) for each in entries), *exposed, *proxies, *sites):
            if part.keys() - {field.name for field in fields(kind)}:
                raise formats.NewerVersionError(
                    f"a newer version of meshkit changed the federation ({IDENTITY} has an unknown key)",
                    hint=formats.UPGRADE_HINT,
                )
        datacenters = tuple(Datacenter.from_json(_convert_probe_values(entry)) for entry in entries)
        if [dc.primary for dc in datacenters].count(True) != 1:
            raise ValueError("expected one primary")
        data["exposures"] = tuple(map(Exposure.from_json, data.get("exposures", ())))
        data["proxies"] = tuple(ProxySettings(**entry) for entry, _ in proxies)
        data["sites"] = tuple(SiteEntry(**entry) for entry, _ in sites)
        data["promotion"] = Promotion.from_json(data["promotion"]) if "promotion" in data else None
        data["former_primaries"] = tuple(Place(**entry) for entry in data.get("former_primaries", ()))
        return cls(found, Federation(datacenters=datacenters, **_convert_chart(data)), int(generation))

    def dump(self) -> bytes:
        """Return the identity as JSON. Omit the keys of unused features, so that older releases can still read it."""
        data = asdict(self.federation)
        del data["expose"], data["proxy_entries"], data["site_entries"], data["exports"], data["has_default_primary"]
        for entry in data["datacenters"]:
            for key in ("export_namespaces", "export_endpoints", "admit_all_pods"):
                if not entry[key]:
                    del entry[key]
        names = {dc.name for dc in self.federation.datacenters}
        data["proxies"] = [each.to_json() for each in self.federation.proxies if each.datacenter in names]
        data["sites"] = [each for each in data["sites"] if each["hub"] in names]
        data["exposures"] = [each.to_json() for each in self.federation.exposures]
        for key in (
            "exposures",
            "proxies",
            "sites",
            "service_exports",
            "export_zone",
            "observer",
            "promotion",
            "former_primaries",
        ):
            if not data[key]:
                del data[key]
        if self.federation.official or data["default_consul"] == UNSTORED_CONSUL:
            del data["default_consul"]  # with the key, a release that would downgrade Consul refuses the state
        return json.dumps({"id": self.id, "generation": self.generation, **data}, indent=2).encode()

    def with_contexts(self, contexts: Mapping[str, str]) -> Self:
        """Return a copy with these kubeconfig contexts by datacenter. Other datacenters get an empty context."""
        datacenters = tuple(replace(dc, context=contexts.get(dc.name, "")) for dc in self.federation.datacenters)
        return replace(self, federation=replace(self.federation, datacenters=datacenters))


@lru_cache(maxsize=2)
def dump_without_contexts(identity: FederationIdentity) -> bytes:
    """Return an identity as JSON for the clusters. Contexts have other names on other machines."""
    return identity.with_contexts({}).dump()


def get_certificate_file(datacenter: str) -> str:
    """Return the name of the file with a datacenter's server certificate and key."""
    return f"{_SERVER}{datacenter}.pem"


def _convert_probe_values(entry: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a datacenter's fields. Files of old versions can have ``apiServerCIDRs``, which the chart refuses."""
    policies = get_value(entry, "probe.networkPolicies")
    if not isinstance(policies, Mapping) or "apiServerCIDRs" not in policies:
        return entry
    kept = {key: value for key, value in policies.items() if key != "apiServerCIDRs"}
    return {**entry, "probe": {**entry["probe"], "networkPolicies": kept}}


def _convert_chart(data: Mapping[str, Any]) -> dict[str, Any]:
    """Return the federation's fields. In files of old versions, ``chart`` can be the path of the official chart."""
    if data["chart"] in ("", LIGHT_CHART):
        return {"default_consul": UNSTORED_CONSUL, **data}
    if data["chart"] == OFFICIAL_CHART:
        return dict(data)
    return {**data, "chart": OFFICIAL_CHART, "chart_path": data["chart"]}


def is_intact(name: str, content: bytes) -> bool:
    """Return whether a file can be parsed, and its key matches its certificate. Don't decrypt the CA key."""
    if name == AUTHORITY:
        return examine_key(content) != "damaged"
    if name.startswith(_SERVER):
        certificate, begin, key = content.decode(errors="replace").partition(KEY_BEGIN)
        return certs.is_pair(certificate, begin + key)
    try:
        if name in (IDENTITY, SECRETS):
            (FederationIdentity if name == IDENTITY else FederationSecrets).parse(content)
    except (MeshkitError, *DAMAGE):
        return False
    return True
