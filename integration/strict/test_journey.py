"""Run the README's journey, schedules, a backup, rotations and exports on strict clusters.

Each step works, or says what the user must do. The tests continue each other.
pytest's option -rP shows each command with its duration, and the output of those that stop.
A stop should take at most 30 s on an idle machine.
"""

import base64
import json
import re
import sys
import textwrap
import time
from pathlib import Path

import pytest
import yaml
from exports.teams import create_export, get_host
from federation.mesh import wait_for, writes
from hashicorp.given import Given
from lab_clusters import FIRST, PAIR, SECOND, service
from strict.kubelets import COUNT_INSTANCES, list_runs, wait_for_eviction

from meshkit.mesh.consul import consul_names
from meshkit.probes.control.agent_names import PROBE_SELECTOR
from meshkit.probes.pod import agent_schedule
from meshkit.services.expose.pod.proxy_names import CONTROL_CONTAINER

pytestmark = pytest.mark.lab

ROOT = Path(__file__).parents[2]
EXAMPLES = ROOT / "docs" / "guides" / "examples"
FEDERATE = ("federate", *PAIR, "--chart", "light", "--yes")
EXPORTS = (*FEDERATE, "--service-exports")
EXPOSE = ("expose", f"{SECOND}/shop/backend", "--to", f"{FIRST}/shop")
TRACE = ("trace", f"{FIRST}/shop", f"{SECOND}/shop/backend")
GREETING = "hello from the backend"
EXCLUSION = "--excluded-ns"
SERVER = ("-n", "consul", "exec", "consul-server-0", "-c", "consul", "--")
CONSUL_ACCESS = f"""
export CONSUL_HTTP_ADDR=https://127.0.0.1:8501 CONSUL_TLS_SERVER_NAME=server.{FIRST}.consul
export CONSUL_CACERT=/consul/tls/ca/ca.crt CONSUL_HTTP_TOKEN_FILE=/secrets/initial_management/value
"""
CA_READERS = {"consul-mesh-gateway": "mesh-gateway", "mesh-probe": "agent", "mesh-keeper": "keeper"}
"""The Deployments that read the servers' CA from a volume, each with a container."""


@pytest.fixture(scope="module")
def clusters(unfederated, strict):
    """Yield strict clusters without a federation."""
    yield strict
    unfederated.destroy()
    for name in PAIR:
        strict.kubectl(name, "delete", "namespace", "shop", "consul", "--ignore-not-found")


def run(lab, *arguments, check=True):
    """Run meshkit, and record its duration."""
    begin = time.monotonic()
    done = lab.meshkit(*arguments, check=check)
    sys.stdout.write(f"{time.monotonic() - begin:5.1f} s, exit code {done.returncode}: meshkit {' '.join(arguments)}\n")
    return done


def run_until_stop(lab, *arguments):
    """Return the error of a command that must stop by itself, and not because of a timeout."""
    done = run(lab, *arguments, check=False)
    sys.stdout.write(done.stderr)
    assert done.returncode != 0
    assert "timed out" not in done.stderr
    return done.stderr


def exclude(lab, namespace):
    for name in PAIR:
        lab.kubectl(name, "label", "namespace", namespace, "meshkit.dev/lab-excluded=true")


def call(lab, host):
    script = f"from urllib.request import urlopen; print(urlopen('http://{host}:8080', timeout=10).read().decode())"
    return lab.kubectl(FIRST, "-n", "shop", "exec", "deploy/frontend", "--", "python3", "-c", script, check=False)


def add_to_cache(lab, name, error):
    """Paste the server block that an error shows for a cluster into the Corefile of its DNS cache."""
    found = re.search(rf"(?ms){name}: pods can't resolve.*?^(( *)clusterset\.local\S* {{$.*?^\2}}$)", error)
    assert found, error
    config = ("-n", "kube-system", "configmap", "node-local-dns")
    corefile = f"{lab.get(name, *config)['data']['Corefile']}{textwrap.dedent(found[1])}\n"
    lab.kubectl(name, "patch", *config, "--patch", json.dumps({"data": {"Corefile": corefile}}))


def run_in_server(lab, script):
    """Run a shell script in the primary's server, where Consul's program has the management token."""
    lab.kubectl(FIRST, *SERVER, "sh", "-ec", CONSUL_ACCESS + script)


