"""Check the Consul chart, its values and its versions before anything changes, and explain the errors of templates.

``federate`` must not change Consul's version in existing datacenters. Users run ``meshkit upgrade`` instead, because
it checks the mesh first and can continue after an interruption. With GitOps, users control the rollout, so only
upgrades that Consul doesn't support are refused. This also applies to images in the Helm values.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from functools import partial

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.mesh.consul import mesh_images, versions
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import mesh_releases
from meshkit.mesh.federation.preflight.cluster_facts import ClusterFacts

_FAILED = re.compile(r"execution error at \((?P<place>[^)]*)\): (?P<text>.*?)(?:\s*Use --debug flag .*)?\Z", re.DOTALL)
_SCHEMA = "values don't meet the specifications of the schema"
_VIOLATION = re.compile(r"^ *- (.+)$", re.MULTILINE)
_KEY = re.compile(r"\b[a-zA-Z][\w-]*(?:\.[a-zA-Z][\w-]*)+")


def find_problems(
    context: Context, *, render: bool = True, reachable: Collection[str] | None = None
) -> Iterator[MeshkitError]:
    """Yield the problems of all datacenters.

    ``render`` is whether to render the chart with helm if there are no other problems. ``reachable`` are the
    datacenters whose CRDs to check (default: all).
    """
    federation = context.federation
    chosen = [dc for dc in federation.datacenters if reachable is None or dc.name in reachable]
    found = [*get_chart(federation).preflight.check_values(context, chosen)]
    found += (problem for dc in federation.datacenters for problem in _check_envoys(federation, dc))
    yield from found
    if found or not render:
        return
    for name, problem in context.each(lambda dc: _render(context, dc)).items():
        if problem:
            problem.scope = name
            yield problem


def _check_envoys(federation: Federation, datacenter: Datacenter) -> Iterator[MeshkitError]:
    """Yield an error for each image of the user with which gateways or mesh probes would get no configuration."""
    default = get_chart(federation).values.get_consul_version(federation, datacenter)
    consul = mesh_images.get_consul_version(datacenter, default)
    given = {
        "values.global.imageEnvoy": mesh_images.get_global(datacenter.values).get("imageEnvoy"),
        "probe.image": datacenter.probe.get("image"),
    }
    for key, image in given.items():
        envoy = mesh_images.get_envoy_version(str(image or ""))
        if versions.is_envoy_too_old(envoy, consul):
            yield MeshkitError(
                f"Consul {consul} refuses Envoy {envoy}, because that version is too old",
                hint=f"set datacenters.{datacenter.name}.{key} in mesh.yaml to Envoy "
                f"{versions.choose_envoy(consul)}, then run: meshkit federate -f mesh.yaml",
                scope=datacenter.name,
            )


def _render(context: Context, datacenter: Datacenter) -> MeshkitError | None:
    """Return the error from downloading or rendering a datacenter's chart, or None."""
    try:
        get_chart(context.federation).preflight.check_rendering(
            context, datacenter, partial(_is_installed, context, datacenter)
        )
    except MeshkitError as error:
        return create_chart_error(datacenter, error)
    return None


def create_chart_error(datacenter: Datacenter, error: MeshkitError, release: str = CONSUL_RELEASE) -> MeshkitError:
    """Return the message of a chart's schema or ``fail`` as an error. The hint names the user's values behind it."""
    output = f"{error.text}\n{error.detail}".strip()
    key, given = ("values", datacenter.values) if release == CONSUL_RELEASE else ("probe", datacenter.probe)
    prefix = f"datacenters.{datacenter.name}.{key}"
    if given and _SCHEMA in output and (violations := dict.fromkeys(_VIOLATION.findall(output))):
        text = f"the chart rejects its values: {'; '.join(violations)}"
        return MeshkitError(text, hint=f"correct {prefix} in your mesh.yaml", scope=datacenter.name)
    found = _FAILED.search(output)
    if found is None:
        return error
    text = " ".join(found["text"].split())
    paths = dict.fromkeys(_KEY.findall(text))
    named = ", ".join(f"{prefix}.{path}" for path in paths if _is_set(given, path))
    return MeshkitError(
        f"the chart rejects its values: {text}",
        hint=f"correct {named}" if named else f"correct {prefix}. For the rules, see the chart's {found['place']}",
        scope=datacenter.name,
    )


def _is_installed(context: Context, datacenter: Datacenter) -> bool:
    """Return whether the release is up to date, or False if that can't be determined."""
    try:
        addresses = mesh_releases.get_gateway_addresses(context)
        if not addresses:
            return False
        return not mesh_releases.find_change(
            context, datacenter, mesh_releases.create_consul_spec(context, datacenter, addresses)
        )
    except MeshkitError:
        return False


def _is_set(given: Mapping[str, object], path: str) -> bool:
    value: object = given
    for name in path.split("."):
        if not isinstance(value, Mapping) or name not in value:
            return False
        value = value[name]
    return True


def find_chart_changes(
    federation: Federation, known: Federation | None, seen: Mapping[str, ClusterFacts]
) -> Iterator[UsageError]:
    """Yield an error for each version that can't be installed. ``known`` is the federation of the last run."""
    yield from _find_refused_images(federation, seen)
    if known is not None:
        installed = {name for name, facts in seen.items() if facts.has_servers}
        yield from get_chart(federation).upgrades.check_changes(federation, known, installed)


def _find_refused_images(federation: Federation, seen: Mapping[str, ClusterFacts]) -> Iterator[UsageError]:
    """Yield an error for each image in the Helm values to which Consul doesn't support a direct upgrade."""
    for dc in federation.datacenters:
        before = seen[dc.name].consul_version if dc.name in seen else ""
        after = mesh_images.get_version(mesh_images.get_user_image(dc.values))
        if before == after or not versions.is_version(before) or not versions.is_version(after):
            continue
        if why := versions.explain_refused_upgrade(before, after):
            hint = f"change values.global.image to a supported version: {versions.UPGRADE_RULES}"
            yield UsageError(why, hint=hint, scope=dc.name)
