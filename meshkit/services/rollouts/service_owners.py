"""Pass existing Services between meshkit and Helm, so that their callers notice no gap."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from meshkit.base.kubernetes import MANAGED, merge_values
from meshkit.base.model.exposure import PROXY_LABELS, Exposure
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.deploy import rendered_objects, routed_services
from meshkit.services.expose.planning.objects import is_own_service


def hand_over(kube: Kube, exposed: Iterable[Exposure]) -> None:
    """Let Helm adopt an imported Service. For a chart's Service, create the one for its pods in advance."""
    for each in exposed:
        ref = Ref("Service", each.hostname, each.namespace)
        ownership = rendered_objects.get_ownership(each.release, each.namespace)
        found = kube.get(ref)
        if found and is_own_service(found):
            kube.patch(ref, merge_values(ownership, {"metadata": {"labels": dict.fromkeys(PROXY_LABELS)}}))
        elif found and not routed_services.is_routed(found) and not kube.get(replace(ref, name=each.service)):
            kube.create(merge_values(routed_services.create_pods_service(found), ownership))


def take_back(kube: Kube, exposed: Iterable[Exposure], installed: Sequence[Manifest]) -> None:
    """Undo ``hand_over`` for the Services that the installed revision doesn't contain."""
    known = rendered_objects.get_services(installed)
    for each in exposed:
        names = (each.hostname, each.service)
        for ref in (Ref("Service", name, each.namespace) for name in names if name not in known):
            if (found := kube.get(ref)) and rendered_objects.belongs_to(found, each.release, each.namespace):
                if routed_services.is_routed(found):
                    kube.patch(ref, {"metadata": {"labels": MANAGED | PROXY_LABELS}})
                elif ref.name != each.hostname:  # otherwise, the user has replaced the imported Service
                    kube.delete(ref)
