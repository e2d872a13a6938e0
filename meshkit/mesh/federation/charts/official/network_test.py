"""Test the connections that only the official chart needs, before Consul is installed.

- Each API server calls the injector's webhooks. A temporary webhook takes the same path to a Job that listens. The
  pod proxy may not, because it connects to the pod's address, whereas webhooks can use the Service's.
- The primary's servers call each secondary's API server to verify logins, and trust only that cluster's CA. A Job in
  the primary's cluster does the same with curl.

Only a connection that is certainly blocked stops the run, with the rule that the cluster's platform needs. The Jobs
end and disappear by themselves if meshkit is killed, together with the Service. The webhook matches only one
ConfigMap, which is never stored.
"""

from __future__ import annotations

import ipaddress
import os
import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Literal
from urllib.parse import urlsplit

import yaml

from meshkit.base.errors import CombinedError, DeadlineError, MeshkitError
from meshkit.base.events import Note, Progress
from meshkit.base.kubernetes import MANAGED, get_name, get_value, is_selected
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.base.yaml import yaml_loader
from meshkit.clusters import pod_problems
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.pod_problems import PodError
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.protected_objects import is_managed
from meshkit.mesh.consul import pod_placement
from meshkit.mesh.consul.common_values import PLACEHOLDER_ADDRESS
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE, INJECTOR_PORT, NETWORK_TEST
from meshkit.mesh.federation import new_namespaces
from meshkit.mesh.federation.charts.official import network_cleanup, official_values
from meshkit.mesh.federation.charts.official.network_cleanup import CLIENT, LISTENER, WEBHOOK_KIND
from meshkit.mesh.federation.charts.official.official_values import SERVER_USER, create_values
from meshkit.mesh.federation.context import CONSUL_PODS, Context

TASK = "preflight"
SKIP = "MESHKIT_SKIP_NETWORK_TEST"


@dataclass(frozen=True)
class _Scope:
    """The clusters in which to test the injector's port, and the URLs of the API servers to test from the primary."""

    ports: Sequence[Datacenter]
    urls: Mapping[Datacenter, str]


def plan(context: Context) -> tuple[Change, ...]:
    """Return the tests that ``act`` runs, and the webhooks of killed runs that it deletes."""
    scope = _find_scope(context)
    why = "not tested yet, because the test needs a pod"
    changes = list(network_cleanup.plan(context))
    changes += (Change("verify", PORT_TEST, dc.name, why) for dc in scope.ports)
    doubts = context.each(lambda dc: _find_doubt(context, scope.urls[dc]), scope.urls)
    for dc, url in scope.urls.items():
        what = f"that pods in {context.federation.primary.name} reach the API server {url}"
        changes.append(Change("verify", what, dc.name, "; ".join(filter(None, (why, doubts[dc.name])))))
    return tuple(changes)


def act(context: Context) -> None:
    """Run the tests in all clusters at the same time. Raise an error with all connections that are blocked.

    Report a test that has no result with a note, because the installation may still succeed.
    """
    primary = context.federation.primary
    scope = _find_scope(context)
    network_cleanup.act(context)
    context.each(lambda dc: new_namespaces.create_namespace(context, dc), scope.ports)
    involved = [dc for dc in context.federation.datacenters if dc in scope.ports or (dc is primary and scope.urls)]

    def test(dc: Datacenter) -> list[MeshkitError]:
        return _test_cluster(context, dc, scope.urls if dc.primary else {}, has_port=dc in scope.ports)

    problems = tuple(problem for found in context.each(test, involved).values() for problem in found)
    if problems:
        error = _combine(context, problems)
        new_namespaces.note_namespaces(context, error, scope.ports)
        raise error


def _combine(context: Context, problems: tuple[MeshkitError, ...]) -> CombinedError:
    number = f"{len(problems)} problems" if len(problems) > 1 else "a problem"
    text = f"the network test found {number}, and meshkit installed nothing"
    hint = "fix this and run the command again"
    light = "the light chart, which doesn't need these connections"
    if any(isinstance(problem, PodError) for problem in problems):  # both charts need the image
        return CombinedError(text, problems, hint=hint)
    if context.state.identity():  # a federation can't change its chart
        return CombinedError(text, problems, hint=f"{hint}. Only a new federation can use {light}")
    hint += f". Or use {light} but injects no sidecars: set 'chart: light' in mesh.yaml, or use --chart light"
    return CombinedError(text, problems, hint=hint)


