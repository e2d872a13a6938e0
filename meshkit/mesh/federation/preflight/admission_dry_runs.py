"""Send changed workloads with their pods and volume claims, and the load balancer, through server-side dry runs.

Quotas, LimitRanges and admission policies then fail before meshkit creates a load balancer. The objects look as Helm
and Kubernetes' controllers would send them. Dry runs don't add up in a quota, so one pod or claim stands for several.

A dry run needs the namespace, because another one has other rules. So ``plan`` tests existing namespaces, and ``act``
creates the others.
"""

from __future__ import annotations

import math
import os
import re
import uuid
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from meshkit.base.errors import CombinedError, ConflictError, ForbiddenError, MeshkitError, UnreachableError
from meshkit.base.events import Note
from meshkit.base.files.inputs import MIB
from meshkit.base.kubernetes import get_value, merge_values
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import pod_problems
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_each, call_together
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.protected_objects import CLAIM
from meshkit.deploy.helm_releases import ReleaseSpec
from meshkit.mesh.consul.common_values import PLACEHOLDER_ADDRESS
from meshkit.mesh.consul.consul_names import GATEWAY
from meshkit.mesh.federation import mesh_manifests, new_namespaces
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import mesh_releases
from meshkit.mesh.federation.mesh_manifests import get_ref
from meshkit.mesh.federation.preflight import chart_checks
from meshkit.mesh.federation.preflight.node_capacity import parse_quantity

SKIP = "MESHKIT_SKIP_ADMISSION_TEST"
REQUESTS_AT_ONCE = 8
EXCEEDED = "exceeded quota"

_PREFIX = re.compile(r'\S+ "[^"]+" is (?:forbidden|invalid): ')
_ACCOUNT = re.compile(r"service[ _-]?account", re.IGNORECASE)


@dataclass(frozen=True)
class _Refusal:
    """What the API server refuses, with its message."""

    what: str
    answer: str
    hint: str


def plan(context: Context) -> tuple[Change, ...]:
    """Test the existing namespaces, and return the tests that ``act`` runs. Raise an error with all refusals."""
    missing = _find_without_namespace(context)
    problems = find_problems(context, [dc for dc in context.federation.datacenters if dc not in missing])
    if problems:
        raise combine_problems(problems, "changed nothing")
    why = "the namespace doesn't exist yet"
    return tuple(Change("verify", "that the cluster admits Consul's pods", dc.name, why) for dc in missing)


def act(context: Context) -> None:
    """Create the missing namespaces and test them. Raise an error with all refusals."""
    missing = _find_without_namespace(context)
    context.each(partial(new_namespaces.create_namespace, context), missing)
    if problems := find_problems(context, missing):
        error = combine_problems(problems, "installed nothing")
        new_namespaces.note_namespaces(context, error, missing)
        raise error


def find_problems(context: Context, datacenters: Sequence[Datacenter]) -> tuple[MeshkitError, ...]:
    """Return an error for each reason why these datacenters' namespaces refuse a workload or its pods."""
    if not datacenters or _is_skipped(context):
        return ()
    known, _ = context.try_each(partial(mesh_releases.get_gateway_address, context))
    addresses = {dc.name: known.get(dc.name) or PLACEHOLDER_ADDRESS for dc in context.clusters}
    found, failed = context.try_each(lambda dc: _test_datacenter(context, dc, addresses), datacenters)
    return (*failed.values(), *(problem for problems in found.values() for problem in problems))


def _is_skipped(context: Context) -> bool:
    """Return whether to skip the test. A GitOps controller has its own identity, and may be applying the charts."""
    return context.federation.gitops or os.environ.get(SKIP) == "1"


def _find_without_namespace(context: Context) -> list[Datacenter]:
    if _is_skipped(context):
        return []
    return context.select(lambda dc: context.kube[dc.name].get(Ref("Namespace", dc.namespace)) is None)


def combine_problems(problems: Sequence[MeshkitError], result: str) -> MeshkitError:
    """Return one error for the problems of preflight. ``result`` is what the run has done, such as nothing."""
    if len(problems) == 1:
        return problems[0]
    text = f"preflight found {len(problems)} problems and {result}"
    return CombinedError(text, tuple(problems), hint="fix these problems, then run the command again")


