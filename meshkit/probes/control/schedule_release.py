"""Install scheduled probes as a separate Helm release, so that ``federate`` doesn't change them.

The agent runs probes with intervals under five minutes. CronJobs run the other probes. The release's values contain
the probes, and are compressed if the schedule is large. An installation ends when the agent uses the new schedule.

For outages, the agent also records the changes in nearby namespaces, where Roles let it read the events. These Roles
are not part of the release. Otherwise, a deleted namespace, or a user with rights in only the agent's namespace,
would make each later change of the schedule fail.
"""

from __future__ import annotations

import hashlib
import json
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from http import HTTPStatus
from typing import Any

from meshkit.base import denials
from meshkit.base.errors import ForbiddenError, MeshkitError, NotFoundError, UsageError
from meshkit.base.events import Note
from meshkit.base.files import formats
from meshkit.base.files.inputs import format_size
from meshkit.base.kubernetes import MANAGED, RBAC, kubectl
from meshkit.base.model.changes import Deletion
from meshkit.clusters import deletion_plans
from meshkit.clusters.backends.client_protocols import Manifest, Permission, Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.session import AnySession
from meshkit.deploy import helm_releases
from meshkit.deploy.helm_releases import ReleaseSpec
from meshkit.probes import target_json
from meshkit.probes.control import agent_config_maps, agent_reader
from meshkit.probes.control.agent_names import AGENT_PORT, PROBE_RELEASE, PROBE_SELECTOR, SCHEDULE_RELEASE
from meshkit.probes.control.agent_reader import read_schedule_map
from meshkit.probes.control.agent_runs import ProbePlan
from meshkit.probes.evaluation import expect
from meshkit.probes.evaluation.connection_layers import MESH
from meshkit.probes.mechanisms.echo import EchoTarget
from meshkit.probes.outages.outage_settings import MAX_NEARBY, OutageSettings, Relevance
from meshkit.probes.outages.target_addresses import get_address, get_namespace
from meshkit.probes.pod import agent_schedule
from meshkit.probes.pod.agent_schedule import PROBES_KEY, WANTED_KEY
from meshkit.probes.probe import Probe, list_references, parse_probe
from meshkit.probes.probe_spec import CRON_JOB_FROM_S, LAYER_PROBES, OPTIONAL_KEYS, ProbeSpec, ScheduleSpec
from meshkit.probes.sample import Series

TASK = "schedule"
JOB_COUNT = 20
JOB_INTERVAL_S = 1.0
MINUTES_PER_HOUR = 60
HOURS_PER_DAY = 24

# Today's names for the keys and kinds in schedule format 0.
OLD_KEYS = {"rungs": "layers"}
OLD_KINDS = {"ladder": LAYER_PROBES}


@dataclass(frozen=True)
class InstalledSchedule:
    """The schedule that is installed in a cluster."""

    wanted: tuple[ProbeSpec, ...]
    probes: tuple[Probe, ...]
    outages: OutageSettings = field(default_factory=OutageSettings)

    @property
    def intervals(self) -> dict[Series, float]:
        """Seconds between two probes of each series. For a CronJob, this is the time between two jobs."""
        every = {spec.name: spec.every_s for spec in self.wanted}
        return {probe.series: every.get(probe.id.partition("/")[0], probe.interval_s) for probe in self.probes}


def read_schedules(session: AnySession) -> dict[str, InstalledSchedule]:
    """Return the schedules by cluster. Skip clusters that are unavailable or have none, unless forbidden."""

    def read(cluster: Cluster) -> InstalledSchedule | None:
        try:
            found = _read_config_maps(session, cluster)
        except formats.NewerVersionError:
            raise
        except MeshkitError as error:
            denials.raise_first([error])
            return None
        return _parse_schedule(cluster, *found)

    return {name: found for name, found in session.each(read).items() if found is not None}


def read_schedule(session: AnySession, cluster: Cluster) -> InstalledSchedule | None:
    """Return a cluster's schedule, or None if the cluster has no schedule.

    Raise MeshkitError if the schedule can't be read.
    """
    return _parse_schedule(cluster, *_read_config_maps(session, cluster))


