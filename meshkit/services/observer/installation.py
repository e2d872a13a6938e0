"""Install and update the observers and the two roles."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from meshkit.base.errors import UsageError
from meshkit.base.kubernetes import kubectl, parse_version
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.observer_protocol import NAME, NAMESPACE, SELECTOR
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.pod_problems import get_unready_reason
from meshkit.clusters.procedures import Step
from meshkit.mesh.federation.context import Context
from meshkit.services.exports.installation import find_outdated
from meshkit.services.exports.manifests import get_ref
from meshkit.services.exports.preflight import MIN_VERSION
from meshkit.services.observer import credentials, workloads

TASK = "observers"


def check_clusters(context: Context) -> None:
    """Raise UsageError if a wanted observer can't run safely. Skip unreachable clusters."""
    if not context.federation.observer:
        return
    versions, _ = context.try_each(lambda dc: context.kube[dc.name].version())
    for name, version in versions.items():
        if (parse_version(version) or MIN_VERSION) < MIN_VERSION:
            needed = ".".join(map(str, MIN_VERSION))
            text = f"the observer needs Kubernetes {needed} or later, but the cluster has {version}"
            raise UsageError(text, "upgrade the cluster, or use --no-observer", scope=name)
    for dc in context.clusters:
        if dc.namespace == NAMESPACE:
            text = f"the observer needs namespace {NAMESPACE} for itself"
            raise UsageError(text, "use another namespace for Consul", scope=dc.name)


def plan(context: Context) -> tuple[Change, ...]:
    """Return the changes. Raise UsageError if one would overwrite an object of the user."""

    def find_changes(dc: Datacenter) -> list[Change]:
        outdated = _compare(context, dc)
        return [Change("update" if exists else "create", _describe(each), dc.name) for each, exists in outdated]

    changes = [change for found in context.each(find_changes).values() for change in found]
    return (*changes, Change("verify", "token and pods of the observers"))


def act(context: Context) -> None:
    """Bring the observers to the desired state, and wait until they are ready."""
    context.each(partial(_write_objects, context))
    credentials.write_token(context)
    context.each(partial(_wait, context))


STEP = Step(name=TASK, result="the observers are ready", plan=plan, act=act, expected_s=8)


def _describe(manifest: Manifest) -> str:
    ref = get_ref(manifest)
    return f"{ref} in namespace {ref.namespace}" if ref.namespace else str(ref)


def _compare(context: Context, dc: Datacenter) -> Iterator[tuple[Manifest, bool]]:
    return find_outdated(context, dc, list(workloads.create_all(context.federation, dc)), workloads.PROGRAM)


def _write_objects(context: Context, dc: Datacenter) -> None:
    for manifest, _ in list(_compare(context, dc)):
        context.kube[dc.name].apply(manifest)
    credentials.write_secret(context, dc)


def _wait(context: Context, dc: Datacenter) -> None:
    def pending() -> str:
        return get_unready_reason(context.kube[dc.name].get(Ref("Deployment", NAME, NAMESPACE)), "observer pod")

    there = context.limit_to(replace(dc, namespace=NAMESPACE))
    hint = f"read the logs: {kubectl(dc.context, NAMESPACE)} logs -l {SELECTOR} --prefix"
    there.wait(TASK, dc.name, pending, hint=hint, pods={dc.name: SELECTOR})
