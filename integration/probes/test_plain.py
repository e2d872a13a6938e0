"""Test probes, schedules and the live page on real clusters without a mesh."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest
from browser import browser
from lab_clusters import CUTS_LINKS, DELAY_S, LONGEST_S, Lab
from ui.page import is_down, show

from meshkit import Fleet
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.lab.lab_processes import wait_until
from meshkit.probes.control.agent_names import AGENT_PORT, PROBE_SELECTOR
from meshkit.probes.plain.plain_agents import DEADLINE_S
from meshkit.probes.pod import agent_responder

pytestmark = [pytest.mark.lab, pytest.mark.slow, CUTS_LINKS]

KINDS = "jobs,cronjobs,deployments,pods,services,configmaps,secrets,roles,leases,networkpolicies"
PROBES = """\
probes:
  - {name: clouds, layers: all, every: 500ms}
  - {name: api, tcp: {host: kubernetes.default.svc, port: 443}, every: 24h}
"""


@dataclass(frozen=True)
class Place:
    """A namespace in both clusters."""

    lab: Lab
    namespace: str

    @property
    def options(self) -> list[str]:
        return [*(f"--context={name}" for name in self.lab.names), "-n", self.namespace]

    def probe(self, *arguments: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        done = self.lab.meshkit("probe", *arguments, *self.options, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done

    def read(self, *arguments: str) -> Any:
        done = self.lab.meshkit("probe", *arguments, *self.options, "-o", "json", check=False)
        assert done.stdout, done.stderr
        return json.loads(done.stdout)

    def kubectl(self, name: str, *arguments: str) -> str:
        return self.lab.kubectl(name, "-n", self.namespace, *arguments)

    def find(self, kinds: str) -> set[str]:
        found = {line for name in self.lab.names for line in self.kubectl(name, "get", kinds, "-o", "name").split()}
        return found - {"configmap/kube-root-ca.crt"}

    def ask_agent(self, port: int, path: str) -> tuple[int, str]:
        kube = KubeClient(self.lab.names[0], str(self.lab.kubeconfig))
        (pod,) = kube.list_metadata("Pod", self.namespace, selector=PROBE_SELECTOR)
        return kube.pod_get(pod["name"], self.namespace, port, path)

    @contextmanager
    def start(self, *arguments: str) -> Iterator[str]:
        """Yield the first line of a command's output, then kill the command."""
        command = [str(Path(sys.executable).with_name("meshkit")), *arguments, *self.options]
        with subprocess.Popen(command, env=self.lab.environment, stdout=subprocess.PIPE, text=True) as process:
            try:
                assert process.stdout
                yield process.stdout.readline().strip()
            finally:
                process.kill()

    def with_role(self, role: str, folder: Path) -> Place:
        """Return the namespace for a user who has only this role in it."""
        config = json.loads(self.lab.kubectl(self.lab.names[0], "config", "view", "--raw", "-o", "json"))
        for name in self.lab.names:
            account = f"--serviceaccount={self.namespace}:{role}"
            self.kubectl(name, "create", "serviceaccount", role)
            self.kubectl(name, "create", "rolebinding", role, f"--clusterrole={role}", account)
            user = next(each["context"]["user"] for each in config["contexts"] if each["name"] == name)
            token = self.kubectl(name, "create", "token", role).strip()
            next(each for each in config["users"] if each["name"] == user)["user"] = {"token": token}
        (folder / role).write_text(json.dumps(config))
        return replace(self, lab=replace(self.lab, kubeconfig=folder / role))


@pytest.fixture
def place(lab: Lab, namespace: Callable[[str], str]) -> Place:
    """Return a namespace with the Pod Security level restricted."""
    (name,) = set(map(namespace, lab.names))
    for context in lab.names:
        lab.kubectl(context, "label", "namespace", name, "pod-security.kubernetes.io/enforce=restricted")
    return Place(lab, name)


def wait(condition: Callable[[], object], what: str) -> None:
    wait_until(lambda: bool(condition()), LONGEST_S / 3, what, poll_s=1)


