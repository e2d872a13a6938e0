"""Create the objects with which Flux or Argo CD installs the releases of an app.yaml in its own cluster."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from meshkit.base.config.datacenter_names import datacenter_name
from meshkit.base.errors import UsageError
from meshkit.base.yaml.yaml_writer import dump_yaml
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.deploy.app_yaml import Release
from meshkit.mesh.federation import gitops_files
from meshkit.mesh.federation.gitops_rendering import RenderedRelease, Repository
from meshkit.probes.control.agent_names import PROBE_RELEASE

Releases = Sequence[tuple[Release, RenderedRelease]]
"""A cluster's releases in the order of their dependencies."""

KINDS_WITH_DATA = ("PersistentVolumeClaim", "PersistentVolume", "Namespace", "CustomResourceDefinition")
"""Kinds that Flux must never delete. It shows no plan before it upgrades, rolls back or uninstalls a release."""

ONLY_GIT_FOLDER = ".git/"
"""The files that Flux leaves out. Without this list, it also drops pictures and archives, which charts can contain."""


def create_for_flux(chosen: Releases, repository: Repository) -> Iterator[Manifest]:
    """Yield a source and a HelmRelease for each release. Flux repairs drift, and rolls back a failed upgrade.

    Flux leaves a failed release as it is if the release has no working revision.
    """
    names = _create_names(chosen, reserved=(PROBE_RELEASE,))
    for release, rendered in chosen:
        source = gitops_files.create_flux_source(names[release.name], rendered.source, repository)
        if rendered.source.local:
            source["spec"]["ignore"] = ONLY_GIT_FOLDER
        yield source
        found = gitops_files.create_flux_release(rendered, release.namespace, repository, names[release.name])
        found["metadata"]["name"] = names[release.name]
        found["spec"] |= {
            "install": {"createNamespace": True, "remediation": gitops_files.NO_REMEDIATION},
            "upgrade": {"remediation": {"retries": 0, "remediateLastFailure": True, "strategy": "rollback"}},
            "postRenderers": [{"kustomize": {"patches": [_create_keep_patch()]}}],
            "test": {"enable": release.helm_tests},
            "driftDetection": {"mode": "enabled"},
            "dependsOn": [{"name": names[each]} for each in release.needs if each in names],
        }
        yield found


def _create_keep_patch() -> Manifest:
    """Return a patch with which Helm keeps the objects of KINDS_WITH_DATA. Kustomize ignores its kind and name."""
    metadata = {"name": "any", "annotations": {"helm.sh/resource-policy": "keep"}}
    patch = {"apiVersion": "v1", "kind": "Any", "metadata": metadata}
    return {"target": {"kind": "|".join(KINDS_WITH_DATA)}, "patch": dump_yaml(patch)}


def create_for_argocd(chosen: Releases, repository: Repository) -> Iterator[Manifest]:
    """Yield an Application for each release."""
    names = _create_names(chosen)
    for number, (release, rendered) in enumerate(chosen):
        metadata = {
            "name": names[release.name],
            "namespace": gitops_files.ARGOCD_NAMESPACE,
            "annotations": {"argocd.argoproj.io/sync-wave": str(number)},
        }
        spec = {
            "project": "default",
            "source": gitops_files.create_argocd_source(rendered, repository),
            "destination": {"name": "in-cluster", "namespace": release.namespace},
            "syncPolicy": {"automated": {"selfHeal": True, "prune": True}, "syncOptions": ["CreateNamespace=true"]},
        }
        yield {"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": metadata, "spec": spec}


def _create_names(chosen: Releases, reserved: Collection[str] = ()) -> dict[str, str]:
    """Return the name of each release's objects. It fits into a label, where both tools store it.

    Raise UsageError if a name is taken. One object would replace the other, and the tool would remove its release.
    """
    owners = dict.fromkeys(reserved, "a federation")
    names = {}
    for release, _ in chosen:
        name = datacenter_name(f"{release.namespace}-{release.name}")
        if name in owners:
            raise UsageError(
                f"can't render release {release.name}: its objects would have the name {name}, like those of "
                f"{owners[name]}",
                hint="use another name or namespace for the release",
            )
        owners[name] = f"release {release.name}"
        names[release.name] = name
    return names
