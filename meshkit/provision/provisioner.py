"""Compare the clusters of a file with the inventory, and let the providers make the changes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Protocol

from meshkit.base.errors import MeshkitError
from meshkit.base.model.changes import Approvals, Deletion
from meshkit.provision import cluster_losses, cluster_records, tofu_configuration
from meshkit.provision.clouds import LAB
from meshkit.provision.cluster_losses import Losses
from meshkit.provision.cluster_records import Plan, Record
from meshkit.provision.cluster_spec import ClusterSpec
from meshkit.provision.provision_inventory import Inventory

FIXED = ("cloud", "region", "account", "subnets", "network", "zones")
"""Settings that need a new cluster. OpenTofu would lose track of the old one, or leave its volumes without nodes."""


class Provider(Protocol):
    """Creates clusters in one kind of place, in parallel, and keeps their records up to date."""

    def choose_name(self, datacenter: str) -> str:
        """Return the name of a new cluster."""

    def plan(self, records: Sequence[Record]) -> list[Plan]:
        """Check all requirements and return a plan for each cluster, without changing a cluster."""

    def apply(self, plans: Sequence[Plan]) -> None:
        """Create or update the clusters, and add their contexts to the kubeconfig."""

    def check_access(self, records: Sequence[Record]) -> None:
        """Raise MeshkitError if the login or the state that a deletion needs is unusable."""

    def list_losses(self, records: Sequence[Record]) -> list[Losses]:
        """Return what is deleted with each cluster, also if the cluster is unreachable."""

    def delete(self, records: Sequence[Record], named: Sequence[Deletion], *, force: bool) -> list[str]:
        """Delete the clusters and their contexts, and return what stays. ``named`` are the plan's deletions."""


@dataclass(frozen=True)
class Provisioner:
    """The operations on all clusters of a federation."""

    inventory: Inventory
    clouds: Provider
    lab: Provider

    def plan(self, specs: Mapping[str, ClusterSpec], primary: str, *, has_dns: bool = False) -> list[Plan]:
        """Return a plan for each cluster in the file or the inventory. With ``has_dns``, meshkit forwards a zone."""
        create = partial(self._create_record, has_dns=has_dns)
        with_account = {name for name, spec in specs.items() if spec.account}
        known = self.inventory.clusters
        specs = tofu_configuration.choose_networks(specs, {name: each.spec.network for name, each in known.items()})
        specs = {name: _keep_equivalents(spec, known.get(name)) for name, spec in specs.items()}
        specs = {name: _keep_allowed_ranges(name, spec, known) for name, spec in specs.items()}
        reasons = {name: _find_reason(known[name], spec) for name, spec in specs.items() if name in known}
        kept = {name: _update_record(known[name], specs[name]) for name, why in reasons.items() if not why}
        plans = self._plan((kept.get(name) or create(name, spec) for name, spec in specs.items()), primary)
        forced = {name: plan.why for name, plan in plans.items() if plan.old}
        plans |= self._plan((create(name, specs[name]) for name in forced), primary)
        for name, why in (reasons | forced).items():
            if why:
                plans[name] = replace(plans[name], action="replace", old=known[name], why=why)
        for name, plan in plans.items():
            plans[name] = replace(plan, record=replace(plan.record, is_account_named=name in with_account))
        gone = [each for name, each in known.items() if name not in specs]
        return [*plans.values(), *(Plan("delete", it, old=it, why="the file no longer describes it") for it in gone)]

    def apply(self, plans: Sequence[Plan], primary: str) -> None:
        """Create and update clusters. Then let the primary, whose address is now known, reach their API servers."""
        self._apply({plan.record.name: plan for plan in plans if plan.action != "delete"})
        closed = [each for each in self.inventory.clusters.values() if self._admit(each, primary) != each]
        plans_for_peers = self._plan(closed, primary)
        if any(plan.old for plan in plans_for_peers.values()):
            raise MeshkitError("a cluster has changed since the plan", hint="run the command again to see the new plan")
        self._apply(plans_for_peers)

    def check_access(self, names: Iterable[str]) -> None:
        """Raise MeshkitError if a cluster's login or state is unusable. Skip clusters whose deletion has begun."""
        records = (self.inventory.clusters[name] for name in names)
        for provider, intact in self._group(each for each in records if not each.removal):
            provider.check_access(intact)

    def mark_for_deletion(self, names: Iterable[str]) -> None:
        """Record that clusters are no longer usable, so that ``up`` doesn't take them for intact."""
        records = (self.inventory.clusters[name] for name in names)
        self.inventory.save(*(replace(each, removal=each.removal or "started") for each in records))

    def list_losses(self, names: Iterable[str]) -> list[Losses]:
        """Return what is deleted with each cluster."""
        groups = self._group(self.inventory.clusters[name] for name in names)
        return [each for provider, records in groups for each in provider.list_losses(records)]

    def delete(self, names: Iterable[str], named: Sequence[Deletion], *, force: bool) -> list[str]:
        """Delete clusters, and return what stays in the clouds. ``named`` are the plan's deletions."""
        approvals = Approvals()
        approvals.add(named)
        left: list[str] = []
        for provider, records in self._group(self.inventory.clusters[name] for name in names):
            for each in provider.list_losses(records):
                cluster_losses.require(approvals, each.deletions)
            left += provider.delete(records, named, force=force)
        return left

    def _plan(self, records: Iterable[Record], primary: str) -> dict[str, Plan]:
        groups = self._group(self._admit(each, primary) for each in records)
        return {plan.record.name: plan for provider, group in groups for plan in provider.plan(group)}

    def _apply(self, plans: Mapping[str, Plan]) -> None:
        for provider, records in self._group(plan.record for plan in plans.values()):
            provider.apply([plans[record.name] for record in records])

    def _admit(self, record: Record, primary: str) -> Record:
        """Return a record whose API server admits the primary, which verifies the logins of the official chart."""
        found = self.inventory.clusters.get(primary) if record.spec.allowed_ranges and record.name != primary else None
        return replace(record, peers=tuple(found.access.outbound) if found and found.access else ())

    def _create_record(self, name: str, spec: ClusterSpec, *, has_dns: bool) -> Record:
        cloud_name = self._choose(spec).choose_name(name)
        return Record(name, cloud_name, spec, addons=cluster_records.choose_new_addons(spec, has_dns=has_dns))

    def _choose(self, spec: ClusterSpec) -> Provider:
        return self.lab if spec.cloud == LAB else self.clouds

    def _group(self, records: Iterable[Record]) -> Iterator[tuple[Provider, list[Record]]]:
        listed = list(records)
        for provider in (self.lab, self.clouds):
            if group := [each for each in listed if self._choose(each.spec) is provider]:
                yield provider, group


