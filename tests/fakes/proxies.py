"""Answer for the agents of exposures' proxies, from the objects in fake clusters."""

import json
from functools import partial

from meshkit.base.kubernetes import secret_text
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul.config_entries import INTENTIONS
from meshkit.services.expose.pod.denials import create_identity, find_denials
from meshkit.services.expose.pod.proxy_names import (
    CONFIG_KEY,
    DENIED,
    DRAINED,
    ON_PURPOSE,
    PROXY,
    READY,
    REVOKED_ROOTS_KEY,
    RULES,
    UNREACHABLE,
)
from meshkit.services.expose.pod.proxy_view import View
from meshkit.services.expose.pod.status_page import DestinationStatus


def report_error(task, text, cause):
    """Return the fields of /status for a failing task."""
    return {"errors": {task: text}, "error_causes": {task: cause}}


class FakeProxies:
    """The proxies of a fake federation, whose clusters get the Service shop/backend and the namespace web.

    ``states`` replaces the state of a datacenter, and ``refusals`` has why its application is unreachable. ``status``
    replaces fields of /status, or removes them with None. ``pages`` replaces other pages.
    integration/datapath/test_status_contract.py compares /status with that of real proxies.
    """

    def __init__(self, world):
        self._world = world
        self.states, self.refusals, self.status = {}, {}, {}
        self.pages = {
            "/hops": {"proxies": {}, "gateways": {}, "pods": {}, "back": {}},
            "/pods": {},
            "/usage": {"exposures": {}},
            "/request": {"status": 200, "error": "", "seconds": 0.07},
            "/requests": {"complete_s": 60, "requests": []},
            "/traffic": {
                "clock_s": 0,
                "uptime_s": 0,
                "exports": {},
                "flows": [],
                "served": [],
                "avoided_pods": {},
            },
        }
        for name, cluster in world.clusters.items():
            cluster.proxies = partial(self._answer, name)
            cluster.agents.answers = lambda: iter([b'{"end": {}}'])
            for namespace in ("shop", "web"):
                cluster.put({"kind": "Namespace", "metadata": {"name": namespace}})
            self.put_service(name, "shop", "backend")

    def put_service(self, datacenter, namespace, name, **spec):
        spec = {"ports": [{"port": 8080, "appProtocol": "http"}], **spec}
        self._world.clusters[datacenter].put(
            {"kind": "Service", "metadata": {"name": name, "namespace": namespace}, "spec": spec}
        )

    def put_pod(self, datacenter, name, address, *, is_ready=False):
        """Create a running pod with the label app=backend in the namespace shop."""
        metadata = {"name": name, "namespace": "shop", "labels": {"app": "backend"}}
        status = {"phase": "Running", "podIP": address}
        status |= {"conditions": [{"type": "Ready", "status": "True"}]} if is_ready else {}
        pod = {"kind": "Pod", "metadata": metadata, "spec": {"containers": []}, "status": status}
        self._world.clusters[datacenter].put(pod)

    def read(self, datacenter, namespace, name=PROXY):
        return json.loads(self._world.clusters[datacenter].find(Ref("ConfigMap", name, namespace))["data"][CONFIG_KEY])

    def read_intentions(self, datacenter, namespace):
        """Return the sources and actions of the intentions that apply to a namespace's proxies."""
        entries = self._world.wan.store(datacenter).entries
        names = (create_identity(f"{datacenter}/{namespace}"), "*")
        found = (entries.get((INTENTIONS, name), {}).get("Sources") or () for name in names)
        return [(each["Name"], each.get("Action")) for sources in found for each in sources]

    def _describe_trust(self, here, namespace):
        secret = self._world.clusters[here].get(Ref("Secret", PROXY, namespace))
        revoked = secret_text(secret, REVOKED_ROOTS_KEY).split()
        known = [str(root.number) for root in self._world.wan.store(here).mesh_ca.known]
        return {"roots": [each for each in known if each not in revoked], "issuer": known[-1]}

    def _answer(self, here, namespace, path):
        if path != "/status":
            return 200, json.dumps(self.pages[path.partition("?")[0]])
        config, rules = self.read(here, namespace), self.read(here, namespace, RULES)
        intentions = self.read_intentions(here, namespace)
        view = View(rules=rules)

        def is_denied(port, name):
            identity = config["identity"]
            target = port.get("target", port["exposure"])
            by_service = any(each.matches_identity(identity, target) for each in find_denials(intentions))
            server = namespace if "_" in port["key"] else target.partition("/")[0]
            return by_service or (identity, "deny") in self.read_intentions(name, server)

        def get_state(port, name):
            if name in rules["drained"].get(port["name"], ()) or view.is_switched_off(port["name"], name):
                return DRAINED
            return UNREACHABLE if self._world.clusters[name].faults.unreachable else self.states.get(name, READY)

        def describe(port):
            denied = [name for name in port["peers"] if is_denied(port, name)]
            ready = [name for name in port["peers"] if get_state(port, name) == READY and name not in denied]
            first = min(ready, key=lambda name: name in self.refusals, default="")
            return {
                name: DestinationStatus(
                    state=DENIED if name in denied else get_state(port, name),
                    rtt_s=0.07,
                    detail=ON_PURPOSE if name in denied else "",
                    weight=int(name == first),
                    failure=self.refusals.get(name, ""),
                )
                | ({"is_retired": True} if view.is_retired(port["name"], name, get_state(port, name)) else {})
                for name in port["peers"]
            }

        status = {
            "config": config["digest"],
            "rules": rules["version"],
            "unapplied": [],
            "errors": {},
            "error_causes": {},
            "certificate_expires": "2100-01-01T00:00:00Z",
            "trust": self._describe_trust(here, namespace),
            "denied": [source for source, action in intentions if action == "deny"],
            "exclusive": rules.get("exclusive", {}),
            "open": {},
            "limits": config["limits"],
            "reached_limits": [],
            "silent_pods": [],
            "detours": [],
            "name_failures": {},
            "entrance_tests": [],
            "stalls": {},
            "undelivered": {},
            "outcomes": {},
            "avoided_pods": {},
            "differing_pods": {},
            "withdrawn": "",
            "failing_handshakes": [],
            "exports": {port["key"]: get_state(port, here) for port in config["exports"]},
            "imports": {port["key"]: describe(port) for port in config["imports"]},
        }
        return 200, json.dumps({key: value for key, value in (status | self.status).items() if value is not None})