def create_cron_expression(every_s: float, name: str) -> str:
    """Return the crontab expression for an interval in seconds. The interval must divide an hour or a day.

    The minute depends on the job's name, so that jobs start at different times.
    """
    spread = int.from_bytes(hashlib.sha256(name.encode()).digest()[:4], "big")
    minutes = int(every_s) // 60
    if minutes < MINUTES_PER_HOUR:
        return f"{spread % minutes}-59/{minutes} * * * *"
    hours = minutes // 60
    first = spread // 60
    if hours < HOURS_PER_DAY:
        return f"{spread % 60} {first % hours}-23/{hours} * * *"
    return f"{spread % 60} {first % 24} * * *"


def list_deletions(session: AnySession, clusters: Iterable[Cluster] | None = None) -> list[Deletion]:
    """Return what the removal of the schedule from these clusters (default: all) deletes."""
    find = partial(helm_releases.plan_uninstall, session, name=SCHEDULE_RELEASE)
    return deletion_plans.collect(session, find, clusters)


def install_release(session: AnySession, cluster: Cluster, release: ReleaseSpec | None) -> None:
    """Install a schedule and wait until the agent uses it. Without a release, uninstall the cluster's schedule."""
    if release is None:
        uninstall(session, cluster)
        return
    namespaces = release.values.get("outages", {}).get("nearby", {})
    revoke_rights(session, cluster, keep=namespaces)
    _grant_reading(session, cluster, namespaces)
    if release.values["jobs"] or "nodes" in release.values:
        agent_config_maps.ensure_archive(session, cluster)
    helm_releases.install(session, TASK, cluster, release)
    pending = partial(_find_agent_problem, session, cluster)
    hint = agent_reader.choose_hint(cluster, "run all health checks: meshkit check")
    session.wait(TASK, cluster.name, pending, hint=hint, pods={cluster.name: PROBE_SELECTOR})


def uninstall(session: AnySession, cluster: Cluster) -> None:
    """Remove a cluster's schedule."""
    revoke_rights(session, cluster)
    helm_releases.uninstall(session, cluster, SCHEDULE_RELEASE)


def revoke_rights(session: AnySession, cluster: Cluster, keep: Iterable[str] = ()) -> None:
    """Delete the agent's Roles for the nearby namespaces. Only the installed schedule lists them."""
    found = session.kube[cluster.name].get(Ref("ConfigMap", SCHEDULE_RELEASE, cluster.namespace)) or {}
    namespaces: set[str] = set()
    with suppress(KeyError, TypeError, ValueError):  # missing, older or damaged
        namespaces = set(json.loads(agent_schedule.read_document(found, PROBES_KEY))["outages"]["nearby"])
    _revoke_reading(session, cluster, sorted(namespaces.difference(keep)))


def create_outage_values(
    session: AnySession, cluster: Cluster, spec: ScheduleSpec, resolved: ProbePlan, selection: str
) -> dict[str, Any]:
    """Return the Helm values for outages. ``selection`` has the options for the commands in notifications."""
    probes = resolved.probes.get(cluster.name, ())
    if not probes:
        return {}
    settings = OutageSettings(spec.webhook, _choose_namespaces(session, cluster, probes, spec.nearby), selection)
    outages = {key: value for key, value in asdict(settings).items() if value}
    if spec.webhook:
        outages["webhook"]["url"] = target_json.dump(spec.webhook.url)
    return {"outages": outages, "secrets": [spec.webhook.url.secret] if spec.webhook else []}