def find_other_key(record: Record, spec: ClusterSpec) -> str:
    """Return the first key by which a file's settings describe another cluster, or an empty string."""
    completed = {"network": spec.network or record.spec.network}
    if record.is_account_named:
        completed["account"] = spec.account
    return _find_changed_key(record, _keep_equivalents(spec, record).model_copy(update=completed))


def _update_record(old: Record, spec: ClusterSpec) -> Record:
    return replace(old, spec=spec, addons=cluster_records.choose_existing_addons(old, spec))


def _keep_equivalents(spec: ClusterSpec, old: Record | None) -> ClusterSpec:
    """Return the settings with the stored account as the default, and with unchanged lists in their stored order."""
    if not old or old.spec.cloud != spec.cloud:
        return spec
    lists = {"zones": old.spec.zones, "subnets": old.spec.subnets}
    same = {key: values for key, values in lists.items() if set(values) == set(getattr(spec, key))}
    return spec.model_copy(update={"account": spec.account or old.spec.account, **same})


def _keep_allowed_ranges(name: str, spec: ClusterSpec, known: Mapping[str, Record]) -> ClusterSpec:
    """Return settings that don't open an API server by omission. A new cluster inherits if all others have ranges."""
    models = [known[name].spec] if name in known else [each.spec for each in known.values()]
    if spec.allowed_ranges or spec.cloud == LAB or not all(each.allowed_ranges for each in models):
        return spec
    ranges = dict.fromkeys(text for each in models for text in each.allowed_ranges)
    return spec.model_copy(update={"allowed_ranges": list(ranges)})


def _find_reason(old: Record, spec: ClusterSpec) -> str:
    """Return why a cluster must be replaced, or an empty string."""
    if old.removal:
        return "its deletion has begun"
    key = _find_changed_key(old, spec)
    return f"the key {key} has changed" if key else ""


def _find_changed_key(old: Record, spec: ClusterSpec) -> str:
    return next((key for key in FIXED if getattr(old.spec, key) != getattr(spec, key)), "")
