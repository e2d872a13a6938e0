"""Read an existing Consul installation, and select the Helm values that it keeps after the adoption.

An installation is a Helm release with its Secrets. Its values can name Secrets that users created instead of those
that the chart creates. Users can also override the values with Consul's own settings. Servers load those in
``server.extraVolumes`` after the chart's, and ``server.extraConfig`` last (see server-statefulset.yaml).

The user's values override meshkit's. So the adoption drops those that meshkit must set.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, TypeVar

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import get_value, merge_values, secret_text
from meshkit.base.model.changes import ComparedFact
from meshkit.clusters.backends.client_protocols import Helm, InstalledChart, Kube, Manifest, Ref
from meshkit.mesh.consul import mesh_images
from meshkit.mesh.consul.common_values import Values
from meshkit.mesh.consul.consul_names import SERVER_SELECTOR
from meshkit.mesh.federation import markers
from meshkit.mesh.federation.charts.official import value_checks
from meshkit.mesh.federation.charts.official.custom_resources import RELEASE_NAME_ANNOTATION
from meshkit.mesh.federation.markers import Marker
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.secret_types import GossipKey, PrivateKey, Secret, Token

DEFAULT_DATACENTER = "dc1"
T = TypeVar("T", GossipKey, Token)

DIGEST_LENGTH = 16
"""The number of characters that the table shows of each digest."""


@dataclass(frozen=True)
class ClusterSecrets:
    """The content of a cluster's Secrets. ``ca_from`` and ``key_from`` name the Secrets with the CA and its key."""

    ca: str = ""
    ca_from: str = ""
    key: PrivateKey | None = None
    key_from: str = ""
    gossip: GossipKey | None = None
    bootstrap: Token | None = None
    replication: Token | None = None

    @property
    def fingerprint(self) -> str:
        """Return the fingerprint of the CA certificate, or an empty string."""
        try:
            return certs.inspect(self.ca).fingerprint if self.ca else ""
        except MeshkitError:
            return ""


@dataclass(frozen=True)
class Installation:
    """The Consul installation of a cluster. The names of its objects start with ``prefix``.

    ``chart`` is None if Consul was not installed as a Helm release. ``volumes`` are the settings in the
    volumes that servers load.
    """

    context: str
    namespace: str
    release: str
    prefix: str
    version: str
    servers: int
    values: Mapping[str, Any]
    secrets: ClusterSecrets
    chart: InstalledChart | None = None
    marker: Marker | None = None
    has_expired_ca: bool = False
    volumes: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)

    @property
    def settings(self) -> Mapping[str, Any]:
        """Return the user's Consul settings, which override those from the chart's values."""
        loaded = {key: value for settings in self.volumes.values() for key, value in settings.items()}
        return loaded | (parse_settings(get_value(self.values, "server.extraConfig")) or {})

    @property
    def datacenter(self) -> str:
        """Return the datacenter's name in Consul."""
        name = self.settings.get("datacenter") or get_value(self.values, "global.datacenter")
        return str(name or DEFAULT_DATACENTER)

    @property
    def is_federated(self) -> bool:
        """Return whether the installation is configured for WAN federation."""
        return bool(get_value(self.values, "global.federation.enabled"))

    @property
    def primary_datacenter(self) -> str:
        """Return the primary datacenter's name if this installation is a secondary, or an empty string."""
        value = get_value(self.values, "global.federation.primaryDatacenter") if self.is_federated else ""
        name = get_primary(self.settings) or str(value or "").lower()
        return "" if name == self.datacenter.lower() else name

    def is_enabled(self, path: str) -> bool:
        """Return whether a Helm value is set to true."""
        return bool(get_value(self.values, path))


def find_installation(kube: Kube, helm: Helm) -> Installation:
    """Return a cluster's Consul installation. Raise MeshkitError if the cluster has none or several."""
    found = kube.list("StatefulSet", selector=SERVER_SELECTOR)
    if not found:
        raise MeshkitError(
            "the cluster has no Consul installation to adopt",
            hint="install Consul: meshkit federate",
            scope=kube.context,
        )
    if len(found) > 1:
        names = ", ".join(f"{s['metadata']['namespace']}/{s['metadata']['name']}" for s in found)
        raise MeshkitError(
            f"the cluster has {len(found)} installations of Consul: {names}",
            hint="uninstall all but one, because meshkit adopts one installation in each cluster",
            scope=kube.context,
        )
    return _read_installation(kube, helm, found[0])


