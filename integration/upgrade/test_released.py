"""Test that the current code continues a federation of a released commit, and finds all its data."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import pytest
from federation.mesh import Mesh, wait_for, writes
from lab_clusters import CONSUL_VERSION, ENVOY_VERSION_CHECK, FIRST, SECOND
from probes.seen import Series, results, wait_for_probes

from meshkit.lab import toolchain
from meshkit.mesh.consul import capabilities
from released import COMMITS, Release, extract

pytestmark = [pytest.mark.lab, pytest.mark.slow]

FIRST_RELEASE = COMMITS[0]
"""This release has no backups, and another key for ``layers``."""

NEED_NEW_CONSUL = COMMITS[:3]
"""The releases of version 0.1.0, whose charts don't start with an older Consul."""

NEED_NEW_AGENTS = COMMITS[:5]
"""The releases before 0.4.0, whose agents the current code doesn't read."""

PROBES = """
probes:
  - {{name: links, {layers}: all, every: 2s, timeout: 1900ms}}
  - {{name: page, http: {{url: "http://127.0.0.1:9100/health"}}, every: 2s, timeout: 1900ms}}
  - {{name: daily, tcp: {{host: consul-server-api, port: 8501}}, from: [{source}], every: 24h}}
"""
ALLOWED = (f"mesh-probe-{FIRST}", "database")


@dataclass(frozen=True)
class Earlier:
    """A federation that a released commit created, with the number of samples that this commit reported."""

    mesh: Mesh
    release: Release
    sent: dict[Series, int]
    backup: Path

    @property
    def passphrase(self) -> tuple[str, str]:
        """Return the option with the backup's passphrase."""
        return "--ca-passphrase-file", str(self.backup.with_name("passphrase"))


@pytest.fixture(params=COMMITS, ids=[*(commit[:8] for commit in COMMITS[:-1]), "newest"])
def earlier(
    request: pytest.FixtureRequest, unfederated: Mesh, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Earlier]:
    mesh = unfederated
    release = extract(request.param, tmp_path_factory.mktemp("release"))
    if release.commit in NEED_NEW_CONSUL:
        adapt_charts(release)
    try:
        with mesh.lab.switched("--no-firewall"):  # released commits need the API server's pod proxy
            found = use_release(mesh, release, tmp_path_factory.mktemp("earlier"))
        yield found
    finally:
        mesh.destroy()


def adapt_charts(release: Release) -> None:
    """Make the copy of a release's charts start with the lab's Consul."""
    edits = {"hashicorp/consul:1.22.7": f"hashicorp/consul:{CONSUL_VERSION}"}
    if capabilities.DNS_TOKEN.is_missing_in(CONSUL_VERSION):
        edits["replication agent dns"] = "replication agent"
    if ENVOY_VERSION_CHECK.is_missing_in(CONSUL_VERSION):
        edits[" -ignore-envoy-compatibility"] = ""
    files = [path for path in (release.folder / "charts").rglob("*") if path.suffix in (".sh", ".yaml")]
    for old, new in edits.items():
        found = [path for path in files if old in path.read_text()]
        assert found, f"no chart contains {old}"
        for path in found:
            path.write_text(path.read_text().replace(old, new))


def use_release(mesh: Mesh, release: Release, folder: Path) -> Earlier:
    """Let a released commit federate, run scheduled probes and a CronJob, and make a backup."""
    found = Earlier(mesh, release, {}, folder / "mesh.backup")
    (folder / "helm").symlink_to(toolchain.tool("helm"))  # a release looks for its own version of the lab's tools
    path = f"{folder}{os.pathsep}{os.environ['PATH']}"
    run = partial(release.meshkit, environment=mesh.lab.environment | {"PATH": path})
    run("federate", *mesh.names)
    run("allow", *ALLOWED)
    key = "ladder" if release.commit == FIRST_RELEASE else "layers"
    (folder / "probes.yaml").write_text(PROBES.format(layers=key, source=FIRST))
    run("probe", "schedule", "-f", str(folder / "probes.yaml"), "--yes")
    run_job(mesh, "before")
    if release.commit != FIRST_RELEASE:
        (folder / "passphrase").write_text("correct horse battery staple")
        run("backup", str(found.backup), *found.passphrase)
    report = run("probe", "results", "--since", "2h", "--output", "json", check=False)  # single probes may fail
    found.sent.update({(s["from"], s["to"], s["probe"]): s["sent"] for s in json.loads(report)["series"]})
    return found


