"""Test the Helm client with scripts that replace helm."""

from __future__ import annotations

import gc
import hashlib
import os
import select
import stat
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError, UsageError
from meshkit.clusters.backends import helm_command
from meshkit.clusters.backends.client_protocols import InstalledChart
from meshkit.clusters.backends.helm_client import HelmClient

VERSION = 'case "$*" in version*) printf v3.17.1; exit 0;; esac\n'
STATUS = '[{"revision":2,"status":"%s","chart":"consul-1.9.11","app_version":"1.22.7","description":"meshkit one"}]'


def script(tmp_path: Path, body: str) -> str:
    """Create an executable that replaces helm."""
    path = tmp_path / "helm"
    path.write_text(f"#!/bin/sh\n{body}")
    path.chmod(path.stat().st_mode | stat.S_IXUSR)
    return str(path)


def helm(tmp_path: Path, body: str) -> HelmClient:
    return HelmClient("aks", executable=script(tmp_path, VERSION + body))


def test_missing_helm_is_usage_error(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="helm is not installed") as caught:
        HelmClient("aks", executable=str(tmp_path / "helm"))
    assert "3.14" in caught.value.hint


@pytest.mark.parametrize(
    ("body", "says"),
    [
        pytest.param("printf v3.9.4", "helm 3.9.4 is too old", id="too old"),
        pytest.param("printf v2.17.0", "helm 2.17.0 is too old", id="a major version too old"),
        pytest.param("echo hello", "can't run", id="another program of that name"),
        pytest.param("echo boom >&2; exit 3", "can't run .*: boom", id="one that fails"),
    ],
)
def test_invalid_helm_is_usage_error(tmp_path: Path, body: str, says: str) -> None:
    with pytest.raises(UsageError, match=says) as caught:
        HelmClient("aks", executable=script(tmp_path, body))
    assert caught.value.hint


@pytest.mark.parametrize(("driver", "expected"), [("", True), ("secret", True), ("configmap", False), ("sql", False)])
def test_driver_decides_whether_releases_are_secrets(tmp_path, monkeypatch, driver, expected):
    monkeypatch.setenv("HELM_DRIVER", driver)
    assert helm(tmp_path, "").uses_secrets is expected


def test_release_returns_current_revision(tmp_path: Path) -> None:
    found = helm(tmp_path, f"cat <<'END'\n{STATUS % 'deployed'}\nEND\n").release("consul", "consul")
    assert found is not None
    assert (found.status, found.revision, found.description) == ("deployed", 2, "meshkit one")


def test_refusal_of_aks_safeguards_has_hint(tmp_path: Path) -> None:
    refusal = "denied the request: [azurepolicy-k8sazurev1uniqueserviceselecto-71] same selector"
    body = f"[ $3 = history ] && echo 'Error: release: not found' >&2 || echo 'Error: {refusal}' >&2; exit 1"
    with pytest.raises(MeshkitError, match="same selector") as caught:
        helm(tmp_path, body).install("consul", "mesh", tmp_path, {}, "")
    assert "--excluded-ns mesh" in caught.value.hint


def test_helm_that_waits_for_hooks_ends_when_meshkit_is_killed(tmp_path: Path) -> None:
    """The pipe has no writer anymore after helm has ended."""
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    executable = script(tmp_path, f"exec 3>{pipe}; read -r values; echo started >&3; exec sleep 600")
    program = f"""
import asyncio, threading
from meshkit.clusters.backends.helm_command import HelmCommand, limits
with limits(600, threading.Event()):
    asyncio.run(HelmCommand("aks", {executable!r}, None).run(["upgrade"], b"values"))
"""
    with subprocess.Popen([sys.executable, "-c", program]) as meshkit, pipe.open() as output:
        assert output.readline() == "started\n"
        meshkit.kill()
        assert select.select([output], [], [], 60)[0]
        assert output.read() == ""


def test_missing_release_is_none(tmp_path: Path) -> None:
    assert helm(tmp_path, "echo 'Error: release: not found' >&2; exit 1").release("consul", "consul") is None


def test_chart_and_values_are_parsed(tmp_path: Path) -> None:
    # If a release has no values, helm prints null.
    body = (
        'case "$*" in\n*"get metadata consul --namespace consul --output json"*)'
        """ echo '{"name":"consul","chart":"consul","version":"1.9.11","appVersion":"1.22.7"}';;\n"""
        '*"get values consul"*) echo \'{"global":{"name":"consul"}}\';;\n*) echo null;; esac\n'
    )
    client = helm(tmp_path, body)
    assert client.chart("consul", "consul") == InstalledChart("consul", "1.9.11", "1.22.7")
    assert client.values("consul", "consul") == {"global": {"name": "consul"}}
    assert client.values("plain", "consul") == {}