def _read_installation(kube: Kube, helm: Helm, servers: Manifest) -> Installation:
    meta = servers["metadata"]
    namespace = str(servers["metadata"]["namespace"])
    labels = meta.get("labels") or {}
    annotations = meta.get("annotations") or {}
    release = str(annotations.get(RELEASE_NAME_ANNOTATION) or labels.get("release") or "")
    chart = helm.chart(release, namespace) if release else None
    prefix = str(meta["name"]).removesuffix("-server")
    given = helm.values(release, namespace) if chart else {}
    values = render_extra_config(kube, namespace, prefix, given)
    version = mesh_images.get_server_version(servers)
    secrets = _read_secrets(kube, namespace, prefix, values)
    return Installation(
        context=kube.context,
        namespace=namespace,
        release=release,
        prefix=prefix,
        version=version or (chart.app_version if chart else ""),
        servers=int(servers["spec"]["replicas"]),
        values=values,
        secrets=secrets,
        chart=chart,
        marker=markers.read_marker(kube, namespace),
        has_expired_ca=bool(secrets.fingerprint) and certs.inspect(secrets.ca).not_after <= kube.clock(),
        volumes=read_volumes(kube, namespace, values),
    )


def _read_secrets(kube: Kube, namespace: str, prefix: str, values: Mapping[str, Any]) -> ClusterSecrets:
    def read(path: str, name: str, key: str) -> tuple[str, str]:
        """Return a value of a Secret, and the Secret's name. Helm values can set another name or key."""
        secret = str(get_value(values, f"{path}.secretName") or f"{prefix}-{name}")
        inside = str(get_value(values, f"{path}.secretKey") or key)
        text = secret_text(kube.get(Ref("Secret", secret, namespace)), inside)
        return text.strip() if path != "global.tls.caCert" else text, f"secret {secret}"

    ca, ca_from = read("global.tls.caCert", "ca-cert", "tls.crt")
    key, key_from = read("global.tls.caKey", "ca-key", "tls.key")
    gossip, _ = read("global.gossipEncryption", "gossip-encryption-key", "key")
    bootstrap, _ = read("global.acls.bootstrapToken", "bootstrap-acl-token", "token")
    replication, _ = read("global.acls.replicationToken", "acl-replication-acl-token", "token")
    return ClusterSecrets(
        ca=ca,
        ca_from=ca_from if ca else "",
        key=PrivateKey(key) if key else None,
        key_from=key_from if key else "",
        gossip=_parse_secret(GossipKey, gossip),
        bootstrap=_parse_secret(Token, bootstrap),
        replication=_parse_secret(Token, replication),
    )


def _parse_secret(secret_type: type[T], text: str) -> T | None:
    """Return the parsed secret, or None if the text is empty or invalid."""
    try:
        return secret_type.parse(text) if text else None
    except MeshkitError:
        return None


@dataclass(frozen=True)
class _Property:
    name: str
    read: Callable[[Installation], str]
    must_be: Literal["", "same", "distinct"] = ""


def create_rows(installations: Sequence[Installation]) -> tuple[ComparedFact, ...]:
    """Return a table row for each property of the installations, with general properties first."""
    return tuple(_create_row(found, installations) for found in _PROPERTIES)


def _create_row(found: _Property, installations: Sequence[Installation]) -> ComparedFact:
    values = tuple(found.read(one) for one in installations)
    number = len(set(values))
    differs = (found.must_be == "same" and number > 1) or (found.must_be == "distinct" and number < len(values))
    return ComparedFact(found.name, values, differs)


def create_digest(secret: Secret | None) -> str:
    """Return the start of a secret's hash. The hash does not reveal the secret, because secrets are random."""
    if secret is None:
        return "none"
    return hashlib.sha256(f"meshkit adopt {secret.reveal()}".encode()).hexdigest()[:DIGEST_LENGTH]


