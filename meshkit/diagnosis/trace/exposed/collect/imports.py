"""Recognize imported Services, without access to their federation."""

from __future__ import annotations

import json
from contextlib import suppress

from meshkit.base.errors import MeshkitError
from meshkit.base.model.exposure import CONTROLLER, SHARED_NAMESPACE
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.clusters.protected_objects import is_managed
from meshkit.diagnosis.trace.engine.result import PathService
from meshkit.services.expose.planning.exposure_objects import is_own, is_own_service
from meshkit.services.expose.pod.proxy_names import CONFIG_KEY, POD_LABELS, PROXY
from meshkit.services.expose.pod.proxy_view import Import


def is_import(kube: Kube, service: PathService) -> bool:
    """Return whether a Service leads to the proxies. For a deleted Service, return whether they still expect it."""
    try:
        found = kube.get(Ref("Service", service.name, service.namespace))
    except MeshkitError:
        return False  # the trace has already reported that it can't read the Service
    if found is None:
        return bool(read_imports(kube, service))
    selector = found["spec"].get("selector") or {}
    has_wrong_selector = is_own(found) and POD_LABELS.items() < selector.items()
    return service.name != PROXY and (is_own_service(found) or has_wrong_selector or selector == POD_LABELS)


def has_controller(kube: Kube, service: PathService) -> bool:
    """Return whether meshkit's controller has imported a Service, or would do that. Other products use its zone too."""
    for ref in (Ref("ServiceImport", service.name, service.namespace), Ref("Service", CONTROLLER, SHARED_NAMESPACE)):
        with suppress(MeshkitError):
            if found := kube.get(ref):
                return is_managed(found["metadata"])
    return False


def read_imports(kube: Kube, service: PathService) -> list[Import]:
    """Return the Service's ports in the proxies' configuration, or nothing if that can't be read."""
    with suppress(MeshkitError, LookupError, TypeError, ValueError):
        document = kube.get(Ref("ConfigMap", PROXY, service.namespace)) or {}
        ports: list[Import] = json.loads(document["data"][CONFIG_KEY])["imports"]
        return [each for each in ports if service.name in (each["service"], each["hostname"].rpartition(".")[2])]
    return []
