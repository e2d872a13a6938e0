"""Collect the content of a support bundle from all clusters at the same time."""

from __future__ import annotations

import base64
import binascii
import io
import json
import os
import platform
import tarfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict
from datetime import datetime
from functools import partial
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path, PurePosixPath
from typing import Any, TypeVar

import meshkit
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Progress
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Consul, Manifest
from meshkit.diagnosis.health import federation_issues, health_reader
from meshkit.diagnosis.health.health_evaluator import evaluate
from meshkit.diagnosis.support import cluster_files
from meshkit.diagnosis.support.bundle_content import Bundle, File, Redactor, UnavailableItem
from meshkit.diagnosis.support.cluster_files import create_file
from meshkit.mesh.consul.capabilities import API_GATEWAYS
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_components import find_oldest_version
from meshkit.probes.control import scheduled_results

T = TypeVar("T")
TASK = "support bundle"
LIBRARIES = ("kubernetes", "cryptography", "pyhelm3", "python-consul2", "dnspython", "scapy", "typer")
HELM_SECRET_TYPE = "helm.sh/release.v1"  # noqa: S105 - the type of a Secret
"""The type of Secrets with a Helm release's history.

The redaction skips these Secrets, because they are large.
"""

PUBLIC_KEYS = frozenset({"namespace", "ca.crt"})
"""Keys of a service account's Secret whose values are not confidential."""

MODE = 0o600

CONFIG_ENTRY_KINDS = (
    *("proxy-defaults", "mesh", "service-defaults", "service-resolver", "service-router", "service-splitter"),
    *("service-intentions", "exported-services", "ingress-gateway", "terminating-gateway", "api-gateway"),
)


def gather_bundle(context: Context, since_s: float, unlisted: Mapping[str, str]) -> Bundle:
    """Return a support bundle with all data that is available. Errors become entries in ``gaps``.

    ``unlisted`` maps datacenters to the reason why their Secrets could not be read. The files of these datacenters are
    omitted, because the Secrets in them could not be redacted.
    """
    gaps = [
        UnavailableItem(
            f"clusters/{name}, consul/{name} and envoy/{name}",
            f"files omitted, because the Secrets to redact can't be read: {why}",
        )
        for name, why in unlisted.items()
    ]
    context.observe(Progress(TASK, "reading the status and running checks"))
    observation = _call_or_report(gaps, "status", lambda: health_reader.read_federation(context, deep=True))
    context.observe(Progress(TASK, "tracing all paths"))
    examination = _call_or_report(gaps, "doctor", lambda: federation_issues.examine(context, observation))
    context.observe(Progress(TASK, "reading probe results"))
    outcome = _call_or_report(
        gaps, "probes", lambda: scheduled_results.collect_results(context, context.federation.name, since_s)
    )
    context.observe(Progress(TASK, "reading objects, events and logs"))
    listed = [dc for dc in context.federation.datacenters if dc.name not in unlisted]
    found = context.each(lambda dc: list(_read_datacenter(context, dc, since_s)), listed)
    parts = [_list_versions(), *(part for parts in found.values() for part in parts)]
    return Bundle(
        federation=context.federation.name,
        made_at=context.clock.now(),
        since_s=since_s,
        state=evaluate(observation) if observation else None,
        examination=examination,
        outcome=outcome,
        files=tuple(part for part in parts if isinstance(part, File)),
        gaps=(*gaps, *(part for part in parts if isinstance(part, UnavailableItem))),
    )


def create_redactor(context: Context) -> tuple[Redactor, dict[str, str]]:
    """Return a redactor for all known secrets, and why the Secrets of datacenters could not be read."""
    known = _read_local_secrets(context)
    unlisted: dict[str, str] = {}

    def read(dc: Datacenter) -> dict[str, str]:
        try:
            return _read_cluster_secrets(context, dc)
        except MeshkitError as error:
            unlisted[dc.name] = error.message
            return {}

    for found in context.each(read).values():
        known |= {name: value for name, value in found.items() if value not in known.values()}
    return Redactor(known), unlisted


def _read_local_secrets(context: Context) -> dict[str, str]:
    """Return the secrets in the state directory."""
    known: dict[str, str] = {}
    held = context.state.secrets()
    if held:
        known["gossip key"] = held.gossip.reveal()
        known |= {f"token {name}": token.reveal() for name, token in held.tokens.items()}
        known |= {f"new {name}": secret.reveal() for name, secret in held.upcoming.items()}
        known |= {f"old {name}": secret.reveal() for name, secret in held.retired.items()}
    with suppress(MeshkitError):  # without its passphrase, the key can't have reached any text
        authority = context.state.authority()
        if authority:
            known["CA key"] = authority.dump(None).decode()
    for dc in context.federation.datacenters:
        pair = context.state.server_certificate(dc.name)
        if pair:
            known[f"server key of {dc.name}"] = pair[1].reveal()
    return known


