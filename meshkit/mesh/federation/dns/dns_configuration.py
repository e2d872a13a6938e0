"""Read how a cluster's DNS server is configured, and write meshkit's entry for a zone.

``platforms.yaml`` names the object that configures each kind of DNS server. A ``Configuration`` has that object's
current value, and its values with and without meshkit's entry. Comparing them gives the state of the forwarding.
meshkit leaves a zone alone if users forward it themselves.

NodeLocal DNSCache gets the pods' queries before the cluster's DNS server, so its configuration counts too. See
https://kubernetes.io/docs/tasks/administer-cluster/nodelocaldns/.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Literal

from meshkit.base.errors import ConflictError, ForbiddenError, MeshkitError
from meshkit.base.kubernetes import MANAGED, get_value
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.base.platforms.platform_catalog import DnsSetting, get_catalog
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.mesh.consul.consul_names import DNS_SERVICE
from meshkit.mesh.federation.cluster_features import read_features
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.dns import dns_zones
from meshkit.mesh.federation.dns.dns_zones import (
    CONSUL,
    EDITORS,
    Zone,
    create_server_block,
    find_stub_address,
    is_forwarded,
    use_udp,
)

NAMESPACE = "kube-system"
CACHE_CONFIG_MAPS = ("node-local-dns", "nodelocaldns")
"""The names in the manifests of Kubernetes and of Kubespray."""

CLUSTER_DNS = "__PILLAR__CLUSTER__DNS__"
"""The cache replaces this word with the address of the cluster's DNS server."""


@dataclass(frozen=True)
class NodeCache:
    """A running cache. If it ``reads_stub_domains``, it also forwards the zones in the ConfigMap kube-dns."""

    name: str
    text: str
    reads_stub_domains: bool

    def list_servers(self, zone: Zone) -> set[str]:
        """Return the servers to which the Corefile sends a zone's queries."""
        return {each.removesuffix(":53") for each in dns_zones.find_servers(self.text, zone.domain)}

    def create_block(self, zone: Zone, address: str) -> str:
        """Return a server block that listens like the cache's own blocks, and forwards a zone to an address."""
        bind = [" ".join(words) for words in dns_zones.list_plugins(self.text, "") if words[0] == "bind"]
        return create_server_block(address, self.text, zone, bind)


def read_node_cache(kube: Kube) -> NodeCache | None:
    """Return the cache, or None if no pod uses its ConfigMap or the user may not read it."""
    with suppress(ForbiddenError):
        for name in CACHE_CONFIG_MAPS:
            ref = Ref("ConfigMap", name, NAMESPACE)
            files = get_value(kube.get(ref), "data")
            if files and (mounted := _find_mounts(kube, name)):
                return NodeCache(str(ref), dns_zones.expand_imports(files, {}), "kube-dns" in mounted)
    return None


def list_cluster_servers(kube: Kube) -> set[str]:
    """Return the addresses by which a cache can name the cluster's DNS server, whose Services have varying names."""
    services = kube.list("Service", NAMESPACE, only=("spec.clusterIP",))
    return {CLUSTER_DNS, *(get_value(each, "spec.clusterIP") for each in services)}


def _find_mounts(kube: Kube, config_map: str) -> set[str]:
    """Return all ConfigMaps of the first pod that mounts this one."""
    for pod in kube.list("Pod", NAMESPACE, only=("spec.volumes",)):
        names = {each["configMap"]["name"] for each in get_value(pod, "spec.volumes") or () if "configMap" in each}
        if config_map in names:
            return names
    return set()


CONFIG_MAPS = ("coredns", "coredns-custom", "kube-dns")
PLACEHOLDER = "ADDRESS"
"""A placeholder for the address of meshkit's DNS Service in a dry run, before the Service exists."""

ADDRESS_ANNOTATION = "meshkit.dev/stub-domain"
"""The annotation with the address in meshkit's stub domain. JSON has no comments that could mark the entry."""

FIELD_MANAGER = "meshkit"
ATTEMPTS = 5
"""The maximum number of attempts to write a configuration that other clients are changing."""


