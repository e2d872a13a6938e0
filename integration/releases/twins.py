"""Run the same chart through plain Helm and through meshkit, in two namespaces of one cluster.

In the files of a chart, OWN stands for the namespace, so that the two sides don't share CRDs.
"""

import json
import shutil
from dataclasses import dataclass
from pathlib import Path

import yaml
from lab_clusters import Lab, pod

from meshkit.deploy import rendered_objects

WIDGET = {"apiVersion": "OWN.example/v1", "kind": "Widget", "metadata": {"name": "one"}, "spec": {"size": 1}}
GUARD = '{{ if not (.Capabilities.APIVersions.Has "OWN.example/v1") }}{{ fail "install the CRDs" }}{{ end }}'


def create_crd(kind="Widget"):
    spec = {"type": "object", "properties": {"size": {"type": "integer"}}}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{kind.lower()}s.OWN.example"},
        "spec": {
            "group": "OWN.example",
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": f"{kind.lower()}s"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }


def create_map(name, **labels):
    """Return the template of a ConfigMap. Plans show its name and the values of its labels."""
    listed = ", ".join(f"{key}: '{value}'" for key, value in labels.items())
    return f"apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {name}\n  labels: {{ {listed} }}\n"


def create_workload(kind, script="sleep 3600", container=None, **spec):
    template = pod("app", script, container=container or {})
    spec |= {"selector": {"matchLabels": {"app": "app"}}, "template": {k: template[k] for k in ("metadata", "spec")}}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "app"}, "spec": spec}


def create_hook(event, script, retries=0, **spec):
    template = {"spec": pod("hook", script, **({"restartPolicy": "Never"} | spec))["spec"]}
    metadata = {"name": "hook", "annotations": {"helm.sh/hook": event}}
    spec = {"backoffLimit": retries, "template": template}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec}


@dataclass(frozen=True)
class Twins:
    """The namespace ``theirs`` is plain Helm's, and ``ours`` is meshkit's."""

    lab: Lab
    helm: str
    folder: Path
    theirs: str
    ours: str

    def write(self, files, chart="app"):
        """Replace a chart. A file without a directory or suffix is a template."""
        files = {"Chart.yaml": {"apiVersion": "v2", "name": chart, "version": "1.0.0"}} | files
        for side in (self.theirs, self.ours):
            shutil.rmtree(self.folder / side / chart, ignore_errors=True)
            for name, content in files.items():
                path = self.folder / side / chart / (name if "." in name else f"templates/{name}.yaml")
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text((content if isinstance(content, str) else json.dumps(content)).replace("OWN", side))

    def deploy(self, *options, own=(), name="app"):
        """Deploy the chart with both programs, compare the results, and return meshkit's plan."""
        before = self.read_objects(self.theirs, name)
        self.upgrade(self.theirs, *options, name=name)
        (plan,) = json.loads(self.meshkit(*options, *own, name=name).stdout)
        self.compare(plan, before)
        return plan

    def deploy_both(self):
        """Deploy the chart base, and the chart app that needs it. Return the first and the last plan of app."""
        before = self.read_objects(self.theirs, "app")
        for name in ("base", "app"):
            self.upgrade(self.theirs, name=name, chart=name)
        releases = [{"name": "app", "chart": "app", "needs": ["base"]}, {"name": "base", "chart": "base"}]
        file = self.folder / self.ours / "app.yaml"
        file.write_text(json.dumps({"clusters": self.lab.names[:1], "namespace": self.ours, "releases": releases}))
        first, last = (
            json.loads(self.lab.meshkit("deploy", "-f", str(file), "-ojson", option).stdout)[1]
            for option in ("--dry-run", "--yes")
        )
        self.compare(last, before)
        return first, last

    def refuse(self, *options):
        """Verify that Helm fails, and that meshkit's dry run does too. Return meshkit's error."""
        assert self.upgrade(self.theirs, *options, check=False).returncode
        done = self.meshkit(*options, "--dry-run", check=False)
        assert done.returncode == 2, done.stdout + done.stderr
        return done.stderr

    def compare(self, plan, before):
        """Verify that both sides store the same objects, and that the plan has named what Helm did."""
        after = self.read_objects(self.theirs, plan["name"])
        assert self.read_objects(self.ours, plan["name"]) == after
        assert self.list_crds(self.ours) == self.list_crds(self.theirs)
        planned = [each.replace(self.ours, "OWN") for each in plan["clusters"][0]["differences"]]
        stored = list(rendered_objects.compare_objects(before, after))
        assert [each for each in planned if each in stored or "+ customresourcedefinition/" not in each] == stored

    def meshkit(self, *options, name="app", check=True):
        chart = str(self.folder / self.ours / "app")
        place = ("--name", name, "-n", self.ours, "--context", self.lab.names[0])
        return self.lab.meshkit("deploy", chart, *place, "--yes", "-ojson", *options, check=check)

    def upgrade(self, side, *options, name="app", chart="app", check=True):
        path = str(self.folder / side / chart)
        return self.run_helm(
            side, "upgrade", name, path, "--install", "--wait", "--reset-values", *options, check=check
        )

    def run_helm(self, side, *arguments, check=True):
        return self.lab._run([self.helm, *arguments, "--kube-context", self.lab.names[0], "-n", side], check=check)

    def create(self, manifest):
        """Create an object on both sides without Helm."""
        for side in (self.theirs, self.ours):
            text = json.dumps(manifest).replace("OWN", side)
            self.lab.kubectl(self.lab.names[0], "-n", side, "create", "-f-", text=text)
            if manifest["kind"] == "CustomResourceDefinition":
                self.lab.kubectl(self.lab.names[0], "wait", "--for=condition=Established", "-f-", text=text)

    def read_objects(self, side, name):
        """Return the objects that Helm has stored for an installed release."""
        done = self.run_helm(side, "status", name, "-ojson", check=False)
        release = json.loads(done.stdout.replace(side, "OWN") or "{}")
        is_installed = release and release["info"]["status"] != "uninstalled"
        return list(filter(None, yaml.safe_load_all(release.get("manifest", "")))) if is_installed else []

    def list_crds(self, side):
        names = self.lab.kubectl(self.lab.names[0], "get", "crds", "-oname").split()
        return [each.replace(side, "OWN") for each in names if each.endswith(f".{side}.example")]
