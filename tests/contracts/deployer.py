"""Provide contract tests for implementations of ``Deployer``, and for reading their revisions."""

import threading
from dataclasses import replace

from meshkit.clusters.backends.client_protocols import Installation, Ref
from meshkit.deploy import post_renderer, rendered_objects, routed_services
from meshkit.deploy.helm_revisions import Revisions

ROUTES = {"backend": {"80": 21000}}


class DeployerContract:
    """Subclasses provide the fixtures ``deployer``, ``kube``, ``release`` and ``chart``, which is from helm create."""

    def test_revisions_of_upgrade_rollback_and_uninstall(self, deployer, kube, release, chart):
        stop, stored = threading.Event(), Revisions(kube, release.namespace, release.name)
        service, first = (
            Ref("Service", "backend", release.namespace),
            Installation(chart, {"replicaCount": 0}, 1, "one"),
        )
        rendered = rendered_objects.parse(deployer.render(release, first))
        assert stored.list_statuses() == {}
        deployer.upgrade(release, first, stop)
        assert (stored.read(1).mark, stored.read(1).version, stored.read(1).objects) == (
            "one",
            "backend-0.1.0 (1.16.0)",
            rendered,
        )
        assert rendered_objects.belongs_to(kube.get(service), release.name, release.namespace)

        deployer.upgrade(release, replace(first, revision=2, post_renderer=post_renderer.get_program(ROUTES)), stop)
        assert routed_services.find_routes([kube.get(service)]) == ROUTES
        assert (
            list(rendered_objects.compare_objects(stored.read(2).objects, routed_services.route(rendered, ROUTES)))
            == []
        )

        stored.abandon(2)
        deployer.roll_back(release, 1, stop)
        assert (stored.read(2).status, stored.read(3).status, stored.read(3).mark) == ("failed", "deployed", None)
        assert not routed_services.is_routed(kube.get(service))
        assert kube.get(replace(service, name="backend-pods")) is None

        for _ in range(2):
            deployer.uninstall(release, stop)
        assert (stored.list_statuses(), kube.get(service)) == ({}, None)
