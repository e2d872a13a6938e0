"""Check with real Helm and a real API server that meshkit deploy loses no data."""

import json
import subprocess
import sys
from itertools import count

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import run_state_machine_as_test
from lab_clusters import CONSUL_IMAGE

import released
from contracts.release_data import CLAIM, NAME, ReleaseData, create_objects, encode
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.deploy import release_records
from meshkit.deploy.helm_revisions import Revisions
from meshkit.lab.lab_processes import wait_until

pytestmark = [pytest.mark.lab, pytest.mark.slow]

TEMPLATE = """
{{- range .Values.more }}
---
{{ toYaml . }}
{{- end }}
{{- with .Values.image }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: backend}
spec:
  selector: {matchLabels: {app: backend}}
  template:
    metadata: {labels: {app: backend, version: {{ .tag }}}}
    spec:
      terminationGracePeriodSeconds: 0
      securityContext: {runAsUser: 0}
      containers:
        - name: main
          image: IMAGE
          command: [sleep, "9999"]
          startupProbe: {exec: {command: ["true"]}, periodSeconds: 1, timeoutSeconds: 30}
          {{- if hasPrefix "missing" .tag }}
          envFrom: [{secretRef: {name: {{ .tag }}}}]
          {{- end }}
          {{- if $.Values.mounts }}
          volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
          {{- end }}
{{- end }}
{{- if .Values.hookFails }}
---
apiVersion: v1
kind: Pod
metadata: {name: hook, annotations: {helm.sh/hook: "pre-install,pre-upgrade"}}
spec: {restartPolicy: Never, containers: [{name: main, image: IMAGE, command: ["false"]}]}
{{- end }}
""".replace("IMAGE", CONSUL_IMAGE)
WAIT_S = 120


class Driver:
    """A namespace in the lab's first cluster. The pods of a tag that starts with ``missing`` wait for a Secret."""

    short_timeout = "15s"

    def __init__(self, lab, helm, namespace, folder):
        self.kube = KubeClient(lab.names[0], str(lab.kubeconfig))
        self.namespace = namespace
        self.chart = folder / NAME
        self.stored = Revisions(self.kube, namespace, NAME)
        self._lab = lab
        self._helm = [helm, f"--kube-context={lab.names[0]}", f"--namespace={namespace}"]
        self._place = (f"--context={lab.names[0]}", f"--namespace={namespace}")
        (self.chart / "templates").mkdir(parents=True, exist_ok=True)
        (self.chart / "Chart.yaml").write_text(f"{{apiVersion: v2, name: {NAME}, version: 1.0.0}}")
        (self.chart / "templates" / "all.yaml").write_text(TEMPLATE)

    def run(self, *arguments):
        done = self._lab.meshkit(*arguments, *self._place, check=False)
        self._wait_for_claims()
        return done.returncode, done.stdout + done.stderr if done.returncode else done.stdout

    def run_released(self, release, *arguments):
        return release.meshkit(*arguments, *self._place, environment=self._lab.environment, check=False)

    def write(self, values):
        """Write a values file, and return the arguments that deploy it."""
        file = self.chart.with_name("values.json")
        file.write_text(json.dumps(values))
        return "deploy", str(self.chart), "--name", NAME, f"--values={file}", "--yes"

    def deploy(self, values, *options, code=0):
        found, said = self.run(*self.write(values), *options)
        assert found == code, said
        return said

    def kill(self, number, *arguments):
        """Kill a command after about ``number`` of its writes, and let its lease expire."""
        seen = set()
        command = [sys.executable, "-c", released.MAIN, *arguments, *self._place]
        with subprocess.Popen(command, env=self._lab.environment, stdout=subprocess.DEVNULL) as process:

            def is_due():
                seen.add(str((self.stored.list_statuses(), release_records.read(self.kube, self.namespace, NAME))))
                return len(seen) > number // 2 or process.poll() is not None

            wait_until(is_due, WAIT_S, "the command's writes", poll_s=0.02)
            process.kill()
        wait_until(lambda: self._call("pgrep", "-f", f"helm.*{self.namespace}").returncode == 1, WAIT_S, "Helm's end")
        self.kube.delete(Ref("Lease", release_records.PREFIX + NAME, self.namespace))

    def helm(self, *arguments, **options):
        return self._call(*self._helm, *arguments, **options)

    def helm_upgrade(self, values):
        arguments = ("upgrade", "--install", NAME, str(self.chart), "--wait", "--timeout=30s", "--values=-")
        return self.helm(*arguments, input=json.dumps(values)).returncode == 0

    def helm_rollback(self, revision):
        return self.helm("rollback", NAME, str(revision)).returncode == 0

    def kubectl(self, *arguments):
        return self._lab.kubectl(self._lab.names[0], "-n", self.namespace, *arguments)

    def edit(self, ref, patch, manager="kubectl-patch"):
        self.kubectl("patch", str(ref), "--type=merge", f"--field-manager={manager}", f"--patch={json.dumps(patch)}")

    def start_pods(self, tag):
        self.kubectl("create", "secret", "generic", tag)

    def _call(self, *command, **options):
        environment = self._lab.environment
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False, **options)
        self._wait_for_claims()
        return done

    def _wait_for_claims(self):
        def is_settled():
            return not any("deletionTimestamp" in each for each in self.kube.list_metadata(CLAIM, self.namespace))

        wait_until(is_settled, WAIT_S, "the deletion of claims")


