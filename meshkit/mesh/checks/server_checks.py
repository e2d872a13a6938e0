"""Check Consul's servers, and the versions of Consul, its chart and Envoy.

The servers of each datacenter must be ready, have a leader, and be able to write to their volumes.

``versions.toml`` lists vulnerabilities and the ends of support. A vulnerability that leaks secrets is an error, and
the others are warnings. No command waits for these checks or requires them, because an upgrade is the only fix.
Envoy's version follows from Consul's, except in the proxies of exposures and in images that the user names. So the
fix for an old Envoy can be a newer image or a newer Consul.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import date

from meshkit.base.model.federation_state import DatacenterState, EnvoyState, FederationState, FullVolume
from meshkit.base.model.problems import Problem, Problems
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.mesh.checks import health_check
from meshkit.mesh.checks.health_check import Check, create_unreadable
from meshkit.mesh.consul import versions
from meshkit.mesh.consul.versions import parse, parse_series

READ_LOGS = "read the server logs: {kubectl} logs -l component=server --prefix --tail 50"
UPGRADE = f"upgrade Consul: meshkit upgrade --consul-version {versions.NEWEST}"


def _find_unreachable(state: FederationState) -> Problems:
    return (Problem(dc.consul_error, dc.name) for dc in state.datacenters if dc.consul_error)


def _find_not_ready(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if not dc.error and not dc.servers:
            yield Problem(f"{dc.name}: no Consul server is running", dc.name)
        for server in dc.servers:
            if not server.healthy:
                yield Problem(f"{dc.name}: {server.name} is not ready", dc.name)


def _find_no_leader(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if dc.consul and not dc.consul.leader:
            yield Problem(f"{dc.name}: the Consul servers have no leader", dc.name)


def _has_fixed_consul(dc: DatacenterState) -> bool:
    """Return whether a datacenter's nodes have only one version of Consul, so that an upgrade is impossible."""
    platform = get_platform(dc.platform)
    return bool(platform and platform.fixed_consul)


def _find_unsupported_consul(state: FederationState) -> Problems:
    for dc in state.datacenters:
        why = versions.explain_end_of_support(dc.consul_version, state.seen_at.date())
        if why and not _has_fixed_consul(dc):
            yield Problem(f"{dc.name}: {why}", dc.name, fix=dc.upgrade_hint)


SERVER_CHECKS = (
    Check(
        code="server_not_ready",
        category="servers",
        fact="all Consul servers are ready",
        fix="find out why pods are missing or not ready: {kubectl} describe statefulsets,pods -l component=server",
        detect=_find_not_ready,
        caused_by=health_check.HOST_FAULTS,
        needs="cluster",
    ),
    Check(
        code="server_not_responding",
        category="servers",
        fact="Consul servers respond in all datacenters",
        fix=READ_LOGS,
        detect=_find_unreachable,
        caused_by=(*health_check.HOST_FAULTS, "certificate_invalid", "server_not_ready", "primary_differs"),
        needs="cluster",
        codes=frozenset({"servers_unreachable"}),
    ),
    Check(
        code="leader_missing",
        category="servers",
        fact="all datacenters have a Consul leader",
        fix=READ_LOGS,
        detect=_find_no_leader,
        caused_by=(*health_check.HOST_FAULTS, "server_not_ready"),
        codes=frozenset({"no_leader"}),
    ),
    Check(
        code="consul_unsupported",
        category="servers",
        fact="HashiCorp still supports the Consul version of each datacenter outside the lab",
        fix=UPGRADE,
        detect=_find_unsupported_consul,
        severity="warning",
    ),
)


ENLARGE = "raise spec.resources.requests.storage in the server's claim"
VOLUME_FIX = ENLARGE + ". List the claims: {kubectl} get pvc"


def describe_volume(datacenter: str, volume: FullVolume) -> Problem:
    """Return the problem that checks and traces report for a volume."""
    fix = f"free space on the disk of the pod's node. Find the node: {{kubectl}} describe pod {volume.pod}"
    if volume.claim:
        fix = f"{ENLARGE}: {{kubectl}} edit pvc {volume.claim}"
    state = "is full, so Consul can't store changes" if volume.is_certain else "was full minutes ago, and may still be"
    return Problem(f"{datacenter}: the volume of {volume.pod} {state}", datacenter, fix=fix)


