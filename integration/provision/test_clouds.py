"""Run ``meshkit up`` and ``down`` with the real OpenTofu and the real providers, against mocks of the clouds."""

import json
import os
import re
import shutil
import signal
import subprocess
from itertools import takewhile
from pathlib import Path

import pytest
import yaml
from provision.mocks.aws import CALLER
from provision.mocks.base import OUTBOUND, PROJECT, UUID
from provision.sandbox import CLUSTERS

from meshkit.lab import toolchain
from meshkit.lab.lab_processes import wait_until

pytestmark = pytest.mark.long

UP = ("meshkit", "up", "--clusters-only", "--yes", "--output", "json")
DOWN = ("meshkit", "down", "--yes")
CLOUDS = ["gcp", "azure", "aws"]
ADMINS = {"aws": [CALLER], "azure": [UUID], "gcp": []}
"""The file of a team also lists the member who creates the cluster."""
FOREVER_S = 1e6
RELEASED = "011abee6"
"""The last commit whose EKS clusters have add-ons without versions."""
SCRIPT = Path(__file__).parents[2] / "scripts" / "test-clouds"


def up(sandbox, *options, **variables):
    return json.loads(sandbox.run(*UP, *options, **variables))["clusters"][0]


def list_clusters(sandbox):
    return [path for path in sandbox.control() if re.search("clusters/[^/]+$", path)]


def list_contexts(sandbox):
    return [each["name"] for each in yaml.safe_load((sandbox.folder / "kubeconfig").read_text())["contexts"]]


def start_creation(sandbox, command=UP):
    """Return a running ``up`` whose cluster exists, but doesn't become ready."""
    sandbox.control(creation_s=FOREVER_S)
    process = sandbox.start(*command)
    wait_until(lambda: bool(list_clusters(sandbox)) or process.poll() is not None, 1800, "the cluster", poll_s=0.5)
    assert process.poll() is None, process.communicate()
    return process


def stop(sandbox, process, number, *programs):
    for pid in [pid for name in programs for pid in sandbox.find_processes(name)]:
        os.kill(pid, number)
    return process.communicate()[1]


def resume_after(sandbox, text):
    """Run ``up``, and let the cloud finish the cluster after ``up`` has printed a text."""
    process = sandbox.start(*UP, "--verbose")
    before = "".join(takewhile(lambda line: text not in line, process.stderr))
    sandbox.control(creation_s=0)
    errors = process.communicate()[1]
    assert process.returncode == 0, before + errors


def remove(sandbox, **variables):
    sandbox.run(*DOWN, **variables)
    assert sandbox.control() == {}
    assert list_contexts(sandbox) == ["own"]


def test_rendered_modules_are_valid(sandbox):
    sandbox.describe(CLUSTERS | {"2nd": CLUSTERS["azure"] | {"tags": {"price": "${high}"}}})
    sandbox.run("meshkit", "render", "--format", "infrastructure", "-f", "mesh.yaml", "--output-dir", "root")
    sandbox.run("tofu", "-chdir=root", "fmt", "-check", "-recursive")
    sandbox.run("tofu", "-chdir=root", "init")
    assert json.loads(sandbox.run("tofu", "-chdir=root", "validate", "-json"))["diagnostics"] == []


@pytest.mark.parametrize("cloud", CLOUDS)
def test_up_continues_after_all_processes_were_killed(sandbox, cloud):
    sandbox.control(aws=cloud == "aws")
    sandbox.describe({"a": CLUSTERS[cloud] | {"spotNodes": 1, "gpuNodes": 1, "admins": ADMINS[cloud]}})
    stop(sandbox, start_creation(sandbox), signal.SIGKILL, "meshkit", "tofu")
    before = sandbox.control(creation_s=0)
    process = sandbox.start(*UP, "--verbose")
    output, progress = process.communicate()
    assert process.returncode == 0, progress
    assert "importing resource 3 of" not in progress  # one command for each resource takes minutes
    resumed = json.loads(output)["clusters"][0]
    assert {change["action"] for change in resumed["changes"]} <= {"create", "update"}
    assert all("default-pool" in path for path in before.keys() - sandbox.control().keys())
    assert not any("default-pool" in path for path in sandbox.control())
    assert len(list_clusters(sandbox)) == 1
    assert list_contexts(sandbox) == ["own", "a"]
    again = up(sandbox, GOOGLE_PROJECT="another-project")
    assert (again["action"], again["changes"], again["account"]) == ("keep", [], resumed["account"])
    state = sandbox.folder / "state"
    assert [path.stat().st_mode & 0o777 for path in (state, *state.glob(".clusters/*/*/*.tfstate"))] == [0o700, 0o600]
    remove(sandbox)
    assert list(state.iterdir()) == []