def create_release(
    cluster: Cluster, wanted: Sequence[ProbeSpec], resolved: ProbePlan, given: Mapping[str, Any]
) -> ReleaseSpec | None:
    """Return the schedule's Helm release with the ``given`` values, or None if no probes run in the cluster."""
    probes = resolved.probes.get(cluster.name, ())
    if not probes and "nodes" not in given:
        return None
    by_entry: dict[str, list[Probe]] = defaultdict(list)
    for probe in probes:
        by_entry[resolved.entries[probe.id]].append(probe)
    loop = [probe.as_json() for probe in probes if probe.interval_s < CRON_JOB_FROM_S]
    jobs = [
        _create_job(entry, by_entry[entry.name])
        for entry in wanted
        if entry.every_s >= CRON_JOB_FROM_S and by_entry[entry.name]
    ]
    chosen = [_as_stored(entry) for entry in wanted if by_entry[entry.name] or entry.is_for_nodes(cluster.name)]
    raw = any(probe.target.mechanism == "path" for probe in probes)
    if secrets := _list_secrets(probe for probe in probes if probe.interval_s < CRON_JOB_FROM_S):
        given = {**given, "secrets": sorted({*given.get("secrets", ()), *secrets})}
    if secrets := _list_secrets(probe for probe in probes if probe.interval_s >= CRON_JOB_FROM_S):
        given = {**given, "jobSecrets": secrets}
    values = {**given, "probes": loop, "jobs": jobs, "wanted": json.dumps(chosen, sort_keys=True), "netRaw": raw}
    return wrap_values(values)


def _list_secrets(probes: Iterable[Probe]) -> list[str]:
    return sorted({reference.secret for reference in list_references(probes)})


def _as_stored(entry: ProbeSpec) -> dict[str, Any]:
    return {key: value for key, value in asdict(entry).items() if value or key not in OPTIONAL_KEYS}


def _create_job(entry: ProbeSpec, probes: Sequence[Probe]) -> dict[str, Any]:
    """Return the chart's values for a CronJob. Its pods reach other clusters through the agent's Service."""
    there = []
    for probe in probes:
        target = probe.target
        if probe.series.probe == MESH and isinstance(target, EchoTarget):
            target = EchoTarget(PROBE_RELEASE, target.port)
        there.append(replace(probe, target=target, interval_s=JOB_INTERVAL_S))
    return {
        "name": entry.name,
        "schedule": create_cron_expression(entry.every_s, entry.name),
        "count": JOB_COUNT,
        "probes": [probe.as_json() for probe in there],
    }


def _find_agent_problem(session: AnySession, cluster: Cluster) -> str:
    """Return why an agent does not use the installed schedule yet, or an empty string."""
    found = session.kube[cluster.name].get(Ref("ConfigMap", SCHEDULE_RELEASE, cluster.namespace))
    if found is None:
        return f"ConfigMap {SCHEDULE_RELEASE} not created yet"
    digest = hashlib.sha256(agent_schedule.read_document(found, PROBES_KEY).encode()).hexdigest()
    pod = agent_reader.find_agent_pod(session, cluster)
    status, body = session.kube[cluster.name].pod_get(pod, cluster.namespace, AGENT_PORT, "/health")
    try:
        used = json.loads(body)["schedule"]
    except (ValueError, KeyError, TypeError):
        return f"the probe agent returned HTTP status {status}"
    if not digest.startswith(used["digest"] or "-"):
        return "the probe agent has not loaded the schedule yet"
    if used["rejected"]:
        name, why = next(iter(used["rejected"].items()))
        return f"the probe agent rejected {name}: {why}"
    return "" if status == HTTPStatus.OK else f"the probe agent is unhealthy: HTTP status {status}"


def _read_config_maps(session: AnySession, cluster: Cluster) -> tuple[Manifest | None, Manifest | None]:
    """Return the ConfigMaps of the agent and of the CronJobs."""
    jobs = Ref("ConfigMap", f"{SCHEDULE_RELEASE}-jobs", cluster.namespace)
    return read_schedule_map(session, cluster), session.kube[cluster.name].get(jobs)