def _format_flag(value: object) -> str:
    return "yes" if value else "no"


def _format_chart(one: Installation) -> str:
    return f"{one.chart.name} {one.chart.version}" if one.chart else "no Helm release"


def _format_role(one: Installation) -> str:
    if one.primary_datacenter:
        return f"secondary of {one.primary_datacenter}"
    return "primary" if one.is_federated else "none"


_PROPERTIES = (
    _Property("datacenter", lambda one: one.datacenter, "distinct"),
    _Property("chart", _format_chart),
    _Property("consul", lambda one: one.version or "unknown"),
    _Property("release", lambda one: f"{one.namespace}/{one.release or '?'}"),
    _Property("servers", lambda one: str(one.servers)),
    _Property("tls", lambda one: _format_flag(one.is_enabled("global.tls.enabled")), "same"),
    _Property("ca", lambda one: one.secrets.fingerprint[:DIGEST_LENGTH] or "none", "same"),
    _Property("ca from", lambda one: one.secrets.ca_from or "-"),
    _Property("ca key", lambda one: one.secrets.key_from or "not in the cluster"),
    _Property("gossip key", lambda one: create_digest(one.secrets.gossip), "same"),
    _Property("acls", lambda one: _format_flag(one.is_enabled("global.acls.manageSystemACLs")), "same"),
    _Property("bootstrap token", lambda one: _format_flag(one.secrets.bootstrap)),
    _Property("federation", _format_role),
    _Property("mesh gateway", lambda one: _format_flag(one.is_enabled("meshGateway.enabled"))),
)


PRIMARY_KEYS = ("primary_datacenter", "acl_datacenter")
"""The setting that names the primary, and its deprecated name."""

FEDERATION_KEYS = (*PRIMARY_KEYS, "primary_gateways")
WAN_JOIN_KEYS = ("retry_join_wan", "start_join_wan")
"""Settings for federation without mesh gateways. Consul doesn't start with both kinds of federation."""

_KEYS = (*PRIMARY_KEYS, *WAN_JOIN_KEYS, "datacenter", "domain")
_HCL_SETTING = re.compile(rf'^[ \t]*"?({"|".join(_KEYS)})"?\s*=\s*(?:\[\s*)?"([^"\n]*)"', re.MULTILINE)


def parse_settings(text: object) -> Values | None:
    """Return the settings in a JSON object, or None. Like the chart, ignore quotes around the object."""
    try:
        found = json.loads(text.strip('"').strip() or "{}") if isinstance(text, str) else None
    except (ValueError, RecursionError):
        return None
    return found if isinstance(found, dict) else None


def get_primary(settings: Mapping[str, Any]) -> str:
    """Return the primary datacenter that the settings name, or an empty string."""
    return next((str(settings[key]).lower() for key in PRIMARY_KEYS if settings.get(key)), "")