@pytest.mark.parametrize(
    ("cloud", "setting"), [("azure", '"allocatedOutboundPorts": 4000'), ("gcp", '"minPortsPerVm": 256')]
)
def test_nodes_get_more_nat_ports_than_by_default(sandbox, cloud, setting):
    sandbox.describe({"a": CLUSTERS[cloud]})
    up(sandbox)
    assert setting in json.dumps(sandbox.control())
    remove(sandbox)


@pytest.mark.parametrize("cloud", CLUSTERS)
def test_down_removes_what_killed_run_did_not_record(sandbox, cloud):
    sandbox.control(aws=cloud == "aws")
    sandbox.describe({"a": CLUSTERS[cloud]})
    stop(sandbox, start_creation(sandbox), signal.SIGKILL, "meshkit", "tofu")
    sandbox.control(creation_s=0)
    remove(sandbox)


@pytest.mark.parametrize(("cloud", "refused"), [("gcp", "POST .*/networks"), ("azure", "PUT .*/virtualNetworks")])
def test_down_removes_start_of_network(sandbox, cloud, refused):
    sandbox.control(refusals={refused: "AuthorizationFailed"})
    sandbox.describe({"a": CLUSTERS[cloud]})
    assert "the login lacks a permission" in sandbox.run(*UP, code=1)
    assert sandbox.control()
    next(sandbox.folder.rglob("terraform.tfstate")).write_text("")
    remove(sandbox)


def test_closed_region_of_azure_creates_nothing_in_any_cloud(sandbox):
    refusal = "RequestDisallowedByAzure: The selected region is currently not accepting new customers"
    sandbox.control(refusals={"PUT .*/virtualNetworks": refusal})
    sandbox.describe({"a": CLUSTERS["gcp"], "b": CLUSTERS["azure"]})
    errors = sandbox.run(*UP, code=1)
    assert "b: the region is closed to this subscription" in errors
    assert "cost money" not in errors
    assert sandbox.control() == {}
    assert sandbox.run(*DOWN) == "nothing to delete\n"


def test_addons_follow_version_of_eks(sandbox):
    def list_versions():
        return [each["addonVersion"] for path, each in sandbox.control().items() if "/addons/" in path]

    sandbox.control(aws=True)
    sandbox.describe({"a": CLUSTERS["aws"]})
    up(sandbox)
    assert list_versions() == ["v1.35.0-eksbuild.1"] * 5
    sandbox.describe({"a": CLUSTERS["aws"] | {"version": "1.36"}})
    assert {change["action"] for change in up(sandbox)["changes"]} == {"update"}
    assert list_versions() == ["v1.36.0-eksbuild.1"] * 5
    remove(sandbox)


def test_eks_cluster_of_released_version_stays_unchanged(sandbox):
    released = sandbox.folder / "released"
    released.mkdir()
    archive = subprocess.check_output(["git", "archive", RELEASED, "meshkit"], cwd=SCRIPT.parents[1])
    subprocess.run(["tar", "-x", "-C", released], input=archive, check=True)
    sandbox.control(aws=True)
    sandbox.describe({"a": CLUSTERS["aws"]})
    name = up(sandbox, PYTHONPATH=str(released))["name"]
    assert "addons" not in next(sandbox.folder.rglob("clusters.json")).read_text()
    assert up(sandbox)["action"] == "keep"
    sandbox.describe({"a": CLUSTERS["aws"] | {"version": "1.36"}})
    upgraded = up(sandbox)
    assert (upgraded["name"], {change["action"] for change in upgraded["changes"]}) == (name, {"update"})
    versions = [each["addonVersion"] for path, each in sandbox.control().items() if "/addons/" in path]
    assert versions == ["v1.36.0-eksbuild.1"] * 3


def test_down_removes_network_although_service_for_clusters_is_disabled(sandbox):
    sandbox.control(refusals={"/container/": "Kubernetes Engine API has not been used in project 1"})
    sandbox.describe({"a": CLUSTERS["gcp"]})
    assert "gcloud services enable" in sandbox.run(*UP, code=1)
    assert sandbox.control()
    remove(sandbox)


