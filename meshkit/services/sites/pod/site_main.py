"""Run a site in a pod, and give each of its imports a Service in the pod's namespace.

The Services belong to the site's ServiceAccount, so Kubernetes deletes them with it. Services of the user stay as they
are. The arguments are meshkit's version, and the owner's offers as JSON.
"""

from __future__ import annotations

import json
import sys
from collections import defaultdict
from functools import partial
from pathlib import Path
from time import monotonic

from meshkit.base.pod import pod_kubernetes
from meshkit.base.pod.log import StatusError, log_event
from meshkit.base.pod.pod_kubernetes import APPLY, ApiClient, Object, ignore_absence
from meshkit.base.pod.pod_tasks import Task
from meshkit.services.expose.pod.proxy_names import ANY_HOST
from meshkit.services.sites.pod.site_contract import Offer, SitePort
from meshkit.services.sites.pod.site_files import SiteFile, SiteOptions
from meshkit.services.sites.pod.site_relay import NO_SETTINGS, Site

FILE = "/site/site"
LABEL = "meshkit.dev/site"
CHECK_S = 0.5
REPAIR_S = 60.0
"""The pause between two looks at the settings, and between two comparisons with the cluster."""


def get_object_name(site: str) -> str:
    """Return the name of a site's objects in its own cluster."""
    return f"meshkit-site-{site}"


def main() -> None:
    """Run until SIGTERM."""
    version, offers = sys.argv[1:]
    file = SiteFile.from_json(json.loads(Path(FILE).read_bytes()))
    options = SiteOptions({name: Offer(*each) for name, each in json.loads(offers).items()}, host=ANY_HOST)
    site = Site(file, options, version, lambda text: log_event("site", text=text))
    Task("services", ServiceWriter(ApiClient(pod_kubernetes.find_server()), site, file.name), CHECK_S).start()
    site.run()


class ServiceWriter:
    """Keeps the Services equal to the imports."""

    def __init__(self, api: ApiClient, site: Site, name: str) -> None:
        self._api = api
        self._site = site
        self._name = name
        self._version = ""
        self._due = 0.0

    def __call__(self) -> None:
        """Write the Services if the settings have changed, or a comparison is due."""
        settings = self._site.settings
        if settings is NO_SETTINGS or (settings["version"] == self._version and monotonic() < self._due):
            return
        imports = defaultdict(list)
        for port in settings["called"]:
            imports[port["name"]].append(port)
        path = self._api.get_path("api/v1", "services")
        found = [each["metadata"] for each in self._api.list_objects(path)]
        owners = {each["name"]: each.get("labels", {}).get(LABEL) for each in found}
        account = self._api.request(
            "GET", self._api.get_path("api/v1", f"serviceaccounts/{get_object_name(self._name)}")
        )
        failures = {}
        for name, ports in imports.items():
            if owners.get(name, self._name) != self._name:
                failures[name] = f"the namespace already has a Service {name}"
                continue
            service = self._create_service(name, ports, account["metadata"])
            try:
                self._api.request("PATCH", f"{path}/{name}?fieldManager=meshkit&force=true", service, patch=APPLY)
            except StatusError as error:
                failures[name] = str(error)
        for name, owner in owners.items():
            if owner == self._name and name not in imports:
                with ignore_absence():
                    self._api.request("DELETE", f"{path}/{name}")
        self._site.inbox.post(partial(self._site.set_name_failures, failures))
        self._version = settings["version"]
        self._due = monotonic() + REPAIR_S

    def _create_service(self, name: str, ports: list[SitePort], account: Object) -> Object:
        labels = {LABEL: self._name}
        owner = {"apiVersion": "v1", "kind": "ServiceAccount", "name": account["name"], "uid": account["uid"]}
        entries = [{"name": f"port-{e['port']}", "port": e["port"], "targetPort": e["listen"]} for e in ports]
        return {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": name, "labels": labels, "ownerReferences": [owner]},
            "spec": {"selector": labels, "ports": entries},
        }