def _find_scope(context: Context) -> _Scope:
    """Return the connections that Consul doesn't use yet."""
    federation = context.federation
    identity = context.state.identity()
    if os.environ.get(SKIP) == "1":
        return _Scope((), {})
    new = network_cleanup.find_new(context)
    before = {dc.name: _get_url(dc) for dc in identity.federation.secondaries} if identity else {}
    has_new_primary = federation.primary in new
    changed = (dc for dc in federation.secondaries if has_new_primary or dc in new or _has_moved(dc, before))
    return _Scope(new, {dc: _get_url(dc) for dc in changed})


def _has_moved(datacenter: Datacenter, before: Mapping[str, str]) -> bool:
    return before.get(datacenter.name) not in (None, "", _get_url(datacenter))


def _get_url(datacenter: Datacenter) -> str:
    return str(get_value(datacenter.values, "global.federation.k8sAuthMethodHost") or datacenter.api_server).rstrip("/")


def _find_doubt(context: Context, url: str) -> str:
    try:
        return find_doubt(url, context.resolve(urlsplit(url).hostname or ""))
    except ValueError:
        return "the URL is invalid"


START_S = 90.0
"""Seconds for which to wait for the pods. They need that long only if a node must start or pulls the image slowly."""

ANSWER_S = 30.0
BLOCKED_CALLS = 3
"""How many calls of the webhook must be blocked, because the rules for a new pod can take effect late."""

PORT_TEST = f"that the API server reaches pods on TCP {INJECTOR_PORT}"


def _test_cluster(
    context: Context, dc: Datacenter, urls: Mapping[Datacenter, str], *, has_port: bool
) -> list[MeshkitError]:
    """Connect to API servers from a cluster, and with ``has_port``, test the injector's port. Return the problems."""
    context.observe(Progress(TASK, "testing the network", dc.name))
    network_cleanup.delete(context, dc)
    test = _ClusterTest(context, dc)
    try:
        return test.run(urls, has_port=has_port)
    finally:
        with suppress(MeshkitError):  # the objects expire, and the next run deletes the webhook
            network_cleanup.delete(context, dc)


