"""Deploy a chart whose members need each other before they are ready, and scale it."""

import json

import pytest
from bench import stateful_sets
from expose import apps
from federation.mesh import wait_for

pytestmark = pytest.mark.lab
SPACE = "ring"
NAME = "db-{{ .Values.cluster }}"
SCRIPT = "cd /tmp; hostname > index.html; exec httpd -f -p 8080"


@pytest.fixture
def deploy(federated, tmp_path):
    lab = federated.lab
    lab.meshkit("lab", "load", str(apps.build_image()), *(f"--cluster={name}" for name in lab.names))
    probe = {"exec": {"command": ["curl", "-sfm5", "{{ .Values.peer }}:8080"]}, "timeoutSeconds": 10}
    spec = apps.create_pod("db", SCRIPT, readinessProbe=probe)["spec"]
    service, stateful_set = stateful_sets.create_members(NAME, "REPLICAS", spec, {"port": 8080})
    service["spec"]["publishNotReadyAddresses"] = True
    (tmp_path / "db/templates").mkdir(parents=True)
    (tmp_path / "db/Chart.yaml").write_text("{apiVersion: v2, name: db, version: 1.0.0}")
    template = "\n---\n".join(json.dumps(each, indent=1) for each in (service, stateful_set))
    (tmp_path / "db/templates/db.yaml").write_text(template.replace('"REPLICAS"', "{{ .Values.replicas }}"))

    def run(replicas):
        pairs = zip(lab.names, reversed(lab.names), strict=True)
        release = {
            "name": "db",
            "chart": "db",
            "values": {"cluster": "${cluster.name}", "replicas": replicas},
            "valuesByCluster": {name: {"peer": f"db-{other}-0.db-{other}"} for name, other in pairs},
            "expose": [{"service": f"db-{name}"} for name in lab.names],
        }
        (tmp_path / "app.yaml").write_text(
            json.dumps({"clusters": lab.names, "namespace": SPACE, "releases": [release]})
        )
        lab.meshkit("deploy", "-f", str(tmp_path / "app.yaml"), "--parallel", "2", "--yes")

    yield run
    lab.meshkit("deploy", "delete", "db", "-n", SPACE, "--yes", check=False)
    for name in lab.names:
        lab.kubectl(name, "delete", "namespace", SPACE, "--ignore-not-found")


def test_members_start_together_scale_and_roll_back(federated, deploy):
    lab = federated.lab
    near, far = lab.names

    def list_members():
        listed = json.loads(lab.meshkit("expose", "list", "-o", "json").stdout)
        return sorted(name for each in listed if each["namespace"] == SPACE for name in each["members"])

    deploy(1)
    deploy(2)
    call = ("-n", SPACE, "exec", f"db-{near}-0", "--", "curl", "-sm5", f"db-{far}-1.db-{far}:8080")
    wait_for(lambda: lab.kubectl(near, *call, check=False).strip() == f"db-{far}-1", "the new member")
    lab.meshkit("deploy", "rollback", "db", "-n", SPACE, "--yes")
    assert list_members() == [f"db-{near}-0", f"db-{far}-0"]
    lab.meshkit("deploy", "delete", "db", "-n", SPACE, "--yes")
    assert list_members() == []
