"""Adapt restored data to the clusters of a federation with the official chart.

A snapshot contains the catalog entries and tokens of the pods that ran at its time, and auth methods with credentials
of the cluster that existed then. The chart's Job creates the auth methods and the servers' tokens again. The chart's
pods must then restart, because they log in only once.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime, timedelta
from functools import cache, partial

from meshkit.base.errors import MeshkitError, RejectedError, UnreachableError
from meshkit.base.events import Note
from meshkit.base.kubernetes import MANAGED, get_latest_start, has_condition, kubectl
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.model.federation_state import MAX_SKEW_S
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.procedures import Step
from meshkit.deploy.helm_releases import ReleaseSpec
from meshkit.deploy.rollout import roll_out
from meshkit.mesh.consul.consul_names import CONSUL_OBJECTS, ENDPOINTS_CONTROLLER, LOCAL_AUTH_METHOD, auth_method
from meshkit.mesh.federation import entry_store
from meshkit.mesh.federation.charts.chart_interface import RestoreActions
from meshkit.mesh.federation.charts.official import (
    application_pods,
    entry_resources,
    official_installation,
    server_tokens,
)
from meshkit.mesh.federation.charts.official.resource_store import ResourceStore
from meshkit.mesh.federation.context import Context

TASK = "restore"
ACL_JOB = "consul-server-acl-init"
KEPT = "meshkit: kept during a restore: "
"""Start of the description of a token that replaces a login. The auth method's name follows."""

Entries = Mapping[str, Mapping[str, Manifest]]
"""Config entries by kind and name."""


def describe_outage(datacenter: Datacenter) -> str:
    """Return the warning for a restore in a running cluster."""
    return (
        f"requests to and from {datacenter.name} can fail for several minutes, until its injector has restarted and "
        "has registered the gateways and pods that started after the backup"
    )


@contextmanager
def keep_access(context: Context, datacenter: Datacenter, saved: Federation) -> Iterator[None]:
    """Keep the secondaries' logins while the primary loads a snapshot, and revoke the access that it restores."""
    if not datacenter.primary:
        yield
        return
    current = _read_current_logins(context)
    yield
    _keep_logins(context, current)
    _revoke_old_access(context, saved)


@contextmanager
def adapt_data(context: Context, datacenter: Datacenter, saved_at: datetime, actions: RestoreActions) -> Iterator[None]:
    """Remove the data of old pods before the servers restart. Afterwards, log in again and reset the resources."""
    entries = _read_entries(context) if datacenter.primary else {}
    logins = _list_logins(context, datacenter)
    deregister_missing_pods(context, datacenter)
    yield
    log_in(context, datacenter, actions.create_release(context, datacenter), logins, actions)
    _reset_resources(context, entries)
    _report_pods_without_token(context, datacenter, saved_at)


def create_steps(federation: Federation, datacenter: Datacenter, actions: RestoreActions) -> tuple[Step[Context], ...]:
    """Return the step that gives the secondaries' pods new tokens, if the restored datacenter is the primary."""
    if not datacenter.primary:
        return ()
    restarts = tuple(Change("update", "injector and gateways, which restart", dc.name) for dc in federation.secondaries)
    act = partial(_log_in_secondaries, actions)
    return (Step("logins", "secondaries logged in to the primary", lambda _: restarts, act, expected_s=60),)


def _log_in_secondaries(actions: RestoreActions, context: Context) -> None:
    """Give the pods of the secondaries new tokens, because the primary stores their tokens and auth methods."""
    secondaries = context.federation.secondaries
    releases = {dc.name: actions.create_release(context, dc) for dc in secondaries}

    def log_in_secondary(dc: Datacenter) -> None:
        log_in(context, dc, releases[dc.name], _list_logins(context, dc), actions)

    roll_out(context, log_in_secondary, secondaries, keep_going=True)


def _read_current_logins(context: Context) -> list[Manifest]:
    """Return the tokens of the secondaries' injectors and gateways. Skip secondaries that have no servers."""

    def read(dc: Datacenter) -> list[Manifest]:
        try:
            return _select_logins(context.consul(dc.name).tokens(), dc)
        except UnreachableError:
            return []

    return [token for found in context.each(read, context.federation.secondaries).values() for token in found]


def _keep_logins(context: Context, tokens: Sequence[Manifest]) -> None:
    """Create the tokens that the backup lacks, until their pods have been replaced.

    A secondary reaches the primary through its own gateway, which needs its token to get the primary's new address.
    """
    consul = context.consul(context.federation.primary.name)
    for token in tokens:
        if consul.token(token["SecretID"]) is None:
            # Only a login can set AuthMethod.
            description = f"{KEPT}{token['AuthMethod']}" if token.get("AuthMethod") else token["Description"]
            roles = [{"Name": role["Name"]} for role in token.get("Roles") or ()]
            with suppress(RejectedError):  # the backup is older than the datacenter, and lacks its roles
                consul.write_token(token["SecretID"], token["AccessorID"], {"Description": description, "Roles": roles})


def _list_logins(context: Context, datacenter: Datacenter) -> list[Manifest]:
    """Return the primary's tokens for a datacenter's injectors and gateways, including those that no longer run."""
    return _select_logins(context.consul(context.federation.primary.name).tokens(), datacenter)


