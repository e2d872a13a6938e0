"""Find everything that prevents installations from becoming one federation.

A running Consul can't change its datacenter's name, its CA or its release's name. So these must already fit, like the
gossip key and the primary. All problems are reported together, before anything changes.
"""

from __future__ import annotations

import json
import shlex
from collections import Counter
from collections.abc import Iterator, Sequence

from meshkit.base.config.datacenter_names import LEGAL_NAME
from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import get_value, kubectl
from meshkit.mesh.consul import versions
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE, DOMAIN
from meshkit.mesh.federation.charts.official import chart_versions, value_checks
from meshkit.mesh.federation.charts.official.adopt import existing_consul
from meshkit.mesh.federation.charts.official.adopt.existing_consul import (
    Installation,
    create_digest,
    select_user_values,
)
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import Authority

_UNSUPPORTED = {
    "global.secretsBackend.vault.enabled": "the installation keeps its secrets in Vault, which meshkit doesn't support",
    "global.adminPartitions.enabled": "the installation uses admin partitions, which meshkit doesn't support",
    "externalServers.enabled": "the Consul servers are outside of the cluster, which meshkit doesn't support",
}


def find_problems(found: Sequence[Installation], primary: str, own_id: str = "") -> Iterator[MeshkitError]:
    """Yield the problems of each installation, then those between installations.

    ``own_id`` is the ID of the federation if an interrupted adoption has already created it.
    """
    for one in found:
        yield from _check_release(one, own_id)
        if one.chart:
            yield from _check_values(one)
            yield from _check_settings(one, primary)
        if one.chart and chart_versions.find_known_version(one.chart.version):
            yield from _check_kept_values(one, one.chart.version)
    yield from _check_names(found)
    yield from _check_ca(found)
    yield from _check_gossip(found)
    yield from _check_versions(found)
    yield from _check_primary(found, primary)


def find_ca_key_holder(found: Sequence[Installation]) -> Installation | None:
    """Return an installation whose cluster has a CA key that meshkit can use, or None."""
    return next((one for one in found if load_authority(one)), None)


def load_authority(one: Installation) -> Authority | None:
    """Return the CA with its key from a cluster. Return None without an unencrypted EC key that belongs to the CA."""
    if one.secrets.key is None:
        return None
    try:
        return Authority.load(f"{one.secrets.ca}\n{one.secrets.key.reveal()}\n".encode(), None)
    except MeshkitError:
        return None


def _check_release(one: Installation, own_id: str) -> Iterator[MeshkitError]:
    where = one.context
    if one.marker and one.marker.federation_id != own_id:
        yield MeshkitError(
            f"Consul already belongs to federation {one.marker.federation}",
            hint="add clusters to that federation: "
            f"meshkit federate CONTEXT --federation {shlex.quote(one.marker.federation)}",
            scope=where,
        )
    if one.chart is None:
        yield MeshkitError(
            f"StatefulSet {one.namespace}/{one.prefix}-server does not belong to a Helm release",
            hint="reinstall Consul with Helm. If GitOps installed Consul, create the federation with GitOps instead: "
            "meshkit federate --gitops",
            scope=where,
        )
        return
    if not chart_versions.find_known_version(one.chart.version) or one.chart.name != CONSUL_RELEASE:
        yield MeshkitError(
            f"chart {one.chart.name} {one.chart.version} is not supported",
            hint=f"use one of these versions of HashiCorp's chart {CONSUL_RELEASE}: {chart_versions.format_versions()}",
            scope=where,
        )
    if (one.release, one.prefix) != (CONSUL_RELEASE, CONSUL_RELEASE):
        yield MeshkitError(
            f"the Helm release is named {one.release} and its objects start with {one.prefix}, but both must be consul",
            hint="reinstall Consul as release consul with global.name: consul, because Helm can't rename releases",
            scope=where,
        )


