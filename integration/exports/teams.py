"""Act as a team that has the role edit in its namespace of two clusters, and no other rights."""

import json
import re
from contextlib import contextmanager
from dataclasses import dataclass

from expose import apps, databases
from federation.mesh import wait_for
from lab_clusters import Lab

from meshkit.base.model.exposure import CONTROLLER, SHARED_NAMESPACE
from meshkit.clusters.concurrent_calls import call_each

GUIDE = (databases.GUIDES / "service-exports.md").read_text()
TURN_ON, EXPORT, OPERATE, TURN_OFF = re.findall(r"(?s)```sh\n(.*?)```", GUIDE)

SHOP = "shop"
BANK = "bank"
"""The namespace of another team, whose objects have the same names."""

HTTP = {"name": "http", "port": 80, "targetPort": 8080, "appProtocol": "http"}
REDIS = {"name": "redis", "port": 6379}
SERVERS = f"""touch /tmp/ready; cd /tmp; {apps.NGINX % apps.PAGES}
exec redis-server --protected-mode no --save ''"""
READINESS = {"httpGet": {"path": "/ready", "port": 8080}, "periodSeconds": 1, "timeoutSeconds": 10}
CONTROLLER_USER = f"system:serviceaccount:{SHARED_NAMESPACE}:{CONTROLLER}"


def get_host(name, namespace=SHOP):
    return f"{name}.{namespace}.svc.clusterset.local"


def create_service(name, *ports, **spec):
    spec = {"selector": {"app": "servers"}, "ports": list(ports or [HTTP]), **spec}
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name, "labels": {"test": "export"}},
        "spec": spec,
    }


def create_export(name, annotations=None, **spec):
    metadata = {"name": name, "annotations": annotations or {}}
    return {"apiVersion": "multicluster.x-k8s.io/v1beta1", "kind": "ServiceExport", "metadata": metadata, "spec": spec}


@dataclass(frozen=True)
class Team:
    """Each namespace has the pod ``servers`` with nginx and Redis. It answers CLUSTER/NAMESPACE, and also calls."""

    lab: Lab
    near: str
    far: str

    def install(self):
        call_each(self.install_in, (self.near, self.far))

    def install_in(self, cluster):
        for namespace in (SHOP, BANK):
            self.lab.kubectl(cluster, "create", "namespace", namespace)
            self.lab.kubectl(cluster, "-n", namespace, "create", "serviceaccount", "test")
            self.lab.kubectl(
                cluster, "-n", namespace, "create", "rolebinding", "team", "--clusterrole=edit", f"--user={namespace}"
            )
            pod = apps.create_pod(
                "servers", SERVERS.replace("NAME", f"{cluster}/{namespace}"), readinessProbe=READINESS
            )
            pod["spec"]["serviceAccountName"] = "test"
            self.lab.apply(cluster, namespace, pod)

    def remove(self):
        call_each(
            lambda name: self.lab.kubectl(name, "delete", "namespace", SHOP, BANK, "--ignore-not-found"), self.lab.names
        )

    def kubectl(self, cluster, *arguments, namespace=SHOP, **options):
        return self.lab.kubectl(cluster, f"--as={namespace}", "-n", namespace, *arguments, **options)

    def apply(self, cluster, *manifests, namespace=SHOP):
        text = json.dumps({"apiVersion": "v1", "kind": "List", "items": manifests})
        self.kubectl(cluster, "apply", "--server-side", "-f", "-", namespace=namespace, text=text)

    def export(self, cluster, name, *ports, namespace=SHOP):
        self.apply(cluster, create_service(name, *ports), create_export(name), namespace=namespace)

    def unexport_all(self):
        for cluster in self.lab.names:
            self.lab.kubectl(cluster, "delete", "serviceexports", "--all", "-A")
            self.lab.kubectl(cluster, "delete", "services", "-A", "-l", "test=export")
        wait_for(lambda: not any(map(self.list_imports, self.lab.names)), "the end of all imports")

    def list_imports(self, cluster):
        """Return the teams' ServiceImports by NAMESPACE/NAME."""
        listed = self.lab.get(
            cluster, "serviceimports", "-A", f"--field-selector=metadata.namespace!={SHARED_NAMESPACE}"
        )
        return {"{namespace}/{name}".format(**each["metadata"]): each for each in listed["items"]}

    def wait_for_condition(self, cluster, name, kind, reason):
        """Return the message of an export's condition as soon as it has this reason."""

        def read():
            found = json.loads(self.kubectl(cluster, "get", "serviceexport", name, "-o", "json"))
            return next((each for each in found.get("status", {}).get("conditions", ()) if each["type"] == kind), {})

        wait_for(lambda: read().get("reason") == reason, f"the reason {reason} for {name}")
        return read()["message"]

    def run(self, script, cluster=None, namespace=SHOP):
        """Run a script in a pod (default: in the near cluster). Return its output, also if it fails."""
        command = ("exec", "servers", "--", "sh", "-c", f"exec 2>&1; {script}\ntrue")
        return self.kubectl(cluster or self.near, *command, namespace=namespace).strip()

    def call(self, address, **place):
        return self.run(f"curl -sS -m 3 {address}", **place)

    def wait_for_answer(self, address, text, **place):
        """Wait until several new connections get an answer, because each proxy applies a change by itself."""
        script = f"for each in 1 2 3 4 5 6 7 8 9 10; do curl -fsS -m 3 {address} || break; done"
        wait_for(
            lambda: all(line.startswith(text) for line in self.run(script, **place).split("\n")),
            f"{text} from {address}",
        )

    @contextmanager
    def unready(self, cluster):
        self.run("rm /tmp/ready", cluster)
        try:
            yield
        finally:
            self.run("touch /tmp/ready", cluster)

    @contextmanager
    def open_connection(self, host):
        """Keep a client waiting for the far Redis, and fail unless it gets its value in the end. It can't reconnect."""
        self.run(f"redis-cli -h {host} blpop queue 0 > /tmp/popped 2>&1 &")
        wait_for(lambda: "blocked_clients:1" in self.run("redis-cli info clients", self.far), "the waiting client")
        yield
        self.run("redis-cli lpush queue survived", self.far)
        wait_for(lambda: self.run("cat /tmp/popped"), "the client's output")
        assert self.run("cat /tmp/popped").split() == ["queue", "survived"]

    @contextmanager
    def scaled_down(self, cluster, namespace, workload):
        """Stop a workload with one pod."""
        self.lab.kubectl(cluster, "-n", namespace, "scale", workload, "--replicas=0")
        try:
            name = workload.partition("/")[2]
            wait_for(
                lambda: name not in self.lab.kubectl(cluster, "-n", namespace, "get", "pods"), f"the end of {name}"
            )
            yield
        finally:
            self.lab.kubectl(cluster, "-n", namespace, "scale", workload, "--replicas=1")
            self.lab.kubectl(cluster, "-n", namespace, "rollout", "status", workload, "--timeout=300s")

    def without_controller(self, cluster):
        return self.scaled_down(cluster, SHARED_NAMESPACE, f"deployment/{CONTROLLER}")


@contextmanager
def install_team(lab):
    """Yield a team with its applications, and remove its namespaces afterwards."""
    lab.meshkit("lab", "load", str(apps.build_image()), *(f"--cluster={name}" for name in lab.names))
    team = Team(lab, *lab.names)
    try:
        team.install()
        yield team
    finally:
        team.remove()
