"""Read the proxies of exposures and the controller of ServiceExports for a support bundle."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict, replace

from meshkit.base.errors import MeshkitError
from meshkit.base.model.exposure import SHARED_NAMESPACE, Place
from meshkit.base.model.federation import Datacenter
from meshkit.diagnosis.support.clusters import describe_objects, dump_json, get_plural, read_logs
from meshkit.diagnosis.support.document import File, UnavailableItem
from meshkit.mesh.federation.context import Context
from meshkit.services.exports import reader
from meshkit.services.exports.manifests import COMPONENT
from meshkit.services.expose import proxy_config, proxy_status
from meshkit.services.expose.pod import proxy_names


def read_proxies(context: Context, dc: Datacenter, since_s: float) -> Iterator[File | UnavailableItem]:
    """Yield the objects, status and logs of the exposures' proxies, and nothing of the applications next to them.

    Never read Envoy's configuration in these pods, because their private keys are part of it.
    """
    for place in proxy_config.find_places(context.federation.all_exposures, dc.name):
        try:
            yield from _read_namespace(context, replace(dc, namespace=place.namespace), place, since_s)
        except MeshkitError as error:
            yield UnavailableItem(f"proxies/{place}", error.message)


def read_controller(context: Context, dc: Datacenter, since_s: float) -> Iterator[File | UnavailableItem]:
    """Yield the pods and logs of the controller and its DNS servers, and the exports that the controller has stored."""
    if not context.federation.service_exports:
        return
    folder = f"exports/{dc.name}"
    try:
        pods = list(context.kube[dc.name].list("Pod", SHARED_NAMESPACE, selector=COMPONENT))
        yield File(f"{folder}/pods.json", *describe_objects(pods))
        yield from read_logs(context, replace(dc, namespace=SHARED_NAMESPACE), folder, pods, since_s)
        yield File(
            f"{folder}/state.json", "exports and their problems", dump_json(asdict(reader.read_state(context, dc)))
        )
    except MeshkitError as error:
        yield UnavailableItem(folder, error.message)


def _read_namespace(context: Context, dc: Datacenter, place: Place, since_s: float) -> Iterator[File | UnavailableItem]:
    folder = f"proxies/{place}"
    objects = {}
    for kind in ("Pod", "Deployment", "Service", "NetworkPolicy"):
        found = objects[kind] = list(context.kube[dc.name].list(kind, dc.namespace, selector=proxy_names.SELECTOR))
        yield File(f"{folder}/{get_plural(kind)}.json", *describe_objects(found))
    for pod in (each["metadata"]["name"] for each in objects["Pod"]):
        path = f"{folder}/status/{pod}.json"
        try:
            yield File(path, "status of the proxy", dump_json(proxy_status.read_page(context, place, pod, "/status")))
        except MeshkitError as error:
            yield UnavailableItem(path, error.message)
    yield from read_logs(context, dc, folder, objects["Pod"], since_s)