def _check_values(one: Installation) -> Iterator[MeshkitError]:
    where = one.context
    if not one.is_enabled("global.tls.enabled"):
        yield MeshkitError(
            "TLS is disabled",
            hint="set global.tls.enabled: true in two steps, as Consul's documentation describes",
            scope=where,
        )
    elif not one.secrets.fingerprint:
        yield MeshkitError(
            "the CA certificate is missing or invalid",
            hint="set global.tls.caCert.secretName to a Secret with the CA certificate",
            scope=where,
        )
    elif one.has_expired_ca:
        yield MeshkitError("the CA has expired", hint="reinstall Consul with a new CA", scope=where)
    if not one.is_enabled("global.acls.manageSystemACLs"):
        yield MeshkitError(
            "ACLs are disabled", hint="set global.acls.manageSystemACLs: true and upgrade the release", scope=where
        )
    if one.secrets.gossip is None:
        yield MeshkitError(
            "the installation has no gossip key of 32 bytes",
            hint="enable gossip encryption with the same key of 32 bytes in each cluster, as Consul's documentation "
            "describes, and set global.gossipEncryption.secretName",
            scope=where,
        )
    domain = one.settings.get("domain") or get_value(one.values, "global.domain") or DOMAIN
    if str(domain).lower().removesuffix(".") != DOMAIN:
        yield MeshkitError(
            f"the DNS domain is {domain}, but meshkit supports only {DOMAIN}",
            hint=f"set global.domain: {DOMAIN}, remove any other setting of the domain, and upgrade the release",
            scope=where,
        )
    for path, what in _UNSUPPORTED.items():
        if one.is_enabled(path):
            yield MeshkitError(what, hint=f"reinstall Consul with {path}: false", scope=where)


def _check_settings(one: Installation, primary: str) -> Iterator[MeshkitError]:
    """Check that the user's Consul settings don't contradict the federation."""
    for key in existing_consul.WAN_JOIN_KEYS:
        if one.settings.get(key):
            yield MeshkitError(
                f"the servers have the setting {key}, which Consul refuses in a federation through mesh gateways",
                hint=f"remove {key} from server.extraConfig or server.extraVolumes, and upgrade the release",
                scope=one.context,
            )
    for name, settings in one.volumes.items():
        if existing_consul.get_primary(settings) == one.datacenter != primary and not one.primary_datacenter:
            yield MeshkitError(
                f"the servers' volume {name} makes {one.datacenter} a primary, but the primary is {primary}",
                hint=f"remove primary_datacenter from {name}, or use --primary {one.datacenter}",
                scope=one.context,
            )


def _check_kept_values(one: Installation, version: str) -> Iterator[MeshkitError]:
    """Check the values that meshkit keeps. Users must correct them in the release, because no mesh.yaml exists yet."""
    selected = select_user_values(one.values, version)
    problems = [
        f"{'.'.join(where)} is not a mapping" for where in value_checks.find_flat_values(selected.values, version)
    ]
    text = get_value(selected.values, "server.extraConfig")
    if text is not None and existing_consul.parse_settings(text) is None:
        problems.append("server.extraConfig is not a JSON object as text")
    templates = json.dumps(selected.values, default=str)
    problems += [
        f"{path} is used in a template, but the chart has no such value"
        for path in selected.unknown
        if f".Values.{path}" in templates
    ]
    show = shlex.join(("helm", "--kube-context", one.context, "-n", one.namespace, "get", "values", one.release))
    for problem in problems:
        yield MeshkitError(
            f"the release's value {problem}",
            hint=f"correct the value with helm upgrade. To see the release's values, run: {show}",
            scope=one.context,
        )


def _check_names(found: Sequence[Installation]) -> Iterator[MeshkitError]:
    for name, number in Counter(one.datacenter for one in found).items():
        where = " and ".join(one.context for one in found if one.datacenter == name)
        if number > 1:
            yield MeshkitError(
                f"{number} clusters use the datacenter name {name}",
                hint="reinstall Consul with a unique global.datacenter, because datacenters can't be renamed",
                scope=where,
            )
        if not LEGAL_NAME.fullmatch(name):
            yield MeshkitError(
                f"invalid datacenter name {name}: expected lowercase letters, digits and dashes",
                hint="reinstall Consul with another global.datacenter, because datacenters can't be renamed",
                scope=where,
            )