def test_expired_login_creates_nothing_and_leaves_no_load_balancers(sandbox):
    plugin = sandbox.folder / "bin/gke-gcloud-auth-plugin"
    plugin.write_text(plugin.read_text() + 'exit "${EXPIRED:-0}"\n')
    sandbox.describe({"a": CLUSTERS["gcp"]})
    assert "gcloud auth login" in sandbox.run(*UP, code=1, EXPIRED="1")
    assert sandbox.control() == {}
    up(sandbox)
    sandbox.control(refusals={"/compute/|/container/": "invalid_rapt"})
    for options in ((), ("--force",)):
        assert "gcloud auth login" in sandbox.run(*DOWN, *options, code=1, EXPIRED="1")
    sandbox.control(refusals={})
    remove(sandbox)  # exits with 1 unless it has emptied the cluster


def test_up_replaces_and_deletes_only_named_cluster(sandbox):
    sandbox.describe({"a": CLUSTERS["gcp"]})
    old = up(sandbox)["name"]
    sandbox.describe({"a": CLUSTERS["gcp"] | {"network": "192.168.0.0/16"}})
    before = sandbox.control()
    assert "--allow-delete a" in sandbox.run(*UP, code=2)
    assert sandbox.control() == before
    new = up(sandbox, "--allow-delete", "a")["name"]
    assert new != old
    assert sandbox.control().keys() == {path.replace(old, new) for path in before}
    sandbox.describe({})
    assert up(sandbox, "--allow-delete", "a")["action"] == "delete"
    assert (sandbox.control(), list_contexts(sandbox)) == ({}, ["own"])


def test_up_waits_for_opentofu_of_killed_run(sandbox):
    sandbox.describe({"a": CLUSTERS["gcp"]})
    stop(sandbox, start_creation(sandbox), signal.SIGKILL, "meshkit")
    resume_after(sandbox, "waiting for OpenTofu")
    assert len(list_clusters(sandbox)) == 1
    remove(sandbox)


def test_up_removes_default_pool_of_gke_after_closed_terminal(sandbox):
    sandbox.describe({"a": CLUSTERS["gcp"]})
    stop(sandbox, start_creation(sandbox), signal.SIGHUP, "meshkit")
    sandbox.control(creation_s=0)
    up(sandbox)
    pools = sorted(path.rpartition("/")[2] for path in sandbox.control() if "/nodePools/" in path)
    assert pools == ["main-0", "main-1", "main-2"]


def test_up_keeps_cluster_that_ctrl_c_has_tainted(sandbox):
    sandbox.control(aws=True)
    sandbox.describe({"a": CLUSTERS["aws"]})
    assert "meshkit down -f mesh.yaml" in stop(sandbox, start_creation(sandbox), signal.SIGINT, "meshkit")
    assert sandbox.find_processes("tofu") == []
    # Ctrl-C can also end a request whose resource then exists without a record.
    unrecorded = 'aws_iam_role_policy_attachment.this["AmazonEKSClusterPolicy"]'
    workspace = next(sandbox.folder.rglob("terraform.tfvars.json")).parent
    sandbox.run("tofu", f"-chdir={workspace}", "state", "rm", unrecorded)
    sandbox.control(refusals={"DELETE": "nothing may be replaced"})
    resume_after(sandbox, "an earlier operation of the cloud")
    assert len(list_clusters(sandbox)) == 1


@pytest.mark.parametrize("cloud", CLUSTERS)
def test_changed_file_updates_cluster_whose_state_was_lost(sandbox, cloud):
    sandbox.control(aws=cloud == "aws")
    settings = CLUSTERS[cloud] | {"version": "1.35", "spotNodes": 1, "admins": ADMINS[cloud]}
    sandbox.describe({"a": settings})
    up(sandbox)
    before = sandbox.control().keys()
    next(sandbox.folder.rglob("terraform.tfstate")).unlink()
    sandbox.describe({"a": settings | {"nodes": 4, "allowedRanges": ["198.51.100.0/24"]}})
    assert {change["action"] for change in up(sandbox)["changes"]} == {"update"}
    assert sandbox.control().keys() == before
    assert "198.51.100.0/24" in json.dumps(sandbox.control())
    assert up(sandbox)["changes"] == []


