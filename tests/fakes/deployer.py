"""Simulate Helm for the chart that ``helm create`` writes, with revisions in Secrets as Helm stores them."""

import base64
import gzip
import json
import re
import tarfile

from fakes.objects import without
from fakes.workloads import Rollout
from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import create_release_labels, get_value, merge_values
from meshkit.deploy import post_renderer, rendered_objects
from meshkit.deploy.helm_revisions import Revisions
from meshkit.deploy.release_losses import is_kept

WITH_DATA = ("PersistentVolumeClaim", "Secret")


def create_chart(folder):
    (folder / "backend").mkdir()
    (folder / "backend" / "Chart.yaml").write_text("{name: backend, version: 0.1.0, appVersion: 1.16.0}")
    return folder / "backend"


def create_objects(name, values):
    """Return the chart's objects. The value ``fail`` fails the rendering, and ``ports`` replaces the Service's.

    ``service`` has more fields for its spec, ``fullnameOverride`` replaces the names, and ``more`` lists other objects.
    ``paused`` pauses the Deployment.
    """
    if "fail" in values:
        raise MeshkitError(f"helm: execution error: invalid value {values['fail']}")
    name = values.get("fullnameOverride", name)
    labels, ports = {"app": name}, values.get("ports", [{"name": "http", "port": 80}])
    container = {"name": "app", "image": f"nginx:{get_value(values, 'image.tag')}"}
    pod = {
        "metadata": {"labels": labels, "annotations": values.get("podAnnotations", {})},
        "spec": {"containers": [container]},
    }
    spec = {"replicas": values.get("replicaCount", 1), "selector": {"matchLabels": labels}, "template": pod}
    if values.get("paused"):
        spec["paused"] = True
    return [
        {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": name},
            "spec": {"selector": labels, "ports": ports, **values.get("service", {})},
        },
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec},
        *values.get("more", ()),
    ]


class FakeDeployer:
    """A ``Deployer``.

    ``write`` runs each change, so that a test can kill helm halfway. Tags that start with ``missing``
    don't start until they are in ``pushed``. The value ``hookFails`` fails an upgrade before it changes any object.
    """

    def __init__(self, clusters):
        self.clusters, self.calls = clusters, []
        self.pushed = set()
        self.write, self.before_change = lambda work: work(), lambda _: None

    def package(self, chart, folder):
        with tarfile.open(folder / "chart.tgz", "w:gz") as archive:
            archive.add(chart, "backend")
        return folder / "chart.tgz"

    def render(self, release, wanted, **_):
        return "\n---\n".join(map(json.dumps, create_objects(release.name, wanted.values))).encode()

    def upgrade(self, release, wanted, _):
        if self._read_current(release).is_pending:
            raise MeshkitError("helm: another operation (install/upgrade/rollback) is in progress")
        content = self.render(release, wanted)
        if wanted.post_renderer:
            content = post_renderer.render(content, **json.loads(wanted.post_renderer[-1]))
        labels = create_release_labels(wanted.revision, wanted.description) if wanted.description else {}
        statuses = self._open(release).list_statuses()
        if wanted.values.get("hookFails"):
            number = max(statuses, default=0) + 1
            self.write(lambda: self.store(release, number, "failed", rendered_objects.parse(content), labels))
            raise MeshkitError("helm: pre-upgrade hooks failed")
        base = max((each for each in statuses if statuses[each] == "deployed"), default=max(statuses, default=0))
        self._change("upgrade", release, self._open(release).read(base), rendered_objects.parse(content), labels)

    def roll_back(self, release, revision, _):
        goal = self._open(release).read(revision)
        if not goal.number:
            raise MeshkitError(f"helm: release has no {revision} version")
        self._change("rollback", release, self._read_current(release), goal.objects, {})

    def uninstall(self, release, _):
        def remove():
            cluster = self.clusters[release.context]
            for each in self._read_current(release).objects:
                if not is_kept(each):
                    cluster.remove(cluster.locate(each, release.namespace))
            for number in self._open(release).list_statuses():
                cluster.remove(self._open(release)._get_ref(number))

        self.write(remove)

    def store(self, release, number, status, objects=(), labels=None):
        """Write a revision. Without labels, it is another program's."""
        chart = {"metadata": {"name": "backend", "version": "0.1.0", "appVersion": "1.16.0"}}
        content = {"info": {"status": status}, "chart": chart, "manifest": "\n---\n".join(map(json.dumps, objects))}
        labels = {"owner": "helm", "name": release.name, "version": str(number), "status": status, **(labels or {})}
        metadata = {"name": self._open(release)._get_ref(number).name, "namespace": release.namespace, "labels": labels}
        data = base64.b64encode(base64.b64encode(gzip.compress(json.dumps(content).encode()))).decode()
        self.clusters[release.context].put({"kind": "Secret", "metadata": metadata, "data": {"release": data}})

    def _change(self, verb, release, base, objects, labels):
        stored = self._open(release)
        number = self._read_current(release).number + 1
        self.write(lambda: self.store(release, number, f"pending-{verb}", objects, labels))
        self.before_change(release.context)
        self.calls.append(f"{verb} {release.context}/{release.name}")
        if verb == "rollback" and (unknown := self._find_unknown(release, base.objects, objects)):
            self.store(release, number, "failed", objects, labels)
            raise MeshkitError(f'helm: no {unknown.kind} with the name "{unknown.name}" found')
        self.write(lambda: self._apply(release, base.objects, objects))

        def finish():
            statuses = stored.list_statuses()
            deployed = [each for each in statuses if statuses[each] == "deployed"]
            for each in deployed if verb == "rollback" else [base.number]:
                stored._rewrite(each, lambda _: {"info": {"status": "superseded"}}, {"status": "superseded"})
            self.store(release, number, "deployed", objects, labels)

        self.write(finish)

    def _find_unknown(self, release, old, new):
        cluster = self.clusters[release.context]
        known = [cluster.locate(each, release.namespace) for each in old]
        refs = (cluster.locate(each, release.namespace) for each in new)
        return next((ref for ref in refs if ref not in known and cluster.find(ref)), None)

    def _apply(self, release, old, new):
        """Replace the objects. Only claims and Secrets keep their identity, and what no revision has set."""
        cluster = self.clusters[release.context]
        ownership = rendered_objects.get_ownership(release.name, release.namespace)
        before = {cluster.locate(each, release.namespace): each for each in old}
        after = {cluster.locate(each, release.namespace): each for each in new}
        for ref in before:
            is_needed = ref.kind in WITH_DATA if ref in after else is_kept(cluster.find(ref) or {})
            if not is_needed:
                cluster.remove(ref)
        for ref, each in after.items():
            live = cluster.find(ref) if ref.kind in WITH_DATA else None
            rest = without(live, before.get(ref, {}), each) if live else {}
            cluster.put(
                merge_values(
                    merge_values(merge_values(rest, each), ownership), {"metadata": {"namespace": release.namespace}}
                )
            )
        rollout = Rollout(image_missing=bool({*re.findall(r":(missing\w*)", str(new))} - self.pushed))
        cluster.rollouts["Deployment", release.namespace, release.name] = rollout

    def _open(self, release):
        return Revisions(self.clusters[release.context], release.namespace, release.name)

    def _read_current(self, release):
        return self._open(release).read(max(self._open(release).list_statuses(), default=0))
