"""Download, install, inspect and uninstall meshkit's own charts and Consul's chart with pyhelm3.

Installs don't use ``--wait``, because Helm's timeout error doesn't name the unready object. Helm still waits for hooks,
so installs have their own timeout and can be stopped. Values are passed on stdin, because process lists show arguments.

After a lost connection, a change starts again from the release's stored state, as after a killed run. That is safe,
because the hooks of these charts can run twice. A download is compared with the digest in the repository's index,
which helm does only for OCI registries.
"""

from __future__ import annotations

import hashlib
import json
import logging
import os
import re
import subprocess
import tempfile
import threading
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from itertools import count, groupby
from pathlib import Path
from typing import Any, TypeVar

import pyhelm3
import yaml
from pyhelm3 import errors as helm_errors

from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.files.inputs import MIB, format_size
from meshkit.base.kubernetes import REVISION_LABEL, create_release_labels, format_helm
from meshkit.base.process.repeats import repeated
from meshkit.base.yaml import yaml_loader
from meshkit.clusters.backends.client_protocols import HelmRelease, InstalledChart, Manifest
from meshkit.clusters.backends.helm_command import DEADLINE_S, TIMEOUT, HelmCommand, limits, run_helm

MINIMUM = (3, 14)
"""The oldest supported Helm version. It supports JSON schema draft 2019 and stores large releases reliably."""

SERVER_SIDE_FROM = 4
"""The first major version of Helm that uses server-side apply, which meshkit turns off.

Upgrades would fail if another program has changed a field. AKS changes all webhook configurations (Azure/AKS#4002).
"""

REPOSITORY_NAME = "meshkit"
"""The temporary name under which helm knows a chart repository."""

UNFINISHED = ("pending-", "uninstalling")
"""The starts of the statuses that an interrupted helm leaves."""

INSTALL_HINT = "install Helm 3.14 or later, or build it with: meshkit lab tools"
T = TypeVar("T")