def _test_datacenter(context: Context, dc: Datacenter, addresses: Mapping[str, str]) -> list[MeshkitError]:
    wanted = (mesh_releases.create_consul_spec(context, dc, addresses), mesh_releases.create_probe_spec(context, dc))
    workloads = [each for found in call_each(partial(_list_workloads, context, dc), wanted) for each in found]
    if not workloads:
        return []
    kube = context.kube[dc.name]
    accounts, claims, pods, quotas = call_together(
        partial(kube.list_metadata, "ServiceAccount", dc.namespace),
        partial(kube.list_metadata, CLAIM, dc.namespace),
        partial(kube.list, "Pod", dc.namespace),
        partial(_list_quotas, kube, dc.namespace),
    )
    test = _DryRun(context, dc, accounts=frozenset(each["name"] for each in accounts))
    claim_names = {each["name"] for each in claims}
    new_claims = [claim for each in workloads for claim in create_claims(each, claim_names)]
    workload_refusals, claim_refusals, service_refusals = call_together(
        partial(test.find_refusals, workloads),
        partial(test.find_claim_refusals, new_claims, quotas),
        test.find_service_refusals,
    )
    refusals = [*workload_refusals, *claim_refusals, *service_refusals]
    # Ending pods still count toward quotas, so only the rollout can show whether the room is enough.
    if quotas and not refusals and not any(map(pod_problems.is_ending, pods)):
        refusals = test.find_lack_of_room(workloads, quotas)
    # A policy usually refuses all workloads for the same reason.
    first = {refusal.answer: refusal for refusal in reversed(refusals)}
    return [
        MeshkitError(f"namespace {dc.namespace} refuses {each.what}: {each.answer}", hint=each.hint, scope=dc.name)
        for each in refusals
        if first[each.answer] is each
    ]


def _list_workloads(context: Context, dc: Datacenter, release: ReleaseSpec) -> list[Workload]:
    """Return the workloads that a release creates or changes. Don't render a release that is up to date."""
    if not mesh_releases.find_change(context, dc, release):
        return []
    try:
        rendered = context.helm(dc.name).template(release.name, dc.namespace, release.chart, release.values)
    except MeshkitError as error:
        raise chart_checks.create_chart_error(dc, error, release.name) from error
    selected = select_workloads(rendered, release.name, dc.namespace)

    def compare(manifest: Manifest) -> Workload:
        if manifest["kind"] == "Job":  # Helm creates a hook again each time
            return Workload(manifest)
        return Workload(manifest, context.kube[dc.name].get(get_ref(manifest)))

    return [each for each in call_each(compare, selected, limit=REQUESTS_AT_ONCE) if each.is_changed]


def _list_quotas(kube: Kube, namespace: str) -> Sequence[Manifest]:
    """Return a namespace's quotas. Without permission, return one with unknown limits, because one may exist."""
    try:
        return kube.list("ResourceQuota", namespace)
    except ForbiddenError:
        return [{}]


