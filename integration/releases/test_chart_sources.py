"""Fetch a chart from an archive, a repository and an OCI registry, with each version of Helm."""

import json
import re
import subprocess
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from bench.release_app import create_chart

from linux_only import require_programs
from meshkit.base.errors import UsageError
from meshkit.clusters.backends.helm_deployer import HelmDeployer
from meshkit.deploy import app_yaml, release_charts
from meshkit.lab.lab_processes import run

ARCHIVE = "backend-0.1.0.tgz"


@pytest.fixture
def fetch(each_helm, tmp_path, monkeypatch):
    for name in ("CACHE", "CONFIG", "DATA"):
        monkeypatch.setenv(f"HELM_{name}_HOME", str(tmp_path / name))
    run(each_helm, "package", create_chart(tmp_path), "--destination", tmp_path)
    deployer = HelmDeployer(each_helm, "", 60)

    def work(chart, **keys):
        (release,) = app_yaml.from_arguments(name="backend", chart=chart, **keys).releases
        return release_charts.fetch(deployer, release, tmp_path, tmp_path).digest

    return work


@pytest.fixture
def repository(tmp_path):
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture
def registry(tmp_path):
    require_programs("docker-registry")
    config = {"version": "0.1", "storage": {"inmemory": {}}, "http": {"addr": "127.0.0.1:0"}}
    (tmp_path / "registry.json").write_text(json.dumps(config))
    command = ["setpriv", "--pdeathsig=KILL", "docker-registry", "serve", tmp_path / "registry.json"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as server:
        address = next(found[1] for line in server.stderr if (found := re.search(r"listening on ([\d.:]+)", line)))
        reader = threading.Thread(target=server.stderr.read)
        reader.start()
        yield f"oci://{address}/charts"
        server.kill()
        reader.join()


def test_repository_gives_same_chart_as_directory(fetch, each_helm, repository, tmp_path):
    run(each_helm, "repo", "index", tmp_path)
    assert fetch("backend", repo=repository) == fetch(ARCHIVE) == fetch("./backend")
    run(each_helm, "repo", "add", "ours", repository)
    assert fetch("ours/backend", version="0.1.0") == fetch(ARCHIVE)
    with pytest.raises(UsageError, match="can't download chart backend 9"):
        fetch("backend", repo=repository, version="9.0.0")


def test_registry_gives_same_chart_as_archive(fetch, each_helm, registry, tmp_path):
    run(each_helm, "push", "--plain-http", tmp_path / ARCHIVE, registry)
    assert fetch(f"{registry}/backend") == fetch("backend", repo=registry, version="0.1.0") == fetch(ARCHIVE)
    with pytest.raises(UsageError, match="can't download chart"):
        fetch(f"{registry}/frontend")