class HelmClient:
    """A Helm client for one kubeconfig context."""

    def __init__(self, context: str, *, executable: str = "helm", kubeconfig: str | None = None) -> None:
        self._context = context
        self._command = HelmCommand(context, executable, kubeconfig)
        self._client = open_client(self._command, executable)
        self._apply_options = get_apply_options(self._client.version.major)

    @property
    def uses_secrets(self) -> bool:
        return os.environ.get("HELM_DRIVER", "") in ("", "secret", "secrets")

    @repeated
    def release(self, name: str, namespace: str) -> HelmRelease | None:
        return self._run(self._current(name, namespace))

    def chart(self, name: str, namespace: str) -> InstalledChart | None:
        found = self._json("get", "metadata", name, "--namespace", namespace)
        return InstalledChart(found["chart"], found["version"], found["appVersion"]) if found else None

    def values(self, name: str, namespace: str) -> Mapping[str, Any]:
        return self._json("get", "values", name, "--namespace", namespace) or {}

    def pull(self, repository: str, chart: str, version: str, folder: Path) -> Path:
        is_oci = repository.startswith("oci://")
        with tempfile.TemporaryDirectory(dir=folder) as place:
            files = ["--repository-config", f"{place}/repositories.yaml", "--repository-cache", place]
            source = f"{repository.rstrip('/')}/{chart}" if is_oci else f"{REPOSITORY_NAME}/{chart}"
            try:
                if not is_oci:
                    self._run(self._command.run(["repo", "add", REPOSITORY_NAME, repository, *files]))
                self._run(self._command.run(["pull", source, "--version", version, "--destination", place, *files]))
            except MeshkitError as error:
                raise _create_pull_error(repository, chart, version, error) from error
            found = next(Path(place).glob("*.tgz"), None)
            if found is None:
                raise MeshkitError(f"helm pull did not download chart {chart} {version} from {repository}")
            if not is_oci:  # helm checks the digests of OCI registries, but not those of other repositories
                check_digest(Path(place, f"{REPOSITORY_NAME}-index.yaml"), chart, version, found)
            return found.replace(folder / found.name)

    def template(self, name: str, namespace: str, chart: Path | str, values: Mapping[str, Any]) -> Sequence[Manifest]:
        command = ["template", name, chart, "--namespace", namespace, "--values", "-"]

        async def go() -> list[Manifest]:
            text = await self._command.run(command, encode_values(values))
            return [manifest for manifest in yaml.load_all(text, yaml_loader.SAFE) if manifest]

        return self._run(go())

    @repeated
    def repair(self, name: str, namespace: str, *, confirm: Callable[[], None] = lambda: None) -> None:
        self._run(self._repair(name, namespace, confirm, forward=True))

    @repeated
    def install(  # noqa: PLR0913 - mirrors helm's options
        self,
        name: str,
        namespace: str,
        chart: Path | str,
        values: Mapping[str, Any],
        description: str,
        *,
        timeout_s: float = DEADLINE_S / 2,
        stop: threading.Event | None = None,
        confirm: Callable[[], None] = lambda: None,
    ) -> None:

        async def go() -> None:
            found = await self._current(name, namespace)
            if found and found.status.startswith(UNFINISHED):
                await self._repair(name, namespace, confirm)
                found = await self._current(name, namespace)
            command = ["upgrade", name, chart, "--install", "--namespace", namespace, "--description", description]
            labels = create_release_labels(found.revision + 1 if found else 1, description)
            command += ["--labels", ",".join(f"{name}={value}" for name, value in labels.items())]
            command += ["--reset-values", *self._apply_options, "--timeout", f"{int(timeout_s)}s", "--values", "-"]
            # Helm's validation downloads megabytes of schemas, although the API server validates all fields.
            command.append("--disable-openapi-validation")
            confirm()
            await self._command.run(command, encode_values(values))

        with limits(2 * timeout_s, stop):
            self._run(go(), namespace)

    @repeated
    def uninstall(self, name: str, namespace: str, *, hooks: bool = True) -> None:
        options = {"namespace": namespace, "no_hooks": not hooks, "wait": True, "timeout": TIMEOUT}
        self._run(self._client.uninstall_release(name, **options))

    async def _repair(self, name: str, namespace: str, confirm: Callable[[], None], *, forward: bool = False) -> None:
        """Recover a pending release, which Helm refuses to upgrade.

        With ``forward``, complete an upgrade that waited for hooks, after Helm had updated all other objects. Going
        back would start an older Consul with data from a newer one.

        Unlike the library's ``get_proceedable_revision``, don't wait for pods, because the next revision replaces them.
        """
        found = await self._current(name, namespace)
        status = found.status if found else ""
        if found and status.startswith("pending-"):
            await self._check_origin(name, namespace, found)
        if status.startswith(UNFINISHED):
            confirm()
        can_complete = status == "pending-install" or (status == "pending-upgrade" and forward)
        if found and can_complete and await self._complete_revision(name, namespace, found.revision):
            return
        if status in ("pending-install", "uninstalling"):
            await self._client.uninstall_release(name, namespace=namespace, wait=True, timeout=TIMEOUT)
        elif status == "pending-upgrade":
            await self._roll_back(name, namespace)

    async def _check_origin(self, name: str, namespace: str, found: HelmRelease) -> None:
        """Raise MeshkitError if another program started the pending revision and may still be running.

        meshkit labels each revision with its number. Other programs' revisions inherit the label with an old number.
        So do all rollbacks, because ``helm rollback`` can't set labels. A pending revision from meshkit was
        interrupted, because only one meshkit command at a time can change a federation.
        """
        selector = f"{REVISION_LABEL}={found.revision}"
        command = ["list", "--namespace", namespace, "--pending", "--filter", f"^{name}$", "--selector", selector]
        if json.loads(await self._command.run([*command, "--output", "json"])):
            return
        revision = f" {found.revision}" if found.status == "pending-install" else ""
        raise MeshkitError(
            f"another program is changing Helm release {name} (status {found.status})",
            hint="wait until that program ends. If it was interrupted, recover the release: "
            f"{format_helm(self._context, namespace)} rollback {name}{revision}",
            scope=self._context,
        )

    async def _current(self, name: str, namespace: str) -> HelmRelease | None:
        """Return the last revision from ``helm history``, because ``helm status`` is slow for charts with many CRDs."""
        try:
            (found,) = await self._command.history(name, max_revisions=1, namespace=namespace)
        except helm_errors.ReleaseNotFoundError:
            return None
        return HelmRelease(found["status"], int(found["revision"]), found.get("description") or "")

    async def _complete_revision(self, name: str, namespace: str, revision: int) -> bool:
        """Roll back to the interrupted revision, which creates the revision's missing objects.

        Return whether that worked. An uninstall can recover a first revision too, but deletes running pods and custom
        resources.
        """
        try:
            await self._roll_back(name, namespace, str(revision), "--no-hooks")
        except helm_errors.Error:
            return False
        return True

    async def _roll_back(self, name: str, namespace: str, *arguments: str) -> None:
        options = ["--namespace", namespace, "--timeout", TIMEOUT, *self._apply_options]
        await self._command.run(["rollback", name, *arguments, *options])

    @repeated
    def _json(self, *command: str) -> dict[str, Any] | None:
        """Return helm's JSON output for a release, or None if the release does not exist."""

        async def go() -> dict[str, Any]:
            found = json.loads(await self._command.run([*command, "--output", "json"]))
            return dict(found or {})

        try:
            return self._run(go())
        except helm_errors.ReleaseNotFoundError:
            return None

    def _run(self, work: Coroutine[Any, Any, T], namespace: str = "") -> T:
        return run_helm(self._context, work, namespace)


