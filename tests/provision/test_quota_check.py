"""Test the check of quotas with fake ``aws``, ``az`` and ``gcloud`` programs."""

from dataclasses import replace

import pytest

from fakes.cloud_programs import AZURE_SKUS, AZURE_USAGE, GOOGLE_REGION, install_programs
from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.events import Note
from meshkit.clusters.backends.clock import SystemClock
from meshkit.provision import quota_check
from meshkit.provision.cluster_records import Plan, Record
from meshkit.provision.cluster_spec import ClusterSpec
from meshkit.provision.provision_inventory import Inventory

REGIONS = {"aws": "eu-west-1", "azure": "swedencentral", "gcp": "europe-west1"}
STANDARD = "L-1216C47A"


def describe(cloud, name="a", **settings):
    spec = ClusterSpec.model_validate({"cloud": cloud, "region": REGIONS[cloud], "account": "1", **settings})
    return Record(name, f"mesh-{name}", spec)


def create(cloud, name="a", **settings):
    return Plan("create", describe(cloud, name, **settings))


@pytest.fixture(autouse=True)
def programs(tmp_path, monkeypatch):
    return install_programs(tmp_path, monkeypatch)


@pytest.fixture
def check(tmp_path):
    """Return a function that checks plans, and returns the messages of the errors and the texts of the notes."""

    def call(*plans, stored=()):
        events = []
        inventory = Inventory(tmp_path / "state", "mesh", None, SystemClock(), events.append)
        inventory.content = replace(inventory.content, clusters={each.name: each for each in stored})
        errors = ()
        try:
            quota_check.check(inventory, plans)
        except MeshkitError as error:
            errors = error.errors if isinstance(error, CombinedError) else (error,)
        return [each.message for each in errors], [each.text for each in events if isinstance(each, Note)]

    return call


def test_enough_quota_is_silent_and_runs_no_command_twice(check, programs):
    assert check(*(create(cloud, cloud, spotNodes=1, gpuNodes=1) for cloud in REGIONS)) == ([], [])
    assert len(programs.list_calls()) == len(set(programs.list_calls()))


def test_error_names_problems_of_all_clouds(check, programs):
    programs.set_aws_quota(STANDARD, limit=5)
    programs.set_azure_quota("cores", limit=0)
    programs.set_google_quota("SSD_TOTAL_GB", limit=250, used=150)
    assert check(*(create(cloud, cloud) for cloud in REGIONS))[0] == [
        f"aws: the quota '{STANDARD}' in eu-west-1 is too low (vCPUs needed: 6, limit: 5, used by others: 0)",
        "azure: the quota 'cores' in swedencentral is too low (vCPUs needed: 6, limit: 0, used by others: 0)",
        "gcp: the quota 'SSD_TOTAL_GB' in europe-west1 is too low (GB needed: 150, limit: 250, used by others: 150)",
    ]


@pytest.mark.parametrize(
    ("cloud", "code", "settings", "needed"),
    [
        ("aws", STANDARD, {"spotNodes": 1, "gpuNodes": 1}, 6),
        ("aws", "L-34B43A08", {"spotNodes": 2}, 4),
        ("aws", "L-DB2E81BA", {"gpuNodes": 1}, 2),
        ("aws", "L-0263D0A3", {}, 1),
        ("azure", "cores", {"spotNodes": 1, "gpuNodes": 1}, 10),
        ("azure", "standardDSv5Family", {"gpuNodes": 1}, 6),
        ("azure", "lowPriorityCores", {"spotNodes": 2}, 4),
        ("azure", "Standard NCASv3_T4 Family", {"gpuNodes": 1}, 4),
        ("gcp", "CPUS", {"spotNodes": 1, "gpuNodes": 1}, 6),
        ("gcp", "N2_CPUS", {"size": "n2-standard-4"}, 12),
        ("gcp", "PREEMPTIBLE_CPUS", {"spotNodes": 2}, 4),
        ("gcp", "GPUS_ALL_REGIONS", {"gpuNodes": 1}, 1),
        ("gcp", "NVIDIA_L4_GPUS", {"gpuNodes": 2}, 2),
        ("gcp", "NETWORKS", {}, 1),
    ],
)
def test_quota_must_reach_need(check, programs, cloud, code, settings, needed):  # noqa: PLR0913, PLR0917 - a table
    set_quota = {"aws": programs.set_aws_quota, "azure": programs.set_azure_quota, "gcp": programs.set_google_quota}
    set_quota[cloud](code, limit=needed)
    assert check(create(cloud, **settings)) == ([], [])
    set_quota[cloud](code, limit=needed - 1)
    (error,), _ = check(create(cloud, **settings))
    assert f"'{code}'" in error


def test_spot_nodes_use_normal_quota_of_project_without_spot_quota(check, programs):
    programs.set_google_quota("PREEMPTIBLE_CPUS", limit=0)
    programs.set_google_quota("CPUS", limit=7)
    assert "needed: 8" in check(create("gcp", spotNodes=1))[0][0]


def test_aws_counts_only_instances_of_same_quota(check, programs):
    cpus = {"CpuOptions": {"CoreCount": 2, "ThreadsPerCore": 2}}
    instances = [
        {"InstanceType": "m6i.xlarge", **cpus},
        {"InstanceType": "m6i.xlarge", "InstanceLifecycle": "spot", **cpus},
        {"InstanceType": "inf2.xlarge", **cpus},
    ]
    programs.set_output("aws ec2 describe-instances", {"Reservations": [{"Instances": instances}]})
    programs.set_aws_quota(STANDARD, limit=9)
    assert "used by others: 4" in check(create("aws"))[0][0]


