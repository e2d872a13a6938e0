"""Publish an app.yaml whose chart has a volume claim, and a hook that can fail the release."""

from __future__ import annotations

import json
import uuid
from dataclasses import dataclass, field
from pathlib import Path

from federation.mesh import wait_for
from gitops.flux_repository import FluxRepository
from lab_clusters import CONSUL_IMAGE

PICTURE = "By default, Flux drops files with the names of pictures and archives."
TEMPLATE = """\
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: "{{ .Values.claim }}"}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Mi}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: notes}
data:
  logo.png: {{ .Files.Get "logo.png" | quote }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: notes}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: notes}}
  template:
    metadata: {labels: {app: notes}}
    spec:
      terminationGracePeriodSeconds: 0
      securityContext: {runAsUser: 0}
      containers:
        - name: main
          image: {{ .Values.image }}
          command: [sleep, "3600"]
          env: [{name: VERSION, value: "{{ .Values.version }}"}]
          volumeMounts: [{name: data, mountPath: /data}, {name: chart, mountPath: /chart}]
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: "{{ .Values.claim }}"}}
        - {name: chart, configMap: {name: notes}}
{{- if .Values.fails }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: migration
  annotations: {helm.sh/hook: "post-install,post-upgrade"}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers: [{name: main, image: "{{ .Values.image }}", command: [sh, -c, exit 1]}]
{{- end }}
"""


@dataclass(frozen=True)
class Notes:
    """The release ``notes`` in the repository's only cluster. Its chart and app.yaml are in ``folder``."""

    repository: FluxRepository
    folder: Path
    namespace: str = field(default_factory=lambda: f"t-{uuid.uuid4().hex[:8]}")

    def create_chart(self) -> None:
        """Write the chart."""
        (self.folder / "chart" / "templates").mkdir(parents=True)
        (self.folder / "chart" / "templates" / "all.yaml").write_text(TEMPLATE)
        (self.folder / "chart" / "logo.png").write_text(PICTURE)
        self.name_chart("notes")

    def name_chart(self, name: str) -> None:
        """Set the name in Chart.yaml."""
        (self.folder / "chart" / "Chart.yaml").write_text(f"apiVersion: v2\nname: {name}\nversion: 1.0.0\n")

    def publish(self, version: str, *, fails: bool = False, claim: str = "notes") -> dict[str, str]:
        """Render and commit a version, and return Flux's failures."""
        values = {"image": CONSUL_IMAGE, "version": version, "fails": fails, "claim": claim}
        release = {"name": "notes", "chart": "./chart", "values": values}
        app = {"clusters": self.repository.lab.names, "namespace": self.namespace, "releases": [release]}
        (self.folder / "app.yaml").write_text(json.dumps(app))
        self.repository.render("-f", str(self.folder / "app.yaml"))
        self.repository.publish()
        return self.repository.read_failures()

    def kubectl(self, *arguments: str) -> str:
        """Run kubectl in the release's namespace."""
        lab = self.repository.lab
        return lab.kubectl(lab.names[0], "-n", self.namespace, *arguments)

    def execute(self, *command: str) -> str:
        """Run a command in the release's pod, and return its output."""
        self.kubectl("rollout", "status", "deployment/notes")
        pods = ("get", "pods", "--selector=app=notes", "-oname")
        wait_for(lambda: len(self.kubectl(*pods).split()) == 1, "the end of the old pod")
        return self.kubectl("exec", "deployment/notes", "--", "busybox", *command)

    def read_version(self) -> str:
        """Return the version that the pod runs."""
        return self.execute("sh", "-c", "echo $VERSION").strip()

    def read_uids(self, *objects: str) -> list[str]:
        """Return the UIDs of objects. Fail if one is missing or being deleted."""
        found = [json.loads(self.kubectl("get", each, "-ojson"))["metadata"] for each in objects]
        assert [each["name"] for each in found if "deletionTimestamp" in each] == []
        return [each["uid"] for each in found]