def open_client(command: HelmCommand, executable: str) -> pyhelm3.Client:
    """Return the library's client. Raise UsageError if helm is missing or too old."""
    # The library logs every failed command, including queries for releases that don't exist.
    logging.getLogger("pyhelm3").setLevel(logging.CRITICAL)
    try:
        client = pyhelm3.Client(command, executable=executable)
    except AssertionError as error:
        raise UsageError("helm is not installed", hint=INSTALL_HINT) from error
    except (OSError, ValueError, subprocess.SubprocessError) as error:
        raise UsageError(f"can't run {executable}: {_get_first_line(error)}", hint=INSTALL_HINT) from error
    if (client.version.major, client.version.minor) < MINIMUM:
        raise UsageError(f"helm {client.version} is too old, 3.14 or later is required", hint=INSTALL_HINT)
    return client


def get_apply_options(major: int) -> list[str]:
    """Return the options of upgrades and rollbacks for a major version of Helm."""
    return ["--history-max", "10", *(["--server-side=false"] if major >= SERVER_SIDE_FROM else ())]


def _get_first_line(error: Exception) -> str:
    """Return the first line that the program wrote to stderr, or the exception's message."""
    stderr = getattr(error, "stderr", b"") or b""
    lines = (stderr.decode(errors="replace").strip() or str(error)).splitlines()
    return lines[0] if lines else type(error).__name__


def encode_values(values: Mapping[str, Any]) -> bytes:
    """Return values as JSON that is also YAML, which has no surrogate pairs and forbids some unescaped characters."""
    text = json.dumps(values, ensure_ascii=False)
    return re.sub(r"[\x7f-\x9f\u2028\u2029\ud800-\udfff\ufeff-\uffff]", lambda c: f"\\u{ord(c[0]):04x}", text).encode()


MISSING = ("not found", "no chart version found", "manifest unknown")
REFUSED = ("401", "403", "unauthorized", "forbidden", "denied")
UNREACHABLE = ("cannot be reached", "no such host", "connection refused", "timeout", "unreachable")
PULL_ERROR_CODE = "chart_unavailable"
OFFLINE = "pass the directory or .tgz file of a downloaded chart: --chart PATH"

MAX_INDEX_BYTES = 64 * MIB
"""The limit of a repository's index.yaml, with room for mirrors that combine many repositories."""

