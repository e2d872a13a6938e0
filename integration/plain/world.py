"""Create workloads, Services and faults in two lab clusters without a federation, and undo them after each test."""

from __future__ import annotations

import itertools
import json
import os
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

from lab_clusters import FIRST, SECOND, Lab
from pasting import shell
from plain import application

from meshkit.base.kubernetes import is_ready
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.lab import cluster_registry, lab_images, lab_network, wan
from meshkit.lab.lab_processes import run, wait_until

HERE, THERE = FIRST, SECOND
SPACE = f"plain-{os.getpid()}"
LONG_S = 180
NUMBERS = itertools.count(1)
RESTRICTED = {
    "runAsUser": 1000,
    "runAsNonRoot": True,
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}


def wait(condition, what):
    wait_until(condition, LONG_S, what, poll_s=0.2)


def container(name="main", **more):
    return {
        "name": name,
        "image": lab_images.PYTHON,
        "command": ["sleep", "9999"],
        "securityContext": RESTRICTED,
    } | more


class World:
    """The pod ``client`` in the first cluster, and a pod ``server`` in both. ``undo`` collects the cleanups."""

    def __init__(self, lab: Lab, folder: Path):
        self.lab, self.folder, self.undo = lab, folder, ExitStack()
        self.kube = {name: KubeClient(name, str(lab.kubeconfig)) for name in lab.names}
        self.nodes = {name: cluster_registry.find(name) for name in lab.names}
        self.source, self.user = "client", lab

    def run(self, *arguments):
        return self.user.meshkit("trace", f"{HERE}/{SPACE}/{self.source}", *arguments, check=False)

    def trace(self, *arguments):
        done = self.run(*arguments, "--yes", "-o", "json")
        assert done.stdout, done.stderr
        return json.loads(done.stdout) | {"exit_code": done.returncode}

    def expect(self, outcome, *arguments, text=""):
        """Trace, and compare the verdict and the cause's code with ``outcome``. The result must contain ``text``."""
        found = self.trace(*arguments)
        shown = json.dumps(found)
        print(shown)  # noqa: T201 - for the report of a failed test
        code = found["cause"]["code"] if found["cause"] else ""
        assert f"{found['verdict']} {code}".strip() == outcome
        assert text in shown
        assert "canary" not in shown
        return found

    def start_watch(self, *arguments, duration="10m"):
        command = [Path(sys.executable).with_name("meshkit"), "trace", f"{HERE}/{SPACE}/{self.source}", *arguments]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        options = ["--watch", "--for", duration, "--yes", "-o", "json"]
        process = self.undo.enter_context(subprocess.Popen([*command, *options], env=self.lab.environment, **pipes))
        self.undo.callback(process.kill)
        assert any("the path works" in line for line in process.stderr)
        return process

    def get(self, kind, name, at=HERE):
        return self.kube[at].get(Ref(kind, name, SPACE))

    def address(self, pod="server", at=HERE):
        return self.get("Pod", pod, at)["status"]["podIP"]

    def create(self, version, kind, name="", at=HERE, labels=None, **body):
        name = name or f"{kind.lower()}-{next(NUMBERS)}"
        metadata = {"name": name, "namespace": SPACE, "labels": labels or {}}
        manifest = {"apiVersion": version, "kind": kind, "metadata": metadata, **body}
        self.lab.kubectl(at, "create", "-f", "-", text=json.dumps(manifest))
        self.undo.callback(self.lab.kubectl, at, "-n", SPACE, "delete", kind, name, "--ignore-not-found")
        return name

    def define(self, group, version, kind, plural, at=HERE):
        """Install a CRD that accepts all fields, as a stand-in for the CRD of another project."""
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        versions = [{"name": version, "served": True, "storage": True, "schema": schema}]
        spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": versions}
        ref = Ref("CustomResourceDefinition", f"{plural}.{group}")
        metadata = {"name": ref.name, "annotations": {"api-approved.kubernetes.io": "unapproved"}}
        manifest = {"apiVersion": "apiextensions.k8s.io/v1", "kind": ref.kind, "metadata": metadata, "spec": spec}
        self.kube[at].create(manifest)
        self.undo.callback(self.lab.kubectl, at, "delete", "crd", ref.name)
        wait(lambda: ref.name in self.lab.kubectl(at, "api-resources", "-o", "name", check=False), ref.name)

    def pod(self, name="", at=HERE, *, app="", until=is_ready, **spec):
        name = name or f"pod-{next(NUMBERS)}"
        spec = {"containers": [container()], "terminationGracePeriodSeconds": 0, "enableServiceLinks": False} | spec
        self.create("v1", "Pod", name, at, {"app": app or name}, spec=spec)
        wait(lambda: until(self.get("Pod", name, at)), f"pod {name}")
        return name

    def client(self, env=None, **spec):
        """Trace from a new pod."""
        variables = [{"name": name, "value": value} for name, value in (env or {}).items()]
        self.source = self.pod(**{"containers": [container(env=variables)], **spec})

    def server(self, name="", at=HERE, *, app="", default="200", sidecars=(), **more):
        main = container(
            command=["/usr/local/bin/python3", "/files/application.py"],
            env=[{"name": "DEFAULT", "value": default}],
            ports=[{"name": "web", "containerPort": application.HTTP}],
            volumeMounts=[{"name": "files", "mountPath": "/files"}],
            startupProbe={"tcpSocket": {"port": application.HTTP}, "periodSeconds": 1, "failureThreshold": LONG_S},
        )
        low_ports = {"sysctls": [{"name": "net.ipv4.ip_unprivileged_port_start", "value": "0"}]}
        volumes = [{"name": "files", "secret": {"secretName": "files"}}]
        return self.pod(
            name, at, app=app, containers=[main | more, *sidecars], volumes=volumes, securityContext=low_ports
        )

    def service(self, target=application.HTTP, at=HERE, *, port=80, app="server", endpoints=1, **spec):
        """Create a Service, and wait until kube-proxy has its rules."""
        spec = {"selector": {"app": app}, "ports": [{"port": port, "targetPort": target}]} | spec
        name = self.create("v1", "Service", at=at, spec=spec)
        if spec.get("clusterIP") != "None":
            self.await_rule(f"{name} ->" if endpoints else f"{name} has no endpoints", at, endpoints or 1)
        return name

    def balancer(self, target=application.HTTP, **spec):
        """Create a load balancer in the second cluster, and return the Service's name and its port."""
        port = 20_000 + next(NUMBERS)
        name = self.service(target, THERE, port=port, type="LoadBalancer", **spec)
        wait(lambda: self.get("Service", name, THERE)["status"]["loadBalancer"], "the load balancer's address")
        if spec.get("endpoints", 1):
            self.await_rule(f"{name} loadbalancer IP", THERE)
        return name, port

    def remote(self, target=application.HTTP, **spec):
        """Create a load balancer, and return the arguments that trace its URL."""
        return f"http://{self.nodes[THERE].address}:{self.balancer(target, **spec)[1]}", "--context", THERE

    def endpoint(self, service, address, at=HERE, node=None, port=application.HTTP):
        body = {"ports": [{"name": "", "port": port}], "endpoints": [{"addresses": [address], "nodeName": node}]}
        labels = {"kubernetes.io/service-name": service}
        self.create("discovery.k8s.io/v1", "EndpointSlice", at=at, labels=labels, addressType="IPv4", **body)
        self.await_rule(f"{service} has no local endpoints" if node else f"{service} ->", at)

    def await_rule(self, comment, at=HERE, count=1):
        wait(lambda: self.on_node(at, "iptables-save").count(f"{SPACE}/{comment}") >= count, comment)

    def policy(self, app, at=HERE, **rules):
        """Create a policy with ``ingress`` or ``egress`` rules, and wait until the lab enforces it."""
        before = self.read_filter(at)
        self.undo.callback(wait, lambda: self.read_filter(at).count(" drop") == before.count(" drop"), "the old rules")
        spec = {"podSelector": {"matchLabels": {"app": app}}, "policyTypes": [each.title() for each in rules], **rules}
        name = self.create("networking.k8s.io/v1", "NetworkPolicy", at=at, spec=spec)
        wait(lambda: self.read_filter(at) != before, "the policy's rules")
        return name

    def read_filter(self, at):
        return self.on_node(at, "nft", "list", "table", "ip", "meshkit_policies")

    def on_node(self, at, *command, text=None):
        return run(*lab_network.enter(self.nodes[at]), *command, text=text)

    def filter(self, at, hook, *rules, kind="filter", priority=-150, objects=""):
        """Add rules to a node's packet filter, and return the name of their table."""
        table = f"fault{os.getpid()}x{next(NUMBERS)}"
        chain = f"chain c {{ type {kind} hook {hook} priority {priority}; {'; '.join(rules)}; }}"
        self.on_node(at, "nft", "-f", "-", text=f"table ip {table} {{\n{objects}\n{chain}\n}}\n")
        self.undo.callback(self.on_node, at, "nft", "delete", "table", "ip", table)
        return table

    def in_pod(self, marker, *command, text=None):
        """Run a command of this machine in the network of the process whose command line contains a marker."""
        for file in Path("/proc").glob("[0-9]*/cmdline"):
            with suppress(OSError):
                if marker.encode() in file.read_bytes():
                    return run("nsenter", f"--net={file.parent}/ns/net", *command, text=text)
        raise AssertionError(marker)

    def link(self, **change):
        for at in self.nodes:
            self.undo.callback(self.on_node, at, "ip", "route", "flush", "cache")  # forgets learned MTUs
        self.undo.callback(wan.set_link, *self.nodes.values(), wan.LinkChange(**vars(wan.links()[HERE, THERE])))
        wan.set_link(*self.nodes.values(), wan.LinkChange(**change))

    def route_pods(self):
        self.undo.enter_context(self.lab.switched("--routed-pods"))

    def allow_privileges(self):
        label = ("label", "--overwrite", "namespace", SPACE)
        self.lab.kubectl(HERE, *label, "pod-security.kubernetes.io/enforce=privileged")
        self.undo.callback(self.lab.kubectl, HERE, *label, "pod-security.kubernetes.io/enforce=restricted")

    def use_test_dns(self):
        """Trace from a pod that asks the server's DNS. Return the label for which that returns the server's address."""
        options = [{"name": "ndots", "value": "2"}]
        settings = {"nameservers": [self.address()], "searches": ["a.local", "b.local", "c.local"], "options": options}
        self.client(dnsPolicy="None", dnsConfig=settings)
        return self.address().replace(".", "-")

    def paste(self, fix):
        """Run the kubectl command at the end of a fix in a shell."""
        done = shell.paste(self.lab, fix[fix.index("kubectl ") :])
        assert done.returncode == 0, done.stderr

    def allow(self, fix, at):
        """Paste a fix with a NetworkPolicy, and wait until the lab enforces the policy."""
        before = self.read_filter(at)
        self.undo.callback(self.paste, fix.replace(" apply ", " delete "))
        self.paste(fix)
        wait(lambda: self.read_filter(at) != before, "the policy's rules")
