"""Create the files of a rendered federation, to print them or to commit them."""

from __future__ import annotations

import json
import shutil
import tarfile
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Literal

from meshkit.base.errors import PULL_CHART, MeshkitError, UsageError
from meshkit.base.files.private_folder import PrivateFolder
from meshkit.base.yaml.yaml_writer import dump_yaml
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.federation.gitops import argocd, flux, terraform
from meshkit.mesh.federation.gitops.rendering import RenderedDatacenter, Repository
from meshkit.mesh.pki.secret_types import REDACTED

FileFormat = Literal["values", "manifests", "argocd", "flux", "terraform"]
SECRETS_FILE = "SECRETS.md"

_DOWNLOAD = f"download the chart again: {PULL_CHART}"


def render_files(
    renderings: Sequence[RenderedDatacenter], file_format: FileFormat | None, repository: Repository
) -> dict[str, str]:
    """Return the rendered files by path. By default, render Helm values and manifests. Secrets contain no values."""
    found: dict[str, str] = {}
    for one in renderings:
        name = one.datacenter.name
        if file_format in (None, "values", "terraform"):
            found |= _render_values(one)
        if file_format in (None, "manifests"):
            found |= _render_manifests(one)
            found[f"{name}/secrets.yaml"] = dump_yaml_documents(map(redact_secret, _list_secrets(one)))
        if file_format == "argocd":
            found[f"{name}/argocd.yaml"] = dump_yaml_documents(argocd.create_applications(one, repository))
        if file_format == "flux":
            found[f"{name}/flux.yaml"] = dump_yaml_documents(flux.create_manifests(one, repository))
    if file_format == "terraform":
        found["main.tf.json"] = json.dumps(terraform.create_document(renderings), indent=2) + "\n"
    return found


def render_tree(
    renderings: Sequence[RenderedDatacenter], file_format: FileFormat | None, repository: Repository
) -> dict[str, str]:
    """Return the files to commit. They include a list of the required Secrets instead of the Secrets."""
    found = render_files(renderings, file_format, repository)
    kept = {path: content for path, content in found.items() if not path.endswith("/secrets.yaml")}
    if file_format != "flux":  # Flux applies all YAML files of a folder, and fails if one contains no object
        for one in renderings:
            kept |= _render_values(one)
    return kept | {SECRETS_FILE: _describe_secrets(renderings)}


def _render_values(one: RenderedDatacenter) -> dict[str, str]:
    return {f"{one.datacenter.name}/{r.name}.values.yaml": dump_yaml(r.values) for r in one.releases}


def _render_manifests(one: RenderedDatacenter) -> dict[str, str]:
    name = one.datacenter.name
    found = {f"{name}/meshkit.yaml": dump_yaml_documents(one.objects)}
    return found | ({f"{name}/mesh.yaml": dump_yaml_documents(one.resources)} if one.resources else {})


def _list_secrets(one: RenderedDatacenter) -> Iterator[dict[str, object]]:
    """Yield the Secrets, or Secrets with empty values if they were not created yet."""
    if one.secrets is not None:
        yield from one.secrets
        return
    for name, keys in one.keys.items():
        metadata = {"name": name, "namespace": one.datacenter.namespace}
        yield {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": dict.fromkeys(keys, "")}


def _describe_secrets(renderings: Sequence[RenderedDatacenter]) -> str:
    lines = [
        "# Secrets",
        "",
        "The releases use these Secrets, which this repository does not contain. `meshkit federate --gitops` creates",
        "them in each cluster, with the namespace and the mesh gateway's Service. To use Sealed Secrets, External",
        "Secrets or SOPS instead, run `meshkit render --secrets DIR`, which writes them to private files. Keep their",
        "names, keys and the label `app.kubernetes.io/managed-by: meshkit`.",
        "",
        "Leave `meshkit-server-cert` to `meshkit federate`. The keeper renews it, and your tool would undo that.",
        "",
        "| datacenter | namespace | Secret | keys |",
        "|---|---|---|---|",
    ]
    for one in renderings:
        dc = one.datacenter
        lines += [f"| {dc.name} | {dc.namespace} | {name} | {', '.join(keys)} |" for name, keys in one.keys.items()]
    return "\n".join(lines) + "\n"


def find_local_charts(renderings: Sequence[RenderedDatacenter]) -> dict[str, Path]:
    """Return the local charts to copy, by their path in the repository."""
    sources = (release.source for one in renderings for release in one.releases)
    return {source.path: source.local for source in sources if source.local}


def dump_yaml_documents(manifests: Iterable[Manifest]) -> str:
    """Return several YAML documents for one file."""
    return "---\n".join(map(dump_yaml, manifests))


def redact_secret(secret: Manifest) -> Manifest:
    """Return a Secret without its values. The API server rejects the result, so nobody can apply it by mistake."""
    return secret | {"data": dict.fromkeys(secret["data"], REDACTED)}


def check_secrets_folder(secrets: Path, tree: Path | None) -> None:
    """Raise UsageError if Secrets would be written to a folder that users commit."""
    folders = (secrets.resolve(), *secrets.resolve().parents)
    repository = next((folder for folder in folders if (folder / ".git").exists()), None)
    if tree and tree.resolve() in folders:
        where = f"the output folder {tree}"
    elif repository:
        where = f"the Git repository {repository}"
    else:
        return
    raise UsageError(f"can't write Secrets to {secrets}, which is in {where}", hint="use another folder for --secrets")


def write_secrets(folder: Path, renderings: Sequence[RenderedDatacenter]) -> tuple[Path, ...]:
    """Write each Secret to a file with mode 0600, in a folder with mode 0700."""
    private = PrivateFolder(folder)
    written = []
    for one in renderings:
        for secret in one.secrets or ():
            name = f"{one.datacenter.name}.{secret['metadata']['name']}.yaml"
            private.write(name, dump_yaml(secret).encode())
            written.append(folder / name)
    return tuple(written)


def write_tree(folder: Path, files: Mapping[str, str], charts: Mapping[str, Path]) -> tuple[Path, ...]:
    """Write files and charts to a folder. Keep other files in it."""
    try:
        for path, content in files.items():
            target = folder / path
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_text(content, encoding="utf-8")
        for path, source in charts.items():
            _copy_chart(source, folder / path)
    except OSError as error:
        raise MeshkitError(
            f"can't write to {folder}: {error.strerror}",
            hint="use a folder to which you can write, on a disk with free space",
        ) from error
    return tuple(folder / path for path in (*files, *charts))


def _copy_chart(source: Path, target: Path) -> None:
    """Replace the folder ``target`` with a copy of a chart from a local folder or archive."""
    with tempfile.TemporaryDirectory() as scratch:
        if source.is_file():
            try:
                _unpack(source, Path(scratch))
            except tarfile.TarError as error:
                raise MeshkitError(f"{source} is not a chart archive", hint=_DOWNLOAD) from error
            found = next((path.parent for path in Path(scratch).glob("*/Chart.yaml")), None)
            if found is None:
                raise MeshkitError(f"{source} contains no chart", hint=_DOWNLOAD)
            source = found
        shutil.rmtree(target, ignore_errors=True)
        shutil.copytree(source, target)


def _unpack(source: Path, folder: Path) -> None:
    """Write an archive's regular files to a folder. Raise TarError if a path leads out of the folder."""
    with tarfile.open(source) as archive:  # Debian 12's Python has no filters for extractall()
        for member in archive:
            path = (folder / member.name).resolve()
            if not path.is_relative_to(folder.resolve()):
                raise tarfile.TarError(member.name)
            if member.isfile() and (content := archive.extractfile(member)):
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(content.read())