@dataclass(frozen=True)
class Configuration:
    """The DNS server's setting for a zone. ``address`` is the address of meshkit's Service, or empty.

    ``enabled`` and ``disabled`` are the ``current`` value with and without meshkit's entry. ``user_object`` is the
    object in which users forward the zone themselves.
    """

    setting: DnsSetting
    address: str
    found: Manifest | None = None
    current: Any = None
    enabled: Any = None
    disabled: Any = None
    user_object: str = ""
    zone: Zone = CONSUL
    is_in_cache: bool = False
    """Whether ``user_object`` belongs to a node cache that forwards the zone straight to meshkit's Service."""

    @property
    def ref(self) -> Ref:
        """Return the object that contains the setting."""
        kind, _, name = self.setting.object.partition("/")
        return Ref(kind, name, NAMESPACE if kind == "ConfigMap" else "")

    @property
    def name(self) -> str:
        """Return the object's name, or the kind of DNS server if its configuration is not in the Kubernetes API."""
        return str(self.ref) if self.setting.object else self.setting.key

    @property
    def state(self) -> Literal["enabled", "disabled", "outdated", "user-defined", "manual"]:
        """Return the state of the forwarding.

        ``outdated`` means a wrong address. ``manual`` means that the configuration is not in the Kubernetes API.
        """
        if self.user_object:
            return "user-defined"
        if not self.setting.object:
            return "manual"
        if self.current == self.disabled:
            return "disabled"
        return "enabled" if self.address and self.current in (self.enabled, use_udp(self.enabled)) else "outdated"

    @property
    def needs_tcp(self) -> bool:
        """Return whether meshkit's entry is correct, except that it forwards over UDP."""
        return self.state == "enabled" and self.current != self.enabled

    @property
    def has_entry(self) -> bool:
        """Return whether meshkit's entry exists.

        In the state ``manual``, meshkit can't read the entry, so return whether meshkit's Service exists.
        """
        return self.state in ("enabled", "outdated") or (self.state == "manual" and bool(self.address))


def read(kube: Kube, dc: Datacenter, zone: Zone = CONSUL) -> Configuration:
    """Read the configuration of a cluster's DNS server, which needs no entry if a node cache forwards the zone."""
    found = _read_server(kube, dc, zone)
    cache = read_node_cache(kube) if found.address and found.state == "disabled" else None
    if cache and found.address in cache.list_servers(zone):
        return replace(found, enabled=found.disabled, user_object=cache.name, is_in_cache=True)
    return found


def _read_server(kube: Kube, dc: Datacenter, zone: Zone) -> Configuration:
    service = kube.get(Ref("Service", zone.service, zone.namespace or dc.namespace))
    address = str(service["spec"]["clusterIP"]) if service else ""
    configs = _read_config_maps(kube)
    features = read_features(kube)
    setting = next(each for each in get_catalog().dns if _fits(each, configs, features))
    blank = Configuration(setting, address, zone=zone)
    if not setting.object:
        return blank
    found = kube.get(blank.ref)
    section, _, key = setting.field.partition(".")
    current = _get_section(found, section).get(key)
    if setting.format == "stub-domains" and _has_users_stub_domain(found, current, address, zone):
        return replace(
            blank,
            found=found,
            current=current,
            enabled=current,
            disabled=current,
            user_object=str(blank.ref),
        )
    main = _get_section(configs.get("coredns"), "data").get(dns_zones.COREFILE, "")
    edit = EDITORS[setting.format]
    try:
        disabled = edit(current, "", main, zone)
        enabled = edit(current, address or PLACEHOLDER, main, zone)
    except MeshkitError as error:
        error.scope = dc.name
        error.hint = f"repair {blank.name} in namespace {NAMESPACE}"
        raise
    if setting.format == "corefile":
        user_object = _find_corefile_zone(configs, {key: disabled or ""}, zone)
    else:
        user_object = str(blank.ref) if is_forwarded(disabled, zone) else ""
    if user_object:
        enabled = disabled  # CoreDNS does not start if two server blocks have the same zone
    return replace(blank, found=found, current=current, enabled=enabled, disabled=disabled, user_object=user_object)


def write(kube: Kube, dc: Datacenter, *, enabled: bool, udp: bool = False, zone: Zone = CONSUL) -> bool:
    """Add or remove meshkit's entry, which forwards over TCP unless ``udp`` is set. Return whether anything changed."""
    for _ in range(ATTEMPTS):
        seen = read(kube, dc, zone)
        value = seen.disabled
        if enabled:
            value = use_udp(seen.enabled) if udp else seen.enabled
        if value == seen.current:
            return False
        try:
            _save(kube, seen, value)
        except ConflictError:
            continue
        return True
    raise MeshkitError(
        f"can't write the DNS configuration: other clients keep changing {seen.name}",
        hint="run the command again later",
        scope=dc.name,
    )


def has_zone(kube: Kube) -> bool:
    """Return whether CoreDNS or kube-dns forwards the zone ``consul``, with meshkit's entry or a user's."""
    configs = _read_config_maps(kube)
    if "coredns" not in configs:
        return is_forwarded(_get_section(configs.get("kube-dns"), "data").get("stubDomains"))
    return bool(_find_corefile_zone(configs, {}, CONSUL))


