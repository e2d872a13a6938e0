"""Run helm for the users' own charts. Each method starts one process, so that hundreds of clusters stay affordable."""

from __future__ import annotations

import json
import math
import re
import tempfile
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from pyhelm3.errors import ReleaseNotFoundError

from meshkit.base.errors import MeshkitError, NotFoundError
from meshkit.base.kubernetes import create_release_labels
from meshkit.base.process.repeats import repeated
from meshkit.clusters.backends.client_protocols import Installation, Integer, ReleaseName
from meshkit.clusters.backends.helm_client import encode_values, get_apply_options, open_client
from meshkit.clusters.backends.helm_command import DEADLINE_S, HelmCommand, limits, run_helm

PLUGINS_FROM = 4
"""The first major version of Helm whose post-renderers are plugins."""

KEEP_HISTORY = "--history-max=0"
"""meshkit removes old revisions itself, because Helm doesn't know which revision had working pods."""

DRY_RUN = ("--install", "--reset-values", "--dry-run=server", "--output=json")
"""Unlike ``helm template``, this sets .Release.Revision, and reads the release's history as the upgrade will."""

PENDING_ANSWERS = ("another operation", "has no deployed releases")
"""Errors of the dry run after a killed helm, whose revision the rollout will mark as failed."""

CAPABILITIES = """\
kind: ConfigMap
metadata: {annotations: {helm.sh/hook: pre-install}}
found: {{ .Capabilities.KubeVersion.Version }} {{ join " " .Capabilities.APIVersions }}
"""
"""A template. Its object is a hook, because dry runs don't check hooks."""


