"""Write config entries as custom resources in the primary's cluster, because the chart's controller manages them.

The API server rejects these resources until the CRDs are established, the injector is available, and another pod has
set the CA of its webhooks. The controller (configentry_controller.go of consul-k8s 1.9.11 and 2.0.3) also restricts
what can be written:

- It does not change config entries that another program wrote. The entry's resource gets the condition Synced=False
  with reason ExternallyManagedConfigError. If both have the same content, only the resource's next change fails.
- If a resource has the annotation migrate-entry, the controller takes over an entry with the same content. While the
  annotation exists, later changes fail with MigrationFailedError. So a takeover needs two writes.
- Synced has no generation, so after a change it may describe the old content. Only Consul's entry shows that a change
  was applied. A condition is new if it differs from the condition before the write.

So meshkit chooses how to write an entry:

1. If the entry has a custom resource, change the resource.
2. If there is no entry, or the primary's controller wrote it, create a resource in Consul's namespace.
3. If meshkit wrote the entry through the API, or the controller of a removed datacenter did, create a resource that
   takes over the entry.
4. If the controller of another datacenter wrote the entry, raise an error, because its resource is in that cluster.
5. If another program wrote the entry through the API, or a resource can't express the entry, use the API. If a
   resource took over the entry, the other program's next write would fail.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from meshkit.base.errors import ConflictError, DeadlineError, MeshkitError, NotFoundError
from meshkit.base.kubernetes import MANAGED, create_patch, get_condition, has_condition, kubectl
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.mesh.consul.config_entries import OWNED, Entry, describe
from meshkit.mesh.consul.consul_names import INJECTOR, INJECTOR_PORT, INJECTOR_SELECTOR
from meshkit.mesh.federation.charts.official import entry_resources
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.entry_store import ConfigEntryStore, StoredEntry
from meshkit.mesh.federation.mesh_manifests import get_ref

TASK = "settings"
WEBHOOK_S = 15.0
"""Seconds within which the webhooks of a restarting injector must respond again."""


class ResourceStore(ConfigEntryStore):
    """A ``ConfigEntryStore`` that uses custom resources such as ServiceIntentions."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._primary = context.federation.primary
        self._kube = context.kube[self._primary.name]
        super().__init__(context.consul(self._primary.name))
        self._watched = {self._primary.name: INJECTOR_SELECTOR}
        self._pending: dict[Ref, Manifest | None] = {}
        """The resources that were written or deleted, with the condition Synced that each had before."""

    def read(self, kind: str) -> Mapping[str, StoredEntry]:
        """Return Consul's entries and the custom resources of a kind by name."""
        found = dict(super().read(kind))
        for resource in self._list(entry_resources.KINDS[kind]):
            name = entry_resources.get_entry_name(resource)
            if name:
                found[name] = StoredEntry(entry_resources.create_entry(resource), resource)
        return found

    def write(self, before: StoredEntry | None, after: Manifest) -> bool:
        """Create or replace an entry, with a custom resource if possible. Return False if it must be read again."""
        if before and before.resource:
            return self._change(before, after)
        if before is None or self._is_from_controller(before.entry):
            return self._create(entry_resources.create_resource(after, self._primary.namespace, MANAGED))
        if self._can_take_over(before.entry) and entry_resources.is_expressible(before.entry):
            self._take_over(
                entry_resources.create_resource(before.entry, self._primary.namespace, MANAGED, migrate=True)
            )
            return False
        return super().write(before, after)

    def delete(self, before: StoredEntry) -> bool:
        """Delete an entry and its custom resource. Return False if the entry must be read again."""
        if before.resource is None:
            self._check_datacenter(before.entry)
            return super().delete(before)
        ref = get_ref(before.resource)
        version = before.resource["metadata"]["resourceVersion"]
        try:
            self._kube.delete(ref, version=version)
        except ConflictError:
            return False
        self._pending[ref] = get_condition(before.resource, "Synced")
        left = super().read(before.entry["Kind"]).get(before.entry["Name"])
        # The controller does not delete an entry that it did not write, even if it has a resource.
        return left is None or self._is_from_controller(left.entry) or super().delete(left)

    def wait_until_applied(self) -> None:
        """Wait until Consul has applied all changed custom resources."""
        pending = self._pending
        self._pending = {}
        if pending:
            self._wait(pending, None)

    def _list(self, kind: str) -> list[Manifest]:
        try:
            return [{**item, "kind": kind} for item in self._kube.list(kind)]
        except NotFoundError as error:
            raise convert_error(error, self._primary) from error

    def _create(self, resource: Manifest) -> bool:
        try:
            self._send(lambda: self._kube.create(resource))
        except ConflictError as error:
            self._check_name(resource, error)
            return False
        except MeshkitError as error:
            if _is_duplicate_error(error):
                return False
            raise convert_error(error, self._primary) from error
        self._pending[get_ref(resource)] = {}
        return True

    def _change(self, before: StoredEntry, after: Manifest) -> bool:
        """Merge changes into a resource, and remove its annotation migrate-entry. Return False after a conflict."""
        resource = before.resource or {}
        ref = get_ref(resource)
        meta = resource["metadata"]
        if meta.get("deletionTimestamp"):
            self._wait({ref: get_condition(resource, "Synced")}, None)
            return False
        spec = create_patch(entry_resources.create_spec(before.entry), entry_resources.create_spec(after))
        patch: Manifest = {"metadata": {"resourceVersion": meta["resourceVersion"]}, "spec": spec}
        if entry_resources.MIGRATE in (meta.get("annotations") or {}):
            patch["metadata"]["annotations"] = {entry_resources.MIGRATE: None}
        try:
            self._send(lambda: self._kube.patch(ref, patch))
        except (ConflictError, NotFoundError):
            return False
        except MeshkitError as error:
            raise convert_error(error, self._primary) from error
        self._pending[ref] = get_condition(resource, "Synced")
        return True

    def _send(self, request: Callable[[], Manifest]) -> None:
        """Send a request. Retry while the webhooks don't respond, because the injector may be restarting."""
        errors: list[MeshkitError] = []

        def pending() -> str:
            try:
                request()
            except MeshkitError as error:
                if not is_webhook_error(error):
                    raise
                errors.append(error)
                return "webhook of Consul's injector does not respond yet"
            return ""

        try:
            self._context.wait(TASK, self._primary.name, pending, timeout_s=WEBHOOK_S, pods=self._watched)
        except DeadlineError as error:
            raise (errors[-1] if errors else error) from error

    def _take_over(self, resource: Manifest) -> None:
        if self._create(resource):
            ref = get_ref(resource)
            self._wait({ref: self._pending.pop(ref)}, self._primary.name)

    def _check_name(self, resource: Manifest, error: MeshkitError) -> None:
        """Raise MeshkitError if the existing resource with this name is for another destination."""
        found = self._kube.get(get_ref(resource))
        kind = {"kind": resource["kind"]}
        if found and entry_resources.get_entry_name(found | kind) != entry_resources.get_entry_name(resource):
            name = resource["metadata"]["name"]
            command = kubectl(self._primary.context, get_ref(resource).namespace)
            raise MeshkitError(
                f"{resource['kind']} {name} already exists for another destination",
                hint="save the resource, delete it, then create it with another name. Show it with: "
                f"{command} get {resource['kind'].lower()} {name} -o yaml",
                scope=self._primary.name,
            ) from error

    def _is_from_controller(self, entry: Manifest) -> bool:
        """Return whether the primary's controller wrote an entry. The controller changes no other entries."""
        return (entry.get("Meta") or {}).get(entry_resources.DATACENTER) == self._primary.name

    def _can_take_over(self, entry: Manifest) -> bool:
        self._check_datacenter(entry)
        meta = entry.get("Meta") or {}
        return bool(meta.get(entry_resources.DATACENTER)) or OWNED.items() <= meta.items()

    def _check_datacenter(self, entry: Manifest) -> None:
        """Raise MeshkitError if the controller of another datacenter manages an entry."""
        owner = (entry.get("Meta") or {}).get(entry_resources.DATACENTER, "")
        if owner != self._primary.name and owner in [dc.name for dc in self._context.federation.datacenters]:
            raise MeshkitError(
                f"a custom resource in datacenter {owner} manages {describe(entry['Kind'], entry['Name'])}",
                hint=f"change that {entry_resources.KINDS[entry['Kind']]} resource, or create it in "
                f"{self._primary.name} instead",
            )

    def _wait(self, pending: Mapping[Ref, Manifest | None], migrated_to: str | None) -> None:
        """Wait until Consul has applied each resource. Raise MeshkitError early for a new, permanent failure."""
        last: dict[str, Manifest] = {}

        def reason() -> str:
            for ref, before in pending.items():
                resource = self._kube.get(ref)
                text = self._check_synced(ref, resource, before, migrated_to)
                if text:
                    last["resource"] = resource or {}
                    return text
            return ""

        try:
            self._context.wait(TASK, self._primary.name, reason, pods=self._watched)
        except DeadlineError as error:
            resource = last.get("resource")
            error.hint = get_sync_hint(resource, self._primary) if resource else ""
            raise

    def _check_synced(
        self, ref: Ref, resource: Manifest | None, before: Manifest | None, migrated_to: str | None
    ) -> str:
        if resource is None:
            return ""
        name = f"{ref.kind} {ref.name}"
        if resource["metadata"].get("deletionTimestamp"):
            return f"{name} not deleted yet"
        condition = get_condition(resource, "Synced")
        reasons = PERMANENT_REASONS
        if condition.get("status") == "False" and condition != before and condition.get("reason") in reasons:
            raise MeshkitError(
                f"Consul did not apply {name}: {condition['reason']}",
                hint=get_sync_hint(resource, self._primary),
                detail=str(condition.get("message") or ""),
                scope=self._primary.name,
            )
        if condition.get("status") == "True" and self._is_in_consul(resource, migrated_to):
            return ""
        words = " ".join(filter(None, (condition.get("reason"), condition.get("message"))))
        return f"{name} not synced yet" + (f": {words}" if words else "")

    def _is_in_consul(self, resource: Manifest, migrated_to: str | None) -> bool:
        wanted = entry_resources.create_entry(resource)
        for entry in self._consul.config_entries(wanted["Kind"]):
            if entry["Name"] == wanted["Name"]:
                owner = (entry.get("Meta") or {}).get(entry_resources.DATACENTER)
                return entry_resources.is_applied(wanted, entry) and migrated_to in (None, owner)
        return False


