"""Follow docs/guides/sites.md in real clusters. The tests are the guide's sections, so they depend on their order."""

import json
import re
import shlex
import signal
import stat
import subprocess
from urllib.request import ProxyHandler, build_opener

import pytest
import yaml
from federation.mesh import wait_for
from lab_clusters import CONSUL_IMAGE, pod
from ports import reserve_port
from sites.warehouse import GUIDE, Warehouse
from transcripts import rename

pytestmark = pytest.mark.lab
TO_PRINTER = "meshkit trace aks/shop warehouse/printer"
FROM_SITE = "meshkit trace warehouse"


@pytest.fixture(scope="module")
def warehouse(federated):
    with Warehouse(federated) as made:
        made.install()
        made.outputs = made.connect()
        yield made


def test_machine_calls_and_serves_through_its_nat(warehouse):
    assert "site warehouse can call api:80 at 127.0.0.1:8080 (HTTP 200" in warehouse.outputs[0]
    assert f"pods in {warehouse.aks}/shop can call printer:9100" in warehouse.outputs[1]
    assert (warehouse.call_api(), warehouse.call_printer()) == ("hello", ["ready", "page"])
    assert stat.S_IMODE((warehouse.folder / "warehouse.site").stat().st_mode) == 0o600
    assert re.search(
        r"online .* api:80 at 127.0.0.1:8080 +printer \(ready\)", warehouse.run("meshkit site list").stdout
    )
    direct = f"nc -w 2 {warehouse.machine.public_address} 9100 </dev/null"
    assert not warehouse.lab.kubectl(warehouse.eks, "-n", "shop", "exec", "web", "--", "sh", "-c", direct, check=False)


def test_views_show_the_site(warehouse):
    warehouse.wait_for_calls()
    assert [warehouse.trace(each) for each in (TO_PRINTER, FROM_SITE)] == [("healthy", None)] * 2
    assert warehouse.list_problems() == []
    assert [each["state"] for each in warehouse.mesh.status()["sites"]] == ["online"]
    traffic = json.loads(warehouse.shell(f"{warehouse.find('meshkit traffic')} --total -o json").stdout)
    flows = {(each["service"], each["from"], each["to"]) for each in traffic["sites"] if each["total"]["requests"]}
    assert flows == {("api", "warehouse", warehouse.eks), ("printer", warehouse.eks, "warehouse")}
    grants = json.loads(warehouse.lab.meshkit("intentions", "-o", "json").stdout)
    (grant,) = (each for each in grants if each["source"] == "warehouse")
    assert (grant["destination"], grant["action"], bool(grant["last_used"])) == ("shop/api", "allow", True)


def test_trace_tells_refusing_application_from_offline_site(warehouse):
    warehouse.printer.stop()
    assert warehouse.trace(TO_PRINTER) == ("broken", "site_application_refuses")
    assert warehouse.trace(FROM_SITE) == ("healthy", None)
    warehouse.printer.start()
    warehouse.site.stop(signal.SIGTERM)
    assert [warehouse.trace(each) for each in (TO_PRINTER, FROM_SITE)] == [("broken", "site_offline")] * 2
    assert warehouse.list_problems() == [("site_offline", "meshkit-sites/printer")]
    for start in ("meshkit expose eks/shop/api --to warehouse", "meshkit expose warehouse/"):
        assert "site warehouse is offline" in warehouse.run(start).stderr
    warehouse.site.start()
    warehouse.wait_for_calls()


def test_denial_blocks_only_the_site(warehouse):
    warehouse.run("meshkit deny")
    assert warehouse.call_api() == ""
    assert warehouse.trace(FROM_SITE) == ("broken", "site_denied")
    warehouse.run("meshkit allow")
    assert warehouse.call_api() == "hello"


def test_open_stream_survives_a_new_address_and_a_lost_link(warehouse):
    stream = warehouse.open_stream()
    warehouse.machine.move()
    stream.stdin.write(b"moved\n")
    assert stream.stdout.readline() == b"moved\n"
    with warehouse.machine.cut():
        stream.stdin.write(b"cut\n")
        wait_for(lambda: warehouse.list_sites()["warehouse"]["state"] == "offline", "the state offline")
    assert stream.stdout.readline() == b"cut\n"
    warehouse.wait_for_calls()


def test_unit_is_valid_and_its_command_runs_the_site(warehouse):
    command = next(each for each in GUIDE.splitlines() if each.endswith("--print systemd"))
    unit = warehouse.folder / "meshkit-site-warehouse.service"
    unit.write_text(warehouse.shell(f"cd home && {command}").stdout)
    verified = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, check=True)
    assert verified.stdout + verified.stderr == ""
    warehouse.site.stop()
    warehouse.start_site(shlex.split(re.search("ExecStart=(.*)", unit.read_text())[1]))
    warehouse.wait_for_calls()


