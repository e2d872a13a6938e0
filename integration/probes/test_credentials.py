"""Test probes with Secrets in a real federation: in runs, in the agent and in a CronJob."""

import json
import secrets
import subprocess

import pytest
from federation.mesh import NAMESPACE, wait_for
from lab_clusters import FIRST
from outages.world import SHOP, World

from meshkit.lab import toolchain
from meshkit.probes.control.agent_names import AGENT_PORT, PROBE_SELECTOR, SCHEDULE_RELEASE

pytestmark = pytest.mark.lab

URL = f"http://web.{SHOP}.svc/private"
HTTP = {"url": URL, "auth": {"bearer": {"secret": "shop-probe", "key": "token"}}}
ENTRIES = [
    {"name": "shop", "http": HTTP, "every": "1s", "labels": {"team": "payments"}, "retries": 1},
    {"name": "daily", "http": HTTP, "every": "24h", "labels": {"team": "audit"}},
    {"name": "admin", "http": {"url": "http://localhost:19000/config_dump"}, "every": "1s"},
    {
        "name": "json",
        "http": {"url": f"http://web.{SHOP}.svc/messages", "checks": [{"matches": r"^\["}]},
        "every": "1s",
    },
]
OLD, NEW = secrets.token_hex(8), secrets.token_hex(8)


@pytest.fixture(scope="module")
def world(federated):
    made = World(federated.lab)
    made.install()
    made.set_mode(FIRST, OLD)
    yield made
    made.probe("schedule", "delete", "--yes")
    federated.kubectl(FIRST, "delete", "secret/shop-probe", "job/now", "--ignore-not-found")
    for name in made.names:
        made.lab.kubectl(name, "delete", "namespace", SHOP)


def schedule(world, folder, entries):
    (folder / "probes.yaml").write_text(json.dumps({"probes": [each | {"from": FIRST} for each in entries]}))
    return world.probe("schedule", "-f", str(folder / "probes.yaml"), "--yes", check=False)


def read_agent(world, path):
    (pod,) = world.kube[FIRST].list("Pod", NAMESPACE, selector=PROBE_SELECTOR)
    return world.kube[FIRST].pod_get(pod["metadata"]["name"], NAMESPACE, AGENT_PORT, path)[1]


def wait_for_success(world, label, value):
    def has_value():
        lines = read_agent(world, "/metrics").splitlines()
        return any(line.startswith("probe_success{") and label in line and line.endswith(f" {value}") for line in lines)

    wait_for(has_value, f"probe_success {value} with {label}")


def test_hint_creates_secret_for_schedule_and_run(world, tmp_path):
    missing = schedule(world, tmp_path, ENTRIES)
    assert (missing.returncode, "Secret shop-probe does not exist" in missing.stderr) == (2, True)
    assert "found no schedule" in world.probe("schedule", "list").stdout
    (tmp_path / "FILE").write_text(f"{OLD}\n")
    environment = world.lab.environment
    environment["PATH"] += f":{toolchain.tool('kubectl').parent}"
    subprocess.run(["sh", "-ec", missing.stderr.partition("then run: ")[2]], env=environment, cwd=tmp_path, check=True)

    for reference in ("{secret: shop-probe, key: token}", f"{{file: {tmp_path}/FILE}}"):
        world.probe("run", FIRST, URL, "--count=1", f"--target=auth.bearer={reference}")
    assert schedule(world, tmp_path, ENTRIES).returncode == 0
    wait_for_success(world, 'team="payments"', 1)
    wait_for_success(world, 'service="json"', 1)


def test_rotation_reaches_agent_and_job_and_no_output(world, federated):
    prober = json.loads(read_agent(world, "/health"))["prober"]
    world.set_mode(FIRST, NEW)
    wait_for_success(world, 'team="payments"', 0)
    secret = {"apiVersion": "v1", "kind": "Secret", "stringData": {"token": NEW}}
    world.kube[FIRST].apply(secret | {"metadata": {"name": "shop-probe", "namespace": NAMESPACE}})
    federated.kubectl(FIRST, "create", "job", "now", "--from=cronjob/mesh-probe-daily")

    wait_for_success(world, 'team="payments"', 1)
    wait_for_success(world, 'team="audit"', 1)
    assert json.loads(read_agent(world, "/health"))["prober"] == prober
    shown = federated.kubectl(FIRST, "get", "configmaps,pods,cronjobs", "-o", "json")
    shown += federated.kubectl(FIRST, "logs", "-l", PROBE_SELECTOR, "-c", "agent", "--tail=-1")
    shown += world.probe("results", "-o", "json", check=False).stdout
    assert (OLD in shown, NEW in shown) == (False, False)


def test_editor_of_schedule_cannot_send_token_of_agent(world, federated, tmp_path):
    (pod,) = world.kube[FIRST].list("Pod", NAMESPACE, selector=PROBE_SELECTOR)
    (mounted,) = [each["secret"] for each in pod["spec"]["volumes"] if each["name"] == "token"]
    own = {"secret": mounted["secretName"], "key": mounted["items"][0]["key"]}
    refused = schedule(world, tmp_path, [{"name": "own", "http": HTTP | {"auth": {"bearer": own}}}])
    assert (refused.returncode, "lacks the label" in refused.stderr) == (2, True)

    stored = json.loads(world.lab.get(FIRST, "-n", NAMESPACE, "configmap", SCHEDULE_RELEASE)["data"]["probes.json"])
    stored["probes"][0]["target"]["auth"] = {"bearer": own}
    stored["probes"][2]["target"]["auth"] = {"bearer": {"file": "/secrets/token/value"}}
    patch = json.dumps({"data": {"probes.json": json.dumps(stored)}})
    federated.kubectl(FIRST, "patch", "configmap", SCHEDULE_RELEASE, "-p", patch)
    for text in ("permission denied", "can't read file /secrets/token/value", "may not connect to port 19000"):
        wait_for(lambda text=text: text in read_agent(world, "/results"), text)
