"""Test that meshkit creates, upgrades and destroys a federation with the official chart.

The tests run in this order.
"""

from __future__ import annotations

import json
import signal
import socket
import subprocess
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import handwriting
import pytest
import sidecar_pair
import yaml
from bystander import can_create
from expose.apps import Store
from federation.mesh import SERVER, Mesh
from hashicorp import apps
from hashicorp.byhand import MAX_RATIO
from hashicorp.pair import DATACENTERS, NAMESPACE, PRIMARY, SECONDARY, Official, wait_for
from pasting import catalog

from meshkit.mesh.consul.consul_names import TOKENS

pytestmark = [pytest.mark.official, pytest.mark.slow, pytest.mark.usefixtures("bystander")]

GATEWAY, INJECTOR = "deployment/consul-mesh-gateway", "deployment/consul-connect-injector"
BENCHMARK = Path(__file__).parents[2] / "scripts" / "bench-failover"


def management(official: Official) -> str:
    """Return the management token from the primary's cluster."""
    return official.secret(official.contexts[PRIMARY], TOKENS["bootstrap"], "token")


def trace(official: Official) -> dict[str, Any]:
    """Trace the path from the client to the web server."""
    words = ("trace", f"{PRIMARY}/{apps.CLIENT}", f"{SECONDARY}/{apps.WEB}", "--output", "json")
    return dict(json.loads(official.meshkit(*words, check=False).stdout))


@contextmanager
def stopped(official: Official, datacenter: str, deployment: str) -> Iterator[None]:
    """Stop a Deployment with one pod, and start it again at the end."""
    kubectl = partial(official.kubectl, official.contexts[datacenter], "-n", NAMESPACE)
    kubectl("scale", deployment, "--replicas=0")
    try:
        yield
    finally:
        kubectl("scale", deployment, "--replicas=1")
        kubectl("rollout", "status", deployment, "--timeout=180s")


@pytest.fixture
def recognize(official: Official, federated: dict[str, float]) -> Iterator[Callable[[], tuple[int, str]]]:
    """Install the demo application.

    Return a function that sends an image of a 3, and returns the recognized digit and the datacenter that answered.
    """
    del federated
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    body = json.dumps({"pixels": handwriting.read_pixels(3)}).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{port}/api/recognize", body)

    def send() -> tuple[int, str]:
        with urllib.request.urlopen(request, timeout=30) as response:  # noqa: S310
            answer = json.load(response)
        return answer["digit"], answer["answered_by"]["datacenter"]

    try:
        official.meshkit("demo", "--app-only", *DATACENTERS, "--port", str(port))
        yield send
    finally:
        official.meshkit("demo", "--app-only", "--down")


def test_federate_is_at_most_a_tenth_slower_than_by_hand(by_hand: float, federated: dict[str, float]) -> None:
    assert sum(federated.values()) <= MAX_RATIO * by_hand, federated


@pytest.mark.usefixtures("federated")
def test_servers_see_each_other_as_alive(official: Official) -> None:
    """Each server reports both servers as alive, and can read the catalog of the other datacenter."""
    token = management(official)
    official.see_each_other(token)
    for here, there in (DATACENTERS, DATACENTERS[::-1]):
        assert "consul" in official.consul(here, f"/v1/catalog/services?dc={there}", token)


@pytest.mark.usefixtures("federated")
def test_proxy_defaults_is_resource_in_primary(official: Official) -> None:
    """The resource exists only in the primary, but Consul uses its settings in both datacenters."""
    token = management(official)

    def is_local(datacenter: str) -> bool:
        entry = official.consul(datacenter, "/v1/config/proxy-defaults/global", token)
        return bool(entry["MeshGateway"]["Mode"] == "local")

    for datacenter in DATACENTERS:
        found = official.get(official.contexts[datacenter], "-A", "proxydefaults")["items"]
        conditions = [c for item in found for c in item["status"]["conditions"] if c["type"] == "Synced"]
        assert [c["status"] for c in conditions] == (["True"] if datacenter == PRIMARY else [])
        wait_for(partial(is_local, datacenter), f"proxy-defaults in {datacenter}")


@pytest.mark.usefixtures("federated")
def test_checks_pass(official: Official) -> None:
    assert official.failed_checks() == []


@pytest.mark.usefixtures("shop")
def test_application_reaches_other_datacenter_if_allowed(official: Official) -> None:
    """Requests are denied before meshkit allow and after meshkit deny."""
    assert {name: "consul-dataplane" in held for name, held in apps.sidecars(official).items()} == {
        apps.CLIENT: True,
        apps.WEB: True,
    }
    assert not apps.reaches(official)
    official.meshkit("allow", apps.CLIENT, apps.WEB)
    wait_for(lambda: apps.reaches(official), "an answer from the other datacenter")
    official.meshkit("deny", apps.CLIENT, apps.WEB)
    wait_for(lambda: not apps.reaches(official), "a refusal")