class _ClusterTest:
    """The tests whose pods run in one cluster."""

    def __init__(self, context: Context, datacenter: Datacenter) -> None:
        self._context = context
        self._dc = datacenter
        self._kube = context.kube[datacenter.name]
        self._deadline = context.clock.monotonic() + min(START_S, context.timeout_s)
        self._jobs: dict[str, Manifest] = {}
        self._problems: list[MeshkitError] = []

    def run(self, urls: Mapping[Datacenter, str], *, has_port: bool) -> list[MeshkitError]:
        """Return the problems. The client runs while meshkit calls the webhook."""
        what = "that pods reach the API servers of the secondaries"
        has_listener = has_port and self._try(PORT_TEST, self._start_listener)
        has_client = bool(urls) and self._try(what, lambda: self._start_client(urls))
        if has_listener:
            self._try(PORT_TEST, self._call_webhook)
        if has_client and not any(isinstance(problem, PodError) for problem in self._problems):
            self._try(what, lambda: self._read_client(urls))
        return self._problems

    def _try(self, what: str, work: Callable[[], None]) -> bool:
        """Run a part of a test, and return whether it ended. Raise only errors that end the whole run."""
        try:
            work()
        except MeshkitError as error:
            self._context.acquire_lease()  # raises the error again if another run has the lease
            self._context.clock.sleep(0)  # raises the error again after Ctrl-C
            if image := self._find_image_error():
                self._problems.append(image)
            else:
                self._note(what, error.text)
            return False
        return True

    def _note(self, what: str, why: str) -> None:
        self._context.observe(Note(f"could not verify {what}, continuing anyway: {why}", self._dc.name))

    def _start_listener(self) -> None:
        namespace = self._kube.get(Ref("Namespace", self._dc.namespace))
        if namespace is None:
            raise MeshkitError(f"namespace {self._dc.namespace} was deleted")
        self._kube.create(create_webhook(namespace))
        self._jobs[LISTENER] = self._kube.create(create_listener(self._context.federation, self._dc))
        self._kube.create(create_service(self._jobs[LISTENER]))

    def _call_webhook(self) -> None:
        self._wait_for_pod(LISTENER, "Running")
        blocked: list[str] = []

        def pending() -> str:
            self._get_pod(LISTENER)
            try:
                self._kube.validate(create_request(self._dc.namespace))
            except MeshkitError as error:
                outcome = _evaluate_call(error.text)
                if outcome == "reached":
                    blocked.clear()
                    return ""
                if outcome == "unknown":
                    return f"no response from the test's pod yet: {error.text}"
                blocked.append(error.text)
                return "" if len(blocked) >= BLOCKED_CALLS else "no response from the test's pod yet"
            return "the test's webhook not called yet"

        self._context.wait(TASK, self._dc.name, pending, timeout_s=ANSWER_S)
        if blocked:
            self._report(_create_injector_error(self._dc, blocked[-1]), LISTENER)

    def _start_client(self, urls: Mapping[Datacenter, str]) -> None:
        authorities = self._context.each(self._read_ca, urls)
        targets = [(dc.name, url, authorities[dc.name]) for dc, url in urls.items()]
        self._jobs[CLIENT] = self._kube.create(create_client(self._context.federation, targets))

    def _read_ca(self, dc: Datacenter) -> str:
        """Return the CA that a cluster gives to service accounts, and that the chart copies to the auth method."""
        kube = self._context.kube[dc.name]
        ref = Ref("ConfigMap", "kube-root-ca.crt", dc.namespace)

        def read() -> str:
            return str(((kube.get(ref) or {}).get("data") or {}).get("ca.crt") or "")

        missing = f"{ref} not created in {dc.name} yet"
        self._context.wait(TASK, dc.name, lambda: "" if read() else missing, timeout_s=ANSWER_S)
        return read()

    def _read_client(self, urls: Mapping[Datacenter, str]) -> None:
        self._wait_for_pod(CLIENT, "Running", "Succeeded")
        self._deadline = self._context.clock.monotonic() + ANSWER_S
        pod = self._wait_for_pod(CLIENT, "Succeeded")["metadata"]["name"]
        log = self._kube.logs(pod, self._dc.namespace, CONTAINER, lines=2 * len(urls))
        lines = {words[0]: words[1:] for line in log.splitlines() if (words := line.split())}
        for dc, url in urls.items():
            code, *words = lines.get(dc.name) or ("", "the test's pod logged no result")
            number = int(code) if code.isdecimal() else -1
            detail = " ".join(words)
            if number in (*UNREACHABLE, *UNRESOLVED, *UNTRUSTED):
                error = _create_api_server_error(self._dc, dc, url, number, detail)
                self._report(error, "" if number in UNTRUSTED else CLIENT)
            elif number:
                self._note(f"that pods reach the API server {url}", detail or f"exit code {code}")

    def _report(self, error: MeshkitError, job: str) -> None:
        """Add a problem, unless a NetworkPolicy may block the Job's pod and allow the pod that it replaces."""
        unequal = self._find_unequal_policies(job) if job else ()
        if unequal:
            why = f"NetworkPolicy {', '.join(unequal)} may treat Consul's pods differently from the test's pod"
            self._context.observe(Note(f"{error.text}. Continuing anyway, because {why}", error.scope))
        else:
            self._problems.append(error)

    def _find_unequal_policies(self, job: str) -> list[str]:
        section = "server" if job == CLIENT else "connectInject"
        component = "server" if job == CLIENT else "connect-injector"
        values = get_values(self._context.federation, self._dc)
        real = get_labels(values, section, component)
        test = get_labels(values, section, job)
        return find_unequal_policies(self._kube.list("NetworkPolicy", self._dc.namespace), real, test)

    def _wait_for_pod(self, job: str, *phases: str) -> Manifest:
        def pending() -> str:
            phase = get_value(self._get_pod(job), "status.phase")
            return "" if phase in phases else f"pod of Job {job} not {phases[0].lower()} yet"

        left_s = max(0, round(self._deadline - self._context.clock.monotonic()))
        try:
            self._context.wait(TASK, self._dc.name, pending, timeout_s=left_s, pods={self._dc.name: f"component={job}"})
        except DeadlineError as error:
            raise MeshkitError(error.reason) from error
        return self._get_pod(job)

    def _get_pod(self, job: str) -> Manifest:
        """Return a Job's pod, or an empty mapping. Raise MeshkitError if the pod has failed."""
        pod = next(self._list_pods(job), {})
        if get_value(pod, "status.phase") == "Failed":
            problem = pod_problems.find_problem(self._kube, self._dc, pod, CONSUL_PODS)
            raise MeshkitError(problem.text if problem else f"pod {pod['metadata']['name']} failed")
        return pod

    def _list_pods(self, job: str) -> Iterator[Manifest]:
        """Yield the pods of a Job. The pods of an earlier run's Job with the same name may still exist."""
        for pod in self._kube.list("Pod", self._dc.namespace, selector=f"component={job}"):
            owners = {owner["uid"] for owner in pod["metadata"].get("ownerReferences") or ()}
            if self._jobs[job]["metadata"]["uid"] in owners:
                yield pod

    def _find_image_error(self) -> PodError | None:
        """Return an error if a node failed to pull the image, which Consul's servers need too."""
        for pod in (pod for job in self._jobs for pod in self._list_pods(job)):
            reasons = {get_value(status, "state.waiting.reason") for status in pod_problems.get_container_statuses(pod)}
            if reasons & pod_problems.IMAGE_REASONS and (
                found := pod_problems.find_problem(self._kube, self._dc, pod, CONSUL_PODS)
            ):
                is_known = found.hint in CONSUL_PODS.get_registry_hints().values()
                hint = found.hint if is_known else "use a mirror that the nodes reach: --image-registry HOST"
                return PodError(found.text, hint=hint, scope=self._dc.name)
        return None