@pytest.mark.parametrize(
    ("body", "kind", "says"),
    [
        pytest.param(
            "echo 'Error: Kubernetes cluster unreachable: dial tcp: connection refused' >&2; exit 1",
            UnreachableError,
            "can't reach the API server",
            id="an API server that is away",
        ),
        pytest.param("echo 'Error: forbidden' >&2; exit 1", MeshkitError, "aks: helm: forbidden", id="a refusal"),
        pytest.param(
            "printf 'level=WARN msg=failed\\nError: forbidden' >&2; exit 1",
            MeshkitError,
            "aks: helm: forbidden",
            id="a refusal after the log of Helm 4",
        ),
        pytest.param("exit 1", MeshkitError, "no output", id="a failure without a word"),
        pytest.param("echo no json", MeshkitError, "can't parse helm's output", id="an answer that is not JSON"),
        pytest.param("echo '{}'", MeshkitError, "can't parse helm's output", id="JSON of another shape"),
    ],
)
def test_failure_is_converted(tmp_path: Path, body: str, kind: type[MeshkitError], says: str) -> None:
    with pytest.raises(MeshkitError, match=says) as caught:
        helm(tmp_path, body).release("consul", "consul")
    assert type(caught.value) is kind
    assert caught.value.message.startswith("aks: ")