def has_current_secret(lab, name, deployment, path, secret):
    """Return whether a file of a Deployment's pod has the only value of a Secret."""
    (wanted,) = lab.get(name, "-n", "consul", "secret", secret)["data"].values()
    command = ("-n", "consul", "exec", f"deploy/{deployment}", "-c", CA_READERS[deployment], "--", "cat", path)
    return lab.kubectl(name, *command) == base64.b64decode(wanted).decode()


def test_chart_with_webhook_stops_and_names_light_chart(clusters, tmp_path):
    chart = Given(str(ROOT / "tests" / "standin" / "consul"))
    file = tmp_path / "mesh.yaml"
    file.write_text(yaml.safe_dump(chart.chart_keys | {"datacenters": {name: {"context": name} for name in PAIR}}))
    error = run_until_stop(clusters, "federate", "-f", str(file), "--yes")
    assert "allows no mutating webhooks" in error
    assert "--chart light" in error


def test_federate_asks_for_exclusion(clusters):
    # Helm creates the servers' two Services at the same time, so the policy may miss that their selectors are equal.
    earlier = service("earlier", "ClusterIP", 80)
    earlier["spec"]["selector"] = {"app": "consul", "component": "server", "release": "consul"}
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "consul"}}
    for name in PAIR:
        clusters.apply(name, "consul", namespace, earlier)
    assert EXCLUSION in run_until_stop(clusters, *FEDERATE)


def test_federate_continues_after_exclusion(clusters):
    exclude(clusters, "consul")
    run(clusters, *FEDERATE)


def test_matrix_measures_both_clusters(clusters):
    links = json.loads(run(clusters, "probe", "matrix", "-o", "json").stdout)["links"]
    assert {(each["from"], each["to"]) for each in links} == {(FIRST, SECOND), (SECOND, FIRST)}
    assert all(each["network_s"] > 0 and not each["broken"] for each in links)


def test_sample_application_starts(clusters):
    for name, file in ((FIRST, "frontend.yaml"), (SECOND, "backend.yaml")):
        clusters.kubectl(name, "apply", "-f", str(EXAMPLES / file))
        clusters.kubectl(
            name, "-n", "shop", "wait", "deployments", "--all", "--for=condition=Available", "--timeout=5m"
        )


def test_expose_asks_for_exclusion(clusters):
    assert EXCLUSION in run_until_stop(clusters, *EXPOSE)


def test_expose_continues_after_exclusion(clusters):
    exclude(clusters, "shop")
    run(clusters, *EXPOSE)
    assert GREETING in call(clusters, "backend")


def test_schedule_has_results_of_clusters_and_nodes(clusters):
    def list_sources():
        results = json.loads(clusters.meshkit("probe", "results", "-o", "json", check=False).stdout)
        return {series["from"] for series in results["series"] if series["sent"]}

    run(clusters, "probe", "schedule", "--by", "node", "--yes")
    wait_for(lambda: list_sources() >= set(PAIR), "results of both clusters")
    wait_for(lambda: clusters.meshkit("probe", "results", "--by", "node", check=False).returncode == 0, "node results")
    run(clusters, "probe", "schedule", "delete", "--yes")


def test_proxies_do_not_share_inotify_instances_with_other_pods(clusters):
    command = ("-n", "shop", "exec", "deploy/meshkit-proxy", "-c", CONTROL_CONTAINER, "--", "python3", "-c")
    # All lab clusters are on one machine, so the proxies of their namespaces shop share the limit.
    assert 0 < int(clusters.kubectl(FIRST, *command, COUNT_INSTANCES)) < 128

    user = int(clusters.kubectl(FIRST, *command, "import os; print(os.getuid())"))
    owners = {
        (pod["metadata"]["namespace"], pod["metadata"]["name"].rsplit("-", 2)[0])
        for pod in clusters.get(FIRST, "pods", "--all-namespaces")["items"]
        for part in (pod["spec"], *pod["spec"]["containers"])
        if part.get("securityContext", {}).get("runAsUser") == user
    }
    assert owners == {("shop", "meshkit-proxy")}