def _find_full_volumes(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if dc.volumes_error:
            text = f"could not check the servers' volumes: {dc.volumes_error}"
            yield replace(create_unreadable(dc.name, text), is_unreadable=True)
        for volume in dc.full_volumes:
            yield replace(describe_volume(dc.name, volume), severity="error" if volume.is_certain else "warning")


FULL_VOLUMES = Check(
    code="server_volume_full",
    category="servers",
    fact="no Consul server reports a full volume",
    fix=VOLUME_FIX,
    detect=_find_full_volumes,
    needs="cluster",
)


NEW_LAB = "destroy the lab, and create a new one with a newer Consul: meshkit lab tools --download"


def _find_vulnerable_consul(state: FederationState) -> Problems:
    for dc in state.datacenters:
        yield from _find_consul_vulnerabilities(dc)


def _find_consul_vulnerabilities(dc: DatacenterState) -> Problems:
    """Yield an error for each vulnerability that leaks secrets. Without any, yield one warning for the others."""
    found = [
        *(
            (f"the official chart {dc.chart_version}", each)
            for each in versions.find_chart_vulnerabilities(dc.chart_version)
        ),
        *((f"Consul {dc.consul_version}", each) for each in versions.find_consul_vulnerabilities(dc.consul_version)),
    ]
    texts = {each.id: f"{dc.name}: {subject} has {each.id} ({each.effect})" for subject, each in found}
    is_fixed = _has_fixed_consul(dc)
    if leaking := [each for _, each in found if each.leaks]:
        yield from (Problem(texts[each.id], dc.name, fix=NEW_LAB if is_fixed else dc.upgrade_hint) for each in leaking)
    elif found and not is_fixed:
        *older, newest = texts.values()
        more = f", and {len(older)} more" if older else ""
        yield Problem(newest + more, dc.name, severity="warning", fix=dc.upgrade_hint)


VULNERABLE = Check(
    code="consul_vulnerable",
    category="servers",
    fact="Consul and its chart have no known vulnerabilities",
    fix=UPGRADE,
    detect=_find_vulnerable_consul,
)


INSTALL = "install the current images: meshkit federate"
SUBJECTS = {"mesh gateway": "a mesh gateway", "sidecar": "the mesh probe's sidecar", "proxy": "a proxy of an exposure"}


def _find_vulnerable_envoys(state: FederationState) -> Problems:
    for dc in state.datacenters:
        for envoy in dc.envoys:
            found = versions.find_envoy_vulnerabilities(envoy.version)
            if not found:
                continue
            vulnerability, fix = max(found, key=lambda each: parse(each[1]))
            text = (
                f"{_describe_envoy(dc, envoy)}, which has {vulnerability.id} ({vulnerability.effect}), fixed in {fix}"
            )
            if len(found) > 1:
                text += f", and {len(found) - 1} more"
            wanted = max(_choose_envoy(dc, envoy), versions.find_latest_envoy(fix), key=parse)
            yield Problem(text, dc.name, fix=_format_image_hint(dc, envoy, wanted))


def _find_unsupported_envoys(state: FederationState) -> Problems:
    for dc in state.datacenters:
        for envoy in dc.envoys:
            why = versions.explain_end_of_envoy_support(envoy.version, state.seen_at.date())
            if why and (hint := _find_newer_envoy(state, dc, envoy)):
                yield Problem(f"{_describe_envoy(dc, envoy)}, {why}", dc.name, fix=hint)


def _find_newer_envoy(state: FederationState, dc: DatacenterState, envoy: EnvoyState) -> str:
    """Return the hint for getting a newer series, or an empty string if meshkit has none to offer."""
    today = state.seen_at.date()
    chosen = _choose_envoy(dc, envoy)
    if parse_series(envoy.version) < parse_series(chosen):
        return _format_image_hint(dc, envoy, chosen)
    if parse_series(envoy.version) > parse_series(chosen):
        supported = versions.find_oldest_supported_envoy(today)
        return _format_image_hint(dc, envoy, supported) if envoy.setting and supported else ""
    if envoy.role == "proxy" or envoy.setting or _has_fixed_consul(dc):
        return ""
    is_outdated = bool(dc.consul_version) and parse_series(dc.consul_version) < parse_series(versions.NEWEST)
    return (dc.upgrade_hint or UPGRADE) if is_outdated and _has_supported_envoy(versions.NEWEST, today) else ""


def _has_supported_envoy(consul: str, today: date) -> bool:
    return not versions.explain_end_of_envoy_support(versions.choose_envoy(consul), today)


def _choose_envoy(dc: DatacenterState, envoy: EnvoyState) -> str:
    """Return the version that meshkit installs unless the user names an image."""
    return versions.ENVOY_FOR_PROXIES if envoy.role == "proxy" else versions.choose_envoy(dc.consul_version)


def _describe_envoy(dc: DatacenterState, envoy: EnvoyState) -> str:
    return f"{dc.name}: {SUBJECTS[envoy.role]} runs Envoy {envoy.version}"


def _format_image_hint(dc: DatacenterState, envoy: EnvoyState, version: str) -> str:
    """Return the hint for replacing an image. The user's image keeps its registry and its variant."""
    if not envoy.setting:
        return INSTALL
    name, _, tag = envoy.image.partition("@")[0].rpartition(":")
    image = f"{name}:{tag.replace(envoy.version, version)}"
    return f"set datacenters.{dc.name}.{envoy.setting} in mesh.yaml to {image}, then run: meshkit federate -f mesh.yaml"


ENVOY_CHECKS = (
    Check(
        code="envoy_vulnerable",
        category="envoy",
        fact="gateways, sidecars and proxies run an Envoy without known vulnerabilities",
        fix=INSTALL,
        detect=_find_vulnerable_envoys,
        needs="cluster",
        severity="warning",
    ),
    Check(
        code="envoy_unsupported",
        category="envoy",
        fact="gateways, sidecars and proxies run a supported Envoy, or the newest that fits",
        fix=INSTALL,
        detect=_find_unsupported_envoys,
        needs="cluster",
        severity="warning",
    ),
)