def _read_config_maps(kube: Kube) -> dict[str, Manifest]:
    return {name: found for name in CONFIG_MAPS if (found := kube.get(Ref("ConfigMap", name, NAMESPACE)))}


def _find_corefile_zone(configs: Mapping[str, Manifest], replaced: Mapping[str, str], zone: Zone) -> str:
    """Return the ConfigMap through which CoreDNS forwards the zone, or an empty string. ``replaced`` overrides files.

    Only the Corefile and its imports count. The ConfigMaps also contain hosts files, zone files and backups.
    """

    def get_files(name: str) -> dict[str, str]:
        return {key: replaced.get(key, text) for key, text in _get_section(configs.get(name), "data").items()}

    files = get_files("coredns")
    custom = get_files("coredns-custom")
    if dns_zones.has_corefile_zone(dns_zones.expand_imports(files, {}), zone.domain):
        return "configmap/coredns"
    return (
        "configmap/coredns-custom"
        if dns_zones.has_corefile_zone(dns_zones.expand_imports(files, custom), zone.domain)
        else ""
    )


def _has_users_stub_domain(found: Manifest | None, text: str | None, address: str, zone: Zone) -> bool:
    """Return whether users wrote a stub domain for the zone, even one that has the form of meshkit's entry.

    meshkit's entry has the address of its Service or of its annotation. Entries of earlier versions have no annotation,
    but the API server records whether meshkit wrote them.
    """
    metadata = _get_section(found, "metadata")
    written = find_stub_address(text, zone)
    is_ours = written in (address, _get_section(metadata, "annotations").get(_get_annotation(zone))) or any(
        entry.get("manager") == FIELD_MANAGER and "f:stubDomains" in (entry.get("fieldsV1") or {}).get("f:data", ())
        for entry in metadata.get("managedFields") or ()
    )
    return is_forwarded(text, zone) and not (written and is_ours)


def _get_annotation(zone: Zone) -> str:
    return ADDRESS_ANNOTATION if zone == CONSUL else f"{ADDRESS_ANNOTATION}-{zone.domain}"


def _save(kube: Kube, seen: Configuration, value: Any) -> None:
    section, _, key = seen.setting.field.partition(".")
    if seen.found is None:
        metadata = {"name": seen.ref.name, "namespace": seen.ref.namespace, "labels": dict(MANAGED)}
        kube.create({"apiVersion": "v1", "kind": seen.ref.kind, "metadata": metadata, section: {key: value}})
        return
    metadata = seen.found["metadata"]
    version = metadata["resourceVersion"]
    labels = metadata.get("labels") or {}
    if value is None and seen.found[section].keys() == {key} and MANAGED.items() <= labels.items():
        kube.delete(seen.ref, version=version)
    else:
        changed: Manifest = {"resourceVersion": version}
        if seen.setting.format == "stub-domains":
            changed["annotations"] = {_get_annotation(seen.zone): find_stub_address(value, seen.zone) or None}
        kube.patch(seen.ref, {"metadata": changed, section: {key: value}})


def _fits(setting: DnsSetting, configs: Mapping[str, Manifest], features: Collection[str]) -> bool:
    """Return whether a DNS setting from ``platforms.yaml`` applies to a cluster."""
    if setting.feature and setting.feature not in features:
        return False
    if not setting.config:
        return True
    config = configs.get(setting.config)
    if config is None or not re.search(setting.contains, _get_section(config, "data").get(dns_zones.COREFILE, "")):
        return False
    applied = [entry for entry in config["metadata"].get("managedFields") or () if entry["operation"] == "Apply"]
    return not setting.manager or setting.manager in [entry["manager"] for entry in applied]


def _get_section(manifest: Manifest | None, name: str) -> dict[str, Any]:
    """Return a section of a manifest, such as ``data`` or ``spec``, or an empty dictionary if it is missing."""
    return (manifest or {}).get(name) or {}


def is_forwarding_enabled(context: Context, dc: Datacenter) -> bool:
    """Return whether the forwarding is enabled. This is the case while meshkit's DNS Service exists."""
    return context.kube[dc.name].get(Ref("Service", DNS_SERVICE, dc.namespace)) is not None


def find_change(context: Context, dc: Datacenter) -> Change | None:
    """Return the change that enables the forwarding, or None if it is already enabled."""
    found = read(context.kube[dc.name], dc)
    if found.state == "user-defined" or (found.has_entry and found.state != "outdated"):
        return None
    why = f"names under .consul are not forwarded to {found.address}" if found.address else ""
    return Change("update", f"DNS in {found.name}", dc.name, why)
