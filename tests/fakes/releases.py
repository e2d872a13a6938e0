"""Run meshkit deploy on three fake clusters, optionally with a caller in aks whose requests follow the real rules."""

import json
import threading
from collections import Counter
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path

from hypothesis import settings

from fakes.deployer import FakeDeployer, create_chart
from fakes.faults import Killed
from fakes.proxies import FakeProxies
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import runner
from meshkit.services.expose.pod import peer_routing
from meshkit.services.expose.pod.proxy_names import COUNTERS, DRAINED, NO_PODS, READY, RULES

TAGS = {
    "aks": {"env": "prod", "cloud": "aks"},
    "eks": {"env": "prod", "cloud": "eks"},
    "gke": {"env": "test", "cloud": "eks"},
}
NAMES = tuple(TAGS)


class FakeReleases:
    """The clusters aks, eks and gke, and an app.yaml with the release shop/backend."""

    def __init__(self, world, meshkit, monkeypatch, folder):
        self.world, self._meshkit, self._killer = world, meshkit, None
        world.add_cluster("gke")
        world.grow(NAMES)
        self.helm = FakeDeployer(world.clusters)
        self.helm.write = lambda work: self._killer.write(work) if self._killer else work()
        create_chart(folder)
        (folder / "tags.yaml").write_text(json.dumps(TAGS))
        (folder / "kubeconfig").write_text(json.dumps({"contexts": [{"name": name, "context": {}} for name in NAMES]}))
        monkeypatch.chdir(folder)
        monkeypatch.setenv("MESHKIT_CONFIG_DIR", str(folder))
        monkeypatch.setattr(clients, "open_deployer", lambda _: self.helm)
        monkeypatch.setattr(clients, "SystemClock", lambda: world.clock)
        monkeypatch.setattr(
            clients, "open_clusters", lambda found: {each.name: self._open(each.context) for each in found}
        )
        context = world.context
        monkeypatch.setattr(world, "context", lambda **options: context(killer=self._killer, **options))

    def run(self, line, code=0):
        """Run a command. Return its stdout, and also its stderr if it must fail."""
        result = self._meshkit(*line.split())
        assert result.code == code, result.out + result.err
        return result.out + result.err if code else result.out

    def write(self, tag, **keys):
        release = {
            "name": "backend",
            "chart": "backend",
            **keys,
            "values": {"image": {"tag": tag}, **keys.get("values", {})},
        }
        Path("app.yaml").write_text(json.dumps({"clusters": NAMES, "namespace": "shop", "releases": [release]}))

    def deploy(self, tag, options="", code=0, **keys):
        self.write(tag, **keys)
        return self.run(f"deploy -f app.yaml --yes {options}", code)

    def is_killed(self, killer, line):
        self._killer = killer
        with suppress(Killed):
            self._meshkit(*line.split())
        self._killer = None
        self.world.clock.advance(60)  # the leases expire
        return killer.dead

    def read_tags(self):
        """Return the image's tag in each cluster, with a dash for none."""
        found = (self.world.clusters[name].find(Ref("Deployment", "backend", "shop")) for name in NAMES)
        return " ".join(
            each["spec"]["template"]["spec"]["containers"][0]["image"][6:] if each else "-" for each in found
        )

    def read_states(self):
        return [each["state"] for each in json.loads(self._meshkit("deploy", "status", "-ojson").out)]

    def _open(self, name):
        return self._killer.wrap(self.world.clusters[name]) if self._killer else self.world.clusters[name]


class FakeTraffic(FakeProxies):
    """Proxies with ``rate`` requests per second. The tag ``bad`` answers with errors, and ``slow`` after 300 ms.

    With the tag ``uneven``, the proxies avoid one pod. With ``hanging`` and ``stuck``, 30% of the requests get no
    response. The callers abandon those of ``hanging``, and keep waiting for those of ``stuck``.
    """

    def __init__(self, fleet):
        runner.run(fleet.world.context())
        super().__init__(fleet.world)
        self._fleet, self.rate, self._lock = fleet, 100, threading.Lock()
        self._at, self.served = 0.0, {name: Counter() for name in NAMES}
        for cluster in fleet.world.clusters.values():
            cluster.remove(Ref("Service", "backend", "shop"))

    def read_weights(self):
        """Return where the proxies in aks send requests."""
        rules = self.read("aks", "shop", RULES)
        found = {
            name: peer_routing.Destination(
                DRAINED
                if name in rules["drained"].get("backend", ())
                else NO_PODS
                if tag == "-"
                else self.states.get(name, READY),
                0.01,
                "",
            )
            for name, tag in self._read_tags()
        }
        return peer_routing.reserve(
            found,
            rules["shares"].get("backend", {}),
            partial(peer_routing.choose, weights=rules["weights"].get("backend", {}), here="aks", before=()),
        )

    def _read_tags(self):
        return zip(NAMES, self._fleet.read_tags().split(), strict=True)

    def _answer(self, here, namespace, path):
        if path != "/traffic":
            return super()._answer(here, namespace, path)
        with self._lock:
            now, weights = self._world.clock.monotonic(), self.read_weights()
            for name, tag in self._read_tags():
                self.served[name][tag] += (now - self._at) * self.rate * weights.get(name, 0) / sum(weights.values())
            self._at, total, slow = now, int(self.served[here].total()), int(self.served[here]["slow"])
            flow = {
                "service": "backend",
                "port": 80,
                "protocol": "http",
                "to": here,
                "state": READY,
                "weight": 1,
                "rtt_s": None,
            }
            flow |= dict.fromkeys(COUNTERS, 0) | {"requests": total, "errors": int(self.served[here]["bad"])}
            abandoned, waiting = (int(0.3 * self.served[here][tag]) for tag in ("hanging", "stuck"))
            flow |= {"requests": total - abandoned - waiting, "abandoned": abandoned}
        avoided = {"address": "10.0.0.9", "outcomes": {"requests": 6, "failed": 5, "unanswered": 5}}
        return 200, json.dumps(
            {
                "avoided_pods": {"backend.80": [avoided]} if (here, "uneven") in self._read_tags() else {},
                "open_requests": {"backend.80": waiting},
                "clock_s": now,
                "uptime_s": now,
                "exports": {},
                "served": [flow | {"times_ms": [[5, total - slow], [300, slow]]}],
            }
        )


def edit(kube, ref, patch, manager="kubectl-patch"):
    """Patch an object, and record the fields as a manager's."""

    def list_fields(value):
        return {f"f:{key}": list_fields(each) for key, each in value.items()} if isinstance(value, dict) else {}

    earlier = kube.patch(ref, patch)["metadata"].get("managedFields", [])
    kube.patch(ref, {"metadata": {"managedFields": [*earlier, {"manager": manager, "fieldsV1": list_fields(patch)}]}})


def list_kills():
    """Return the writes at which to kill a command: all with ``scripts/test --area units``, otherwise a sample."""
    return count(1) if settings.get_current_profile_name() == "thorough" else count(9, 13)