def _check_ca(found: Sequence[Installation]) -> Iterator[MeshkitError]:
    """Check that all installations have the same CA, and that a cluster contains a usable CA key."""
    clusters = _join_contexts(found)
    fingerprints = {one.secrets.fingerprint for one in found if one.secrets.fingerprint}
    if len(fingerprints) > 1:
        yield MeshkitError(
            "the installations have different CAs",
            hint="reinstall Consul with the same CA in global.tls.caCert in each cluster, "
            "because an existing installation can't change its CA",
            scope=clusters,
        )
    elif fingerprints and not all(certs.is_self_signed(one.secrets.ca) for one in found if one.secrets.fingerprint):
        yield MeshkitError(
            "the CA is an intermediate, but meshkit supports only self-signed CAs",
            hint="reinstall Consul with a self-signed CA in global.tls.caCert",
            scope=clusters,
        )
    elif not fingerprints or find_ca_key_holder(found):
        return
    elif holder := next((one for one in found if one.secrets.key), None):
        yield MeshkitError(
            f"meshkit can't use the CA key in {holder.secrets.key_from}",
            hint="replace the key with an unencrypted EC key that belongs to the CA certificate",
            scope=clusters,
        )
    else:
        yield MeshkitError(
            "no cluster has the CA key, so meshkit could not renew certificates",
            hint="create a Secret with the key, and delete the Secret after the adoption: "
            f"{kubectl(found[0].context, found[0].namespace)} create secret generic consul-ca-key "
            "--from-file=tls.key=FILE",
            scope=clusters,
        )


def _check_gossip(found: Sequence[Installation]) -> Iterator[MeshkitError]:
    if len({create_digest(one.secrets.gossip) for one in found if one.secrets.gossip}) > 1:
        yield MeshkitError(
            "the installations have different gossip keys",
            hint="choose one cluster's gossip key as KEY, and write it to the key's Secret in each other cluster. "
            "Then replace the key OLD in each of these clusters: "
            "consul keyring -install KEY && consul keyring -use KEY && consul keyring -remove OLD",
            scope=_join_contexts(found),
        )


def _check_versions(found: Sequence[Installation]) -> Iterator[MeshkitError]:
    first = found[0].version
    for one in found[1:]:
        if not first or not one.version:
            continue
        why = versions.explain_refused_upgrade(*sorted((first, one.version), key=_get_series_index))
        if why:
            yield MeshkitError(
                f"Consul {first} and {one.version} can't be in the same federation: {why}",
                hint="upgrade the older installation, then run the command again",
                scope=_join_contexts(found),
            )


def _check_primary(found: Sequence[Installation], primary: str) -> Iterator[MeshkitError]:
    """Check that all secondaries have the same primary, and that the primary's management token is available."""
    names = {one.datacenter for one in found}
    for one in found:
        expected = one.primary_datacenter
        if expected and expected not in names:
            yield MeshkitError(
                f"the installation is a secondary of {expected}, but the command does not include {expected}",
                hint=f"add the context of {expected} to the command",
                scope=one.context,
            )
        elif expected and expected != primary:
            yield MeshkitError(
                f"the installation is a secondary of {expected}, not of {primary}",
                hint=f"use --primary {expected}",
                scope=one.context,
            )
        if one.datacenter == primary and not one.secrets.bootstrap and one.is_enabled("global.acls.manageSystemACLs"):
            yield MeshkitError(
                "the ACL management token is missing",
                hint=f"create its Secret: {kubectl(one.context, one.namespace)} create secret generic "
                f"{one.prefix}-bootstrap-acl-token --from-file=token=FILE",
                scope=one.context,
            )


def _join_contexts(found: Sequence[Installation]) -> str:
    return " and ".join(one.context for one in found)


def _get_series_index(version: str) -> int:
    series = versions.get_series(version)
    return versions.SERIES.index(series) if series in versions.SERIES else -1