def test_failure_in_one_cluster_is_one_line_and_others_finish(sandbox):
    sandbox.describe({"a": CLUSTERS["gcp"], "b": CLUSTERS["gcp"] | {"allowedRanges": ["198.51.100.0/24"]}})
    sandbox.control(refusals={"zones$": "invalid_rapt"})
    assert "hint: log in again: gcloud auth login" in sandbox.run(*UP, code=1)
    assert sandbox.control(refusals={"POST .*mesh-b.*nodePools": "Insufficient regional quota: CPUS"}) == {}
    assert "error: b: a quota of the account is too low (Insufficient regional" in sandbox.run(*UP, code=1)
    assert list_contexts(sandbox) == ["own", "a"]
    sandbox.control(refusals={"DELETE .*/networks/mesh-b": "is already being used by a firewall"})
    up(sandbox)
    assert f"{OUTBOUND}/32" in json.dumps(sandbox.control()[max(list_clusters(sandbox))])
    assert "not deleted: google_compute_network.this[0]\n" in sandbox.run(*DOWN, code=1)
    assert len(sandbox.control(refusals={})) == 1
    remove(sandbox)


def test_script_for_real_accounts_cleans_up_after_closed_terminal(sandbox):
    sandbox.describe({"a": CLUSTERS["gcp"], "b": CLUSTERS["gcp"]})
    (sandbox.folder / "bin/helm").symlink_to(toolchain.tool("helm"))
    process = start_creation(sandbox, (str(SCRIPT), "--yes", "--file", "mesh.yaml", "--kill-after", "1"))
    os.killpg(process.pid, signal.SIGHUP)
    sandbox.control(creation_s=0)
    assert "deleted the cluster a" in process.communicate()[0]
    assert sandbox.control() == {}


def test_existing_network_stays(sandbox):
    subnet = f"projects/{PROJECT}/regions/europe-west1/subnetworks/ours"
    network = f"https://www.googleapis.com/compute/v1/projects/{PROJECT}/global/networks/ours"
    theirs = sandbox.control(resources={f"/compute/v1/{subnet}": {"network": network, "ipCidrRange": "10.5.0.0/20"}})
    sandbox.describe({"a": CLUSTERS["gcp"] | {"subnets": [subnet]}})
    up(sandbox)
    assert sandbox.control()[list_clusters(sandbox)[0]]["subnetwork"] == subnet
    sandbox.run(*DOWN)
    assert sandbox.control() == theirs


@pytest.mark.parametrize(
    ("cloud", "subnets"),
    [
        ("aws", ["subnet-0a", "subnet-0b"]),
        ("azure", [f"/subscriptions/{UUID}/resourceGroups/a/providers/Microsoft.Network/virtualNetworks/a/subnets/a"]),
    ],
)
def test_dry_run_plans_no_network_for_existing_subnets(sandbox, cloud, subnets):
    sandbox.control(aws=cloud == "aws")
    sandbox.describe({"a": CLUSTERS[cloud] | {"subnets": subnets}})
    planned = sandbox.run("meshkit", "up", "--dry-run")
    assert "_cluster.this" in planned
    assert not re.search("_(vpc|subnet|nat_gateway|virtual_network)", planned)
    assert sandbox.control() == {}


def test_state_is_encrypted_with_passphrase(sandbox):
    passphrase = {"MESHKIT_STATE_PASSPHRASE": 'a "long" ${passphrase} für tests'}
    sandbox.describe({"a": CLUSTERS["gcp"]})
    up(sandbox, **passphrase)
    assert "encrypted_data" in json.loads(next(sandbox.folder.rglob("terraform.tfstate")).read_text())
    for wrong in ("", "another long passphrase"):
        for command in (UP, DOWN):
            assert "can't decrypt the state\n" in sandbox.run(*command, code=1, MESHKIT_STATE_PASSPHRASE=wrong)
    assert up(sandbox, **passphrase)["action"] == "keep"
    remove(sandbox, **passphrase)


def test_team_shares_clusters_through_remote_state(sandbox):
    sandbox.control(aws=True)
    config = {"bucket": "state", "region": "eu-west-1", "use_path_style": True}
    sandbox.describe({"a": CLUSTERS["gcp"]}, state={"backend": "s3", "config": config})
    colleague = {"MESHKIT_STATE_DIR": str(sandbox.folder / "colleague")}
    stop(sandbox, start_creation(sandbox), signal.SIGKILL, "meshkit", "tofu")
    sandbox.control(creation_s=0)
    assert " force-unlock " in sandbox.run(*UP, code=1, **colleague)
    name = up(sandbox)["name"]
    shutil.rmtree(sandbox.folder / "state")
    assert (up(sandbox, **colleague)["name"], len(list_clusters(sandbox))) == (name, 1)
    remove(sandbox, **colleague)
