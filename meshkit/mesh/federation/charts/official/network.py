"""Test the connections that only the official chart needs, before Consul is installed.

- Each API server calls the injector's webhooks. A temporary webhook takes the same path. The pod proxy may not, because
  it connects to the pod's address, whereas webhooks can use the Service's.
- The primary's servers call each secondary's API server to verify logins, and trust only that cluster's CA.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from urllib.parse import urlsplit

from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.kubernetes import get_value
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.pod_problems import PodError
from meshkit.mesh.federation import new_namespaces
from meshkit.mesh.federation.charts.official import network_cleanup, network_pods
from meshkit.mesh.federation.charts.official import network_results as results
from meshkit.mesh.federation.charts.official.network_pods import PORT_TEST
from meshkit.mesh.federation.context import Context

SKIP = "MESHKIT_SKIP_NETWORK_TEST"


@dataclass(frozen=True)
class _Scope:
    """The clusters in which to test the injector's port, and the URLs of the API servers to test from the primary."""

    ports: Sequence[Datacenter]
    urls: Mapping[Datacenter, str]


def plan(context: Context) -> tuple[Change, ...]:
    """Return the tests that ``act`` runs, and the webhooks of killed runs that it deletes."""
    new = network_cleanup.find_new(context)
    scope = _find_scope(context, new)
    why = "not tested yet, because the test needs a pod"
    changes = list(network_cleanup.plan(context, new))
    changes += (Change("verify", PORT_TEST, dc.name, why) for dc in scope.ports)
    doubts = context.each(lambda dc: _find_doubt(context, scope.urls[dc]), scope.urls)
    for dc, url in scope.urls.items():
        what = f"that pods in {context.federation.primary.name} reach the API server {url}"
        changes.append(Change("verify", what, dc.name, "; ".join(filter(None, (why, doubts[dc.name])))))
    return tuple(changes)


def act(context: Context) -> None:
    """Run the tests in all clusters at the same time. Raise an error with all connections that are blocked.

    Report a test that has no result with a note, because the installation may still succeed.
    """
    new = network_cleanup.find_new(context)
    primary = context.federation.primary
    scope = _find_scope(context, new)
    network_cleanup.act(context, new)
    context.each(lambda dc: new_namespaces.create_namespace(context, dc), scope.ports)
    involved = [dc for dc in context.federation.datacenters if dc in scope.ports or (dc is primary and scope.urls)]

    def test(dc: Datacenter) -> list[MeshkitError]:
        return network_pods.run(context, dc, scope.urls if dc.primary else {}, has_port=dc in scope.ports)

    problems = tuple(problem for found in context.each(test, involved).values() for problem in found)
    if problems:
        error = _combine(context, problems)
        new_namespaces.note_namespaces(context, error, scope.ports)
        raise error


def _combine(context: Context, problems: tuple[MeshkitError, ...]) -> CombinedError:
    number = f"{len(problems)} problems" if len(problems) > 1 else "a problem"
    text = f"the network test found {number}, and meshkit installed nothing"
    hint = "fix this and run the command again"
    light = "the light chart, which doesn't need these connections"
    if any(isinstance(problem, PodError) for problem in problems):  # both charts need the image
        return CombinedError(text, problems, hint=hint)
    if context.state.identity():  # a federation can't change its chart
        return CombinedError(text, problems, hint=f"{hint}. Only a new federation can use {light}")
    hint += f". Or use {light} but injects no sidecars: set 'chart: light' in mesh.yaml, or use --chart light"
    return CombinedError(text, problems, hint=hint)


def _find_scope(context: Context, new: Sequence[Datacenter]) -> _Scope:
    """Return the connections that Consul doesn't use yet."""
    federation = context.federation
    identity = context.state.identity()
    if os.environ.get(SKIP) == "1":
        return _Scope((), {})
    before = {dc.name: _get_url(dc) for dc in identity.federation.secondaries} if identity else {}
    has_new_primary = federation.primary in new
    changed = (dc for dc in federation.secondaries if has_new_primary or dc in new or _has_moved(dc, before))
    return _Scope(new, {dc: _get_url(dc) for dc in changed})


def _has_moved(datacenter: Datacenter, before: Mapping[str, str]) -> bool:
    return before.get(datacenter.name) not in (None, "", _get_url(datacenter))


def _get_url(datacenter: Datacenter) -> str:
    return str(get_value(datacenter.values, "global.federation.k8sAuthMethodHost") or datacenter.api_server).rstrip("/")


def _find_doubt(context: Context, url: str) -> str:
    try:
        return results.find_doubt(url, context.resolve(urlsplit(url).hostname or ""))
    except ValueError:
        return "the URL is invalid"