def start_forward(warehouse, start):
    """Run one of the guide's port forwards on a free port, and return that port."""
    port = reserve_port()
    command = re.sub(r"\d+(:\d+)$", rf"{port}\1", warehouse.find(start))
    forward = warehouse.start(f"forward-{port}", "bash", "-c", f"exec {command} >&2", environment=warehouse.environment)
    forward.wait_for_text("Forwarding from")
    return port


def test_developer_needs_only_a_port_forward(warehouse):
    warehouse.lab.meshkit("expose", f"{warehouse.eks}/shop/api", "--to", f"{warehouse.aks}/shop")
    port = start_forward(warehouse, "kubectl --context aks")
    assert build_opener(ProxyHandler({})).open(f"http://127.0.0.1:{port}", timeout=30).read() == b"hello\n"


def test_small_cluster_calls_by_name_and_gets_a_release_through_its_site(warehouse):
    """The cluster aks plays the small one, under another context. Its firewall keeps eks from its API server."""
    lab = warehouse.lab
    original = lab.kubeconfig.read_text()
    warehouse.callback(lab.kubeconfig.write_text, original)
    config = yaml.safe_load(original)
    for key in ("clusters", "contexts"):
        config[key] += [
            each | {"name": "edge"} for each in json.loads(json.dumps(config[key])) if each["name"] == warehouse.aks
        ]
    config["contexts"][-1]["context"]["cluster"] = "edge"
    lab.kubeconfig.write_text(yaml.safe_dump(config))
    warehouse.create_namespace(warehouse.aks, "store", pod("till", "sleep 9999"))
    warehouse.create_namespace(warehouse.eks, "ops")
    for start in (
        "meshkit site add edge",
        "kubectl --context edge",
        "meshkit site run edge",
        "meshkit expose eks/shop/api --to edge",
    ):
        warehouse.run(start)

    def call(namespace, name, host):
        command = ("-n", namespace, "exec", name, "--", "curl", "-s", "-m", "3", f"http://{host}")
        return lab.kubectl(warehouse.aks, *command, check=False)

    wait_for(lambda: call("store", "till", "api") == "hello\n", "an answer in the small cluster")
    assert call("shop", "client", "api.store") == ""
    warehouse.run("meshkit expose edge/")
    port = start_forward(warehouse, "kubectl --context eks")
    (warehouse.folder / "chart/templates").mkdir(parents=True)
    (warehouse.folder / "chart/Chart.yaml").write_text("{apiVersion: v2, name: till, version: 1.0.0}")
    settings = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "till"}, "data": {"image": CONSUL_IMAGE}}
    (warehouse.folder / "chart/templates/settings.yaml").write_text(yaml.safe_dump(settings))
    warehouse.shell(warehouse.find("kubectl config").replace("6443", str(port)))
    warehouse.run("meshkit deploy")
    assert lab.get(warehouse.aks, "-n", "store", "configmap", "till")["data"] == settings["data"]
    lab.kubeconfig.write_text(original)
    lab.meshkit("expose", "delete", "api", "--to", "edge", "--yes")
    wait_for(lambda: not lab.get(warehouse.aks, "-n", "store", "services")["items"], "the end of the Service")
    lab.meshkit("site", "remove", "edge", "--yes")


def test_new_file_and_removal_end_open_streams(warehouse):
    stream = warehouse.open_stream()
    warehouse.run("meshkit site add warehouse --replace")
    assert stream.stdout.readline() == b""
    warehouse.site.wait_for_text("the hub doesn't know this file")
    warehouse.site.stop()
    warehouse.start_site()
    warehouse.wait_for_calls()
    warehouse.run("meshkit site remove")
    assert warehouse.call_api() == ""
    assert not warehouse.lab.kubectl(warehouse.eks, "get", "namespace", "meshkit-sites", "--ignore-not-found")
    assert warehouse.list_problems() == []


def test_mesh_yaml_adds_and_removes_the_site(warehouse):
    text = rename(re.search(r"```yaml\n(.*?)```", GUIDE, re.DOTALL)[1], {"aks": warehouse.aks, "eks": warehouse.eks})
    file = warehouse.folder / "mesh.yaml"
    file.write_text(text)
    assert "meshkit site add warehouse" in warehouse.shell("meshkit federate -f mesh.yaml --yes").stderr
    warehouse.shell("meshkit site add warehouse > warehouse.site")
    warehouse.site.stop()
    warehouse.start_site()
    warehouse.wait_for_calls()
    printed = yaml.safe_load(warehouse.shell("meshkit init").stdout)
    assert printed["sites"] == yaml.safe_load(text)["sites"]
    assert ["warehouse/printer"] in [each["services"] for each in printed["expose"]]
    file.write_text(text.partition("sites:")[0])
    assert "delete site warehouse" in warehouse.shell("meshkit federate -f mesh.yaml --yes").stderr
    assert (warehouse.list_sites(), warehouse.call_api()) == ({}, "")
