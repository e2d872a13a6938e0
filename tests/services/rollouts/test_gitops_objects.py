"""Test the objects with which Flux and Argo CD install an app.yaml."""

import pytest

from meshkit.base.errors import UsageError
from meshkit.deploy.app_yaml import Release
from meshkit.mesh.federation.gitops_rendering import ChartSource, RenderedRelease, Repository
from meshkit.services.rollouts.gitops_objects import Releases, create_for_argocd, create_for_flux

REPOSITORY = Repository("https://git.example/apps.git")
SOURCE = ChartSource("db", "https://charts.example", "1.0.0")


def choose(*references: str) -> Releases:
    """Return a release for each NAMESPACE/NAME."""
    parts = (each.split("/") for each in references)
    return [
        (Release(name=name, namespace=namespace, chart="db"), RenderedRelease(name, SOURCE, {}))
        for namespace, name in parts
    ]


@pytest.mark.parametrize("create", [create_for_flux, create_for_argocd])
def test_releases_whose_objects_would_replace_each_other_are_refused(create):
    with pytest.raises(UsageError, match=r"release eu-db: .* name shop-eu-db, like those of release db"):
        list(create(choose("shop-eu/db", "shop/eu-db"), REPOSITORY))


def test_release_that_would_replace_mesh_probe_is_refused():
    with pytest.raises(UsageError, match="name mesh-probe, like those of a federation"):
        list(create_for_flux(choose("mesh/probe"), REPOSITORY))


def test_helm_repository_has_no_fields_of_git_repository():
    source, _ = create_for_flux(choose("shop/db"), REPOSITORY)
    assert source["spec"] == {"interval": "1h", "url": "https://charts.example"}