CONTAINER = "test"
WEBHOOK_NAME = "network-test.meshkit.dev"
WEBHOOK_TIMEOUT_S = 4

# Seconds after which Kubernetes stops a Job, and for which it keeps a Job that has ended.
DEADLINE_S = 150
KEPT_S = 60

PROXY_VARIABLES = frozenset({"HTTPS_PROXY", "NO_PROXY"})
_REQUEST_LABELS = {"meshkit.dev/network-test": "request"}

_LISTEN = f"""\
command -v nc || exit 127
while :; do echo 'HTTP/1.0 400 Bad Request' | nc -l -p {INJECTOR_PORT} >/dev/null || sleep 1; done
"""
"""Responds without TLS. The API server's error about that response shows that it reached the pod."""

_CONNECT = """\
connect() {
  printf '%s\\n' "$3" >"/tmp/$1"
  for limit in 3 3 6; do
    error=$(curl -gsS -o /dev/null -m $limit --cacert "/tmp/$1" --capath /none --url "$2/version" 2>&1)
    code=$?
    [ $code = 0 ] && break
    sleep 1
  done
  echo "$1 $code $(echo "$error" | head -n 1)"
}
while [ $# -gt 0 ]; do connect "$1" "$2" "$3" & shift 3; done
wait
"""
"""Prints a line for each datacenter with its name, curl's exit code and curl's error.

Without ``--capath``, curl would also trust the image's public CAs, which Consul doesn't.
"""


def get_values(federation: Federation, datacenter: Datacenter) -> Mapping[str, Any]:
    """Return the values of a datacenter's Consul release, before the gateways have addresses."""
    addresses = dict.fromkeys((datacenter.name, federation.primary.name), PLACEHOLDER_ADDRESS)
    return create_values(federation, datacenter, addresses)


def create_listener(federation: Federation, datacenter: Datacenter) -> Manifest:
    """Create the Job that listens on the injector's port, on a node on which the injector could run."""
    fields = {"command": ["/bin/sh", "-c", _LISTEN], "resources": _create_resources(32)}
    return _create_job(federation, datacenter, LISTENER, "connectInject", fields)


def create_client(federation: Federation, targets: Sequence[tuple[str, str, str]]) -> Manifest:
    """Create the Job that connects to API servers like the primary's servers. A target is a name, a URL and a CA."""
    variables = get_value(federation.primary.values, "server.extraEnvironmentVars")
    given = variables.items() if isinstance(variables, Mapping) else ()
    fields = {
        "command": ["/bin/sh", "-c", _CONNECT, "sh", *(word for target in targets for word in target)],
        "env": [{"name": name, "value": str(value)} for name, value in given if str(name).upper() in PROXY_VARIABLES],
        "resources": _create_resources(32 + 4 * len(targets)),  # all requests run at the same time
    }
    return _create_job(federation, federation.primary, CLIENT, "server", fields)


