"""Check the credentials of probes before anything starts, and read them for a run.

A schedule refers to Secrets in the agent's namespace, which must allow that probes send their values. A run reads
Secrets with the user's rights, and can also use the files and variables of this machine. Errors name the option
instead of a missing file or variable, because users put values in their place by mistake.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from functools import cache, partial
from pathlib import Path

from meshkit.base.errors import ForbiddenError, MeshkitError, NotFoundError, UsageError
from meshkit.base.files import inputs
from meshkit.base.kubernetes import kubectl
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession
from meshkit.probes.probe_spec import ScheduleSpec
from meshkit.probes.reasons import ProbeFailed
from meshkit.probes.secret_references import CONSENT, MAX_BYTES, SecretReference, check_consent
from meshkit.probes.transport.secret_values import Readings, SecretReader, parse_line
from meshkit.probes.transport.tls_contexts import ContextOptions, TlsContexts


def require_secret(session: AnySession, cluster: Cluster, reference: SecretReference, *, then: str = "") -> Manifest:
    """Return the Secret. Raise UsageError if it or its key is missing. ``then`` ends the hint that creates it."""
    kube = session.kube[cluster.name]
    found = kube.get(Ref("Secret", reference.secret, cluster.namespace))
    if found is None:
        command = _create_command(cluster, reference) + then
        with suppress(ForbiddenError):
            if kube.get(Ref("Namespace", cluster.namespace)) is None:
                command = f"{kubectl(cluster.context)} create namespace {cluster.namespace} && {command}"
        text = f"Secret {reference.secret} does not exist in namespace {cluster.namespace}"
        raise UsageError(text, f"save the value in a file, then run: {command}", scope=cluster.name)
    try:
        reference.get_text(found)
    except MeshkitError as error:
        raise UsageError(error.text, create_secret_hint(cluster, reference), scope=cluster.name) from None
    return found


def require_probe_secret(session: AnySession, cluster: Cluster, reference: SecretReference) -> Manifest:
    """Like ``require_secret``, but also raise UsageError unless probes may send the Secret's values."""
    label = f"{kubectl(cluster.context, cluster.namespace)} label secret {reference.secret} {CONSENT}=true --overwrite"
    found = require_secret(session, cluster, reference, then=f" && {label}")
    try:
        check_consent(reference.secret, found)
    except MeshkitError as error:
        hint = f"if everyone who edits probes may have all of its values, run: {label}"
        raise UsageError(error.text, hint, scope=cluster.name) from None
    return found


def read_secret(session: AnySession, source: str, name: str) -> Manifest:
    """Return a Secret in the namespace of a cluster's agent, or raise NotFoundError."""
    found = session.kube[source].get(Ref("Secret", name, session.get_cluster(source).namespace))
    if found is None:
        raise NotFoundError(f"Secret {name} does not exist", scope=source)
    return found


def create_secret_hint(cluster: Cluster, reference: SecretReference) -> str:
    """Return how to replace one value. The Secret keeps its other keys."""
    patch = f"{kubectl(cluster.context, cluster.namespace)} patch secret {reference.secret} --patch-file /dev/stdin"
    return (
        f"save the value in a file, then run: {_create_command(cluster, reference)} --dry-run=client -o json | {patch}"
    )


def _create_command(cluster: Cluster, reference: SecretReference) -> str:
    create = f"create secret generic {reference.secret} --from-file={reference.key}=FILE"
    return f"{kubectl(cluster.context, cluster.namespace)} {create}"


REFRESH_S = 2.0
CERT = ("client", "cert")
KEY = ("client", "key")

References = Mapping[tuple[str, ...], SecretReference]
"""References by their keys within one target."""


class Credentials:
    """The credentials of one command. It reads a pipe, such as ``<(vault read ...)``, only once."""

    def __init__(self) -> None:
        self._read_pipe = cache(_read_file)
        self._lock = threading.Lock()

    def check(self, session: AnySession, source: str, references: References) -> None:
        """Raise UsageError unless all secrets of a target are available and valid for a source."""
        values = {}
        for where, reference in references.items():
            if reference.secret:
                found = require_probe_secret(session, session.get_cluster(source), reference)
                values[where] = reference.get_text(found)
                continue
            try:
                values[where] = self._read_local(reference)
            except MeshkitError as error:
                raise UsageError(f"--target {'.'.join(where)}: {error.text}", error.hint) from None
        for where, reference in references.items():
            if problem := _find_problem(where, reference, values):
                raise _create_error(session, source, reference, f"{'.'.join(where)}: {problem}")

    def follow(
        self, session: AnySession, source: str, references: Collection[SecretReference]
    ) -> Callable[[], Readings]:
        """Return a function that returns the current values for a source."""
        reader = SecretReader(partial(read_secret, session, source), REFRESH_S, self._read_local)
        return partial(reader.refresh, references)

    def _read_local(self, reference: SecretReference) -> str:
        if reference.env:
            if value := os.environ.get(reference.env):
                return value
            raise MeshkitError("the variable is empty or not set", "export the variable, and give its name without $")
        hint = "give the path of a text file that contains the value"
        try:
            path = Path(reference.file).expanduser()
            with self._lock:
                value = _read_file(path) if path.is_file() else self._read_pipe(path)
        except (OSError, ValueError, RuntimeError) as error:
            why = error.strerror if isinstance(error, OSError) else error
            raise MeshkitError(f"can't read the file: {why}", hint) from None
        if not value:
            raise MeshkitError(f"{reference} is empty", hint)
        return value


def check_schedule(session: AnySession, spec: ScheduleSpec, clusters: Iterable[Cluster]) -> None:
    """Raise UsageError unless each cluster has the Secrets of its entries."""

    def check_cluster(cluster: Cluster) -> None:
        entries = [entry for entry in spec.entries if entry.is_for(cluster.name)]
        for references in dict.fromkeys(tuple(entry.find_references().items()) for entry in entries):
            Credentials().check(session, cluster.name, dict(references))

    session.each(check_cluster, clusters)


def _read_file(path: Path) -> str:
    return inputs.decode(inputs.read_limited(path, MAX_BYTES))


def _find_problem(where: tuple[str, ...], reference: SecretReference, values: Mapping[tuple[str, ...], str]) -> str:
    """Return why probes would fail with a value, or an empty string."""
    create_context = partial(TlsContexts(None, {}).context, ContextOptions("none"))
    try:
        if where == KEY:
            create_context(client=(values[CERT], values[KEY]))
        elif where[-1] == "roots":
            create_context(values[where])
        elif where not in (CERT, ("body",)):
            parse_line(reference, values[where])
    except ProbeFailed as error:
        return error.detail
    return ""


def _create_error(session: AnySession, source: str, reference: SecretReference, text: str) -> UsageError:
    if reference.secret:
        return UsageError(text, create_secret_hint(session.get_cluster(source), reference), scope=source)
    return UsageError(f"--target {text}", f"check the content of {reference}")