def test_routed_pods_need_no_load_balancer_and_only_the_role_edit(place: Place, tmp_path: Path) -> None:
    with place.lab.switched("--routed-pods"):
        found = place.with_role("edit", tmp_path).read("matrix", "--count", "3")
    assert found["notes"] == ["probed through pod addresses: all paths"]
    assert [link["network_s"] >= 1.9 * DELAY_S for link in found["links"]] == [True, True]
    wait(lambda: not place.find(KINDS), "an empty namespace")


def test_broken_route_is_reported_instead_of_bypassed(place: Place) -> None:
    lines = place.probe("matrix", "--count", "3", "--yes", code=1).stdout.splitlines()
    assert "~ probed through pod addresses: all paths" in lines
    assert any("--via public" in line for line in lines)
    assert "can't reach the pod of" in place.probe("bandwidth", *place.lab.names, "--yes", code=1).stderr
    assert "--via public" in place.probe("schedule", "--yes", code=2).stderr
    assert not place.find("services")
    wait(lambda: not place.find(KINDS), "an empty namespace")


def test_load_balancers_need_a_confirmation(place: Place) -> None:
    assert "confirmation required" in place.probe("matrix", "--via", "public", code=2).stderr
    assert not place.find("services")
    lines = place.probe("matrix", "--via", "public", "--count", "3", "--yes").stdout.splitlines()
    assert lines[0].split()[3:] == sorted(place.lab.names)
    assert "~ probed through public load balancers: all paths" in lines
    wait(lambda: not place.find(KINDS), "an empty namespace")


def test_python_api_probes_an_address(place: Place) -> None:
    fleet, address = Fleet(place.lab.kubeconfig), "kubernetes.default.svc:443"
    report = fleet.probe(place.lab.names[0], address, namespace=place.namespace, count=3)
    assert (report.succeeded, [each.series.target for each in report.summaries.values()]) == (True, [address])


def test_missing_rights_and_namespace_are_named(place: Place, tmp_path: Path) -> None:
    assert "no permission to create jobs" in place.with_role("view", tmp_path).probe("matrix", code=1).stderr
    elsewhere = replace(place, namespace="missing")
    assert (
        "namespace missing does not exist" in elsewhere.probe("run", place.lab.names[0], "127.0.0.1:1", code=2).stderr
    )


def test_schedule_has_metrics_a_page_and_lasting_results(place: Place, tmp_path: Path) -> None:
    (first, second), team, file = place.lab.names, place.with_role("admin", tmp_path), tmp_path / "probes.yaml"
    file.write_text(PROBES)
    team.probe("schedule", "-f", str(file), "--via", "public", "--dry-run")
    assert not place.find(KINDS)
    team.probe("schedule", "-f", str(file), "--via", "public", "--yes")
    assert [entry["name"] for entry in team.read("schedule", "list")[second]] == ["clouds", "api"]
    place.kubectl(first, "create", "job", "now", "--from=cronjob/mesh-probe-api")
    series = (
        f'probe_success{{src_cluster="{first}",dst_cluster="{second}",service="mesh-probe-{second}",probe="network"}} 1'
    )
    wait(lambda: series in place.ask_agent(AGENT_PORT, "/metrics")[1], "a successful probe")
    assert place.ask_agent(agent_responder.PORT, "/results")[0] == 404
    status, public = place.ask_agent(agent_responder.PORT, "/recent")
    assert (status, second in public) == (200, False)

    check_page_during_outage(team, tmp_path)
    place.kubectl(first, "wait", "job/now", "--for=condition=Complete", "--timeout=300s")
    team.probe("schedule", "delete", "--yes")
    wait(lambda: not place.find("deployments,services,cronjobs"), "the removal of the agents")
    budgets = {(each["from"], each["to"]): each for each in team.read("results", "--slo", "99.9")["slo"]}
    assert 0 < budgets[first, second]["availability"] < 0.999
    assert 0 < budgets[first, second]["unmeasured_s"] < 86400
    assert budgets[first, "api"]["is_met"]
    team.probe("schedule", "delete", "--purge", "--yes")
    wait(lambda: not place.find(KINDS), "an empty namespace")
    assert "found no schedule and no results" in team.probe("results", code=1).stderr


