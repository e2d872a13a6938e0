"""Deploy the chart of ``helm create`` to a namespace in the lab's clusters."""

import json
from dataclasses import dataclass
from pathlib import Path

from bench import release_app
from lab_clusters import Lab

from meshkit.base.kubernetes import merge_values


@dataclass(frozen=True)
class Shop:
    """The release ``backend``, whose chart and app.yaml are in ``folder``."""

    lab: Lab
    namespace: str
    folder: Path

    def write(self, version, *others, values=None, **keys):
        """Write app.yaml with more keys for the release, and other releases. Return the arguments that deploy it."""
        values = merge_values(release_app.create_values(version, status=500 if version == "bad" else 200), values or {})
        releases = [{"name": "backend", "chart": "backend", "values": values, **keys}, *others]
        app = {"clusters": self.lab.names, "namespace": self.namespace, "releases": releases}
        (self.folder / "app.yaml").write_text(json.dumps(app))
        return "deploy", "-f", str(self.folder / "app.yaml"), "--yes"

    def deploy(self, version, *options, code=0, **keys):
        """Deploy a version, and return all output."""
        return self._run(code, *self.write(version, **keys), *options)

    def run(self, *arguments, code=0):
        """Run a subcommand of deploy, and return all output."""
        contexts = (f"--context={each}" for each in self.lab.names)
        return self._run(code, "deploy", *arguments, "-n", self.namespace, *contexts)

    def add_template(self, manifest):
        """Add an object to the chart."""
        (self.folder / "backend" / "templates" / f"more-{manifest['kind']}.yaml").write_text(json.dumps(manifest))

    def kubectl(self, *arguments, **options):
        """Run kubectl in the first cluster."""
        return self.lab.kubectl(self.lab.names[0], "-n", self.namespace, *arguments, **options)

    def read_versions(self):
        """Return the version of the Deployment in each cluster, or an empty string."""
        get = ("get", "deploy/backend", "--ignore-not-found", "-ojsonpath={..annotations.config}")
        configs = (self.lab.kubectl(each, "-n", self.namespace, *get) for each in self.lab.names)
        return [each.partition('"')[2].partition(" ")[0] for each in configs]

    def _run(self, code, *arguments):
        done = self.lab.meshkit(*arguments, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr
