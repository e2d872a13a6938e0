"""Create the files of a rendered federation for Argo CD, Flux or Terraform, to print them or to commit them.

Files to commit never contain Secrets, only a list of them. They include copies of local charts.

- Argo CD gets Applications. It applies the output of ``helm template``, so the clusters get no Helm releases.
- Flux gets sources and HelmReleases. It must run in each datacenter's cluster.
- Terraform gets resources in its JSON syntax. They require version 3.0 or later of the Helm provider, where
  ``kubernetes`` is an attribute.
"""

from __future__ import annotations

import json
import re
import shutil
import tarfile
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal

from meshkit.base.errors import PULL_CHART, MeshkitError, UsageError
from meshkit.base.files.private_folder import PrivateFolder
from meshkit.base.kubernetes import merge_values
from meshkit.base.yaml.yaml_writer import dump_yaml
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.consul.consul_names import WEBHOOK_KINDS
from meshkit.mesh.federation.gitops_rendering import ChartSource, RenderedDatacenter, RenderedRelease, Repository
from meshkit.mesh.pki.secret_types import REDACTED
from meshkit.provision.tofu_configuration import escape_template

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
            found[f"{name}/argocd.yaml"] = dump_yaml_documents(create_argocd_applications(one, repository))
        if file_format == "flux":
            found[f"{name}/flux.yaml"] = dump_yaml_documents(create_flux_manifests(one, repository))
    if file_format == "terraform":
        found["main.tf.json"] = json.dumps(create_terraform_document(renderings), indent=2) + "\n"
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


ARGOCD_NAMESPACE = "argocd"
WEBHOOK_CHANGES = (
    ".webhooks[]?.clientConfig.caBundle",
    '.webhooks[]?.namespaceSelector.matchExpressions[]? | select(.key == "control-plane")',
    '.webhooks[]?.namespaceSelector.matchExpressions[]? | select(.key == "kubernetes.azure.com/managedby")',
)
"""The jq paths of fields that the chart's certificate manager and the admissions enforcer of AKS add to webhooks."""


def create_argocd_applications(rendering: RenderedDatacenter, repository: Repository) -> Iterator[Manifest]:
    """Yield an Application for each release. In Argo CD, the cluster must have the datacenter's name."""
    dc = rendering.datacenter
    for release in rendering.releases:
        yield {
            "apiVersion": "argoproj.io/v1alpha1",
            "kind": "Application",
            "metadata": {"name": f"{dc.name}-{release.name}", "namespace": ARGOCD_NAMESPACE},
            "spec": {
                "project": "default",
                "source": create_argocd_source(release, repository),
                "destination": {"name": dc.name, "namespace": dc.namespace},
                "syncPolicy": {
                    "automated": {"selfHeal": True},
                    "syncOptions": ["ServerSideApply=true", "RespectIgnoreDifferences=true"],
                },
                "ignoreDifferences": [
                    {"group": "admissionregistration.k8s.io", "kind": kind, "jqPathExpressions": list(WEBHOOK_CHANGES)}
                    for kind in WEBHOOK_KINDS
                ],
            },
        }


def create_argocd_source(release: RenderedRelease, repository: Repository) -> dict[str, Any]:
    """Return the source of a release's Application."""
    values = merge_values(release.argocd_values, release.values)
    # In ``valuesObject``, a patch of the Application would drop each null, which removes a default (argo-cd#16312).
    source = release.source
    helm = {"releaseName": release.name, "values": dump_yaml(values)}
    if source.local:
        return {
            "repoURL": repository.url,
            "targetRevision": repository.revision,
            "path": repository.inside(source.path),
            "helm": helm,
        }
    # Argo CD expects the registry without a scheme.
    url = source.repository.removeprefix("oci://")
    return {"repoURL": url, "chart": source.name, "targetRevision": source.version, "helm": helm}


FLUX_NAMESPACE = "flux-system"
GIT_SOURCE = "meshkit"
CONSUL_REPOSITORY = "hashicorp"
FLUX_TIMEOUT = "15m"
"""The time limit for Flux to install a release.

The official chart's Jobs wait for the primary, which can take longer than Flux's default of 5 minutes.
"""

NO_REMEDIATION = {"retries": 0, "remediateLastFailure": False}
"""Settings with which Flux leaves a failed release as it is.

Before each retry, Flux would uninstall the release or roll it back, and so start an older Consul on newer data. The
strategy ``RetryOnFailure`` retries without that, but Flux before 2.7 rejects a HelmRelease that has it.
"""


def create_flux_manifests(rendering: RenderedDatacenter, repository: Repository) -> Iterator[Manifest]:
    """Yield the sources of a datacenter's releases, then the releases."""
    sources = {
        GIT_SOURCE if each.source.local else CONSUL_REPOSITORY: each.source
        for each in sorted(rendering.releases, key=lambda each: not each.source.local)
    }
    yield from (create_flux_source(name, source, repository) for name, source in sources.items())
    for release in rendering.releases:
        name = GIT_SOURCE if release.source.local else CONSUL_REPOSITORY
        yield create_flux_release(release, rendering.datacenter.namespace, repository, name)


def create_flux_source(name: str, source: ChartSource, repository: Repository) -> Manifest:
    """Return the Git repository of a local chart, or the Helm repository of another one."""
    if source.local:
        spec: dict[str, Any] = {"interval": "1m", "url": repository.url, "ref": {"branch": repository.revision}}
        return _create_flux_object("source.toolkit.fluxcd.io/v1", "GitRepository", name, spec)
    spec = {"interval": "1h", "url": source.repository} | (
        {"type": "oci"} if source.repository.startswith("oci://") else {}
    )
    return _create_flux_object("source.toolkit.fluxcd.io/v1", "HelmRepository", name, spec)


def create_flux_release(release: RenderedRelease, namespace: str, repository: Repository, source_name: str) -> Manifest:
    """Return a HelmRelease."""
    spec = {
        "interval": "10m",
        "timeout": FLUX_TIMEOUT,
        "releaseName": release.name,
        "targetNamespace": namespace,
        "storageNamespace": namespace,
        "chart": {"spec": _create_flux_chart(release, repository, source_name)},
        # meshkit federate waits for the pods.
        "install": {"disableWait": True, "remediation": NO_REMEDIATION},
        "upgrade": {"disableWait": True, "remediation": NO_REMEDIATION},
        "values": release.values,
    }
    return _create_flux_object("helm.toolkit.fluxcd.io/v2", "HelmRelease", release.name, spec)


def _create_flux_chart(release: RenderedRelease, repository: Repository, source_name: str) -> dict[str, Any]:
    source = release.source
    if source.local:
        reference = {"kind": "GitRepository", "name": source_name, "namespace": FLUX_NAMESPACE}
        # The chart's version stays the same when its files change.
        path = f"./{repository.inside(source.path)}"
        return {"chart": path, "reconcileStrategy": "Revision", "sourceRef": reference}
    reference = {"kind": "HelmRepository", "name": source_name, "namespace": FLUX_NAMESPACE}
    return {"chart": source.name, "version": source.version, "sourceRef": reference}


def _create_flux_object(version: str, kind: str, name: str, spec: dict[str, Any]) -> Manifest:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": FLUX_NAMESPACE}, "spec": spec}


HELM_PROVIDER = {"source": "hashicorp/helm", "version": ">= 3.0.0"}
TERRAFORM_TIMEOUT_S = 900
_ILLEGAL = re.compile(r"[^A-Za-z0-9_-]")


def create_terraform_document(renderings: Sequence[RenderedDatacenter]) -> dict[str, Any]:
    """Return the content of ``main.tf.json``, which refers to the values files."""
    resources = {
        create_identifier(f"{r.datacenter.name}-{release.name}"): _create_terraform_release(r, release)
        for r in renderings
        for release in r.releases
    }
    return {
        "terraform": {"required_providers": {"helm": HELM_PROVIDER}},
        "variable": {"kubeconfig": {"type": "string", "default": "~/.kube/config"}},
        "provider": {
            "helm": [
                {
                    "alias": create_identifier(r.datacenter.name),
                    "kubernetes": {
                        "config_path": "${var.kubeconfig}",
                        "config_context": escape_template(r.datacenter.context),
                    },
                }
                for r in renderings
            ]
        },
        "resource": {"helm_release": resources},
    }


def create_identifier(name: str) -> str:
    """Return a valid Terraform identifier, which can't start with a digit."""
    legal = _ILLEGAL.sub("-", name)
    return legal if legal[:1].isalpha() else f"dc-{legal}"


def _create_terraform_release(rendering: RenderedDatacenter, release: RenderedRelease) -> dict[str, Any]:
    dc = rendering.datacenter
    source = release.source
    chart = {"chart": f"${{path.module}}/{escape_template(source.path)}"}
    if source.local is None:
        chart = {"repository": source.repository, "chart": source.name, "version": source.version}
        if source.repository.startswith("oci://"):
            chart = {"chart": f"{source.repository.rstrip('/')}/{source.name}", "version": source.version}
        chart = {key: escape_template(value) for key, value in chart.items()}
    return {
        "provider": f"helm.{create_identifier(dc.name)}",
        "name": escape_template(release.name),
        "namespace": escape_template(dc.namespace),
        **chart,
        "create_namespace": False,
        # The datacenters depend on each other, so waiting for one before installing the next would never end.
        "wait": False,
        "timeout": TERRAFORM_TIMEOUT_S,
        "values": [f'${{file("${{path.module}}/{dc.name}/{release.name}.values.yaml")}}'],
    }