def create_service(listener: Manifest) -> Manifest:
    """Create a Service like the injector's for the listener's existing Job."""
    metadata = {"name": NETWORK_TEST, "namespace": listener["metadata"]["namespace"], "labels": dict(MANAGED)}
    metadata["ownerReferences"] = [pod_specs.create_owner_reference(listener)]
    spec = {"selector": {"component": LISTENER}, "ports": [{"port": 443, "targetPort": INJECTOR_PORT}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}


def create_webhook(namespace: Manifest) -> Manifest:
    """Create the webhook configuration that calls the listener. It is deleted with the existing ``namespace``."""
    name = namespace["metadata"]["name"]
    hook = {
        "name": WEBHOOK_NAME,
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "failurePolicy": "Fail",
        "timeoutSeconds": WEBHOOK_TIMEOUT_S,
        "clientConfig": {"service": {"name": NETWORK_TEST, "namespace": name}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]}],
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}},
        "objectSelector": {"matchLabels": dict(_REQUEST_LABELS)},
    }
    owners = [pod_specs.create_owner_reference(namespace)]
    metadata = {"name": NETWORK_TEST, "labels": dict(MANAGED), "ownerReferences": owners}
    version = "admissionregistration.k8s.io/v1"
    return {"apiVersion": version, "kind": WEBHOOK_KIND, "metadata": metadata, "webhooks": [hook]}


def create_request(namespace: str) -> Manifest:
    """Create the object for a dry run that makes the API server call the webhook."""
    metadata = {"name": NETWORK_TEST, "namespace": namespace, "labels": MANAGED | _REQUEST_LABELS}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}


def get_labels(values: Mapping[str, Any], section: str, component: str) -> dict[str, str]:
    """Return the labels of a pod with the values in ``section``. The chart's webhook ignores pods with these labels."""
    extra = (get_value(values, f"{where}.extraLabels") for where in (section, "global"))
    theirs = {key: str(value) for labels in extra if isinstance(labels, Mapping) for key, value in labels.items()}
    return theirs | {"app": "consul", "release": CONSUL_RELEASE, "component": component}


def _create_job(federation: Federation, datacenter: Datacenter, name: str, section: str, fields: Manifest) -> Manifest:
    """Create a Job with the servers' image. Its pod is placed like the pods with the values in ``section``."""
    values = get_values(federation, datacenter)
    image = get_value(values, "server.image") or get_value(values, "global.image")
    container = pod_specs.create_container(
        CONTAINER,
        image=image or official_values.get_server_image(federation, datacenter),
        imagePullPolicy=get_value(values, "global.imagePullPolicy") or "IfNotPresent",
        volumeMounts=[{"name": "tmp", "mountPath": "/tmp"}],  # noqa: S108 - in the pod
        **fields,
    )
    labels = get_labels(values, section, name)
    template = pod_specs.create_template(
        [container],
        user=pod_specs.ASSIGNED_USER
        if get_value(values, "global.openshift.enabled")
        else pod_specs.User(uid=SERVER_USER),
        labels=labels,
        volumes=[{"name": "tmp", "emptyDir": {}}],
        restartPolicy="Never",
        terminationGracePeriodSeconds=0,
        imagePullSecrets=get_value(values, "global.imagePullSecrets") or [],
        priorityClassName=get_value(values, f"{section}.priorityClassName") or "",
        affinity=_get_affinity(values, section),
        **pod_placement.get_placement(datacenter, section).to_spec(),
    )
    namespace = datacenter.namespace
    return pod_specs.create_job(
        name, template, namespace=namespace, deadline_s=DEADLINE_S, kept_s=KEPT_S, labels=labels
    )


def _get_affinity(values: Mapping[str, Any], section: str) -> Manifest:
    """Return the user's node affinity, unless only Helm's templates can evaluate it."""
    try:
        affinity = yaml.load(str(get_value(values, f"{section}.affinity")), yaml_loader.SAFE)  # noqa: S506 - safe
    except yaml_loader.ERRORS:
        return {}
    nodes = get_value(affinity, "nodeAffinity")
    return {"nodeAffinity": nodes} if nodes else {}


def _create_resources(memory_mi: int) -> Manifest:
    return {"requests": {"cpu": "10m", "memory": f"{memory_mi}Mi"}, "limits": {"memory": f"{memory_mi}Mi"}}


Outcome = Literal["reached", "blocked", "unknown"]