def test_largest_schedule_does_not_evict_mesh_probe(clusters, tmp_path):
    def has_results():
        results = json.loads(clusters.meshkit("probe", "results", "-o", "json", check=False).stdout)
        return any(series["sent"] and series["service"].startswith("large") for series in results["series"])

    # YAML's aliases make a small file of these 14 MiB.
    target = {"url": "http://backend.shop:8080/", "body": "b" * 4000, "contains": "c" * 4000}
    entries = [{"name": f"large{number}", "from": [FIRST], "every": "4m", "http": target} for number in range(1700)]
    file = tmp_path / "probes.yaml"
    file.write_text(yaml.safe_dump({"probes": entries}))
    before = list_runs(clusters, FIRST, PROBE_SELECTOR)

    run(clusters, "probe", "schedule", "-f", str(file), "--yes")
    stored = clusters.get(FIRST, "-n", "consul", "configmap", "mesh-probe-schedule")
    assert len(agent_schedule.read_document(stored, agent_schedule.PROBES_KEY)) > 13 << 20
    wait_for(has_results, "results of the large schedule")
    wait_for_eviction(clusters, FIRST, "shop")

    assert list_runs(clusters, FIRST, PROBE_SELECTOR) == before
    run(clusters, "probe", "schedule", "delete", "--yes")


def test_backup_of_large_snapshot_does_not_evict_server(clusters, tmp_path):
    backup = tmp_path / "mesh.backup"
    passphrase = tmp_path / "passphrase"
    passphrase.write_text("correct horse battery staple")
    before = list_runs(clusters, FIRST, consul_names.SERVER_SELECTOR)
    run_in_server(clusters, "for key in $(seq 40); do head -c 500000 /dev/urandom | consul kv put large/$key -; done")

    run(clusters, "backup", str(backup), "--ca-passphrase-file", str(passphrase))
    # Consul keeps its copy in /tmp only during a download, which takes minutes through a slow VPN.
    run_in_server(clusters, "consul snapshot save /tmp/download")
    wait_for_eviction(clusters, FIRST, "shop")

    assert backup.stat().st_size > 16 << 20
    assert list_runs(clusters, FIRST, consul_names.SERVER_SELECTOR) == before
    run_in_server(clusters, "rm /tmp/download && consul kv delete -recurse large/")


def test_pods_have_new_ca_after_rotation(clusters):
    run(clusters, "rotate", "ca", "--yes")
    for name in PAIR:
        for deployment in CA_READERS:
            assert has_current_secret(clusters, name, deployment, "/consul/tls/ca/ca.crt", consul_names.CA), deployment
    assert GREETING in call(clusters, "backend")


def test_keepers_have_new_token_after_rotation(clusters):
    run(clusters, "rotate", "tokens", "gossip-key", "--yes")
    for name in PAIR:
        assert has_current_secret(
            clusters, name, "mesh-keeper", "/secrets/gateway/value", consul_names.TOKENS["mesh-gateway"]
        )
    assert GREETING in call(clusters, "backend")


def test_exports_ask_for_block_in_dns_cache(clusters):
    error = run_until_stop(clusters, *EXPORTS)
    for name in PAIR:
        add_to_cache(clusters, name, error)


def test_exports_ask_for_exclusion(clusters):
    assert EXCLUSION in run_until_stop(clusters, *EXPORTS)


def test_exports_continue_after_both_fixes(clusters):
    exclude(clusters, "meshkit-system")
    run(clusters, *EXPORTS)
    clusters.apply(SECOND, "shop", create_export("backend"))
    wait_for(lambda: GREETING in call(clusters, get_host("backend")), "an answer of the exported Service")


def test_raised_requests_are_no_difference(clusters):
    assert not writes(json.loads(run(clusters, *EXPORTS, "--dry-run", "-o", "json").stdout))


def test_trace_finds_cut_link(clusters):
    clusters.meshkit("lab", "cut", *PAIR)
    try:
        assert "broken at network: link_cut" in run(clusters, *TRACE, check=False).stdout
    finally:
        clusters.meshkit("lab", "heal", *PAIR)


def test_destroy_needs_no_write_to_kube_system(clusters):
    run(clusters, "destroy", "--yes")
    for name in PAIR:
        assert not clusters.get(name, "statefulsets", "--all-namespaces")["items"]