def render_extra_config(kube: Kube, namespace: str, prefix: str, values: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the values with a template in ``server.extraConfig`` replaced by its result."""
    if "{{" not in str(get_value(values, "server.extraConfig")):
        return values
    found = kube.get(Ref("ConfigMap", f"{prefix}-server-tmp-extra-config", namespace))
    text = (get_value(found, "data") or {}).get("extra-from-values.json")
    # Helm would take the braces of Consul's own address templates for another template.
    return merge_values(values, {"server": {"extraConfig": text}}) if text and "{{" not in text else values


def read_volumes(kube: Kube, namespace: str, values: Mapping[str, Any]) -> dict[str, Values]:
    """Return the settings that matter for the adoption, by the name of each volume that servers load."""
    found: dict[str, Values] = {}
    for volume in get_value(values, "server.extraVolumes") or ():
        if not get_value(volume, "load"):
            continue
        settings: Values = {}
        for name, text in sorted(_read_files(kube, namespace, volume)):
            if name.endswith(".json"):
                settings |= parse_settings(text) or {}
            elif name.endswith(".hcl"):
                settings |= dict(_HCL_SETTING.findall(text))
        found[str(volume.get("name"))] = {key: settings[key] for key in _KEYS if key in settings}
    return found


def _read_files(kube: Kube, namespace: str, volume: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    is_secret = volume.get("type") == "secret"
    found = kube.get(Ref("Secret" if is_secret else "ConfigMap", str(volume.get("name")), namespace))
    data = get_value(found, "data") or {}
    for item in volume.get("items") or [{"key": key, "path": key} for key in data]:
        key = get_value(item, "key")
        path = str(get_value(item, "path"))
        if key in data and path.endswith((".json", ".hcl")):
            yield path, secret_text(found, key) if is_secret else data[key]


MANAGED_VALUES = (
    "global.name",
    "global.datacenter",
    "global.domain",
    "global.tls.enabled",
    "global.tls.caCert",
    "global.tls.caKey",
    "global.gossipEncryption",
    "global.acls.manageSystemACLs",
    "global.acls.bootstrapToken",
    "global.acls.replicationToken",
    "global.acls.createReplicationToken",
    "global.federation",
    "server.replicas",
    "server.bootstrapExpect",
    "server.serverCert",
    "meshGateway.enabled",
    "meshGateway.replicas",
    "meshGateway.containerPort",
    "meshGateway.wanAddress",
)
"""Helm values that meshkit sets or removes. The CA key is removed, because no cluster needs it after the adoption."""

FEDERATION_CONFIG = "serverConfigJSON"
"""The key in the chart's federation Secret that contains the gateway addresses from before the adoption."""


@dataclass(frozen=True)
class UserValues:
    """The user's Helm values to keep.

    ``dropped`` are the paths of the values that meshkit manages, and ``unknown`` those that the chart doesn't have.
    """

    values: Values
    dropped: tuple[str, ...]
    unknown: tuple[str, ...]


def select_user_values(values: Mapping[str, Any], version: str) -> UserValues:
    """Return the user's values without those that meshkit sets, because the user's values override meshkit's.

    Also remove values that this version of the chart ignores. Releases keep them from older charts.
    """
    left = dict(values)
    dropped: list[str] = []
    for path in MANAGED_VALUES:
        left, found = _remove_path(left, path.split("."))
        dropped += [path] if found else []
    volumes = (left.get("server") or {}).get("extraVolumes") or ()
    if any(_is_federation_secret(volume) for volume in volumes):
        kept = [volume for volume in volumes if not _is_federation_secret(volume)]
        left = left | {"server": left["server"] | {"extraVolumes": kept}}
        dropped.append("server.extraVolumes (the federation Secret)")
    left, settings = _remove_federation_settings(left)
    dropped += [f"{key} in server.extraConfig" for key in settings]
    unknown = [key.where for key in value_checks.find_unknown_keys(left, version)]
    for where in unknown:
        left, _ = _remove_path(left, where)
    return UserValues(left, tuple(dropped), tuple(".".join(where) for where in unknown))


def _remove_federation_settings(values: Values) -> tuple[Values, list[str]]:
    """Return the values without the primary and its gateways in ``server.extraConfig``, and the removed keys."""
    text = get_value(values, "server.extraConfig")
    settings = parse_settings(text)
    if settings is None:
        return values, []
    found = [key for key in FEDERATION_KEYS if key in settings]
    if found or not text.lstrip().startswith("{"):
        kept = {key: value for key, value in settings.items() if key not in found}
        values = merge_values(values, {"server": {"extraConfig": json.dumps(kept)}})
    return values, found


def _remove_path(values: Values, path: Sequence[str]) -> tuple[Values, bool]:
    """Return a copy of the values without a path and its empty parents, and whether the path existed."""
    first, *rest = path
    if first not in values:
        return values, False
    if not rest:
        return {key: value for key, value in values.items() if key != first}, True
    below = values[first]
    if not isinstance(below, Mapping):
        return values, False
    inner, found = _remove_path(dict(below), rest)
    if not found:
        return values, False
    return {key: inner if key == first else value for key, value in values.items() if key != first or inner}, True


def _is_federation_secret(volume: Any) -> bool:
    return any(get_value(item, "key") == FEDERATION_CONFIG for item in get_value(volume, "items") or ())