def create_store(context: Context) -> ConfigEntryStore:
    """Return a store that writes custom resources in the primary's cluster."""
    return ResourceStore(context)


def wait_until_writable(context: Context, task: str) -> None:
    """Wait until the primary's cluster accepts Consul's custom resources."""
    primary = context.federation.primary
    kube = context.kube[primary.name]
    watched = {primary.name: INJECTOR_SELECTOR}
    context.wait(task, primary.name, lambda: _get_missing_part(kube, primary.namespace), pods=watched)


def describe_editing(federation: Federation, _: str) -> str:
    """Return a sentence with the command that lists the resources of intentions."""
    return f"Find its resource with: {kubectl(federation.primary.context)} get serviceintentions -A"


def create_manifests(datacenter: Datacenter, entries: Iterable[Entry]) -> tuple[Manifest, ...]:
    """Return the entries as custom resources in a datacenter's namespace."""
    return tuple(entry_resources.create_resource(entry, datacenter.namespace, MANAGED) for entry in entries)


PERMANENT_REASONS = frozenset({"ExternallyManagedConfigError", "MigrationFailedError"})
"""Reasons of the condition Synced that last until a user changes something. Other reasons may be temporary."""

_WEBHOOK_FAILED = "failed calling webhook"
_DUPLICATE = (
    "an existing ServiceIntentions resource has",
    "proxydefaults resource already defined",
    "resources must have unique names across namespaces",
)