@pytest.fixture
def driver(lab, each_helm, namespace, tmp_path):
    return Driver(lab, each_helm, namespace(lab.names[0]), tmp_path)


def test_healing_keeps_protections_and_keys(driver):
    secret = Ref("Secret", "keys")
    values = {"more": list(create_objects(["data"], {"ca": "placeholder", "user": "a"}))}
    driver.deploy(values)
    driver.kubectl("annotate", "pvc/data", "helm.sh/resource-policy=keep")
    driver.edit(secret, {"data": encode({"own": "b"})})
    driver.edit(secret, {"data": encode({"ca": "real"})}, "cainjector")
    assert driver.run("deploy", "status")[0] == 0
    driver.edit(secret, {"data": encode({"user": "c"}), "metadata": {"labels": {"by": "hand"}}})
    assert "repaired" in driver.run("deploy", "--heal", "--yes")[1]
    found = json.loads(driver.kubectl("get", "secret/keys", "-ojson"))
    assert found["data"] == encode({"ca": "real", "user": "c", "own": "b"})
    assert "by" not in found["metadata"]["labels"]
    driver.deploy({"more": values["more"][1:]})
    assert driver.run("deploy", "rollback", NAME, "--yes")[0] == 0
    assert driver.kubectl("get", "pvc", "-oname").split() == ["persistentvolumeclaim/data"]


def write_file(driver):
    """Let the pod of a first installation start after its deploy has timed out, and write to its volume."""
    driver.start_pods("missing1")
    driver.kubectl("rollout", "status", "deploy/backend", f"--timeout={WAIT_S}s")
    driver.kubectl("exec", "deploy/backend", "--", "sh", "-c", "echo precious > /data/file")


def read_file(driver):
    return driver.kubectl("exec", "deploy/backend", "--", "cat", "/data/file").strip()


def mount(tag):
    return {"image": {"tag": tag}, "mounts": True, "more": list(create_objects(["data"], None))}


def test_file_survives_automatic_rollback_after_failed_install(driver):
    driver.deploy(mount("missing1"), "--timeout=10s", code=1)
    write_file(driver)
    assert "rolled back" in driver.deploy(mount("missing2"), "--on-failure=rollback", "--timeout=20s", code=1)
    assert read_file(driver) == "precious"


def test_file_survives_rollback_with_history_of_011abee6(driver, tmp_path):
    (tmp_path / "release").mkdir()
    release = released.extract(released.COMMITS[2], tmp_path / "release")
    driver.run_released(release, *driver.write(mount("missing1")), "--timeout=10s")
    write_file(driver)
    assert "upgraded" in driver.run_released(release, *driver.write(mount("good2")))
    assert "uninstall" in driver.run_released(release, "deploy", "rollback", NAME, "--dry-run")
    assert "rolled back" in driver.run("deploy", "rollback", NAME, "--yes")[1]
    assert read_file(driver) == "precious"


def test_working_revision_survives_eleven_failures(driver):
    driver.deploy({"image": {"tag": "good"}})
    for number in range(11):
        driver.deploy({"image": {"tag": f"missing{number}"}}, "--timeout=3s", code=1)
    history = json.loads(driver.helm("history", NAME, "-ojson").stdout)
    assert [(each["revision"], each["status"]) for each in history] == [
        (1, "deployed"),
        *((number, "failed") for number in range(4, 13)),
    ]
    assert driver.helm_rollback(1)


def test_helm_stops_if_chart_drops_claim_after_plan(driver):
    """The hook of an earlier release, or another operator, can change what a template looks up."""
    claim = json.dumps(next(create_objects(["data"], None)))
    condition = (
        'not (lookup "v1" "ConfigMap" .Release.Namespace "meshkit-deploy-backend" | toJson | contains "upgrading")'
    )
    (driver.chart / "templates" / "claim.yaml").write_text(
        f"{{{{ if or .Release.IsInstall ({condition}) }}}}\n{claim}\n{{{{ end }}}}"
    )
    driver.deploy({})
    assert "refusing to delete persistentvolumeclaim/data" in driver.deploy({"other": 1}, code=1)
    assert driver.kubectl("get", "pvc", "-oname").split() == ["persistentvolumeclaim/data"]


def test_no_sequence_loses_data_that_no_plan_names(lab, each_helm, namespace, tmp_path):
    name = namespace(lab.names[0])
    names = (f"{name}-{number}" for number in count())
    chosen = settings(
        max_examples=4,
        stateful_step_count=10,
        derandomize=True,
        deadline=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )

    class InNewNamespace(ReleaseData):
        def __init__(self):
            super().__init__(Driver(lab, each_helm, next(names), tmp_path))
            self.driver.kubectl("create", "namespace", self.driver.namespace)

        def teardown(self):
            self.driver.kubectl("delete", "namespace", self.driver.namespace, "--wait=false")

    run_state_machine_as_test(InNewNamespace, settings=chosen)