class HelmDeployer:
    """A Helm client for all contexts of a kubeconfig. ``timeout_s`` limits each hook."""

    def __init__(self, executable: str, kubeconfig: str, timeout_s: float) -> None:
        self._create_command = partial(HelmCommand, executable=executable, kubeconfig=kubeconfig, HELM_DRIVER="secret")
        self._major = int(open_client(self._create_command(""), executable).version.major)
        self._timeout_s = math.ceil(timeout_s)

    def package(self, chart: Path, folder: Path) -> Path:
        self._run("", ["package", chart, "--destination", folder])
        return next(folder.iterdir())

    def pull(self, chart: str, repository: str, version: str, folder: Path) -> Path:
        is_local = re.match(r"oci://(localhost|127\.0\.0\.1)[:/]", chart)
        options = [f"--repo={repository}", f"--version={version}", f"--plain-http={bool(is_local)}"]
        self._run("", ["pull", *options, "--destination", folder, "--", chart])
        return next(folder.iterdir())

    @repeated
    def render(
        self,
        release: ReleaseName,
        wanted: Installation,
        *,
        offline: str | None = None,
        assumed: Sequence[str] | None = None,
    ) -> bytes:
        if offline is not None:
            return self._template(release, wanted, "--include-crds", f"--kube-version={offline}")
        if assumed is not None:
            version, apis = self._read_capabilities(release)
            options = [f"--kube-version={version}", *(f"--api-versions={each}" for each in (*apis, *assumed))]
            # Only Helm 3 can look up objects while it ignores the cluster's own API versions.
            options += ["--dry-run=server"] if self._major < PLUGINS_FROM else []
            return self._template(release, wanted, "--include-crds", *options)
        try:
            found = json.loads(self._preview("upgrade", release, wanted, *DRY_RUN, *get_apply_options(self._major)))
        except MeshkitError as error:
            if not any(words in error.text for words in PENDING_ANSWERS):
                raise
            return self._template(release, wanted, *self._get_server_options())
        hooks = [each["manifest"] for each in found.get("hooks") or () if each["events"] != ["test"]]
        return "\n---\n".join([found.get("manifest", ""), *hooks]).encode()

    def upgrade(self, release: ReleaseName, wanted: Installation, stop: threading.Event) -> None:
        if wanted.adds_crds and not wanted.waits and self._major >= PLUGINS_FROM:
            self._install_crds(release, wanted, stop)
        labels = ",".join(map("=".join, create_release_labels(wanted.revision, wanted.description).items()))
        options = [wanted.chart, "--install", "--description", wanted.description, "--labels", labels]
        options += ["--reset-values", "--disable-openapi-validation", *get_apply_options(self._major), "--values", "-"]
        options += [KEEP_HISTORY, *_list_integers(wanted.values), *(["--wait"] if wanted.waits else ())]
        with self._provide(wanted.post_renderer) as (more, environment):
            self._change("upgrade", release, [*options, *more], stop, encode_values(wanted.values), **environment)

    def roll_back(self, release: ReleaseName, revision: int, stop: threading.Event) -> None:
        self._change("rollback", release, [revision, KEEP_HISTORY, *get_apply_options(self._major)], stop)

    def test(self, release: ReleaseName, stop: threading.Event) -> None:
        self._change("test", release, [], stop)

    def uninstall(self, release: ReleaseName, stop: threading.Event) -> None:
        self._change("uninstall", release, ["--ignore-not-found"], stop)

    def _install_crds(self, release: ReleaseName, wanted: Installation, stop: threading.Event) -> None:
        """Let Helm create only the objects in crds/, and wait until the cluster serves them.

        Without ``--wait``, Helm 4.2 renders the chart before that. Helm has no command for only the CRDs, but it
        refuses a reserved label after it has created them, and before it stores the release.
        """
        options = [wanted.chart, "--install", "--wait", "--labels=owner=none", *get_apply_options(self._major)]
        options += ["--values", "-", *_list_integers(wanted.values)]
        try:
            self._change("upgrade", release, options, stop, encode_values(wanted.values))
        except MeshkitError:
            if stop.is_set():  # the install reports all other errors
                raise

    def _template(self, release: ReleaseName, wanted: Installation, *options: str) -> bytes:
        return self._preview("template", release, wanted, "--skip-tests", f"--is-upgrade={wanted.is_upgrade}", *options)

    def _preview(self, verb: str, release: ReleaseName, wanted: Installation, *options: str) -> bytes:
        command = [verb, release.name, wanted.chart, "--namespace", release.namespace, "--disable-openapi-validation"]
        command += [*options, "--values", "-", *_list_integers(wanted.values)]
        return self._run(release.context, command, encode_values(wanted.values), release.namespace)

    def _get_server_options(self) -> list[str]:
        """Return the options with which ``helm template`` sees the cluster."""
        return ["--dry-run=server", *(["--validate"] if self._major < PLUGINS_FROM else ())]

    def _read_capabilities(self, release: ReleaseName) -> tuple[str, list[str]]:
        """Return the cluster's version and API versions as templates see them."""
        with tempfile.TemporaryDirectory(prefix="meshkit-") as folder:
            Path(folder, "templates").mkdir()
            Path(folder, "templates", "found.yaml").write_text(CAPABILITIES, encoding="utf-8")
            Path(folder, "Chart.yaml").write_text("{apiVersion: v2, name: found, version: 1.0.0}", encoding="utf-8")
            output = self._template(release, Installation(Path(folder), {}), *self._get_server_options())
        version, *apis = output.decode().rpartition("found: ")[2].split()
        return version, apis

    @contextmanager
    def _provide(self, program: Sequence[str]) -> Iterator[tuple[list[str], dict[str, str]]]:
        """Yield the options and the environment with which helm uses a post-renderer."""
        arguments = [f"--post-renderer-args={each}" for each in program[1:]]
        if not program or self._major < PLUGINS_FROM:
            yield ([f"--post-renderer={program[0]}", *arguments] if program else []), {}
            return
        # Helm splits the command at spaces, which the program's path can contain.
        runtime = {
            "runtime": "subprocess",
            "runtimeConfig": {"platformCommand": [{"command": "env", "args": program[:1]}]},
        }
        plugin = {"apiVersion": "v1", "type": "postrenderer/v1", "name": "meshkit", "version": "1.0.0", **runtime}
        with tempfile.TemporaryDirectory(prefix="meshkit-") as folder:
            Path(folder, "meshkit").mkdir()
            Path(folder, "meshkit", "plugin.yaml").write_text(json.dumps(plugin), encoding="utf-8")
            yield ["--post-renderer=meshkit", *arguments], {"HELM_PLUGINS": folder}

    def _change(
        self,
        verb: str,
        release: ReleaseName,
        options: Sequence[object],
        stop: threading.Event,
        stdin: bytes = b"",
        /,
        **environment: str,
    ) -> None:
        command = [verb, release.name, *options, "--namespace", release.namespace, f"--timeout={self._timeout_s}s"]
        with limits(2 * self._timeout_s + DEADLINE_S, stop):
            self._run(release.context, command, stdin, release.namespace, **environment)

    def _run(
        self, context: str, command: Sequence[object], stdin: bytes = b"", namespace: str = "", /, **environment: str
    ) -> bytes:
        try:
            return run_helm(context, self._create_command(context, **environment).run([*command], stdin), namespace)
        except ReleaseNotFoundError as error:
            raise NotFoundError("helm: the release does not exist", "run the command again", scope=context) from error


def _list_integers(value: object, path: str = "") -> Iterator[str]:
    """Yield an option for each number from the user's own ``--set``, because no file can contain an int64."""
    if isinstance(value, Integer):
        yield f"--set={path.removeprefix('.')}={value}"
    elif isinstance(value, Mapping):
        for key, each in value.items():
            yield from _list_integers(each, path + "." + re.sub(r"[\\=\[,.]", r"\\\g<0>", key))
    elif isinstance(value, list):
        for number, each in enumerate(value):
            yield from _list_integers(each, f"{path}[{number}]")
