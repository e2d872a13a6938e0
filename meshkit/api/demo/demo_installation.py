"""Install and remove the demo: its local clusters, their federation and the application."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from meshkit.api import deprovisioning, digits, probe_schedules, provisioning
from meshkit.api.demo import page_server
from meshkit.api.operation_results import Result
from meshkit.base.errors import UsageError
from meshkit.base.events import Observer
from meshkit.base.model.changes import Change, StepResult
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import deletion_plans
from meshkit.lab import cluster_registry, lab, own_contexts
from meshkit.mesh.consul.config_entries import Intention
from meshkit.mesh.consul.consul_names import MESH_SELECTOR, probe_service
from meshkit.mesh.federation import mesh_request, user_intentions
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.desired import settings_merge
from meshkit.mesh.federation.desired.federation_lookup import FederationChoice
from meshkit.mesh.federation.mesh_request import Pair
from meshkit.mesh.federation.mesh_yaml import mesh_file
from meshkit.mesh.federation.state_directory import State
from meshkit.probes.control import schedule_release
from meshkit.probes.specs import probes_file

FEDERATION = "meshkit-demo"
"""Name of the demo's own federation. The lab's cluster registry stores it as the creator of the demo's clusters."""

CLUSTERS = ("aks", "eks")
TIMEOUT_S = 600.0


def install(caller: Caller, names: Sequence[str], port: int) -> list[str]:
    """Install the lab's tools and the demo, and return the lines to print."""
    _check_clusters(names)
    caller.say(f"joining two local clusters into one service mesh: {' and '.join(names)}")
    return _run(caller, names, port)


def _check_clusters(names: Sequence[str]) -> None:
    """Raise UsageError if the demo would use or replace clusters or kubeconfig contexts that it didn't create."""
    if len(set(names)) != len(CLUSTERS) or len(names) != len(CLUSTERS):
        raise UsageError("the demo needs two clusters with different names", hint="use two names: meshkit demo aks eks")
    others = "choose other names: meshkit demo demo-aks demo-eks"
    known = cluster_registry.list_clusters()
    for node in known:
        if node.name in names and node.creator != FEDERATION:
            raise UsageError(f"can't use the lab cluster {node.name}: the demo didn't create it", hint=others)
        if node.name not in names and node.creator == FEDERATION:
            raise UsageError(
                f"the demo already runs in the cluster {node.name}", hint="remove the demo first: meshkit demo --down"
            )
    for name in names:
        own_contexts.check_conflict(name, hint=others)


def _describe(names: Sequence[str]) -> mesh_file.MeshFile:
    """Return the demo's mesh.yaml."""
    datacenters = {name: {"cloud": "lab"} for name in names}
    described = mesh_file.from_data(
        {"federation": FEDERATION, "datacenters": datacenters, "applications": [mesh_file.DIGITS]}
    )
    if stored := State(FEDERATION).identity():  # keep the primary, and the settings that the user has tried since
        return replace(described, federation=settings_merge.resolve(described.federation, stored.federation, {}))
    return described


def _run(caller: Caller, names: Sequence[str], port: int) -> list[str]:
    """Start the clusters, join them, install the application and return the lines to print."""
    if not any(node.creator == FEDERATION for node in cluster_registry.list_clusters()):
        State(FEDERATION).remove()  # its clusters are gone
    provisioning.bring_up(caller, _describe(names), "the demo", provisioning.Options())
    choice = FederationChoice(FEDERATION, (), "")
    with caller.connect(*choice.find(caller)) as context:
        answers = [_request(context, pair) for pair in context.federation.pairs]
        if _needs_schedule(context):
            probe_schedules.schedule(_skip_questions(caller), choice, "")
    return [*answers, *_serve_page(*_choose_datacenters(context, names), port)]


def _needs_schedule(context: Context) -> bool:
    """Return whether a cluster lacks the default schedule, and no cluster has another schedule."""
    found = context.each(partial(schedule_release.read_schedule, context)).values()
    return not all(found) and all(each.wanted == (probes_file.DEFAULT,) for each in found if each)


def _skip_questions(caller: Caller) -> Caller:
    return replace(caller, confirm=lambda _: None)


def _request(context: Context, pair: Pair) -> str:
    """Allow requests between the probes of two datacenters, wait until one succeeds and return the line to print."""
    source, target = (probe_service(dc.name) for dc in pair)
    user_intentions.write(context, Intention(source, target, "allow"))
    context.wait(
        "request",
        f"{source} to {target}",
        partial(mesh_request.find_difference, context, pair, passes=True),
        hint=f"find the cause: meshkit trace {pair[0].name}/{source} {pair[1].name}/{target}",
        pods=dict.fromkeys((dc.name for dc in pair), MESH_SELECTOR),
    )
    return f"{source} in {pair[0].name} reached {target} in {pair[1].name} through the mesh"


def plan_application(caller: Caller, choice: FederationChoice, names: Sequence[str], *, down: bool) -> Result:
    """Return the plan for the application's installation, or with ``down`` for its removal."""
    with caller.connect(*choice.find(caller)) as context:
        if down:
            deletions = digits.list_deletions(context)
            changes = tuple(Change("delete", each.title, each.cluster, each.why) for each in deletions)
        else:
            changes = digits.plan(context, *_choose_datacenters(context, names))
    datacenters = tuple(sorted({each.datacenter for each in changes if each.datacenter}))
    return Result(context.federation, (StepResult(digits.TASK, 0.0, changes),), datacenters=datacenters)


def install_application(caller: Caller, choice: FederationChoice, names: Sequence[str], port: int) -> list[str]:
    """Install the application, serve its page on this machine and return the lines to print."""
    with caller.connect(*choice.find(caller)) as context:
        here, there = _choose_datacenters(context, names)
        digits.install(caller, context, here, there)
    return _serve_page(here, there, port)


def _serve_page(here: Datacenter, there: Datacenter, port: int) -> list[str]:
    page_server.start(here.context, port)
    return ["", f"Draw a digit in {here.name}, and {there.name} recognizes the digit: {page_server.get_url(port)}"]


def _choose_datacenters(context: Context, names: Sequence[str]) -> tuple[Datacenter, Datacenter]:
    """Return the datacenters for the frontend and for the backend.

    ``names`` are the names or contexts of two datacenters (default: the first two).
    """
    known = context.federation.datacenters
    found = [dc for name in names for dc in known if name in (dc.name, dc.context)] if names else list(known[:2])
    if len(set(found)) != len(CLUSTERS) or len(found) != max(len(names), len(CLUSTERS)):
        hint = f"choose two of these datacenters: {', '.join(dc.name for dc in known)}"
        raise UsageError("the demo application needs two datacenters of the federation", hint=hint)
    return found[0], found[1]


def remove_application(caller: Caller, choice: FederationChoice) -> list[str]:
    """Remove the application and its page, and return the lines to print."""
    with caller.connect(*choice.find(caller)) as context:
        was_installed = digits.remove(_skip_questions(caller), context)
    page_server.stop()
    return ["removed the demo application" if was_installed else "the demo application is not installed"]


def remove(observe: Observer) -> None:
    """Remove everything that the demo created, except Debian packages and the lab's tools."""
    names = [node.name for node in cluster_registry.list_clusters() if node.creator == FEDERATION]
    what = "the lab cluster with all its volumes, namespaces and Helm releases, including your own"
    deletion_plans.show(observe, (), losses=[deletion_plans.describe_loss(", ".join(names), what)] if names else [])
    page_server.stop()
    if names:
        lab.down(names, observe)
    deprovisioning.forget_lab(FEDERATION)
    State(FEDERATION).remove()