@pytest.mark.usefixtures("federated")
def test_matrix_passes_on_all_layers(official: Official) -> None:
    outcome = json.loads(official.meshkit("probe", "matrix", "--output", "json").stdout)
    links = {(link["from"], link["to"]): link for link in outcome["links"]}
    assert set(links) == {DATACENTERS, DATACENTERS[::-1]}
    for link in links.values():
        assert link["broken"] == ""
        assert set(link["layers"].values()) == {True}, link
    assert outcome["succeeded"]


@pytest.mark.usefixtures("shop")
def test_trace_between_applications_is_healthy(official: Official) -> None:
    official.meshkit("allow", apps.CLIENT, apps.WEB)
    wait_for(lambda: apps.reaches(official), "an answer from the other datacenter")
    seen = trace(official)
    assert (seen["verdict"], seen["cause"]) == ("healthy", None), seen


@pytest.mark.usefixtures("shop")
def test_trace_names_missing_gateway(official: Official) -> None:
    """While the secondary has no mesh gateway, the trace reports the gateway as the cause."""
    official.meshkit("allow", apps.CLIENT, apps.WEB)
    with stopped(official, SECONDARY, GATEWAY):
        wait_for(lambda: not apps.reaches(official), "no answer")
        seen = trace(official)
    assert seen["verdict"] == "broken"
    assert seen["cause"]["datacenter"] == SECONDARY, seen
    assert "gateway" in seen["first_broken"], seen
    wait_for(lambda: apps.reaches(official), "an answer from the other datacenter")


def test_application_fails_over_and_returns(official: Official, recognize: Callable[[], tuple[int, str]]) -> None:
    """While the secondary's gateway is stopped, the primary answers the demo and a client with an injected sidecar."""

    def wait_for_answers(datacenter: str) -> None:
        wait_for(lambda: recognize() == (3, datacenter), f"the demo's backend in {datacenter}")
        wait_for(
            lambda: sidecar_pair.call(official, official.contexts[PRIMARY]) == datacenter, f"a sidecar in {datacenter}"
        )

    with sidecar_pair.install(official, PRIMARY, SECONDARY):
        wait_for_answers(SECONDARY)
        with stopped(official, SECONDARY, GATEWAY):
            wait_for_answers(PRIMARY)
            path = (f"{PRIMARY}/{sidecar_pair.CLIENT}", f"{SECONDARY}/{sidecar_pair.SERVER}")
            shown = official.meshkit("trace", *path, check=False).stdout
            assert f"requests for {path[1]} go to {PRIMARY}/{sidecar_pair.SERVER}" in shown
        wait_for_answers(SECONDARY)


@pytest.mark.usefixtures("federated")
def test_bench_failover_measures_injected_sidecars(official: Official, tmp_path: Path) -> None:
    file = tmp_path / "figures.json"
    clusters = [f"{dc}={context}" for dc, context in official.contexts.items()]
    argv: list[str | Path] = [BENCHMARK, "--quick", "--json", file, "--clusters", *clusters]
    subprocess.run(argv, env=official.environment, check=True)
    figures = {kind: found["gateway_killed"] for kind, found in json.loads(file.read_text()).items()}
    assert figures.keys() == {"meshkit", "defaults"}
    assert all(found["requests"] > 0 for found in figures.values()), figures


@pytest.mark.usefixtures("federated")
def test_exposed_services_answer_and_fail_over(official):
    if official.has.contexts:
        pytest.skip("only lab clusters can load the image of the applications")
    store = Store(official, *DATACENTERS)
    try:
        store.install()
        store.expose("web")
        store.expose("redis", only_far=True)
        assert store.run("redis-cli -h redis get cluster") == store.far
        with store.unready(store.near):
            store.wait_for_answers(store.far)
        with store.without_failures():
            official.meshkit("drain", store.near)
            official.meshkit("rotate", "tokens", "--yes")
            official.meshkit("undrain", store.near)
        store.wait_for_answers(store.near)
    finally:
        store.remove()


@pytest.mark.usefixtures("federated")
def test_disruption_budgets_allow_evictions(official: Official) -> None:
    """A node drain can evict each pod, with one injector in the primary and two in the secondary."""
    secondary = official.contexts[SECONDARY]
    official.meshkit("federate", f"{SECONDARY}={secondary}", "--gateways", "2")
    try:
        for context, injectors in zip(official.names, (1, 2), strict=True):
            pods = [pod["metadata"] for pod in official.get(context, "-n", NAMESPACE, "pods")["items"]]
            running = [pod for pod in pods if not pod.get("deletionTimestamp")]
            assert sum(pod["labels"].get("component") == "connect-injector" for pod in running) == injectors
            for pod in running:
                eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod["name"]}}
                path = f"/api/v1/namespaces/{NAMESPACE}/pods/{pod['name']}/eviction?dryRun=All"
                official.kubectl(context, "create", "--raw", path, "-f", "-", text=json.dumps(eviction))
    finally:
        official.meshkit("federate", f"{SECONDARY}={secondary}", "--gateways", "1")


