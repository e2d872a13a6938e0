"""Test that the agent and its jobs accept the configuration that the mesh-probe-schedule chart creates."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from charts.rendering import find, get_error, helm, meshkit_values, render, schedule_values, with_value
from meshkit.base.files import formats
from meshkit.probes import probe
from meshkit.probes.control.schedule_release import wrap_values
from meshkit.probes.pod import agent_config, agent_schedule

CHART = "mesh-probe-schedule"


def test_config_map_contains_schedule() -> None:
    """The ConfigMap contains the probes unchanged, and the schedule as the user wrote it."""
    values = schedule_values("aks")

    data = find(render(CHART, values), "ConfigMap", "mesh-probe-schedule")["data"]

    held = json.loads(data["probes.json"])
    assert held["window_s"] == 60
    assert [probe.parse_probe(entry) for entry in held["probes"]] == [probe.parse_probe(e) for e in values["probes"]]
    assert data["wanted.json"] == values["wanted"]


def test_charts_write_current_format_versions() -> None:
    manifests = render(CHART, schedule_values("aks") | {"federation": "mesh"})  # a value of schedule format 0
    job = find(manifests, "ConfigMap", "mesh-probe-schedule-jobs")["data"]["nightly.json"]
    agent = find(render("mesh-probe", meshkit_values("mesh-probe")), "ConfigMap", "mesh-probe")["data"]["agent.json"]

    assert find(manifests, "ConfigMap", CHART)["metadata"]["annotations"]["meshkit.dev/format"] == "1"
    assert json.loads(job)["format"] == json.loads(agent)["format"] == formats.AGENT_CONFIG.version


def test_compressed_schedule_has_same_documents_and_newest_format(monkeypatch) -> None:
    monkeypatch.setattr(agent_schedule, "MAX_PLAIN_BYTES", 0)
    values = schedule_values("aks")

    plain, packed = (find(render(CHART, each), "ConfigMap", CHART) for each in (values, wrap_values(values).values))

    assert "data" not in packed
    assert packed["metadata"]["annotations"].items() >= formats.SCHEDULE.annotations.items()
    for key in (agent_schedule.PROBES_KEY, agent_schedule.WANTED_KEY):
        assert json.loads(agent_schedule.read_document(packed, key)) == json.loads(plain["data"][key])


def test_empty_schedule_is_valid() -> None:
    """Without probes, the chart creates only a ConfigMap, and no CronJob or service account."""
    manifests = render(CHART, {"source": "aks"})

    assert [m["kind"] for m in manifests] == ["ConfigMap"]


def test_job_accepts_its_configuration(tmp_path: Path) -> None:
    manifests = render(CHART, schedule_values("aks"))
    path = tmp_path / "job.json"
    path.write_text(find(manifests, "ConfigMap", "mesh-probe-schedule-jobs")["data"]["nightly.json"])

    job = find(manifests, "CronJob", "mesh-probe-nightly")["spec"]["jobTemplate"]
    (container,) = job["spec"]["template"]["spec"]["containers"]

    given = agent_config.load_config(path, agent_config.JobConfig, access=container["args"][1])

    assert (given.count, len(given.probes)) == (20, 1)
    assert given.identity == agent_config.CertificateSource(
        "https://consul-server-api:8501",
        "server.aks.consul",
        "/consul/tls/ca/ca.crt",
        "/secrets/token/value",
        "mesh-probe-aks",
    )


def test_agent_accepts_its_configuration(tmp_path: Path) -> None:
    # The agent listens on another port than the probe's upstreams.
    path = tmp_path / "agent.json"
    path.write_text(
        find(render("mesh-probe", meshkit_values("mesh-probe")), "ConfigMap", "mesh-probe")["data"]["agent.json"]
    )

    given = agent_config.load_config(path, agent_config.Config)

    assert (given.source, given.federation, given.listen) == ("aks", "mesh", 9100)
    assert given.peers == {"eks": "http://127.0.0.1:9102/recent"}


def test_cron_job_tolerates_missed_starts_and_never_overlaps() -> None:
    spec = find(render(CHART, schedule_values("aks")), "CronJob", "mesh-probe-nightly")["spec"]

    assert (spec["schedule"], spec["concurrencyPolicy"]) == ("0 3 * * *", "Forbid")
    assert spec["startingDeadlineSeconds"] == 200
    assert (spec["successfulJobsHistoryLimit"], spec["failedJobsHistoryLimit"]) == (1, 3)
    assert spec["jobTemplate"]["spec"]["backoffLimit"] == 0


def test_job_can_only_write_its_own_results() -> None:
    manifests = render(CHART, schedule_values("aks"))

    rule, addresses = find(manifests, "Role", "mesh-probe-schedule")["rules"]

    assert (addresses["resourceNames"], addresses["verbs"]) == (["mesh-gateway-addresses"], ["get"])
    assert rule["resourceNames"] == ["mesh-probe-results-job-nightly"]
    assert rule["verbs"] == ["get", "update"]
    results = find(manifests, "ConfigMap", "mesh-probe-results-job-nightly")
    assert "binaryData" not in results
    assert results["metadata"]["annotations"] == {"helm.sh/resource-policy": "keep"}, "they outlive the schedule"


def test_raw_sockets_need_root_and_option() -> None:
    for chart, kind, name, key in (
        (CHART, "CronJob", "mesh-probe-nightly", "netRaw"),
        ("mesh-probe", "Deployment", "mesh-probe", "agent.netRaw"),
    ):
        found = find(render(chart, with_value(meshkit_values(chart), key, value=True)), kind, name)["spec"]
        template = found["jobTemplate"]["spec"]["template"] if kind == "CronJob" else found["template"]
        (agent,) = (c for c in template["spec"]["containers"] if c["name"] == "agent")
        security = agent["securityContext"]
        assert security["capabilities"] == {"drop": ["ALL"], "add": ["NET_RAW"]}
        assert (security["runAsUser"], security["allowPrivilegeEscalation"]) == (0, False)


@pytest.mark.parametrize(
    ("path", "value", "named"),
    [
        pytest.param("jobs", [{"name": "Nightly"}], "jobs", id="a job's name that no object may have"),
        pytest.param("probes", [{"id": "x"}], "probes", id="a probe without a target"),
        pytest.param("archive", "", "archive (the ConfigMap with agent.zip)", id="no program"),
        pytest.param("aclToken.secretName", "", "aclToken.secretName", id="no token"),
        pytest.param("segmentBytes", 2_000_000, "segmentBytes", id="results larger than a ConfigMap"),
    ],
)
def test_invalid_value_is_named(path: str, value: object, named: str) -> None:
    assert named in get_error(CHART, with_value(schedule_values("aks"), path, value))


def test_echo_works_without_agent() -> None:
    """Without the agent, the chart creates no agent container, role, Service or route to the agent."""
    values = with_value(meshkit_values("mesh-probe"), "agent.enabled", value=False)

    manifests = render("mesh-probe", with_value(values, "keeper.enabled", value=False))

    assert {m["kind"] for m in manifests} == {"ConfigMap", "Deployment", "NetworkPolicy", "Pod", "ServiceAccount"}
    pod = find(manifests, "Deployment", "mesh-probe")["spec"]["template"]["spec"]
    assert [c["name"] for c in pod["containers"]] == ["echo", "sidecar"]
    assert "sysctls" not in pod["securityContext"]
    assert "/recent" not in json.dumps(manifests)


@pytest.mark.parametrize(("api", "has_affinity"), [("eks.amazonaws.com/v1", True), ("auto.gke.io/v1", False)])
def test_node_agents_have_no_node_affinity_on_gke(api: str, has_affinity: bool) -> None:  # noqa: FBT001 - a column
    values = schedule_values("aks")
    done = helm("template", CHART, with_value(values, "nodes.probes", values["probes"]), "--api-versions", api)
    assert "kind: DaemonSet" in done.stdout, done.stderr
    assert ("nodeAffinity" in done.stdout) is has_affinity