def test_existing_subnets_need_no_network(check, programs):
    programs.set_output("aws ec2 describe-vpcs", {"Vpcs": [{"OwnerId": "1"}, {"OwnerId": "2"}]})
    programs.set_aws_quota("L-F678F1CE", limit=1, service="vpc")
    assert "VPCs needed: 1, limit: 1, used by others: 1" in check(create("aws"))[0][0]
    assert check(create("aws", subnets=["subnet-1", "subnet-2"])) == ([], [])


def test_clusters_share_quota_only_within_its_account_and_region(check, programs):
    programs.set_google_quota("CPUS", limit=8)
    assert check(create("gcp"), create("gcp", "b"))[0][0].startswith("a, b: the quota 'CPUS'")
    apart = (create("gcp"), create("gcp", "b", region="us-east1"), create("gcp", "c", account="2"))
    assert check(*apart) == ([], [])
    programs.set_google_quota("CPUS_ALL_REGIONS", limit=8)
    assert check(*apart)[0][0].startswith("a, b: the quota 'CPUS_ALL_REGIONS' in all regions")


def test_existing_nodes_do_not_count_twice(check, programs):
    old = describe("azure")
    programs.set_azure_quota("cores", limit=8, used=6)
    assert check(Plan("keep", old), stored=[old]) == check(Plan("update", old), stored=[old]) == ([], [])
    assert programs.list_calls() == []
    assert check(Plan("update", describe("azure", nodes=4)), stored=[old]) == ([], [])
    assert check(Plan("replace", describe("azure", nodes=4), old=old), stored=[old]) == ([], [])
    assert check(Plan("delete", old, old=old), create("azure", "b"), stored=[old]) == ([], [])
    assert "needed: 10, limit: 8" in check(Plan("update", describe("azure", nodes=5)), stored=[old])[0][0]
    assert "used by others: 6" in check(Plan("keep", old), create("azure", "b"), stored=[old])[0][0]


def test_cluster_can_shrink_below_exceeded_quota(check, programs):
    programs.set_azure_quota("cores", limit=0, used=6)
    assert check(Plan("update", describe("azure", nodes=2)), stored=[describe("azure")]) == ([], [])


def test_unfinished_cluster_counts_only_if_it_has_no_nodes(check, programs):
    failed = replace(describe("azure"), run="failed")
    programs.set_azure_quota("cores", limit=6, used=4)
    errors, (note,) = check(Plan("update", failed), stored=[failed])
    assert (errors, "unfinished run" in note) == ([], True)
    assert "needed: 6" in check(Plan("create", failed), stored=[failed])[0][0]


@pytest.mark.parametrize(
    ("restriction", "zones", "expected"),
    [
        ({"type": "Location", "restrictionInfo": {"zones": None}}, [], "Standard_D2s_v5 in swedencentral"),
        ({"type": "Zone", "restrictionInfo": {"zones": ["1"]}}, [], "zone 1 of swedencentral (usable zones: 2, 3)"),
        ({"type": "Zone", "restrictionInfo": {"zones": ["1"]}}, ["2", "3"], ""),
    ],
)
def test_restricted_size_is_refused(check, programs, restriction, zones, expected):
    programs.outputs[AZURE_SKUS][0]["restrictions"] = [restriction]
    programs.save()
    errors, _ = check(create("azure", zones=zones))
    assert [error.endswith(expected) for error in errors] == [True] * bool(expected)


@pytest.mark.parametrize(
    ("start", "output", "expected"),
    [
        ("aws service-quotas get-service-quota", "An error occurred (AccessDeniedException)", "AccessDenied"),
        (AZURE_USAGE, [], "az lists no quota"),
        (AZURE_SKUS, [], "az lists no size Standard_D2s_v5"),
        (AZURE_SKUS, [{"name": None}], "unknown format"),
        (GOOGLE_REGION, None, "unknown format"),
    ],
)
def test_impossible_check_is_reported_and_refuses_nothing(check, programs, start, output, expected):
    cloud = {"aws": "aws", "az": "azure", "gcloud": "gcp"}[start.split()[0]]
    programs.set_output(start, output)
    errors, notes = check(create(cloud))
    assert (errors, expected in notes[0]) == ([], True)


def test_unknown_size_does_not_hide_other_problem(check, programs):
    programs.set_azure_quota("cores", limit=4)
    errors, notes = check(create("azure", gpuNodes=1, gpuSize="Standard_New"))
    assert (len(errors), notes) == (1, ["can't check all quotas: az lists no size Standard_New in swedencentral"])


@pytest.mark.parametrize(
    ("script", "expected"),
    [(None, "az is not installed"), ("echo text", "printed no JSON"), ("while :; do :; done", "did not finish")],
)
def test_unusable_program_is_reported(check, tmp_path, monkeypatch, script, expected):
    monkeypatch.setenv("PATH", str(tmp_path))
    if expected == "did not finish":
        monkeypatch.setattr(quota_check, "TIMEOUT_S", 0)
    if script:
        (tmp_path / "az").write_text(f"#!/bin/sh\n{script}\n")
    else:
        (tmp_path / "az").unlink()
    errors, (note,) = check(create("azure"))
    assert (errors, expected in note) == ([], True)
