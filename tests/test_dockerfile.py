"""Compare the Dockerfile with other files. integration/releases/test_team.py builds and runs its image."""

from __future__ import annotations

import pytest
import yaml

from image_files import ROOT, list_context, list_instructions, read_arguments
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.lab import downloads


def test_python_is_that_of_pods():
    assert [f"PYTHON={DEFAULT_IMAGE}"] in list_instructions("ARG")


def test_helm_is_that_of_lab():
    rows = [line.split() for line in downloads.RELEASES.read_text().splitlines() if line.startswith("helm ")]
    arguments = read_arguments()
    start = "{HELM_SITE}/helm-{HELM_VERSION}-linux".format(**arguments)

    assert {url: checksum for _, _, checksum, url in rows} == {
        f"{start}-amd64.tar.gz": arguments["HELM_SHA256_AMD64"],
        f"{start}-arm64.tar.gz": arguments["HELM_SHA256_ARM64"],
    }


@pytest.mark.parametrize("example", ["cronjob.yaml", "heal.yaml"])
def test_cron_job_runs_as_user_of_image(example):
    objects = yaml.safe_load_all((ROOT / "docs/operations/examples" / example).read_text())
    (job,) = (each for each in objects if each["kind"] == "CronJob")
    security = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["securityContext"]

    assert security["runAsNonRoot"]
    assert list_instructions("USER") == [["{runAsUser}:{runAsUser}".format(**security)]]


def test_build_gets_no_secrets(tmp_path):
    wanted = {"certs/ca.toml", "charts/consul/values.yaml", "meshkit/base/errors.py"}
    secret = {"kubeconfig", ".git/config", "certs/authority.pem", "certs/token", "charts/consul/tls.key"}
    for name in wanted | secret:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()

    assert list_context(tmp_path) == wanted