def _parse_schedule(cluster: Cluster, found: Manifest | None, jobs: Manifest | None) -> InstalledSchedule | None:
    if found is None:
        return None
    try:
        documents = [agent_schedule.read_document(found, PROBES_KEY, "{}"), *((jobs or {}).get("data") or {}).values()]
        wanted = tuple(
            _parse_spec(entry) for entry in json.loads(agent_schedule.read_document(found, WANTED_KEY, "[]"))
        )
        probes = tuple(parse_probe(wire) for text in documents for wire in json.loads(text).get("probes", ()))
        for text in {text for probe in probes for text in probe.expect}:
            expect.parse(text)
        outages = OutageSettings.from_json(json.loads(documents[0]).get("outages", {}))
    except (ValueError, TypeError, KeyError, AttributeError, MeshkitError) as error:
        raise MeshkitError(
            "can't parse the schedule in the cluster",
            hint="replace the schedule: meshkit probe schedule -f probes.yaml",
            scope=cluster.name,
        ) from error
    return InstalledSchedule(wanted, probes, outages)


def _parse_spec(entry: Mapping[str, Any]) -> ProbeSpec:
    renamed = {OLD_KEYS.get(key, key): value for key, value in entry.items()}
    values: dict[str, Any] = {key: tuple(value) if isinstance(value, list) else value for key, value in renamed.items()}
    spec = ProbeSpec(**values)
    return replace(spec, kind=OLD_KINDS.get(spec.kind, spec.kind))


CHART = helm_releases.get_charts_directory() / "mesh-probe-schedule"
WINDOW_S = 60
"""The default of the chart's ``windowSeconds``."""


def wrap_values(values: dict[str, Any]) -> ReleaseSpec:
    """Return the schedule's Helm release for these values. Compress a large schedule."""
    return ReleaseSpec(SCHEDULE_RELEASE, CHART, _pack_if_large(values))


def read_values(session: AnySession, cluster: Cluster) -> dict[str, Any]:
    """Return a copy of the values of a cluster's schedule, without compression."""
    values = deepcopy(dict(session.helm(cluster.name).values(SCHEDULE_RELEASE, cluster.namespace)))
    if packed := values.pop("packed", None):
        try:
            values["probes"] = json.loads(agent_schedule.unpack_text(packed["probes"]))["probes"]
            values["wanted"] = agent_schedule.unpack_text(packed["wanted"])
        except (ValueError, KeyError, TypeError) as error:
            text = f"can't parse the values of Helm release {SCHEDULE_RELEASE}"
            raise MeshkitError(
                text, "replace the schedule: meshkit probe schedule -f probes.yaml", scope=cluster.name
            ) from error
    return values


def _pack_if_large(values: dict[str, Any]) -> dict[str, Any]:
    document = {
        "probes": values.get("probes", []),
        "window_s": values.get("windowSeconds", WINDOW_S),
        "outages": values.get("outages", {}),
    }
    texts = {
        "probes": json.dumps(document, sort_keys=True, separators=(",", ":")),
        "wanted": values.get("wanted", "[]"),
    }
    if sum(map(len, texts.values())) <= agent_schedule.MAX_PLAIN_BYTES:
        return values
    if max(map(len, texts.values())) > agent_schedule.MAX_UNPACKED_BYTES:
        text = f"the schedule has more than {format_size(agent_schedule.MAX_UNPACKED_BYTES)} for one cluster"
        raise UsageError(text, "move long bodies and roots into a Secret, and refer to them")
    packed = {name: agent_schedule.pack_text(text) for name, text in texts.items()}
    return values | {"probes": [], "wanted": "[]", "packed": packed}


DEFAULT_NAMESPACES: Mapping[str, Relevance] = {"kube-system": "all", "default": "nodes"}
"""Kubernetes stores the events of nodes in the namespace ``default``."""


def describe_namespaces(given: Sequence[str] | None) -> str:
    """Return a line for the plan. ``given`` are the user's namespaces, or None for the default."""
    others = ", ".join((*DEFAULT_NAMESPACES, "those of probed Services") if given is None else dict.fromkeys(given))
    places = f"their namespace and in these: {others}" if others else "their namespace"
    return f"to list what changed before an outage, the agents may read events and pods in {places}"


