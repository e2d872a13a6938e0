"""Test how meshkit starts and stops OpenTofu, with a shell script in its place.

Test the messages for errors of the clouds. Comments name the GitHub issues that quote the errors.
"""

import json
import os
import threading
from dataclasses import replace

import pytest

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import ignore
from meshkit.clusters.backends.clock import CancelledRunError, SystemClock
from meshkit.lab.lab_processes import wait_until
from meshkit.provision import tofu
from meshkit.provision.cluster_records import Record
from meshkit.provision.cluster_spec import ClusterSpec
from meshkit.provision.tofu import Transcript


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Return a function that installs a script as the only program, and returns a workspace."""
    monkeypatch.setenv("MESHKIT_CACHE_DIR", str(tmp_path / "cache"))
    monkeypatch.setenv("PATH", str(tmp_path))

    def write(script, name="tofu"):
        (tmp_path / name).write_text(f"#!/bin/sh\nPATH={os.defpath}\n{script}\n")
        (tmp_path / name).chmod(0o755)
        workspace = tofu.Workspace(tmp_path / "work", "eks", None, SystemClock(), ignore)
        workspace.configure({})
        return workspace

    return write


def test_terraform_is_used_only_without_tofu(install):
    with pytest.raises(MeshkitError, match="neither is installed"):
        tofu.find_program()
    assert install("", "terraform").run("plan").program == "terraform"
    assert install("").run("plan").program == "tofu"


@pytest.mark.parametrize(("program", "passphrase"), [("terraform", "x" * 16), ("tofu", "short")])
def test_state_is_not_written_if_it_cannot_be_encrypted(install, monkeypatch, program, passphrase):
    monkeypatch.setenv(tofu.PASSPHRASE, passphrase)
    with pytest.raises(UsageError, match=tofu.PASSPHRASE):
        install("", program).run("plan")


def test_settings_for_other_configurations_are_ignored(install, monkeypatch):
    for name in ("TF_WORKSPACE", "TF_VAR_subnets", "TF_CLI_ARGS_plan"):
        monkeypatch.setenv(name, "canary")
    assert "canary" not in install("env").run("plan").log.read_text()


def test_interruption_waits_until_state_is_saved(install):
    workspace = install(
        "trap 'sleep 0.3; echo saved >>state; exit 1' INT; touch ready; for _ in $(seq 999); do sleep 0.1; done"
    )
    with pytest.raises(CancelledRunError):
        workspace.run("apply", watch=lambda _: (workspace.path / "ready").exists() and workspace.clock.cancel())
    assert (workspace.path / "state").read_text() == "saved\n"


def test_configuration_stays_until_earlier_command_ends(install):
    workspace = install("touch ready; for _ in $(seq 999); do [ -e go ] && break; sleep 0.1; done; ls >seen")
    earlier = threading.Thread(target=workspace.run, args=("apply",))
    earlier.start()
    wait_until((workspace.path / "ready").exists, 100, "the command")
    replace(workspace, observe=lambda _: (workspace.path / "go").touch()).configure({"new.tf": ""})
    earlier.join()
    assert "new.tf" not in (workspace.path / "seen").read_text()


@pytest.mark.parametrize(
    ("cloud", "summary", "hint"),
    [
        ("aws", "failed to refresh cached credentials, the SSO session has expired", "aws sso login"),
        ("azure", "AADSTS700082: The refresh token has expired\ndue to inactivity", "az login"),
        ("gcp", 'oauth2: "invalid_grant" "reauth related error (invalid_rapt)"', "gcloud auth login"),
        ("aws", "Could not launch On-Demand Instances. VcpuLimitExceeded - You have requested more", "quota"),
        ("azure", '"code": "ErrCode_InsufficientVCPUQuota"', "quota"),
        ("aws", "The specified instance type is not eligible for Free Tier", "m7i-flex.large"),
        ("azure", "The VM size of Standard_D2s_v5 is not allowed in your subscription", "another size"),
        ("gcp", "Kubernetes Engine API has not been used in project 1 before", "gcloud services enable"),
        ("azure", "it results in exceeding approved Total Regional Cores quota", "quota"),
        ("gcp", "Quota 'N2_CPUS' exceeded.", "quota"),  # GoogleCloudPlatform/ai-on-gke#849
        ("gcp", "Insufficient regional quota to satisfy request", "quota"),  # kubeflow/kubeflow#842
        ("gcp", "Current errors: [GCE_STOCKOUT]", "another size"),  # GoogleCloudPlatform/cluster-toolkit#6278
        ("gcp", "ZONE_RESOURCE_POOL_EXHAUSTED_WITH_DETAILS", "another size"),  # kubernetes/k8s.io#9834
        ("aws", "The specified access entry resource is already in use", "import"),  # aws/eks-distro#2805
        ("gcp", "Resource precondition failed: Unknown region us-east9.", "key region"),
        ("azure", '"westeurop" was not found in the list of supported Azure Locations', "key region"),
        ("azure", "RequestDisallowedByAzure: The selected region is currently not accepting new customers", "region"),
        ("gcp", "decryption failed for all provided methods", "MESHKIT_STATE_PASSPHRASE"),
        ("gcp", "userRateLimitExceeded", "whole log"),
        ("aws", "RequestLimitExceeded", "whole log"),
    ],
)
def test_error_is_one_line_with_hint(tmp_path, cloud, summary, hint):
    line = json.dumps({"type": "diagnostic", "diagnostic": {"severity": "error", "summary": summary, "detail": ""}})
    done = Transcript("tofu", tmp_path, "a").feed(b"[1]\n\xff\n" + line[:9].encode()).feed(f"{line[9:]}\n".encode())
    done.code = 1
    with pytest.raises(MeshkitError) as raised:
        tofu.require_success(done, cloud)
    assert hint in raised.value.hint
    assert ("\n" in raised.value.message, raised.value.detail) == (False, "")


@pytest.mark.parametrize(
    "text",
    [
        "Cluster 'my-cluster' is not in ACTIVE status",  # eksctl-io/eksctl#2244
        "Another agentpool operation (nodepool1 - Creating) is in progress",  # cilium/cilium#25944
        "there's an in progress create managed cluster operation",  # hashicorp/terraform-provider-azurerm#28878
    ],
)
def test_unfinished_operation_is_recognized(text):
    assert tofu.BUSY.search(text)


def test_error_names_missing_permission(tmp_path):
    done, user, action = Transcript("tofu", tmp_path, "a"), "0" * 36, "Microsoft.Authorization/roleAssignments/write"
    client = f"The client '{user}' with object id '{user}'"
    done.code, done.errors = 1, [f"AuthorizationFailed: {client} does not have authorization to perform '{action}'"]
    with pytest.raises(MeshkitError, match=action):
        tofu.require_success(done, "azure")


@pytest.mark.parametrize(
    ("cloud", "error", "command"),
    [
        (  # appvia/kore#990
            "aws",
            "DependencyViolation: The subnet 'subnet-068b48b3' has dependencies and cannot be deleted.",
            "aws ec2 describe-network-interfaces --region r --filters Name=subnet-id,Values=subnet-068b48b3",
        ),
        (  # dspace-group/dspace-reference-architecture-aws#16
            "aws",
            "DependencyViolation: Network vpc-033 has some mapped public address(es).",
            "aws ec2 describe-network-interfaces --region r --filters Name=vpc-id,Values=vpc-033",
        ),
        (  # murphye/cheap-gke-cluster#2
            "gcp",
            "The network resource 'networks/mesh-a' is already being used by 'networkEndpointGroups/ingressgateway'",
            "gcloud compute network-endpoint-groups list --project p --filter network~mesh-a",
        ),
        (
            "azure",
            "InUseSubnetCannotBeDeleted",
            "az resource list --subscription p --resource-group mesh-a --output table",
        ),
        ("aws", "RequestLimitExceeded", ""),
    ],
)
def test_hint_lists_what_blocks_deletion(tmp_path, cloud, error, command):
    done = Transcript("tofu", tmp_path, "a")
    done.code = 1
    done.errors = [error]
    record = Record("a", "mesh-a", ClusterSpec(cloud=cloud, region="r", account="p"))
    assert tofu.advise_on_blockers(done, record).rpartition(": ")[2] == command
