"""Install the entries of the key ``applications`` in mesh.yaml."""

from __future__ import annotations

from meshkit.api import deployments, digits
from meshkit.api.release_access import ReleaseChoice
from meshkit.base.errors import UsageError
from meshkit.base.model.changes import Change
from meshkit.deploy import app_yaml
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.desired.lookup import FederationChoice
from meshkit.mesh.federation.mesh_yaml.build import DIGITS, MeshFile


def check(described: MeshFile) -> None:
    """Raise UsageError for an invalid application, without contacting a cluster."""
    if len(described.digits) == 1:
        raise UsageError(f"the application {DIGITS} needs two datacenters", hint="add a datacenter to the file")
    for path in described.applications:
        app_yaml.load(path)


def is_within_federation(described: MeshFile) -> bool:
    """Return whether the applications can change only the file's own clusters."""
    own = set(described.federation.contexts.values())
    return all(not app.tags and own.issuperset(app.contexts) for app in map(app_yaml.load, described.applications))


def preview(described: MeshFile) -> tuple[Change, ...]:
    """Return an entry of the plan for each application."""
    names = (*([DIGITS] if described.digits else []), *described.applications)
    return tuple(Change("verify", f"application {name}", why="installed or updated if necessary") for name in names)


def install(caller: Caller, described: MeshFile) -> tuple[list[Change], list[str]]:
    """Install or update the applications. Return the changes, and a line for each verification."""
    changes = list[Change]()
    verified = list[str]()
    if described.digits:
        with caller.connect(*FederationChoice(described.federation.name).find(caller)) as context:
            here, there = map(context.get_cluster, described.digits)
            changes += digits.install(caller, context, here, there)
            verified.append(digits.verify(context, here, there))
    wanted = described.federation
    for path in described.applications:
        app = app_yaml.load(path)
        contexts = () if app.contexts or app.tags else tuple(wanted.contexts.values())
        choice = ReleaseChoice(contexts=contexts, federation=app.federation or wanted.name)
        for each in deployments.deploy(caller, choice, deployments.DeployRequest(file=str(path)), dry_run=False):
            changes += [Change("update", f"Helm release {each.name}", cluster) for cluster in each.changed]
    return changes, verified