@dataclass(frozen=True)
class _DryRun:
    """The dry runs in a datacenter's namespace. ``accounts`` are the ServiceAccounts that already exist."""

    context: Context
    dc: Datacenter
    accounts: frozenset[str]

    def find_refusals(self, workloads: Sequence[Workload]) -> list[_Refusal]:
        """Return the refusals of each workload and of one of its pods. Ignore whether quotas have room for pods."""
        pods = [create_pod(each, self.accounts) for each in workloads]
        answers = call_each(self._send, [*(each.manifest for each in workloads), *pods], limit=REQUESTS_AT_ONCE)
        if any('cannot create resource "pods"' in answer for answer in answers):
            text = "quotas and policies for pods could not be checked without permission to create pods"
            self.context.observe(Note(text, self.dc.name))
        refusals = []
        for workload, own, of_pod in zip(workloads, answers[: len(pods)], answers[len(pods) :], strict=True):
            refusals.append(self._evaluate_workload(workload, own) or self._evaluate_pod(workload, of_pod))
        return list(filter(None, refusals))

    def find_claim_refusals(self, claims: Sequence[Manifest], quotas: Sequence[Manifest]) -> list[_Refusal]:
        """Return a refusal of the first new volume claim, or of all of them together."""
        if not claims:
            return []
        answer = self._send(claims[0])
        if pod_problems.find_admission_hint(answer, self.dc):
            return [self._create_refusal(str(get_ref(claims[0])), answer)]
        if not quotas or len(claims) == 1:
            return []
        answer = self._send(combine_claims(claims))
        if EXCEEDED not in answer:
            answer = next(_find_exceeded_counts("persistentvolumeclaims", len(claims), quotas), "")
        return [self._create_refusal(f"the {len(claims)} new volume claims together", answer)] if answer else []

    def find_service_refusals(self) -> list[_Refusal]:
        """Return a refusal of the gateways' load balancer, unless it exists."""
        service = mesh_manifests.create_gateway_service(self.dc, None)
        ref = get_ref(service)
        if self.context.kube[self.dc.name].get(ref):
            return []
        answer = self._send(service)
        return [self._create_refusal(str(ref), answer)] if pod_problems.find_admission_hint(answer, self.dc) else []

    def find_lack_of_room(self, workloads: Sequence[Workload], quotas: Sequence[Manifest]) -> list[_Refusal]:
        """Return a refusal if the quotas have no room for all new pods, and for the extra pod of each rollout."""
        added = [each for each in workloads for _ in range(each.added)]
        needs = [(f"the {len(added)} new pods together" if len(added) > 1 else "the new pod", added)]
        needs += [(f"the extra pod for the rollout of {each.ref}", [*added, each]) for each in workloads if each.surges]
        answers = call_each(lambda need: self._find_exceeded(need[1], quotas), needs, limit=REQUESTS_AT_ONCE)
        for (what, _), answer in zip(needs, answers, strict=True):
            if answer:
                return [self._create_refusal(what, answer)]
        for each in filter(lambda workload: workload.is_gateway and workload.added, workloads):
            if answer := self._find_exceeded([*added, each], quotas):
                text = f"later rollouts of {each.ref} need room for one more pod: {answer}"
                self.context.observe(Note(text, self.dc.name))
        return []

    def _find_exceeded(self, pods: Sequence[Workload], quotas: Sequence[Manifest]) -> str:
        """Return why the quotas have no room for one pod of each entry, or an empty string."""
        for pod in _create_combined_pods(pods, self.accounts):
            if EXCEEDED in (answer := self._send(pod)):
                return _PREFIX.sub("", answer, count=1)
        return next(_find_exceeded_counts("pods", len(pods), quotas), "") if pods else ""

    def _evaluate_workload(self, workload: Workload, answer: str) -> _Refusal | None:
        if EXCEEDED in answer and (workload.existing or workload.ref.kind == "Job"):  # the quota may already count it
            return None
        if " is invalid: " in answer or pod_problems.find_admission_hint(answer, self.dc):
            return self._create_refusal(str(workload.ref), answer)
        return None

    def _evaluate_pod(self, workload: Workload, answer: str) -> _Refusal | None:
        is_about_substitute = workload.account not in self.accounts and _ACCOUNT.search(answer)
        if EXCEEDED in answer or is_about_substitute:
            return None
        # A LimitRange's default limit can be below a request, which makes the pod invalid.
        if ".resources." not in answer and not pod_problems.find_admission_hint(answer, self.dc):
            return None
        refusal = self._create_refusal(f"the pods of {workload.ref}", answer)
        if " denied " not in answer:
            return refusal
        hint = f"{refusal.hint}. If the policy applies only to pods that users create, skip this test with {SKIP}=1"
        return _Refusal(refusal.what, refusal.answer, hint)

    def _create_refusal(self, what: str, answer: str) -> _Refusal:
        hint = (
            pod_problems.find_admission_hint(answer, self.dc)
            or f"correct the Helm values under datacenters.{self.dc.name}"
        )
        return _Refusal(what, _PREFIX.sub("", answer, count=1), hint)

    def _send(self, manifest: Manifest) -> str:
        """Return the API server's error, or an empty string. It finds an existing object only after the admission."""
        try:
            self.context.kube[self.dc.name].validate(manifest)
        except ConflictError:
            return ""
        except UnreachableError:
            raise
        except MeshkitError as error:
            return " ".join(error.text.split())
        return ""


