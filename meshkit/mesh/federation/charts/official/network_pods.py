"""Run the pods of the network test in one cluster, and delete them afterwards."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress

from meshkit.base.errors import DeadlineError, MeshkitError
from meshkit.base.events import Note, Progress
from meshkit.base.kubernetes import get_value
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import pod_problems
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.pod_problems import PodError
from meshkit.mesh.consul.consul_names import INJECTOR_PORT
from meshkit.mesh.federation.charts.official import network_cleanup
from meshkit.mesh.federation.charts.official import network_objects as objects
from meshkit.mesh.federation.charts.official import network_results as results
from meshkit.mesh.federation.charts.official.network_cleanup import CLIENT, LISTENER
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.pod_rules import CONSUL_PODS

TASK = "preflight"
START_S = 90.0
"""Seconds for which to wait for the pods. They need that long only if a node must start or pulls the image slowly."""

ANSWER_S = 30.0
BLOCKED_CALLS = 3
"""How many calls of the webhook must be blocked, because the rules for a new pod can take effect late."""

PORT_TEST = f"that the API server reaches pods on TCP {INJECTOR_PORT}"


def run(context: Context, dc: Datacenter, urls: Mapping[Datacenter, str], *, has_port: bool) -> list[MeshkitError]:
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
        self._kube.create(objects.create_webhook(namespace))
        self._jobs[LISTENER] = self._kube.create(objects.create_listener(self._context.federation, self._dc))
        self._kube.create(objects.create_service(self._jobs[LISTENER]))

    def _call_webhook(self) -> None:
        self._wait_for_pod(LISTENER, "Running")
        blocked: list[str] = []

        def pending() -> str:
            self._get_pod(LISTENER)
            try:
                self._kube.validate(objects.create_request(self._dc.namespace))
            except MeshkitError as error:
                outcome = results.evaluate_call(error.text)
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
            self._report(results.create_injector_error(self._dc, blocked[-1]), LISTENER)

    def _start_client(self, urls: Mapping[Datacenter, str]) -> None:
        authorities = self._context.each(self._read_ca, urls)
        targets = [(dc.name, url, authorities[dc.name]) for dc, url in urls.items()]
        self._jobs[CLIENT] = self._kube.create(objects.create_client(self._context.federation, targets))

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
        log = self._kube.logs(pod, self._dc.namespace, objects.CONTAINER, lines=2 * len(urls))
        lines = {words[0]: words[1:] for line in log.splitlines() if (words := line.split())}
        for dc, url in urls.items():
            code, *words = lines.get(dc.name) or ("", "the test's pod logged no result")
            number = int(code) if code.isdecimal() else -1
            detail = " ".join(words)
            if number in (*results.UNREACHABLE, *results.UNRESOLVED, *results.UNTRUSTED):
                error = results.create_api_server_error(self._dc, dc, url, number, detail)
                self._report(error, "" if number in results.UNTRUSTED else CLIENT)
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
        values = objects.get_values(self._context.federation, self._dc)
        real = objects.get_labels(values, section, component)
        test = objects.get_labels(values, section, job)
        return results.find_unequal_policies(self._kube.list("NetworkPolicy", self._dc.namespace), real, test)

    def _wait_for_pod(self, job: str, *phases: str) -> Manifest:
        def pending() -> str:
            phase = get_value(self._get_pod(job), "status.phase")
            return "" if phase in phases else f"pod of Job {job} not {phases[0].lower()} yet"

        left_s = max(0, round(self._deadline - self._context.clock.monotonic()))
        try:
            self._context.wait(TASK, self._dc.name, pending, timeout_s=left_s, pods={self._dc.name: f"component={job}"})
        except DeadlineError as error:
            raise MeshkitError(error.text.partition(": ")[2]) from error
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
