"""Install, update and remove the observers and the two roles.

The observers share a read-only ACL token. Like the proxies' tokens, it is derived from the management token, and
changes in rotations. A removal also deletes the roles' bindings in meshkit's own namespaces.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import partial

from meshkit.base.errors import UsageError
from meshkit.base.kubernetes import kubectl, parse_version
from meshkit.base.model.changes import Change, Deletion
from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.observer_protocol import NAME, NAMESPACE, ON_CALL, SELECTOR, TEAM
from meshkit.clusters import deletion_plans, own_namespaces
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.pod_problems import get_unready_reason
from meshkit.clusters.procedures import Step
from meshkit.clusters.protected_objects import is_managed
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_manifests import get_ref
from meshkit.mesh.federation.steps.settings_step import create_accessor
from meshkit.services.exports.export_installation import MIN_VERSION, find_outdated
from meshkit.services.exports.export_objects import create_object
from meshkit.services.exports.export_removal import delete_objects
from meshkit.services.expose.planning.exposure_objects import is_current
from meshkit.services.expose.proxy_credentials import create_secret_data, derive_token
from meshkit.services.observer import observer_objects

SECRET = Ref("Secret", NAME, NAMESPACE)
DESCRIPTION = "meshkit: observer"
RULES = """
node_prefix "" { policy = "read" }
service_prefix "" { policy = "read" intentions = "read" }
"""


def write_token(context: Context) -> None:
    """Create the token if it is missing, and delete those from before a rotation."""
    consul = context.consul(context.federation.primary.name)
    token = derive_token(context, NAME)
    accessor = create_accessor(token)
    if consul.policy_rules([NAME]).get(NAME) != RULES:
        consul.write_policy(NAME, RULES, DESCRIPTION)
    if not (consul.token(token) or {}).get("Policies"):
        consul.write_token(token, accessor, {"Description": DESCRIPTION, "Policies": [{"Name": NAME}], "Local": False})
    _delete_tokens(context, kept=accessor)


def write_secret(context: Context, dc: Datacenter) -> None:
    """Store the token and the trusted CAs in a cluster that has the observer's namespace."""
    kube = context.kube[dc.name]
    wanted = create_object("Secret", NAME, NAMESPACE, data=create_secret_data(context, dc, NAME))
    if not is_current(wanted, kube.get(SECRET)) and kube.get(Ref("Namespace", NAMESPACE)):
        kube.apply(wanted)


def revoke(context: Context) -> None:
    """Delete the token and its policy."""
    _delete_tokens(context, kept="")
    context.consul(context.federation.primary.name).delete_policy(NAME)


def _delete_tokens(context: Context, kept: str) -> None:
    consul = context.consul(context.federation.primary.name)
    for token in consul.tokens():
        if token.get("Description") == DESCRIPTION and token["AccessorID"] != kept:
            consul.delete_token(token["AccessorID"])


def _renew(context: Context) -> None:
    write_token(context)
    context.each(partial(write_secret, context))


RENEW = Step(
    name="observers",
    result="updated the Secrets of the observers",
    plan=lambda _: (Change("update", "Secrets of the observers"),),
    act=_renew,
    expected_s=2,
)
"""A step for rotations. Observers read their Secret when they need it, so they need no restart."""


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
    write_token(context)
    context.each(partial(_wait, context))


STEP = Step(name=TASK, result="the observers are ready", plan=plan, act=act, expected_s=8)


def _describe(manifest: Manifest) -> str:
    ref = get_ref(manifest)
    return f"{ref} in namespace {ref.namespace}" if ref.namespace else str(ref)


def _compare(context: Context, dc: Datacenter) -> Iterator[tuple[Manifest, bool]]:
    return find_outdated(
        context, dc, list(observer_objects.create_all(context.federation, dc)), observer_objects.PROGRAM
    )


def _write_objects(context: Context, dc: Datacenter) -> None:
    for manifest, _ in list(_compare(context, dc)):
        context.kube[dc.name].apply(manifest)
    write_secret(context, dc)


def _wait(context: Context, dc: Datacenter) -> None:
    def pending() -> str:
        return get_unready_reason(context.kube[dc.name].get(Ref("Deployment", NAME, NAMESPACE)), "observer pod")

    there = context.limit_to(replace(dc, namespace=NAMESPACE))
    hint = f"read the logs: {kubectl(dc.context, NAMESPACE)} logs -l {SELECTOR} --prefix"
    there.wait(TASK, dc.name, pending, hint=hint, pods={dc.name: SELECTOR})


def is_installed(context: Context, dc: Datacenter) -> bool:
    """Return whether a cluster may have objects of this federation's observer."""
    found = context.kube[dc.name].get(_get_marker(dc))
    return found is not None and is_managed(found["metadata"])


def find_unwanted(context: Context) -> list[Datacenter]:
    """Return the reachable datacenters that still have an observer, although it is off."""
    if context.federation.observer:
        return []
    found, _ = context.try_each(partial(is_installed, context))
    return [dc for dc in context.clusters if found.get(dc.name)]


def list_deletions(context: Context, datacenters: Iterable[Datacenter]) -> list[Deletion]:
    """Return the deletions that ``remove`` needs an approval for. Skip unreachable clusters."""

    def find(dc: Datacenter) -> list[Deletion]:
        return own_namespaces.plan_deletion(context, dc.name, NAMESPACE) if is_installed(context, dc) else []

    return deletion_plans.collect(context, find, datacenters)


def remove(context: Context, dc: Datacenter) -> None:
    """Remove the observer from a cluster, without Consul."""
    if not is_installed(context, dc):
        return
    kube = context.kube[dc.name]
    namespace = Ref("Namespace", NAMESPACE)
    objects = observer_objects.create_all(replace(context.federation, service_exports=True), dc)
    delete_objects(kube, (each for each in objects if get_ref(each) not in (namespace, _get_marker(dc))))
    kube.delete(SECRET)
    for name in (NAMESPACE, SHARED_NAMESPACE, dc.namespace):
        _delete_bindings(kube, name)
    if own_namespaces.delete_if_unused(context, dc.name, NAMESPACE):
        hint = f"if GitOps creates namespace {NAMESPACE} again, remove it from git first"
        context.wait(TASK, dc.name, lambda: f"{namespace} not deleted yet" if kube.get(namespace) else "", hint=hint)
    kube.delete(_get_marker(dc))


def _get_marker(dc: Datacenter) -> Ref:
    """Return the object that is created before all rights, and deleted last."""
    return Ref("Role", TEAM, dc.namespace)


def _delete_bindings(kube: Kube, namespace: str) -> None:
    """Delete the bindings of the two Roles, which would otherwise keep meshkit from deleting their namespace."""
    for each in kube.list("RoleBinding", namespace):
        if each["roleRef"]["kind"] == "Role" and each["roleRef"]["name"] in (ON_CALL, TEAM):
            kube.delete(Ref("RoleBinding", each["metadata"]["name"], namespace))


def _plan_removal(context: Context) -> tuple[Change, ...]:
    text = f"the observer, and the roles {ON_CALL} and {TEAM}"
    return tuple(Change("delete", text, dc.name) for dc in find_unwanted(context))


def _remove_unwanted(context: Context) -> None:
    revoke(context)
    context.each(partial(remove, context))


REMOVAL = Step(name=TASK, result="removed the observers", plan=_plan_removal, act=_remove_unwanted, expected_s=15)