def _find_exceeded_counts(resource: str, count: int, quotas: Sequence[Manifest]) -> Iterator[str]:
    """Yield a text like the API server's for each quota that admits fewer further objects. A dry run counts one."""
    for quota in quotas:
        if get_value(quota, "spec.scopes") or get_value(quota, "spec.scopeSelector"):
            continue
        for key in (resource, f"count/{resource}"):
            hard = str((get_value(quota, "status.hard") or {}).get(key, ""))
            used = str((get_value(quota, "status.used") or {}).get(key, ""))
            if hard.isdigit() and used.isdigit() and int(used) + count > int(hard):
                name = quota["metadata"]["name"]
                yield f"{EXCEEDED}: {name}, requested: {key}={count}, used: {key}={used}, limited: {key}={hard}"


OWNERS = {"StatefulSet": "StatefulSet", "Deployment": "ReplicaSet", "Job": "Job"}
"""The kinds of the objects that own pods, by the kind of the workload."""

DEFAULT_ACCOUNT = "default"


@dataclass(frozen=True)
class Workload:
    """A rendered workload, and the object that it replaces."""

    manifest: Manifest
    existing: Manifest | None = None

    @property
    def ref(self) -> Ref:
        """Return the workload's reference."""
        return get_ref(self.manifest)

    @property
    def is_gateway(self) -> bool:
        """Return whether the pods are mesh gateways, which meshkit also replaces in ``rotate`` and ``restore``."""
        return self.ref.name == GATEWAY

    @property
    def account(self) -> str:
        """Return the name of the pods' ServiceAccount."""
        return str(get_value(self.manifest, "spec.template.spec.serviceAccountName") or DEFAULT_ACCOUNT)

    @property
    def is_changed(self) -> bool:
        """Return whether the workload is new, or gets further or other pods."""
        return self.existing is None or self.added > 0 or self._is_replaced

    @property
    def added(self) -> int:
        """Return the number of pods that the workload lacks. Jobs don't count, because their pods soon end."""
        return 0 if self.ref.kind == "Job" else max(self.replicas - self._running, 0)

    @property
    def surges(self) -> bool:
        """Return whether the rollout needs one more pod, because it can't stop an old pod first."""
        if self.ref.kind != "Deployment" or not 0 < self._running <= self.replicas or not self._is_replaced:
            return False
        strategy = self.manifest["spec"].get("strategy") or {}
        # The default of 25% is rounded down, so four replicas are the first to allow an unavailable pod.
        unavailable = get_value(strategy, "rollingUpdate.maxUnavailable")
        can_stop_first = self.replicas // 4 > 0 if unavailable is None else unavailable not in (0, "0%")
        return strategy.get("type") != "Recreate" and not can_stop_first

    @property
    def replicas(self) -> int:
        """Return the wanted number of pods."""
        return int(self.manifest["spec"].get("replicas", 1))

    @property
    def _running(self) -> int:
        return int(get_value(self.existing, "status.replicas") or 0)

    @property
    def _is_replaced(self) -> bool:
        """Return whether the pods get other annotations or containers. API servers reformat the other fields."""
        if self.existing is None:
            return False
        unscaled = merge_values(self.manifest, {"spec": {"replicas": self.existing["spec"].get("replicas")}})
        changed = mesh_releases.find_changed_field(unscaled, self.existing)
        return bool(changed) or _has_other_resources(self.manifest, self.existing)


def select_workloads(rendered: Iterable[Manifest], release: str, namespace: str) -> list[Manifest]:
    """Return the workloads that an installation or upgrade creates, with the metadata that Helm adds."""
    added = {
        "namespace": namespace,
        "labels": {"app.kubernetes.io/managed-by": "Helm"},
        "annotations": {"meta.helm.sh/release-name": release, "meta.helm.sh/release-namespace": namespace},
    }
    selected = []
    for manifest in rendered:
        events = (manifest["metadata"].get("annotations") or {}).get(mesh_releases.HOOK, "install")
        if manifest["kind"] in OWNERS and ("install" in events or "upgrade" in events):
            selected.append(merge_values(manifest, {"metadata": added}))
    return selected