def check_page_during_outage(place: Place, folder: Path) -> None:
    with place.start("ui", "--no-open") as address, browser(folder / "profile") as chromium:
        show(chromium, address)
        wait(lambda: "2 of 2 work" in chromium.run("return document.body.innerText"), "working paths")
        assert "consul" not in chromium.run("return document.body.innerText").lower()
        try:
            place.lab.meshkit("lab", "cut", *place.lab.names)
            wait(lambda: is_down(chromium, *place.lab.names), "a broken path")
        finally:
            place.lab.meshkit("lab", "heal", *place.lab.names)


def test_watch_outlasts_its_deadline_and_leaves_nothing_after_a_kill(place: Place) -> None:
    def read_deadline() -> int:
        return int(place.kubectl(place.lab.names[0], "get", "jobs", "-o", "jsonpath={..activeDeadlineSeconds}"))

    with place.start("probe", "watch", "--via", "public", "--yes") as line:
        assert "loss 0%" in line
        wait(lambda: read_deadline() > 2 * DEADLINE_S + 10, "an extended deadline")
    assert place.find("services")
    wait(lambda: not place.find(KINDS), "an empty namespace")


def test_pod_that_cannot_start_is_explained(place: Place) -> None:
    error = place.probe("matrix", "--image", "localhost/Invalid", code=1).stderr
    assert "can't pull image localhost/Invalid" in error
    assert "describe pod" not in error
    error = place.probe("run", place.lab.names[0], "127.0.0.1", "--mechanism", "path", code=1).stderr
    assert "violates PodSecurity" in error
    wait(lambda: not place.find(KINDS), "an empty namespace")


def test_new_pod_address_is_reported_and_a_new_schedule_keeps_values(place: Place, tmp_path: Path) -> None:
    file, second = tmp_path / "values.yaml", place.lab.names[1]
    for text, error in (("thresholds: {slo: 100}", "slo"), ("prometheusRule: {enabled: true}", "no CRD")):
        file.write_text(f"monitoring: {{{text}}}")
        done = place.lab.meshkit(
            "probe", "schedule", "--values", str(file), "--via=pods", "--yes", *place.options, check=False
        )
        assert (bool(done.returncode), error in done.stderr, place.find(KINDS)) == (True, True, set())
    file.write_text("monitoring: {dashboard: {enabled: true}}")
    with place.lab.switched("--routed-pods"):
        assert "don't work" not in place.probe("schedule", "--via", "pods", "--values", str(file), "--yes").stderr
        place.kubectl(second, "delete", "pods", "-l", PROBE_SELECTOR)
        assert "no longer the agent's address" in place.read("results")["notes"][0]
        place.probe("schedule", "--via", "pods", "--yes")
    assert place.read("results")["notes"] == []
    assert place.find("services") == {"service/mesh-probe"}
    assert "configmap/mesh-probe-dashboard" in place.find("configmaps")


def test_deleted_namespace_leaves_no_rights_in_other_namespaces(place: Place, tmp_path: Path) -> None:
    file = tmp_path / "probes.yaml"
    file.write_text("probes: [{name: api, tcp: {host: kubernetes.default.svc, port: 443}}]")
    place.probe("schedule", "-f", str(file), "--yes")
    context = place.lab.names[0]

    def count_rights() -> int:
        return place.lab.kubectl(context, "get", "roles,rolebindings", "-A", "-o", "name").count(place.namespace)

    assert count_rights() == 6
    place.lab.kubectl(context, "delete", "namespace", place.namespace)
    place.lab.kubectl(context, "create", "namespace", place.namespace)
    wait(lambda: not count_rights(), "the removal of the Roles")