@pytest.mark.usefixtures("zombie_groups")
def test_timeout_is_reported_if_helm_has_just_ended(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    client = helm(tmp_path, "sleep 600")
    monkeypatch.setattr(helm_command, "DEADLINE_S", 0.05)
    with pytest.raises(UnreachableError, match="did not finish"):
        client.release("consul", "consul")


def test_timeout_closes_pipes_that_outlive_helm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    client = helm(tmp_path, "sleep 2 & exec sleep 600")
    monkeypatch.setattr(helm_command, "DEADLINE_S", 0.3)
    monkeypatch.setattr(os, "killpg", os.kill)  # the child keeps the pipes open
    with pytest.raises(UnreachableError, match="did not finish"):
        client.release("consul", "consul")
    gc.collect()  # an open pipe causes a warning, which fails the test


def test_timeout_ends_helm_and_its_children(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    client = helm(tmp_path, "sleep 600 & wait")
    monkeypatch.setattr(helm_command, "DEADLINE_S", 0.05)
    with pytest.raises(UnreachableError, match="did not finish"):
        client.release("consul", "consul")


@pytest.mark.parametrize(
    ("status", "command"),
    [
        ("pending-install", "rollback"),
        ("uninstalling", "uninstall"),
        ("pending-upgrade", "rollback"),
    ],
)
def test_install_recovers_pending_release(tmp_path: Path, status: str, command: str) -> None:
    # Recovery must not wait for pods, because they may never become ready.
    log = tmp_path / "log"
    answer = f"cat <<'END'\n{STATUS % status}\nEND\n"
    client = helm(
        tmp_path,
        f'echo "$*" >> {log}\ncase "$*" in *upgrade*) echo "{{}}"; exit 0;; esac\n' + answer,
    )
    client.install("consul", "consul", tmp_path, {"password": "canary"}, "meshkit two")
    calls = log.read_text().splitlines()
    names = [call.replace("--kube-context aks ", "").split()[0] for call in calls]
    assert names.index(command) < names.index("upgrade")
    assert not [call for call in calls if "rollback" in call and "--wait" in call]
    assert "canary" not in log.read_text()


@pytest.mark.parametrize(("version", "has_option"), [("v3.17.1", False), ("v4.2.0", True)])
def test_server_side_apply_is_turned_off(tmp_path: Path, version: str, *, has_option: bool) -> None:
    # Helm 3 doesn't know the option.
    log = tmp_path / "log"
    body = f"echo \"$*\" >> {log}\ncat <<'END'\n{STATUS % 'pending-upgrade'}\nEND\n"
    client = HelmClient("aks", executable=script(tmp_path, VERSION.replace("v3.17.1", version) + body))
    client.install("consul", "consul", tmp_path, {}, "meshkit two")
    writes = [call.split() for call in log.read_text().splitlines() if call.split()[2] in ("rollback", "upgrade")]
    assert ["--server-side=false" in call for call in writes] == [has_option, has_option]


def test_repair_completes_interrupted_upgrade(tmp_path: Path) -> None:
    # A rollback to the previous revision would start an older Consul with newer data.
    log = tmp_path / "log"
    client = helm(tmp_path, f"echo \"$*\" >> {log}\ncat <<'END'\n{STATUS % 'pending-upgrade'}\nEND\n")
    client.repair("consul", "consul")
    (command,) = [call.split()[2:] for call in log.read_text().splitlines() if "rollback" in call]
    assert command[:3] == ["rollback", "consul", "2"]
    assert "--no-hooks" in command


@pytest.mark.parametrize("status", ["pending-install", "pending-upgrade", "pending-rollback"])
def test_install_does_not_interrupt_another_program(tmp_path: Path, status: str) -> None:
    log = tmp_path / "log"
    body = f'echo "$*" >> {log}\ncase "$*" in *list*) echo "[]"; exit 0;; esac\n'
    client = helm(tmp_path, body + f"cat <<'END'\n{STATUS % status}\nEND\n")
    with pytest.raises(MeshkitError, match="aks: another program is changing Helm release consul") as caught:
        client.install("consul", "consul", tmp_path, {}, "meshkit two")
    assert "helm --kube-context aks -n consul rollback consul" in caught.value.hint
    assert not [
        call for call in log.read_text().splitlines() if any(c in call for c in ("rollback", "uninstall", "upgrade"))
    ]


def test_failed_login_is_not_reported_as_unreachable_cluster(tmp_path: Path) -> None:
    words = (
        "Error: INSTALLATION FAILED: Kubernetes cluster unreachable: Get 'https://x/version': "
        "getting credentials: exec: executable aws failed with exit code 255"
    )
    with pytest.raises(
        ForbiddenError, match=r"^aks: helm can't log in to the cluster: exec: executable aws failed"
    ) as caught:
        helm(tmp_path, f'echo "{words}" >&2; exit 1').release("consul", "consul")
    assert "kubectl --context aks" in caught.value.hint


def test_install_removes_incomplete_first_revision(tmp_path: Path) -> None:
    log, answer = tmp_path / "log", f"cat <<'END'\n{STATUS % 'pending-install'}\nEND\n"
    body = f'echo "$*" >> {log}\ncase "$*" in *rollback*) exit 1;; *upgrade*) echo "{{}}"; exit 0;; esac\n'
    helm(tmp_path, body + answer).install("consul", "consul", tmp_path, {}, "meshkit two")
    calls = [call.split()[2:] for call in log.read_text().splitlines()]
    names = [call[0] for call in calls]
    assert names.index("rollback") < names.index("uninstall") < names.index("upgrade")
    assert {"2", "--no-hooks"} <= set(calls[names.index("rollback")])


def test_install_passes_timeout_to_helm(tmp_path: Path) -> None:
    log = tmp_path / "log"
    body = f'echo "$*" >> {log}\ncase "$*" in *upgrade*) echo "{{}}"; exit 0;; esac\n'
    client = helm(tmp_path, body + f"cat <<'END'\n{STATUS % 'deployed'}\nEND\n")
    client.install("consul", "consul", tmp_path, {}, "meshkit two", timeout_s=600)
    assert "--timeout 600s" in next(line for line in log.read_text().splitlines() if "upgrade" in line)


def test_install_changes_nothing_without_confirmation(tmp_path: Path) -> None:
    def confirm() -> None:
        raise MeshkitError("another run changed the federation")

    log = tmp_path / "log"
    client = helm(tmp_path, f"echo \"$*\" >> {log}\ncat <<'END'\n{STATUS % 'deployed'}\nEND\n")
    with pytest.raises(MeshkitError, match="another run"):
        client.install("consul", "consul", tmp_path, {}, "meshkit two", confirm=confirm)
    assert "upgrade" not in log.read_text()


def test_stop_terminates_install(tmp_path: Path) -> None:
    """Helm gets SIGTERM, so that it can mark the release as failed."""
    told, begun, stop = tmp_path / "told", tmp_path / "begun", threading.Event()
    body = (
        f"trap 'touch {told}; exit 1' TERM\n"
        f'case "$*" in *upgrade*) touch {begun}; while :; do sleep 0.05; done;; esac\n'
    )
    client = helm(tmp_path, body + f"cat <<'END'\n{STATUS % 'deployed'}\nEND\n")

    def watch() -> None:
        while not begun.exists():
            stop.wait(0.02)
        stop.set()

    watcher = threading.Thread(target=watch)
    watcher.start()
    with pytest.raises(MeshkitError, match="aks: helm was stopped"):
        client.install("consul", "consul", tmp_path, {}, "meshkit two", timeout_s=600, stop=stop)
    watcher.join()
    assert told.exists()


PULL = {
    "a repository that is away": (
        'looks like "https://c" is not a valid chart repository or cannot be reached: dial tcp: no such host',
        UnreachableError,
        "can't reach the chart repository https://c",
    ),
    "a version that it has not": (
        'chart "consul" version "9.9.9" not found in https://c repository',
        MeshkitError,
        "has no chart",
    ),
    "credentials that it does not take": (
        "failed to fetch https://c/consul.tgz : 403 Forbidden",
        MeshkitError,
        "denied access",
    ),
    "anything else": ("boom", MeshkitError, "can't download chart consul 9.9.9 from https://c"),
}


@pytest.mark.parametrize(("said", "kind", "says"), PULL.values(), ids=PULL.keys())
def test_pull_explains_failure(tmp_path: Path, said: str, kind: type[MeshkitError], says: str) -> None:
    client = helm(tmp_path, f"echo 'Error: {said}' >&2; exit 1\n")
    with pytest.raises(MeshkitError, match=says) as caught:
        client.pull("https://c", "consul", "9.9.9", tmp_path)
    assert type(caught.value) is kind
    assert said in caught.value.detail
    assert "API server" not in caught.value.message


PULLED = """\
echo "$*" >> "$0.log"
for last; do :; done
case "$*" in
*"repo add"*) printf 'entries: {consul: [{version: 1.9.11, digest: %s}]}' > "$last/meshkit-index.yaml";;
*pull*) printf chart > "$last/consul-1.9.11.tgz";;
esac
"""
DIGEST = hashlib.sha256(b"chart").hexdigest()


@pytest.mark.parametrize(
    ("repository", "expected"),
    [
        (
            "https://charts.example/x",
            ["repo add meshkit https://charts.example/x", "pull meshkit/consul --version 1.9.11"],
        ),
        ("oci://registry.example/charts/", ["pull oci://registry.example/charts/consul --version 1.9.11"]),
    ],
)
def test_pull_supports_http_and_oci_repositories(tmp_path: Path, repository: str, expected: list[str]) -> None:
    client = helm(tmp_path, PULLED % DIGEST)
    assert client.pull(repository, "consul", "1.9.11", tmp_path) == tmp_path / "consul-1.9.11.tgz"
    calls = Path(tmp_path, "helm.log").read_text().splitlines()
    assert [part in call for part, call in zip(expected, calls, strict=True)] == [True] * len(expected)


@pytest.mark.parametrize("digest", [f"sha256:{DIGEST}", "''"], ids=["with a prefix", "no digest"])
def test_pull_accepts_digests_of_other_repositories(tmp_path: Path, digest: str) -> None:
    assert helm(tmp_path, PULLED % digest).pull("https://c", "consul", "1.9.11", tmp_path).exists()


def test_pull_rejects_chart_with_another_digest(tmp_path: Path) -> None:
    with pytest.raises(MeshkitError, match="does not match the digest in the repository's index") as caught:
        helm(tmp_path, PULLED % ("f" * 64)).pull("https://c", "consul", "1.9.11", tmp_path)
    assert DIGEST in caught.value.detail
    assert not (tmp_path / "consul-1.9.11.tgz").exists()


def test_pull_rejects_invalid_index(tmp_path: Path) -> None:
    with pytest.raises(MeshkitError, match=r"index has no valid entry for chart consul 1\.9\.12"):
        helm(tmp_path, PULLED % DIGEST).pull("https://c", "consul", "1.9.12", tmp_path)


def test_pull_without_archive_fails(tmp_path: Path) -> None:
    with pytest.raises(MeshkitError, match="helm pull did not download chart consul"):
        helm(tmp_path, "exit 0\n").pull("oci://c", "consul", "1.9.11", tmp_path)


@pytest.mark.parametrize("name", ["APISERVER", "TOKEN", "ASUSER", "ASGROUPS", "CAFILE", "INSECURE_SKIP_TLS_VERIFY"])
def test_variables_do_not_override_the_kubeconfig(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    monkeypatch.setenv(f"HELM_KUBE{name}", "other")
    monkeypatch.setenv("HELM_CACHE_HOME", "kept")
    client = helm(tmp_path, f"""printf '{{"seen": "%s"}}' "$HELM_KUBE{name}$HELM_CACHE_HOME"\n""")
    assert client.values("consul", "consul") == {"seen": "kept"}
    assert os.environ[f"HELM_KUBE{name}"] == "other"


def test_helm_reads_the_same_kubeconfigs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KUBECONFIG", "~/a:/b")
    program = script(tmp_path, VERSION + """printf '{"files": "%s"}' "$KUBECONFIG"\n""")
    assert HelmClient("aks", executable=program).values("x", "x") == {"files": f"{Path.home()}/a:/b"}
    assert HelmClient("aks", executable=program, kubeconfig="/c:/d").values("x", "x") == {"files": "/c:/d"}
