"""Upgrade, roll back and uninstall a release. Each change first checks that the plan has named what it deletes."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Deployer
from meshkit.deploy import history, losses, post_renderer, rendered_objects
from meshkit.deploy.revisions import ABSENT, Revision
from meshkit.deploy.routed_services import Routes
from meshkit.deploy.run import Run
from meshkit.deploy.site import Site
from meshkit.deploy.target import Target

POST_RENDERER_FAILURE = "error while running post render"


def upgrade(run: Run, deployer: Deployer, target: Target, routes: Routes, version: str) -> None:
    """Install a target's revision. ``version`` is the chart's, for the record."""
    name = target.site.cluster.name
    approvals = run.session.approvals
    transition = losses.plan_upgrade(run.session.kube[name], target)
    approvals.require(transition.find_deletions())
    # Templates can look up objects, so Helm may render other objects than the preview did.
    at_risk = replace(transition, new=(), hooks=()).find_losses()
    required = {rendered_objects.get_title(cause) for deletion, cause in at_risk if cause and deletion not in approvals}
    wanted = replace(target.wanted, post_renderer=post_renderer.get_program(routes, required))
    run.update(name, result="running", stage="upgrading", revision=wanted.revision, installed=version)
    try:
        run.call_helm(target.site.cluster, partial(deployer.upgrade, target.site.release, wanted), target.hooks)
    except MeshkitError as error:
        if not (required and POST_RENDERER_FAILURE in error.text):
            raise
        message = f"{error.text} {error.detail}".partition("refusing to delete")[2]  # Helm 4 drops it
        missing = [each for each in sorted(required) if each in message] or sorted(required)
        raise MeshkitError(
            f"refusing to delete {' or '.join(missing)}, which the plan did not name",
            hint="run the command again to get a current plan. If the chart's preview is wrong, use helm upgrade",
            scope=name,
        ) from error
    history.tidy(run.read(name))


def roll_back(run: Run, deployer: Deployer, site: Site, goal: Revision) -> None:
    """Install a copy of an earlier revision."""
    name = site.cluster.name
    transition = losses.plan_rollback(run.session.kube[name], site, goal)
    run.session.approvals.require(transition.find_deletions())
    number = site.current.number + 1
    run.update(name, result="running", stage="rolling back", revision=number)
    with site.revisions.extend(site.current.number, transition.find_returning()):
        run.call_helm(site.cluster, partial(deployer.roll_back, site.release, goal.number))
    site.revisions.label(number, goal.mark or "rollback")
    history.tidy(run.read(name))


def uninstall(run: Run, deployer: Deployer, site: Site) -> None:
    """Uninstall a release if it exists."""
    name = site.cluster.name
    run.session.approvals.require(losses.plan_rollback(run.session.kube[name], site, ABSENT).find_deletions())
    run.report([name], "uninstalling")
    run.call_helm(site.cluster, partial(deployer.uninstall, site.release))
