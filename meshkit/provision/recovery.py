"""Add the resources of an unfinished run to OpenTofu's state, without changing anything in the cloud.

OpenTofu records a resource only after the cloud has finished creating it. So a plan tries to import all resources by
name. It skips those that depend on a missing one, which can't exist either. Applying that plan would also create
resources, so separate commands store what was found.
"""

from __future__ import annotations

import re

from meshkit.base.events import Note, Progress
from meshkit.provision import configuration, failures
from meshkit.provision.clouds import CLOUDS
from meshkit.provision.configuration import LEFTOVERS, MODULES
from meshkit.provision.records import Record
from meshkit.provision.tofu import PLAN, Workspace
from meshkit.provision.transcript import Transcript

FEW = 2
"""Up to this many resources, one command for each is as fast as a plan for all."""

MISSING = re.compile(
    r"non-existent remote object|no matching|empty result|couldn't find resource|no association found|Error 404",
    re.IGNORECASE,
)
"""The errors of imports and data sources for resources that don't exist."""


def recover(workspace: Workspace, record: Record) -> None:
    """Import unrecorded resources, and keep those whose creation was only interrupted."""
    workspace.observe(Progress("recover", "looking for resources of an unfinished run", record.name))
    cloud = record.spec.cloud
    files = configuration.create_files(record)
    if cloud == "gcp" and record.run == "started" and not record.access:
        # An interrupted creation records the cluster with its default pool. The provider removes it after an import.
        workspace.run("state rm", CLOUDS[cloud].cluster)  # fails if the cluster is not recorded
    workspace.configure(files | {LEFTOVERS: (MODULES / cloud / LEFTOVERS).read_text(encoding="utf-8")})
    search = workspace.run("plan", "-json")
    _check_search(workspace, record, search)
    absent = {change.what for change in search.changes if change.action == "create"}
    found = search.imports | {address: each for address, each in search.lookups.items() if address in absent}
    if len(found) > FEW and _import_together(workspace, files, found):
        found = {}
    workspace.configure(files)
    tainted = [change.what for change in search.changes if change.why == "tainted"]
    if found and (cluster := CLOUDS[cloud].cluster) in tainted:
        # An import evaluates the module with the recorded attributes, and an unfinished cluster has no version yet.
        failures.check(workspace.run("apply", "-json", "-refresh-only", "-auto-approve", f"-target={cluster}"), cloud)
    for number, (address, each) in enumerate(found.items(), 1):
        workspace.observe(Progress("recover", f"importing resource {number} of {len(found)}", record.name))
        failures.check(workspace.run("import", address, each), cloud)
    if record.run == "started":  # after a failure, the resources may really be broken
        for address in tainted:
            failures.check(workspace.run("untaint", address), cloud)


def _check_search(workspace: Workspace, record: Record, search: Transcript) -> None:
    """Raise the errors that leave open whether a resource exists."""
    others = [error for error in search.errors if not MISSING.search(error)]
    if others and record.removal and record.run == "failed" and not record.access:
        # A service that refused the creation also refuses the search. The rest costs money, and OpenTofu recorded it.
        others = [error for error in others if not failures.REFUSED.search(error)]
        if not others:
            workspace.observe(Note("skipped the search in services that the login can't use", record.name))
    if others or not search.errors or search.code < 0:
        search.errors = others
        failures.check(search, record.spec.cloud)


def _import_together(workspace: Workspace, files: dict[str, str], found: dict[str, str]) -> bool:
    """Import all resources with one plan, unless it would also change the cloud. Return whether they were imported."""
    frozen: dict[str, dict[str, object]] = {}
    for address in found:
        kind, name = address.partition("[")[0].split(".")
        # Imports lack some settings. In AWS only those of add-ons do, and the provider refuses a frozen NAT gateway.
        if kind == "aws_eks_addon" or not kind.startswith("aws_"):
            frozen.setdefault(kind, {})[name] = {"lifecycle": {"ignore_changes": "all"}}
    imports = [{"to": address, "id": each} for address, each in found.items()]
    override = {"resource": frozen} if frozen else {}  # an empty block is a syntax error
    added = {"imports.tf.json": {"import": imports}, "override.tf.json": override}
    workspace.configure(files | {name: configuration.dump(each) for name, each in added.items()})
    planned = workspace.run("plan", "-json", f"-out={PLAN}", *(f"-target={address}" for address in found))
    if planned.code or planned.changes or planned.imports.keys() != found.keys():
        return False
    failures.check(workspace.run("apply", "-json", PLAN))
    return True