def _select_logins(tokens: Sequence[Manifest], datacenter: Datacenter) -> list[Manifest]:
    method = LOCAL_AUTH_METHOD if datacenter.primary else auth_method(datacenter.name)
    return [each for each in tokens if each.get("AuthMethod") == method or each.get("Description") == f"{KEPT}{method}"]


def _revoke_old_access(context: Context, saved: Federation) -> None:
    """Delete the restored auth methods of removed datacenters, and the servers' tokens that their clusters know."""
    consul = context.consul(context.federation.primary.name)
    for name in saved.contexts.keys() - context.federation.contexts.keys():
        consul.delete_auth_method(auth_method(name))
    server_tokens.delete(consul)


def deregister_missing_pods(context: Context, datacenter: Datacenter) -> None:
    """Delete the catalog entries and local tokens of pods that no longer exist.

    The chart's controller does this only for Services that still exist.
    """
    consul = context.consul(datacenter.name)
    kube = context.kube[datacenter.name]
    existing = cache(lambda place: {pod["metadata"]["uid"] for pod in kube.list("Pod", place, only=("metadata.uid",))})
    missing = set()
    for service in consul.services(datacenter.name):
        for instance in consul.instances(service, datacenter.name):
            meta = instance.get("ServiceMeta") or {}
            uid = meta.get("pod-uid") if meta.get("managed-by") == ENDPOINTS_CONTROLLER else None
            if uid and uid not in existing(meta["k8s-namespace"]):
                consul.deregister_node(instance["Node"], instance["ServiceID"])
                missing.add(uid)
    for token in consul.tokens():
        # The description ends with the login's metadata as JSON.
        if token.get("AuthMethod") and token.get("Local") and missing & set(token["Description"].split('"')):
            consul.delete_token(token["AccessorID"])


def log_in(
    context: Context, datacenter: Datacenter, release: ReleaseSpec, old: Sequence[Manifest], actions: RestoreActions
) -> None:
    """Run the chart's Job that sets up ACLs, restart the chart's pods that use Consul, and delete their old tokens."""
    official_installation.wait_for_jobs(context, TASK, datacenter)
    _run_acl_job(context, datacenter, release)
    actions.restart_clients(context, datacenter)
    for token in old:
        context.consul(context.federation.primary.name).delete_token(token["AccessorID"])


def _run_acl_job(context: Context, datacenter: Datacenter, release: ReleaseSpec) -> None:
    """Create the Job without Helm, because GitOps may manage the release."""
    kube = context.kube[datacenter.name]
    ref = Ref("Job", ACL_JOB, datacenter.namespace)
    rendered = context.helm(datacenter.name).template(release.name, ref.namespace, release.chart, release.values)
    job = next((each for each in rendered if (each["kind"], each["metadata"]["name"]) == (ref.kind, ref.name)), None)
    if job is None:
        key = f"datacenters.{datacenter.name}.values.server.updatePartition"
        hint = f"remove {key} from mesh.yaml, then run: meshkit federate -f mesh.yaml"
        raise MeshkitError(f"the chart has no Job {ACL_JOB} with these values", hint=hint, scope=datacenter.name)
    kube.delete(ref)
    context.wait(TASK, datacenter.name, lambda: f"old Job {ACL_JOB} not deleted yet" if kube.get(ref) else "")
    kube.create(job)
    context.wait(
        TASK,
        datacenter.name,
        lambda: "" if has_condition(kube.get(ref) or {}, "Complete") else f"Job {ACL_JOB} not complete yet",
        hint=f"look for the cause: {kubectl(datacenter.context, ref.namespace)} logs job/{ACL_JOB}",
        pods={datacenter.name: f"{CONSUL_OBJECTS},job-name={ACL_JOB}"},
    )
    kube.delete(ref)


def _read_entries(context: Context) -> Entries:
    """Return the primary's config entries of all kinds for which meshkit creates custom resources."""
    consul = context.consul(context.federation.primary.name)
    return {kind: {entry["Name"]: entry for entry in consul.config_entries(kind)} for kind in entry_resources.KINDS}


def _reset_resources(context: Context, restored: Entries) -> None:
    """Change meshkit's custom resources to the restored entries, because the controller overwrites entries."""

    def change(saved: Mapping[str, Manifest], name: str, entry: Manifest | None) -> Manifest | None:
        return entry if entry and name in saved and entry_resources.is_applied(entry, saved[name]) else saved.get(name)

    store = ResourceStore(context)
    for kind, saved in restored.items():
        found = {name: held.resource["metadata"] for name, held in store.read(kind).items() if held.resource}
        ours = [name for name, meta in found.items() if MANAGED.items() <= (meta.get("labels") or {}).items()]
        entry_store.rewrite(store, partial(change, saved), ours, kind=kind)


def _report_pods_without_token(context: Context, datacenter: Datacenter, saved_at: datetime) -> None:
    """Report the pods of applications that logged in after the backup. The restore has deleted their tokens."""
    since = saved_at - timedelta(seconds=MAX_SKEW_S)
    pods = [pod for pod in application_pods.list_pods(context, [datacenter]) if _has_started(pod.manifest, since)]
    if pods:
        text = "restart these pods, which started after the backup and receive no new intentions or certificates:"
        lines = (text, application_pods.describe(pods), *application_pods.create_commands(pods))
        context.observe(Note("\n".join(lines)))


def _has_started(pod: Manifest, since: datetime) -> bool:
    started_at = get_latest_start(pod)
    return started_at is not None and started_at > since