def _read_cluster_secrets(context: Context, dc: Datacenter) -> dict[str, str]:
    """Return the values in the Secrets of the federation's namespace."""
    return {
        f"{dc.name} {secret['metadata']['name']}/{key}": text
        for secret in context.kube[dc.name].list("Secret", dc.namespace)
        if secret.get("type") != HELM_SECRET_TYPE
        for key, text in _decode_secret(secret)
    }


def _decode_secret(secret: Manifest) -> Iterator[tuple[str, str]]:
    for key, encoded in (secret.get("data") or {}).items():
        if key in PUBLIC_KEYS:
            continue
        try:
            yield key, base64.b64decode(encoded).decode()
        except (binascii.Error, UnicodeDecodeError):
            yield key, str(encoded)  # binary values occur elsewhere only as base64


def _read_datacenter(context: Context, dc: Datacenter, since_s: float) -> Iterable[File | UnavailableItem]:
    yield from cluster_files.read_cluster(context, dc, since_s)
    yield from read_consul(context, dc)
    yield from cluster_files.read_envoys(context, dc)
    yield from cluster_files.read_proxies(context, dc, since_s)
    yield from cluster_files.read_controller(context, dc, since_s)


def _list_versions() -> File:
    lines = [f"meshkit {meshkit.__version__}", f"Python {platform.python_version()}", platform.platform()]
    for name in LIBRARIES:
        try:
            lines.append(f"{name} {version(name)}")
        except PackageNotFoundError:
            lines.append(f"{name} not installed")
    return File("versions.txt", "versions of meshkit and its libraries", "".join(f"{line}\n" for line in lines))


def _call_or_report(gaps: list[UnavailableItem], place: str, call: Callable[[], T]) -> T | None:
    try:
        return call()
    except MeshkitError as error:
        gaps.append(UnavailableItem(place, error.message))
        return None


def write_archive(target: Path, files: Iterable[File], made_at: datetime) -> int:
    """Write files to a gzipped tar that only its owner can read, and return its size in bytes.

    Leave no archive after an error.
    """
    folder = target.name.removesuffix(".tar.gz")
    partial = target.with_name(f".{target.name}.partial")
    try:
        partial.unlink(missing_ok=True)
        with os.fdopen(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, MODE), "wb") as raw:
            with tarfile.open(fileobj=raw, mode="w:gz") as archive:
                for file in files:
                    _add_file(archive, f"{folder}/{_clean_path(file.path)}", file.text, made_at)
            raw.flush()
            os.fsync(raw.fileno())
        partial.replace(target)
        return target.stat().st_size
    except OSError as error:
        raise MeshkitError(
            f"can't write {target}: {error.strerror}", hint="choose another path: --write PATH"
        ) from error
    finally:
        partial.unlink(missing_ok=True)


def _add_file(archive: tarfile.TarFile, name: str, text: str, made_at: datetime) -> None:
    content = text.encode(errors="replace")
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    entry.mode = MODE
    entry.mtime = int(made_at.timestamp())
    archive.addfile(entry, io.BytesIO(content))


def _clean_path(path: str) -> str:
    """Remove ``..`` and a leading slash from a path, so that names from a cluster can't lead out of the folder."""
    return "/".join(part for part in PurePosixPath(path).parts if part not in ("..", "/"))


def read_consul(context: Context, dc: Datacenter) -> Iterator[File | UnavailableItem]:
    """Yield one file for each request. If the servers are unreachable, yield one UnavailableItem."""
    place = f"consul/{dc.name}"
    try:
        consul = context.consul(dc.name)
        for name, send in _create_requests(context, dc, consul).items():
            yield create_file(f"{place}/{name}.json", partial(_read, name, send))
    except MeshkitError as error:
        yield UnavailableItem(place, error.message)


def _read(name: str, send: Callable[[], Any]) -> tuple[str, str]:
    return name, json.dumps(send(), indent=1, ensure_ascii=False) + "\n"


def _create_requests(context: Context, dc: Datacenter, consul: Consul) -> dict[str, Callable[[], Any]]:
    """Return requests by file name."""
    return {
        "leader": consul.leader,
        "wan-members": lambda: [asdict(member) for member in consul.wan_members()],
        "acl-replication": consul.acl_replication,
        "acl-policies": lambda: dict(consul.policies()),
        "ca-roots": consul.ca_roots,
        "federation-states": lambda: {name: list(found) for name, found in consul.gateways().items()},
        "services": lambda: {
            service: list(consul.instances(service, dc.name)) for service in sorted(consul.services(dc.name))
        },
        "services-elsewhere": lambda: {
            other.name: sorted(consul.services(other.name)) for other in context.federation.datacenters if other != dc
        },
        "config-entries": lambda: _read_config_entries(consul, dc.name),
    }


def _read_config_entries(consul: Consul, datacenter: str) -> dict[str, list[Any]]:
    """Return the entries of each kind that the servers' version has."""
    kinds = list(CONFIG_ENTRY_KINDS)
    if API_GATEWAYS.is_missing_in(find_oldest_version(consul.lan_members(), datacenter)):
        kinds.remove("api-gateway")
    return {kind: list(consul.config_entries(kind)) for kind in kinds}