_Path = tuple[str | int, ...]


def check_digest(index: Path, chart: str, version: str, archive: Path) -> None:
    """Raise MeshkitError if the archive does not match the SHA-256 digest in the index.

    Accept an index without a digest.
    """
    try:
        expected = _find_digest(index, chart, version).removeprefix("sha256:")
    except (OSError, *yaml_loader.ERRORS) as error:
        raise MeshkitError(f"the repository's index has no valid entry for chart {chart} {version}") from error
    with archive.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    if expected and digest != expected:
        raise MeshkitError(
            f"the downloaded chart {chart} {version} does not match the digest in the repository's index",
            hint="ask the owner of the repository whether the chart was replaced",
            detail=f"SHA-256 digest in the index: {expected}\nSHA-256 digest of the download: {digest}",
        )


def _find_digest(index: Path, chart: str, version: str) -> str:
    """Return a chart's digest, without keeping the index in memory. Raise LookupError if it has no plain entry."""
    if index.stat().st_size > MAX_INDEX_BYTES:
        raise MeshkitError(f"the repository's index is larger than {format_size(MAX_INDEX_BYTES)}", hint=OFFLINE)
    with index.open("rb") as file:
        events = yaml.parse(file, yaml_loader.SAFE)
        root = next((event for event in events if isinstance(event, yaml.NodeEvent)), None)
        fields = ((path, text) for path, text in _walk(root, events, ()) if path[:-2] == ("entries", chart))
        for _, group in groupby(fields, lambda field: field[0][-2]):
            entry = {path[-1]: text for path, text in group if path[-1] in ("version", "digest", "<<")}
            if None not in entry.values() and str(entry.get("version")).removeprefix("v") == version:
                return entry.get("digest") or ""
    raise LookupError(version)


def _walk(start: yaml.Event | None, events: Iterator[yaml.Event], path: _Path) -> Iterator[tuple[_Path, str | None]]:
    """Yield the path and the text of a value and of all values in it. Collections and aliases have no text."""
    if len(path) > yaml_loader.MAX_DEPTH:
        raise MeshkitError(f"the repository's index has more than {yaml_loader.MAX_DEPTH} levels", hint=OFFLINE)
    text = start.value if isinstance(start, yaml.ScalarEvent) else None
    yield path, "" if text in ("null", "~") else text
    if not isinstance(start, yaml.CollectionStartEvent):
        return
    for place in count():
        if isinstance(event := next(events), yaml.CollectionEndEvent):
            return
        if isinstance(start, yaml.SequenceStartEvent):
            yield from _walk(event, events, (*path, place))
        elif isinstance(event, yaml.ScalarEvent):
            yield from _walk(next(events), events, (*path, event.value))
        else:
            raise yaml.YAMLError("a key is not text")


def _create_pull_error(repository: str, chart: str, version: str, error: MeshkitError) -> MeshkitError:
    """Return the error for a failed ``helm pull``, with Helm's output as the detail."""
    # The text of an UnreachableError is about the API server, which helm pull doesn't use.
    output = error.detail if isinstance(error, UnreachableError) else f"{error.text}\n{error.detail}".strip()
    text = output.lower()
    if isinstance(error, UnreachableError) or any(words in text for words in UNREACHABLE):
        return UnreachableError(
            f"can't reach the chart repository {repository}", hint=OFFLINE, detail=output, code=PULL_ERROR_CODE
        )
    if any(words in text for words in REFUSED):
        hint = "log in with helm registry login or helm repo add, or pass a downloaded chart: --chart PATH"
        return MeshkitError(
            f"the chart repository {repository} denied access", hint=hint, detail=output, code=PULL_ERROR_CODE
        )
    if any(words in text for words in MISSING):
        return MeshkitError(f"{repository} has no chart {chart} {version}", detail=output, code=PULL_ERROR_CODE)
    return MeshkitError(
        f"can't download chart {chart} {version} from {repository}", hint=OFFLINE, detail=output, code=PULL_ERROR_CODE
    )