_RESPONDED = ("server gave HTTP response to HTTPS client", "does not look like a TLS handshake")
_DROPPED = ("deadline exceeded", "i/o timeout", "Client.Timeout", "timed out", "no route to host", "is unreachable")
_OVERLAY = "Address is not allowed"
"""The error of EKS for pod addresses outside the VPC (kubernetes-sigs/jobset#977)."""

UNRESOLVED = (6,)
UNTRUSTED = (51, 60)
UNREACHABLE = (5, 7, 28, 35, 52, 55, 56)
"""Exit codes of curl. Other codes say nothing about the network."""

_PROXIES = re.compile(r"\.gke\.goog\b|/k8s/clusters/|\bteleport\b")
"""Parts of the URLs of GKE's DNS endpoint, Rancher and Teleport."""


def _evaluate_call(message: str) -> Outcome:
    """Return what the API server's error says about the path to the webhook.

    A refused connection says nothing, because a new Service refuses connections until it has endpoints.
    """
    if WEBHOOK_NAME not in message:
        return "unknown"
    if any(part in message for part in _RESPONDED):
        return "reached"
    return "blocked" if any(part in message for part in (*_DROPPED, _OVERLAY)) else "unknown"


def _create_injector_error(datacenter: Datacenter, message: str) -> MeshkitError:
    """Return the error for an API server that can't reach the injector's port."""
    platform = get_platform(datacenter.platform)
    hint = platform.injector_rule if platform else ""
    if _OVERLAY in message:
        hint = "use a CNI plugin that gives pods addresses of the VPC, because the API server can't reach others"
    hint = hint or f"allow TCP {INJECTOR_PORT} from the API server to pods in your firewalls and NetworkPolicies"
    return MeshkitError(
        f"the API server can't reach pods on TCP {INJECTOR_PORT}, which Consul's injector needs",
        hint=hint.replace("CONTEXT", shlex.quote(datacenter.context)),
        detail=message,
        scope=datacenter.name,
    )


def _create_api_server_error(primary: Datacenter, target: Datacenter, url: str, code: int, detail: str) -> MeshkitError:
    """Return the error for an API server to which curl could not connect from the primary."""
    setting = f"in mesh.yaml: datacenters.{target.name}.k8sAuthMethodHost"
    if code in UNTRUSTED:
        text = f"the certificate of {url} is not from the cluster's own CA, or not valid for that address"
        hint = f"set the API server's direct URL, without a proxy such as Rancher or GKE's DNS endpoint, {setting}"
    elif code in UNRESOLVED:
        text = f"pods in {primary.name} can't resolve the host name of the API server {url}"
        hint = f"make the name resolvable in {primary.name}, or set another URL {setting}"
    else:
        platform = get_platform(target.platform)
        rule = (platform.api_server_rule if platform else "") or "allow the primary's outbound addresses there"
        text = f"pods in {primary.name} can't reach the API server {url}"
        hint = f"check the URL, which you can set {setting}. If it is right, "
        hint += rule.replace("CONTEXT", shlex.quote(target.context))
    text += ", so Consul's servers can't verify logins from this cluster"
    return MeshkitError(text, hint=hint, detail=detail, scope=target.name)


def find_doubt(url: str, addresses: Iterable[str]) -> str:
    """Return why the primary may be unable to use an API server's URL, or an empty string."""
    if _PROXIES.search(url):
        return "the URL seems to belong to a proxy, whose certificate Consul doesn't trust"
    is_private = any(ipaddress.ip_address(address).is_private for address in addresses)
    return f"{urlsplit(url).hostname} is in a private network" if is_private else ""


def find_unequal_policies(policies: Sequence[Manifest], real: Mapping[str, str], test: Mapping[str, str]) -> list[str]:
    """Return the NetworkPolicies that select only one of two pods with these labels.

    The chart's pods have more labels than meshkit knows, so a policy for an unknown label may select the real pod.
    meshkit's own policy blocks nothing that the test sends.
    """
    known = {*real, *test}

    def is_unequal(selector: Manifest) -> bool:
        on_known_labels = {
            "matchLabels": {key: value for key, value in (selector.get("matchLabels") or {}).items() if key in known},
            "matchExpressions": [each for each in selector.get("matchExpressions") or () if each["key"] in known],
        }
        return is_selected(on_known_labels, real) != is_selected(selector, test)

    foreign = (policy for policy in policies if not is_managed(policy["metadata"]))
    return [get_name(policy) for policy in foreign if is_unequal(policy["spec"].get("podSelector") or {})]
