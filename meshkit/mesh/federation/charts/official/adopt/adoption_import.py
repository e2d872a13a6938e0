"""Import existing installations into the state directory.

The steps of ``federate`` then update the releases and Secrets. The state directory is written before the clusters are
changed, so users can run ``federate --adopt`` again after an interruption.

Each datacenter gets a further load balancer. It has the restrictions of the installation's own one, so that an
adoption never makes a gateway public.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.kubernetes import get_value, merge_values
from meshkit.base.model.federation import OFFICIAL_CHART, Datacenter, Federation, is_address
from meshkit.base.platforms.platform_catalog import get_catalog
from meshkit.base.yaml import yaml_loader
from meshkit.deploy.rendered_objects import LIMITS
from meshkit.mesh.consul import versions
from meshkit.mesh.consul.common_values import Values
from meshkit.mesh.federation.charts.official.adopt import adoption_checks
from meshkit.mesh.federation.charts.official.adopt.existing_consul import Installation, select_user_values
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.state_files import FederationSecrets
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.secret_types import Token

PRIMARY_VALUES = ("global.federation.createFederationSecret", "global.acls.createReplicationToken")
"""Helm values that only a primary needs."""


def choose_primary(found: Sequence[Installation], wanted: str, begun: Federation | None = None) -> str:
    """Return the name of the primary datacenter.

    If the adoption has begun, the federation keeps its primary. Otherwise, use the requested datacenter. By default,
    use the primary of an installation that is already a secondary, or else the first installation that is
    best prepared to be a primary.
    """
    if wanted and wanted not in {one.datacenter for one in found}:
        names = ", ".join(one.datacenter for one in found)
        raise UsageError(f"--primary: no datacenter is named {wanted}", hint=f"use one of: {names}")
    if begun and wanted not in ("", begun.primary.name):
        raise UsageError(
            f"the primary is {begun.primary.name} and can't be changed to {wanted}", hint="leave out --primary"
        )
    primaries = [one.primary_datacenter for one in found if one.primary_datacenter]
    prepared = max(found, key=lambda one: (any(map(one.is_enabled, PRIMARY_VALUES)), one.is_federated))
    return begun.primary.name if begun else wanted or next(iter(primaries), prepared.datacenter)


@dataclass(frozen=True)
class ChartOptions:
    """The source of the official chart: a path, or a repository (default: HashiCorp's) and a version."""

    path: str = ""
    version: str = ""
    repository: str = ""


def create_federation(found: Sequence[Installation], name: str, primary: str, source: ChartOptions) -> Federation:
    """Return the federation that the installations will form. By default, use the newest installed chart version.

    Raise UsageError if the requested chart version is older than an installed one.
    """
    newest = max((one.chart.version for one in found if one.chart), key=versions.parse)
    version = source.version or newest
    if versions.parse(version) < versions.parse(newest):
        raise UsageError(
            f"chart version {version} is older than the installed version {newest}",
            hint=f"use --chart-version {newest} or later",
        )
    datacenters = tuple(
        Datacenter(
            one.datacenter,
            one.context,
            primary=one.datacenter == primary,
            namespace=one.namespace,
            servers=one.servers,
            gateways=int(get_value(one.values, "meshGateway.replicas") or 1),
            api_server=str(get_value(one.values, "global.federation.k8sAuthMethodHost") or ""),
            values=merge_values(_select_chart_defaults(one), select_user_values(one.values, version).values),
            **read_restrictions(one.values),
        )
        for one in found
    )
    return Federation(
        name,
        datacenters,
        chart=OFFICIAL_CHART,
        chart_path=source.path,
        chart_version=version,
        chart_repo=source.repository,
    )


def _select_chart_defaults(one: Installation) -> Values:
    """Return the chart's defaults that an installation depends on, and that meshkit's values would override."""
    values: Values = {"connectInject": {"transparentProxy": {"defaultEnabled": True}}}
    if one.is_enabled("meshGateway.enabled"):
        values["meshGateway"] = {"service": {"type": "LoadBalancer"}}
    return values


def has_same_clusters(known: Federation, found: Sequence[Installation]) -> bool:
    """Return whether the installations are in exactly the clusters of a known federation."""
    return {(dc.name, dc.context) for dc in known.datacenters} == {(one.datacenter, one.context) for one in found}


def check_state_directory(state: State, found: Sequence[Installation]) -> None:
    """Raise MeshkitError if the state directory belongs to another federation."""
    identity = state.identity()
    certificate = state.ca_certificate()
    if certificate is None and (identity is None or has_same_clusters(identity.federation, found)):
        return  # an interrupted run may have saved the federation, but not its CA yet
    ours = certs.inspect(certificate).fingerprint if certificate else ""
    if ours != found[0].secrets.fingerprint:
        why = "with another CA" if certificate else "of other clusters"
        raise MeshkitError(
            f"the state directory {state.path} contains a federation {why}",
            hint="choose another name for the new federation: --federation NAME",
        )


def import_secrets(state: State, found: Sequence[Installation], federation: Federation) -> None:
    """Save the CA, gossip key and tokens in the state directory, and create missing tokens."""
    authority = next(filter(None, map(adoption_checks.load_authority, found)), None)
    leader = next(one for one in found if one.datacenter == federation.primary.name)
    if authority is None or leader.secrets.gossip is None or leader.secrets.bootstrap is None:
        raise MeshkitError("the installations changed during the adoption", hint="run the command again")
    made = state.secrets()  # an interrupted run may have created tokens
    tokens: dict[str, Token] = {**(made.tokens if made else {}), "bootstrap": leader.secrets.bootstrap}
    replication = next((one.secrets.replication for one in (leader, *found) if one.secrets.replication), None)
    if replication:
        tokens["replication"] = replication
    state.save_identity(federation)
    state.save_authority(authority)
    state.save_secrets(FederationSecrets(leader.secrets.gossip, tokens))
    state.ensure_secrets()


def list_consequences(found: Sequence[Installation], federation: Federation) -> tuple[str, ...]:
    """Return sentences that describe what the adoption changes."""
    holder = adoption_checks.find_ca_key_holder(found)
    lines = []
    if holder:
        lines.append(
            f"{holder.context}: meshkit copies the CA key from {holder.secrets.key_from} into the state directory. "
            "Everyone who can read that Secret can sign certificates, so delete the Secret after the adoption"
        )
    for one in found:
        version = one.chart.version if one.chart else ""
        if version != federation.chart_version:
            lines.append(f"{one.datacenter}: the chart changes from {version} to {federation.chart_version}")
        if one.datacenter != federation.primary.name and not one.primary_datacenter:
            lines.append(
                f"{one.datacenter}: the primary's ACL tokens, policies, config entries and intentions replace those of "
                "this datacenter, and its services get new certificates"
            )
        selected = select_user_values(one.values, federation.chart_version)
        if selected.unknown:
            listed = ", ".join(selected.unknown)
            lines.append(
                f"{one.datacenter}: meshkit removes {listed} from the release, "
                f"because chart {federation.chart_version} has no such values"
            )
        if selected.dropped:
            listed = ", ".join(selected.dropped)
            lines.append(f"{one.datacenter}: meshkit sets or removes {listed}. All other Helm values are kept")
    lines.append("all Helm releases are upgraded, which restarts Consul servers, mesh gateways and injectors")
    lines += map(describe_load_balancer, federation.datacenters)
    return tuple(lines)


SOURCE_RANGES = "service.beta.kubernetes.io/load-balancer-source-ranges"


def read_restrictions(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of ``Datacenter`` that repeat the restrictions in the chart's ``meshGateway.service``."""
    catalog = get_catalog()
    annotations = {key: str(value) for key, value in _parse_service_value(values, "annotations").items()}
    internal = {
        key: annotations[key]
        for key, pattern in catalog.internal_annotations.items()
        # Two load balancers can't have the same address.
        if key in annotations and re.fullmatch(pattern, annotations[key]) and not is_address(annotations[key])
    }
    of_clouds = {key for balancer in catalog.load_balancers.values() for key in balancer.internal or ()}
    ranges = _parse_service_value(values, "additionalSpec").get("loadBalancerSourceRanges")
    ranges = ranges or annotations.get(SOURCE_RANGES, "").replace(",", " ").split()
    return {
        "gateway_internal": bool(internal.keys() & of_clouds),
        "gateway_annotations": internal,
        "gateway_source_ranges": tuple(str(each).strip() for each in ranges),
    }


def describe_load_balancer(datacenter: Datacenter) -> str:
    """Return the line of the plan about a datacenter's new load balancer."""
    if datacenter.gateway_internal:
        kind = "an internal load balancer"
    elif datacenter.gateway_annotations:
        kind = f"a load balancer with your annotation {', '.join(datacenter.gateway_annotations)}"
    else:
        kind = "a public load balancer"
    clients = ", ".join(datacenter.gateway_source_ranges) or "all addresses"
    return f"{datacenter.name}: the mesh gateways also get {kind}, which admits {clients}"


def _parse_service_value(values: Mapping[str, Any], key: str) -> Mapping[str, Any]:
    """Return a value of the gateway's Service. The chart takes these as YAML in a string."""
    with suppress(yaml_loader.YamlError):
        found = yaml_loader.load(str(get_value(values, f"meshGateway.service.{key}") or "{}").encode(), LIMITS)
        if isinstance(found, Mapping):
            return found
    return {}