def create_pod(workload: Workload, accounts: Collection[str]) -> Manifest:
    """Return a workload's pod. It has the default ServiceAccount unless its own is among ``accounts``."""
    ref = workload.ref
    template = workload.manifest["spec"]["template"]
    claims = [each["metadata"]["name"] for each in workload.manifest["spec"].get("volumeClaimTemplates") or ()]
    volumes = [{"name": name, "persistentVolumeClaim": {"claimName": f"{name}-{ref.name}-0"}} for name in claims]
    spec = template["spec"] | {
        "serviceAccountName": workload.account if workload.account in accounts else DEFAULT_ACCOUNT,
        "volumes": [*(template["spec"].get("volumes") or ()), *volumes],
    }
    # Many policies refuse pods without a controller.
    owner = {
        "apiVersion": workload.manifest["apiVersion"],
        "kind": OWNERS[ref.kind],
        "name": ref.name,
        "uid": str(uuid.uuid4()),
        "controller": True,
    }
    metadata = (template.get("metadata") or {}) | {"ownerReferences": [owner]}
    return pod_specs.create_pod(f"{ref.name}-dry-run", {"metadata": metadata, "spec": spec}, namespace=ref.namespace)


def _create_combined_pods(workloads: Sequence[Workload], accounts: Collection[str]) -> list[Manifest]:
    """Return pods that need the resources of one pod for each entry, because dry runs don't add up in a quota.

    Each PriorityClass gets its own pod, because a quota can apply to only one of them.
    """
    groups = defaultdict(list)
    for workload in workloads:
        groups[get_value(workload.manifest, "spec.template.spec.priorityClassName")].append(workload)
    pods = []
    for first, *others in groups.values():
        pod = create_pod(first, accounts)
        further = [each for other in others for each in other.manifest["spec"]["template"]["spec"]["containers"]]
        renamed = [
            each | {"name": f"{each['name']}-{number}", "ports": [], "volumeMounts": []}
            for number, each in enumerate(further)
        ]
        pods.append(merge_values(pod, {"spec": {"containers": [*pod["spec"]["containers"], *renamed]}}))
    return pods


def create_claims(workload: Workload, existing: Collection[str]) -> list[Manifest]:
    """Return the volume claims that a StatefulSet's controller creates, without those whose names exist."""
    ref = workload.ref
    claims = []
    for template in workload.manifest["spec"].get("volumeClaimTemplates") or ():
        for number in range(workload.replicas):
            name = f"{template['metadata']['name']}-{ref.name}-{number}"
            if name not in existing:
                metadata = template["metadata"] | {"name": name, "namespace": ref.namespace}
                claims.append({"apiVersion": "v1", "kind": CLAIM, "metadata": metadata, "spec": template["spec"]})
    return claims


def combine_claims(claims: Sequence[Manifest]) -> Manifest:
    """Return one claim for the storage of all these claims, because dry runs don't add up in a quota."""
    total = sum(parse_quantity(get_value(claim, "spec.resources.requests.storage")) for claim in claims)
    return merge_values(claims[0], {"spec": {"resources": {"requests": {"storage": f"{math.ceil(total / MIB)}Mi"}}}})


def _has_other_resources(wanted: Manifest, existing: Manifest) -> bool:
    """Return whether a container gets another request or limit."""
    old = _list_resources(existing)
    return any(old.get(key) != amount for key, amount in _list_resources(wanted).items())


def _list_resources(workload: Manifest) -> dict[tuple[str, str, str], float]:
    return {
        (container["name"], part, name): parse_quantity(amount)
        for container in workload["spec"]["template"]["spec"]["containers"]
        for part in ("requests", "limits")
        for name, amount in (get_value(container, f"resources.{part}") or {}).items()
        if amount is not None
    }
