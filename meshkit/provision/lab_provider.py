"""Create and delete clusters on this machine."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.model.changes import Change, Deletion
from meshkit.base.process.threads import Pool
from meshkit.lab import cluster_registry, lab, lab_pki, lab_preflight, own_contexts, packages, toolchain, wan
from meshkit.lab.traffic.traffic_settings import SettingsChange
from meshkit.provision import cluster_losses, provisioned_contexts
from meshkit.provision.cluster_losses import Losses
from meshkit.provision.cluster_records import Plan, Record
from meshkit.provision.provision_inventory import Inventory
from meshkit.provision.provisioned_contexts import CONFLICT

DELAY_S = 0.035


@dataclass(frozen=True)
class LabProvider:
    """The ``Provider`` for the lab, whose registry stores the federation as the creator of a cluster."""

    inventory: Inventory
    confirm: Callable[[str], None]

    def choose_name(self, datacenter: str) -> str:
        """Return the datacenter's name, which the lab also uses for the context."""
        return datacenter

    def plan(self, records: Sequence[Record]) -> list[Plan]:
        """Check that the names are free, and return a plan for each cluster."""
        lab_preflight.require_root()
        creators = {node.name: node.creator for node in cluster_registry.list_clusters()}
        for name in (record.name for record in records):
            if creators.get(name, self.inventory.federation) != self.inventory.federation:
                raise UsageError(f"the lab already has a cluster {name} that this file didn't create", hint=CONFLICT)
            own_contexts.check_conflict(name, hint=CONFLICT)
        return [
            Plan("keep", it) if it.name in creators else Plan("create", it, (Change("create", "lab cluster", it.name),))
            for it in records
        ]

    def apply(self, plans: Sequence[Plan]) -> None:
        """Start the clusters, with firewalls and a delay between them, as in clouds."""
        self._install_tools()
        self.inventory.save(*(plan.record for plan in plans))
        names = [plan.record.name for plan in plans]
        link = wan.LinkChange(delay_s=DELAY_S, cut=False)
        traffic = SettingsChange(firewall=True)
        lab.up(names, link, self.inventory.observe, creator=self.inventory.federation, traffic=traffic)

    def check_access(self, records: Sequence[Record]) -> None:
        """Raise MeshkitError unless the user is root, if the lab still has one of the clusters."""
        if self._find_own(records):
            lab_preflight.require_root()

    def list_losses(self, records: Sequence[Record]) -> list[Losses]:
        """Return what is deleted with each cluster."""
        own = self._find_own(records)
        return [
            self._read_losses(it) if it.name in own else Losses((cluster_losses.name_cluster(it),)) for it in records
        ]

    def delete(self, records: Sequence[Record], named: Sequence[Deletion], *, force: bool) -> list[str]:
        """Delete clusters. Their load balancers and volumes end with them."""
        del named, force
        if names := self._find_own(records):
            lab.down(names, self.inventory.observe)
        for record in records:
            self.inventory.forget(record)
        return []

    def _read_losses(self, record: Record) -> Losses:
        try:
            entries = lab_pki.kubeconfig(cluster_registry.find(record.name))
            session = provisioned_contexts.connect_with(self.inventory, record, entries, timeout_s=0)
            return cluster_losses.read(session.kube[record.name], record)
        except OSError as error:  # the user isn't root, or the cluster never started
            return cluster_losses.describe_unreadable(record, MeshkitError(str(error)))
        except MeshkitError as error:
            return cluster_losses.describe_unreadable(record, error)

    def _find_own(self, records: Sequence[Record]) -> list[str]:
        own = {node.name for node in cluster_registry.list_clusters() if node.creator == self.inventory.federation}
        return [record.name for record in records if record.name in own]

    def _install_tools(self) -> None:
        """Install missing Debian packages and the lab's tools at the same time."""
        missing = packages.missing()
        tools = toolchain.missing()
        if not missing and not tools:
            return
        lab_preflight.check(needs_tools=bool(tools), needs_packages=False)
        if missing:
            self.confirm(f"install the Debian packages {', '.join(missing)}?")
        with Pool(1) as pool:
            installing = pool.submit(packages.install, missing, self.inventory.observe)
            toolchain.install_all(self.inventory.observe)
            installing.result()