def _get_missing_part(kube: Kube, namespace: str) -> str:
    """Return what is missing before custom resources can be written, or an empty string."""
    for name in (entry_resources.PROXY_DEFAULTS_CRD, entry_resources.INTENTIONS_CRD):
        if not has_condition(kube.get(Ref("CustomResourceDefinition", name)) or {}, "Established"):
            return f"CRD {name} not established yet"
    if not is_controller_available(kube, namespace):
        return "Consul's injector not available yet"
    if not _has_ca(kube.get(Ref("MutatingWebhookConfiguration", INJECTOR))):
        return "Consul's webhooks have no CA yet"
    return ""


def is_controller_available(kube: Kube, namespace: str) -> bool:
    """Return whether the injector, which contains the controller, is available."""
    found = kube.get(Ref("Deployment", INJECTOR, namespace))
    return bool(found and found.get("status", {}).get("availableReplicas"))


def _is_duplicate_error(error: MeshkitError) -> bool:
    """Return whether a resource was rejected because another resource for the same config entry exists."""
    return any(words in error.message for words in _DUPLICATE)


def is_webhook_error(error: MeshkitError) -> bool:
    """Return whether a resource was rejected because its webhook did not respond."""
    return _WEBHOOK_FAILED in error.message


def convert_error(error: MeshkitError, primary: Datacenter) -> MeshkitError:
    """Return an error with a hint for a resource that the API server rejected."""
    if is_webhook_error(error):
        command = f"{kubectl(primary.context, primary.namespace)} get pods -l {INJECTOR_SELECTOR}"
        return MeshkitError(
            "the webhook of Consul's injector does not respond",
            hint=f"check that firewalls let the API server reach pods on TCP {INJECTOR_PORT}, and that the injector is "
            f"running: {command}",
            detail=error.message,
            scope=primary.name,
        )
    if "could not find the requested resource" in error.message:
        return MeshkitError(
            "the cluster has no Consul CRDs",
            hint="create the CRDs again: meshkit federate",
            detail=error.message,
            scope=primary.name,
        )
    return error


def get_sync_hint(resource: Manifest, primary: Datacenter) -> str:
    """Return a hint for a resource whose condition Synced is not True."""
    condition = get_condition(resource, "Synced")
    meta = resource["metadata"]
    what = f"{resource['kind'].lower()} {meta['name']}"
    reason = condition.get("reason") or ""
    message = condition.get("message") or ""
    if reason == "ExternallyManagedConfigError":
        if "datacenter" in message:
            return "delete the resource in the datacenter that the message names, because only one datacenter needs it"
        return f"delete either the config entry that was written through Consul's API, or the {what}"
    if reason == "MigrationFailedError":
        return f"change the {what} to match Consul's config entry, or remove its annotation {entry_resources.MIGRATE}"
    if reason == "ConsulAgentError":
        return f"check that Consul is healthy in {primary.name}: meshkit check"
    command = f"{kubectl(primary.context, primary.namespace)} logs -l {INJECTOR_SELECTOR} --tail 50"
    return f"look for the cause in the injector's log: {command}"


def _has_ca(webhooks: Manifest | None) -> bool:
    hooks = (webhooks or {}).get("webhooks") or ()
    return bool(hooks) and all(hook.get("clientConfig", {}).get("caBundle") for hook in hooks)