@pytest.mark.usefixtures("shop")
def test_rotation_replaces_all_shared_tokens(official: Official) -> None:
    """Consul replicates these tokens to all datacenters, so a removed cluster still has them."""

    def shared() -> set[str]:
        tokens = official.consul(SECONDARY, "/v1/acl/tokens", management(official))
        return {token["SecretID"] for token in tokens if not token["Local"]} - {"anonymous"}

    official.meshkit("allow", apps.CLIENT, apps.WEB)
    old = shared()
    official.meshkit("rotate", "tokens")
    wait_for(lambda: not old & shared(), "the old tokens to be deleted")
    assert official.failed_checks() == []
    assert apps.reaches(official)


@pytest.mark.usefixtures("federated")
def test_commands_of_all_causes_and_checks_work(official: Official) -> None:
    """With a chart from a file, an upgrade asks for the new chart's file, which no hint can name."""
    problems = catalog.find_problems(official)
    is_local = official.has.packed
    assert not {key: why for key, why in problems.items() if not (is_local and "can't find the new chart" in why)}


@pytest.mark.usefixtures("federated")
def test_only_pods_with_sidecar_need_injector(official: Official) -> None:
    primary = official.contexts[PRIMARY]
    with stopped(official, PRIMARY, INJECTOR):
        wait_for(lambda: not can_create(official, primary, "true"), "a refusal of a pod that asks for a sidecar")
        assert can_create(official, primary, None)
    wait_for(lambda: can_create(official, primary, "true"), "the admission of a pod that asks for a sidecar")


@pytest.mark.usefixtures("federated")
def test_dns_is_enabled_after_kill(official: Official) -> None:
    Mesh(official).stop_at("DNS server not reloaded yet", signal.SIGKILL, "dns", "enable")
    official.meshkit("dns", "enable")
    name = f"consul.service.{SECONDARY}.consul"
    assert f"Name:\t{name}" in Mesh(official).execute(official.contexts[PRIMARY], SERVER, "nslookup", name)
    official.meshkit("dns", "disable")


@pytest.mark.usefixtures("federated")
def test_second_federate_changes_nothing(official: Official) -> None:
    assert official.changes_again() == []


@pytest.mark.usefixtures("federated")
def test_mesh_survives_restart_of_primary_server(official: Official) -> None:
    # Pods can restart at any time, for example after an eviction. The mesh must recover without meshkit.
    primary, token = official.contexts[PRIMARY], management(official)
    official.delete_pods(primary, NAMESPACE, "consul-server-0")
    official.see_each_other(token)


@pytest.mark.usefixtures("federated")
def test_federate_applies_changed_values(official: Official, tmp_path: Path) -> None:
    """The servers of both datacenters get the user's Helm values."""
    text = yaml.safe_dump(official.description({"global": {"logLevel": "warn"}}))
    (tmp_path / "mesh.yaml").write_text(text)
    official.meshkit("federate", "-f", str(tmp_path / "mesh.yaml"))
    token = management(official)
    for datacenter in DATACENTERS:
        assert official.consul(datacenter, "/v1/agent/self", token)["DebugConfig"]["Logging"]["LogLevel"] == "WARN"


@pytest.mark.usefixtures("federated")
def test_upgrade_changes_both_datacenters(official: Official) -> None:
    # Without a newer version, upgrade does nothing and succeeds.
    wanted = official.version(official.has.upgrade)
    official.meshkit("upgrade", *(official.has.for_upgrade or ("--chart-version", wanted)), "--yes")
    for context in official.names:
        releases = json.loads(official.helm(context, "list", "-n", NAMESPACE, "-o", "json"))
        assert [r["chart"] for r in releases if r["name"] == "consul"] == [f"consul-{wanted}"]
    assert official.failed_checks() == []


@pytest.mark.usefixtures("federated")
def test_destroy_leaves_nothing_and_federate_works_again(official: Official) -> None:
    """No CRD, webhook, Lease, claim, Secret or namespace is left, also after a killed removal."""
    apps.stop(official)
    for killed in (("leave", SECONDARY), ("destroy",)):
        Mesh(official).stop_at("uninstalling Helm release consul", signal.SIGKILL, *killed, "--yes")
        official.meshkit("destroy", "--yes")
        for context in official.names:
            assert official.is_clean(context), list(official.leftovers(context))
        official.federate()
        official.meshkit("check")