def _choose_namespaces(
    session: AnySession, cluster: Cluster, probes: Iterable[Probe], given: Sequence[str] | None
) -> dict[str, Relevance]:
    """Return the namespaces that exist and in which the user may grant rights. Name the others in a note."""
    kube = session.kube[cluster.name]
    wanted: dict[str, Relevance] = {cluster.namespace: "all"}
    if given is None:
        wanted = {**DEFAULT_NAMESPACES, **wanted}
        for name in filter(None, (get_namespace(get_address(probe.target)[0]) for probe in probes)):
            wanted[name] = "all" if wanted.get(name) == "all" else "targets"
    else:
        wanted |= dict.fromkeys(given, "all")

    def find_obstacle(name: str) -> str:
        with suppress(ForbiddenError):
            if kube.get(Ref("Namespace", name)) is None:
                return "it doesn't exist"
        return "" if kube.can(Permission("create", "rolebindings", RBAC, name)) else "you may not create Roles there"

    chosen: dict[str, Relevance] = {}
    for name, obstacle in zip(wanted, call_each(find_obstacle, wanted), strict=True):
        if not obstacle and len(chosen) <= MAX_NEARBY:
            chosen[name] = wanted[name]
        elif wanted[name] != "targets" or not obstacle:  # a name such as example.com has no namespace
            why = obstacle or f"the limit is {MAX_NEARBY} namespaces"
            what = "lost nodes from" if wanted[name] == "nodes" else "changes in"
            session.observe(Note(f"outages won't list {what} namespace {name}, because {why}", cluster.name))
    return chosen


def _grant_reading(session: AnySession, cluster: Cluster, nearby: Mapping[str, Relevance]) -> None:
    """Create a Role with its binding in each namespace. The schedule also works without them."""
    owners = _find_owners(session, cluster)

    def apply(namespace: str) -> None:
        try:
            for manifest in _create_objects(cluster, namespace, nearby[namespace], owners):
                session.kube[cluster.name].apply(manifest)
        except (ForbiddenError, NotFoundError) as error:
            session.observe(Note(f"outages won't list changes in namespace {namespace}: {error.text}", cluster.name))

    call_each(apply, nearby)


def _revoke_reading(session: AnySession, cluster: Cluster, namespaces: Iterable[str]) -> None:
    """Delete the Roles and their bindings. Name those that the user may not delete."""
    name = _get_name(cluster)
    for namespace in namespaces:
        try:
            for kind in ("RoleBinding", "Role"):
                session.kube[cluster.name].delete(Ref(kind, name, namespace))
        except ForbiddenError:
            command = f"{kubectl(cluster.context, namespace)} delete role,rolebinding {name}"
            session.observe(Note(f"an unused Role stays until an administrator runs: {command}", cluster.name))


def _get_name(cluster: Cluster) -> str:
    return f"{PROBE_RELEASE}-nearby-{cluster.namespace}"


def _find_owners(session: AnySession, cluster: Cluster) -> list[Manifest]:
    """Return the agent's namespace as an owner, so that a later namespace with the same name inherits no rights."""
    with suppress(ForbiddenError):
        if found := session.kube[cluster.name].get(Ref("Namespace", cluster.namespace)):
            return [
                {"apiVersion": "v1", "kind": "Namespace", "name": cluster.namespace, "uid": found["metadata"]["uid"]}
            ]
    return []


def _create_objects(
    cluster: Cluster, namespace: str, relevance: Relevance, owners: list[Manifest]
) -> tuple[Manifest, Manifest]:
    name = _get_name(cluster)
    metadata = {"name": name, "namespace": namespace, "labels": dict(MANAGED), "ownerReferences": owners}
    head = {"apiVersion": f"{RBAC}/v1", "metadata": metadata}
    rules = [{"apiGroups": [""], "resources": ["events"], "verbs": ["list"]}]
    if relevance != "nodes":
        rules.append({"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]})
    binding = {
        "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": name},
        "subjects": [{"kind": "ServiceAccount", "name": PROBE_RELEASE, "namespace": cluster.namespace}],
    }
    return {**head, "kind": "Role", "rules": rules}, {**head, "kind": "RoleBinding", **binding}
