"""Access two clusters with the official chart, and query their Consul servers without meshkit."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import subprocess
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import yaml
from bystander import watch
from hashicorp.given import Given
from lab_clusters import Lab

from meshkit.base.errors import DeadlineError
from meshkit.lab import toolchain
from meshkit.lab.lab_processes import wait_until
from meshkit.mesh.consul import mesh_images

NAMESPACE = "consul"
PRIMARY, SECONDARY = DATACENTERS = ("aks", "eks")
CRDS = "consul.hashicorp.com"
IMAGES = ("image", "imageK8S", "imageConsulDataplane")
"""Keys in the chart's global values that contain an image."""

SETTLED_S = 180.0
"""Maximum time to wait for a condition, in seconds."""

GONE_S = 30.0
"""Maximum time for a cluster to delete the remaining objects, in seconds."""

FIREWALL = ("--firewall", "--open-port", "8080", "--open-api-server")
"""Options of ``meshkit lab up``: a cloud's firewall, with only the rules that the documentation asks for."""

SERVER = "https://127.0.0.1:8501"
CA_FILE = "/consul/tls/ca/tls.crt"


@dataclass(frozen=True)
class Official(Lab):
    """Two clusters. ``names`` are the contexts of the datacenters aks and eks, the first of which is the primary."""

    given: Given | None = None

    @property
    def has(self) -> Given:
        """Return the settings of the tests."""
        assert self.given
        return self.given

    @property
    def contexts(self) -> dict[str, str]:
        """Return the contexts by datacenter."""
        return dict(zip(DATACENTERS, self.names, strict=True))

    def helm(self, context: str, *arguments: str, text: str | None = None, check: bool = True) -> str:
        """Run helm and return its output."""
        command = [str(toolchain.tool("helm")), "--kube-context", context, *arguments]
        return self._run(command, text=text, check=check).stdout

    def chart_values(self) -> dict[str, Any]:
        """Return the chart's default values."""
        command = [str(toolchain.tool("helm")), "show", "values", *self.has.for_helm]
        return dict(yaml.safe_load(self._run(command, check=True).stdout))

    def version(self, chart: str = "") -> str:
        """Return the version of the configured chart, or of the chart at this path.

        If ``chart`` is a version, return it.
        """
        if chart and not Path(chart).exists():
            return chart
        command = [str(toolchain.tool("helm")), "show", "chart", *((chart,) if chart else self.has.for_helm)]
        return str(yaml.safe_load(self._run(command, check=True).stdout)["version"])

    def description(self, values: dict[str, Any]) -> dict[str, Any]:
        """Return the content of a mesh.yaml with these Helm values for each datacenter."""
        given, datacenters = self.has, self.contexts.items()
        described = given.chart_keys | ({"imageRegistry": given.registry} if given.registry else {})
        return described | {"datacenters": {dc: {"context": name, "values": values} for dc, name in datacenters}}

    def images(self) -> dict[str, str]:
        """Return the chart's images by their key in the global values.

        If a registry is configured, the images are in that registry.
        """
        values = self.chart_values()["global"]
        named = {key: str(values[key]).strip('"') for key in IMAGES}
        registry = self.has.registry
        return {key: f"{registry}/{name}" if registry else name for key, name in named.items()}

    def own_image(self, name: str) -> str:
        """Return one of meshkit's images from the configured registry."""
        return f"{self.has.registry or mesh_images.DEFAULT}/{name}"

    def watch_bystanders(self) -> contextlib.AbstractContextManager[None]:
        """Return a context manager that fails if other workloads in the clusters are disturbed."""
        return watch(self, self.names, self.own_image(mesh_images.PYTHON))

    def federate(self, *arguments: str) -> dict[str, Any]:
        """Run ``meshkit federate`` with the chart and return its result."""
        clusters = [f"{dc}={context}" for dc, context in self.contexts.items()]
        words = ("federate", *clusters, *self.has.for_meshkit, *arguments, "--output", "json")
        return dict(json.loads(self.meshkit(*words).stdout))

    def failed_checks(self) -> list[dict[str, Any]]:
        """Return the checks that fail."""
        checks = json.loads(self.meshkit("check", "--output", "json", check=False).stdout)
        return [check for check in checks if check["verdict"] != "pass"]

    def changes_again(self) -> list[dict[str, Any]]:
        """Federate again and return the changes, without actions that only wait or verify."""
        changes = [change for step in self.federate()["steps"] for change in step["changes"]]
        return [change for change in changes if change["action"] not in ("await", "verify")]

    def secret(self, context: str, name: str, key: str) -> str:
        """Return a value from a Secret in Consul's namespace."""
        held = self.get(context, "-n", NAMESPACE, "secret", name)["data"][key]
        return base64.b64decode(held).decode()

    def consul(self, datacenter: str, path: str, token: str) -> Any:
        """Query the API of a datacenter's first server. curl in its pod reads the token from stdin."""
        words = ("exec", "-i", "consul-server-0", "-c", "consul", "--")
        curl = ("curl", "-sS", "--fail", "--max-time", "5", "--cacert", CA_FILE, "-H", "@-", f"{SERVER}{path}")
        header = f"X-Consul-Token: {token}"
        answer = self.kubectl(self.contexts[datacenter], "-n", NAMESPACE, *words, *curl, text=header)
        return json.loads(answer)

    def alive(self, datacenter: str, token: str) -> dict[str, bool]:
        """Return whether each WAN member is alive (status 1) according to a datacenter's server."""
        return {m["Name"]: m["Status"] == 1 for m in self.consul(datacenter, "/v1/agent/members?wan=1", token)}

    def see_each_other(self, token: str) -> None:
        """Wait until each datacenter's server reports both servers as alive."""

        def sees_both(datacenter: str) -> bool:
            return list(self.alive(datacenter, token).values()) == [True, True]

        for datacenter in DATACENTERS:
            wait_for(partial(sees_both, datacenter), f"{datacenter} to see both")

    def leftovers(self, context: str) -> Iterator[str]:
        """Yield the Consul and meshkit objects that are left in a cluster, as ``kind/name``."""
        for crd in self.kubectl(context, "get", "crd", "-o", "name").split():
            if crd.endswith(CRDS):
                yield crd
        for kind in ("mutatingwebhookconfiguration", "validatingwebhookconfiguration", "clusterrole"):
            for name in self.kubectl(context, "get", kind, "-o", "name").split():
                if "consul" in name or "meshkit" in name:
                    yield name
        for volume in self.get(context, "pv")["items"]:
            if volume["spec"].get("claimRef", {}).get("namespace") == NAMESPACE:
                yield f"persistentvolume/{volume['metadata']['name']}"
        yield from self.kubectl(context, "get", "namespace", NAMESPACE, "--ignore-not-found", "-o", "name").split()

    def is_clean(self, context: str) -> bool:
        """Return whether nothing of Consul is left in a cluster. Volumes are deleted some time after their claims."""
        with contextlib.suppress(DeadlineError):
            wait_for(lambda: not list(self.leftovers(context)), f"{context} to hold nothing of Consul", GONE_S)
        return not list(self.leftovers(context))


def wait_for(condition: Callable[[], bool], what: str, timeout_s: float = SETTLED_S) -> None:
    """Wait until a condition is met. If a command or request in the condition fails, try again."""

    def holds() -> bool:
        with contextlib.suppress(AssertionError, OSError, subprocess.SubprocessError):
            return condition()
        return False

    wait_until(holds, timeout_s, what)


def open_lab(given: Given, folder: Path, names: Sequence[str]) -> Official:
    """Return the lab clusters with their own kubeconfig and state directory. This does not start the clusters."""
    return Official(tuple(names), folder / "kubeconfig", folder / "state", given)


def users_kubeconfig() -> Path:
    """Return the path of the user's kubeconfig, or the value of KUBECONFIG, which can contain several paths."""
    return Path(os.environ.get("KUBECONFIG") or Path.home() / ".kube" / "config")
