"""Add and remove sites, and write their files.

A file is written before the desired state names its key, and deleted again if that fails. So each key that a junction
accepts has a file, and ``add`` can finish an interrupted run with it.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from meshkit.api import exposing
from meshkit.api.operation_results import Result
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note
from meshkit.base.files import formats
from meshkit.base.model.changes import Change, StepResult
from meshkit.base.model.exposure import SiteEntry
from meshkit.clusters import deletion_plans
from meshkit.mesh.consul.consul_names import service_sni
from meshkit.mesh.federation import federation_lock, runner, shared_state
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import proxy_installation
from meshkit.services.sites import desired_sites, junction_installation, site_arguments, site_keys
from meshkit.services.sites.junction_objects import IDENTITY
from meshkit.services.sites.pod.site_files import SiteFile
from meshkit.services.sites.site_keys import KeyPairs

STEPS = (junction_installation.STEP,)


def add(  # noqa: PLR0913 - the options of the command
    caller: Caller, opened: Context, name: str, *, via: str, path: Path, replaces: bool, dry_run: bool
) -> Result:
    """Add a site and write its file, or give it a new file."""
    if replaces:
        desired_sites.find(opened.federation, name)
    entry = desired_sites.check(opened, name, via)
    stored = _read_own_file(opened, entry, path)
    if entry.key_id and not replaces:
        if not stored or stored.key_id != entry.key_id:
            hint = f"to end the access of that file and write a new one, run: meshkit site add {name} --replace"
            raise UsageError(f"site {name} already has a file", hint)
        caller.say(f"site {name} already exists, and {path} stays as it is")
        return _finish(opened, dry_run=dry_run)
    keys = site_keys.create()
    context = desired_sites.with_sites(opened, [replace(entry, key_id=keys.key_id)])
    file = create_file(context, entry, keys)
    _note_restrictions(context, entry)
    written = StepResult("file", 0.0, (Change("replace" if stored else "create", f"{path} for site {name}"),))
    plan = runner.run_dry(context, STEPS)
    if dry_run:
        return Result(context.federation, (written, *plan))
    if entry.key_id:
        caller.confirm(f"disconnect site {name} until it has the new file?")
    with federation_lock.held(context, "site add") as locked:
        with _write(path, file.dump(formats.SITE.version)):
            site_keys.store(locked, keys)
            shared_state.publish(locked)
        shared_state.publish_everywhere(locked)
        return Result(context.federation, (written, *runner.run(locked, STEPS)))


def _finish(context: Context, *, dry_run: bool) -> Result:
    if dry_run:
        return Result(context.federation, runner.run_dry(context, STEPS))
    with federation_lock.held(context, "site add") as locked:
        shared_state.publish_everywhere(locked)
        return Result(context.federation, runner.run(locked, STEPS))


def _read_own_file(context: Context, entry: SiteEntry, path: Path) -> SiteFile | None:
    """Return an earlier file of the site. Raise UsageError for any other content. A shell may have created the file."""
    if not path.is_symlink() and (not path.exists() or (path.is_file() and not path.stat().st_size)):
        return None
    with suppress(MeshkitError):
        found = site_arguments.read_file(path) if path.is_file() and not path.is_symlink() else None
        if found and (found.federation, found.name) == (context.federation.name, entry.name):
            return found
    raise UsageError(f"{path} already exists, and is no file of site {entry.name}", "choose another path with --file")


def create_file(context: Context, entry: SiteEntry, keys: KeyPairs) -> SiteFile:
    """Return the content of a site's file. Raise MeshkitError if its hub's gateway has no address."""
    gateways = junction_installation.read_gateways(context)
    if entry.hub not in gateways:
        raise MeshkitError("can't read the mesh gateway's address", "find the cause: meshkit check", scope=entry.hub)
    domain = str(context.consul(entry.hub).ca_roots()["TrustDomain"])
    return SiteFile(
        name=entry.name,
        federation=context.federation.name,
        hub=entry.hub,
        key_id=keys.key_id,
        server_name=service_sni(IDENTITY, entry.hub, domain),
        gateways=(gateways.pop(entry.hub), *gateways.values()),
        junction=keys.junction,
        credentials=keys.for_site.reveal(),
    )


def _note_restrictions(context: Context, entry: SiteEntry) -> None:
    hub = context.get_cluster(entry.hub)
    if hub.gateway_internal:
        context.observe(Note("the gateway has a private address, which the site must be able to reach", hub.name))
    if hub.gateway_source_ranges:
        ranges = ", ".join(hub.gateway_source_ranges)
        text = f"the gateway admits only {ranges}, so gatewaySourceRanges must include the site's public address"
        context.observe(Note(text, hub.name))


@contextmanager
def _write(path: Path, text: str) -> Iterator[None]:
    """Write a file that only its owner can read. If the block fails, restore the earlier content."""
    try:
        file = os.fdopen(os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600), "r+b", buffering=0)
        os.fchmod(file.fileno(), 0o600)
    except OSError as error:
        hint = f"choose another path with --file, or check the folder: ls -ld {shlex.quote(str(path.parent))}"
        raise UsageError(f"can't write {path}: {error.strerror}", hint) from error

    def overwrite(content: bytes) -> None:
        file.seek(0)
        file.truncate(file.write(content))
        os.fsync(file.fileno())

    with file:
        before = file.read()
        try:
            overwrite(text.encode())
            yield
        except BaseException:
            overwrite(before)
            raise


def remove(caller: Caller, context: Context, name: str, *, dry_run: bool) -> Result:
    """Remove a site with its parts of exposures, and end its connections. Finish an interrupted removal."""
    before = context.federation
    if not before.find_site(name) and exposing.has_pending_changes(context):
        return _remove(context, context, dry_run=dry_run)
    entry = desired_sites.find(before, name)
    smaller = desired_sites.without(context, [name])
    kept = {each.name for each in smaller.federation.exposures}
    for each in (each for each in before.exposures if entry.site in (*each.calling_sites, *each.serving_sites)):
        verb = f"remove {name} from the exposure" if each.name in kept else "stop exposing"
        caller.say(f"this {'would' if dry_run else 'will'} {verb} {each}")
    if entry.from_file:
        caller.say(f"remove site {name} from mesh.yaml too, or the next meshkit federate -f adds it without a file")
    if not dry_run:
        caller.confirm(f"remove site {name} and end its connections? Its file never works again")
    return _remove(context, smaller, dry_run=dry_run)


def _remove(before: Context, context: Context, *, dry_run: bool) -> Result:
    deletion_plans.approve(
        context, junction_installation.list_deletions(context, junction_installation.find_unwanted(context))
    )
    changed = [each for each in before.federation.exposures if each not in context.federation.exposures]
    required = proxy_installation.find_required(before, changed) if changed else proxy_installation.list_unused(context)
    return exposing.store(context, required, dry_run=dry_run, changes_sites=True)
