"""Test the credentials of runs from this machine, and the checks before a schedule."""

import math
import os

import pytest

from meshkit import Fleet
from meshkit.base.errors import UsageError
from meshkit.mesh.federation.probe_targets import mesh_schedules
from meshkit.probes.control import agent_runs, probe_credentials, schedule_release
from meshkit.probes.pod.prober import RunInput
from meshkit.probes.probe_spec import ProbeSpec, ScheduleSpec
from meshkit.probes.secret_references import CONSENT, SecretReference
from probes.sites import reply, serve_site


def create_entry(name, every_s=10.0):
    target = {"url": "http://a.test", "auth": {"bearer": {"secret": name, "key": "token"}}}
    return ProbeSpec(name, "http", ("aks",), target=target, every_s=every_s, retries=1, labels={"team": "a"})


def test_run_reads_pipe_once(tmp_path):
    reader, writer = os.pipe()
    os.write(writer, b"canary\n")
    os.close(writer)
    with serve_site(reply()) as site:
        target = {"auth": {"bearer": {"file": f"/dev/fd/{reader}"}}}
        report = Fleet(state_dir=tmp_path).probe("local", site.url, target=target, count=1, retries=1)
    os.close(reader)
    assert (report.succeeded, site.requests[0].headers["Authorization"]) == (True, "Bearer canary")


def test_run_follows_file(tmp_path, monkeypatch):
    monkeypatch.setattr(probe_credentials, "REFRESH_S", 0.0)
    file = tmp_path / "token"
    file.write_text("old")
    secrets = probe_credentials.Credentials().follow(None, "local", [SecretReference(file=str(file))])
    with serve_site(reply()) as site:
        spec = ProbeSpec("a", "http", target={"url": site.url, "auth": {"bearer": {"file": str(file)}}}, every_s=0.05)
        probe = spec.create_probe(spec.get_series("local"), spec.create_target())
        request = RunInput({"probes": [probe.as_json()], "window_s": 0.05}, secrets)

        def list_tokens():
            return {each.headers["Authorization"] for each in site.requests}

        for _ in agent_runs.run_locally(request, math.inf, lambda: "Bearer new" in list_tokens()):
            file.write_text("new" if site.requests else "old")
    assert list_tokens() == {"Bearer old", "Bearer new"}


@pytest.mark.parametrize(
    ("target", "text"),
    [
        ("auth.bearer.env=canary", "--target auth.bearer: the variable is empty or not set"),
        ("auth.bearer.file=canary", "--target auth.bearer: can't read the file: No such file or directory"),
        ("auth.bearer.file=/dev/zero", "larger than 1 MiB"),
        (f"auth.bearer.file={__file__}", "not one line"),
        (f"roots.file={__file__}", "not PEM certificates"),
        ("auth.bearer={secret: a, key: b}", "this machine has no Secrets"),
    ],
)
def test_run_needs_valid_secret(tmp_path, target, text):
    with pytest.raises(UsageError, match=text) as raised:
        Fleet(state_dir=tmp_path).probe("local", "https://127.0.0.1:1", target=[target])
    assert "canary" not in raised.value.message


def test_schedule_needs_secret_with_label(mesh):
    context = mesh.context()
    secret = {"apiVersion": "v1", "kind": "Secret", "data": {"token": "YQ=="}}
    metadata = {"name": "shop", "namespace": "consul"}
    repairs = {
        "Secret shop does not exist": lambda: context.kube["aks"].apply(secret | {"metadata": metadata}),
        "lacks the label": lambda: context.kube["aks"].apply(
            secret | {"metadata": metadata | {"labels": {CONSENT: "true"}}}
        ),
    }
    for text, repair in repairs.items():
        with pytest.raises(UsageError, match=text):
            probe_credentials.check_schedule(context, ScheduleSpec([create_entry("shop")]), context.clusters)
        repair()
    probe_credentials.check_schedule(context, ScheduleSpec([create_entry("shop")]), context.clusters)


def test_large_schedule_is_compressed(mesh):
    context = mesh.context()
    mesh_schedules.deploy_schedule(context, create_large_schedule())
    assert "packed" in mesh.wan.helms["aks"].values(schedule_release.SCHEDULE_RELEASE, "consul")
    assert len(schedule_release.read_values(context, context.get_cluster("aks"))["probes"]) == 2000
    assert schedule_release.read_schedules(context)["aks"].wanted == create_large_schedule().entries


def create_large_schedule():
    urls = {f"shop-{number}": f"https://shop-{number}.example/health" for number in range(2000)}
    return ScheduleSpec(tuple(ProbeSpec(name, "http", ("aks",), target={"url": url}) for name, url in urls.items()))


def test_agent_and_jobs_may_read_only_their_secrets(mesh):
    entries = (create_entry("often"), create_entry("hourly", 3600.0))
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec(entries))
    values = mesh.wan.helms["aks"].values(schedule_release.SCHEDULE_RELEASE, "consul")
    assert (values["secrets"], values["jobSecrets"]) == (["often"], ["hourly"])
    assert schedule_release.read_schedules(mesh.context())["aks"].wanted == entries