def test_current_code_continues_federation(earlier: Earlier) -> None:
    mesh = earlier.mesh
    identity = mesh.identity()
    assert {(source, probe) for source, _, probe in earlier.sent} >= {
        (FIRST, "tcp"),
        *((name, probe) for name in mesh.names for probe in ("http", "network", "mesh")),
    }
    check_schedule(earlier)  # the agents still run the released code
    if earlier.release.commit in NEED_NEW_AGENTS:
        assert "meshkit federate" in mesh.meshkit("probe", "results", check=False).stdout
    else:
        check_results(earlier)

    deadline = mesh.federate()["deadline"]

    assert datetime.fromisoformat(deadline["at"]) > datetime.now(UTC) + timedelta(days=5 * 366)
    if earlier.release.commit in NEED_NEW_CONSUL:
        # Their state implies Consul 1.22.7, which leaks keys. The lab's Consul ends that leak.
        assert "meshkit rotate mesh-ca" in mesh.meshkit("status", check=False).stdout
        mesh.meshkit("rotate", "mesh-ca", "--yes")
    assert mesh.identity() == identity
    assert writes(mesh.federate("--dry-run")) == []
    check_schedule(earlier)
    check_results(earlier)
    check_probes_continue(mesh)
    assert (*ALLOWED, "allow") in mesh.intentions()
    assert mesh.elsewhere(earlier.backup.with_name("state")).intentions() == mesh.intentions()
    if earlier.release.commit != FIRST_RELEASE:
        mesh.meshkit("intentions", "delete", *ALLOWED)
        mesh.meshkit("restore", str(earlier.backup), "--yes", *earlier.passphrase)
        assert (*ALLOWED, "allow") in mesh.intentions()


def check_schedule(earlier: Earlier) -> None:
    """Check that the current code shows the whole schedule."""
    listed = json.loads(earlier.mesh.meshkit("probe", "schedule", "list", "--output", "json").stdout)
    names = {datacenter: [entry["name"] for entry in entries] for datacenter, entries in listed.items()}
    assert names == {FIRST: ["links", "page", "daily"], SECOND: ["links", "page"]}


def check_results(earlier: Earlier) -> None:
    """Check that the current code shows all samples that the released commit showed."""
    now = results(earlier.mesh)
    assert now.document["missing"] == {}
    assert {series: sent for series, sent in earlier.sent.items() if now.sent.get(series, 0) < sent} == {}


def check_probes_continue(mesh: Mesh) -> None:
    """Check that the new agents run the old schedule, and that each sample of the old CronJob counts once."""
    before = results(mesh).sent
    wait_for_probes(mesh)
    run_job(mesh, "after")
    after = results(mesh).sent
    assert [series for series in before if after[series] <= before[series]] == []
    (daily,) = (series for series in before if series[2] == "tcp")
    assert after[daily] - before[daily] == 20


def run_job(mesh: Mesh, name: str) -> None:
    """Run the CronJob now, and only now. Wait until it has stored its results."""
    mesh.kubectl(FIRST, "patch", "cronjob/mesh-probe-daily", "-p", '{"spec": {"suspend": true}}')
    mesh.kubectl(FIRST, "create", "job", name, "--from=cronjob/mesh-probe-daily")
    state = ("get", "job", name, "-o", "jsonpath={.status.succeeded}{.status.failed}")
    wait_for(lambda: bool(mesh.kubectl(FIRST, *state)), f"the end of job {name}")
    mesh.kubectl(FIRST, "delete", "job", name)
