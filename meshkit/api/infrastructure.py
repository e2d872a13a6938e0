"""Read a mesh.yaml for ``up``, ``down`` and ``render``, and open the inventory of its clusters."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from meshkit.base.errors import UsageError
from meshkit.base.model.changes import Change, Deletion, ProvisionedCluster
from meshkit.clusters.backends.clock import SystemClock
from meshkit.mesh.federation import gitops_files, state_directory
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.desired import federation_lookup
from meshkit.mesh.federation.mesh_yaml import mesh_file
from meshkit.mesh.federation.mesh_yaml.mesh_file import MeshFile
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.state_files import FederationIdentity
from meshkit.provision import tofu_configuration
from meshkit.provision.cloud_provider import CloudProvider
from meshkit.provision.clouds import CLOUDS
from meshkit.provision.lab_provider import LabProvider
from meshkit.provision.provision_inventory import Inventory, list_federations
from meshkit.provision.provisioner import Provisioner
from meshkit.report.plan_output import sum_cost


@dataclass(frozen=True)
class ProvisionResult:
    """What ``up`` or ``down`` has done, or after a dry run, would do.

    ``changes`` are those of the federation and the applications. ``verified`` describes the requests that passed.
    ``deletions`` are the clusters that are deleted or replaced, and the data that goes with them.
    """

    federation: str
    clusters: tuple[ProvisionedCluster, ...]
    changes: tuple[Change, ...] = ()
    verified: tuple[str, ...] = ()
    deletions: tuple[Deletion, ...] = ()

    @property
    def usd_per_hour(self) -> float:
        """Return the estimated cost of the clusters that remain."""
        return sum_cost(self.clusters)


def read(caller: Caller, file: str) -> MeshFile:
    """Read and validate a mesh.yaml, or standard input for ``-``."""
    known = (*state_directory.known(), *list_federations(state_directory.root()))
    hint = "correct the file, or name another one with --file. To see an example, run meshkit up --help"
    return mesh_file.load_file(file, known=known, note=caller.say, hint=hint)


@contextmanager
def open_clusters(caller: Caller, described: MeshFile) -> Iterator[Provisioner]:
    """Lock and read the inventory of a file's federation."""
    name = described.federation.name
    federation_lookup.select(name, caller.passphrase)
    inventory = Inventory(
        root=state_directory.root(),
        federation=name,
        backend=described.backend,
        clock=SystemClock(),
        observe=caller.observe,
    )
    with inventory.opened():
        yield Provisioner(inventory, CloudProvider(inventory, caller.timeout_s), LabProvider(inventory, caller.confirm))


def find_federation(described: MeshFile, contexts: Sequence[str]) -> FederationIdentity | None:
    """Find a file's federation on this machine or in these contexts."""
    wanted = described.federation
    return (
        federation_lookup.find(wanted.name, wanted.primary.namespace, contexts)
        if contexts
        else State(wanted.name).identity()
    )


def render(caller: Caller, file: str, folder: Path | None) -> tuple[Path, ...]:
    """Write a stand-alone root module for the clusters of a mesh.yaml, and return the paths."""
    if not file or folder is None:
        hint = "name both: meshkit render --format infrastructure -f mesh.yaml --output-dir DIR"
        raise UsageError("--format infrastructure needs --file and --output-dir", hint=hint)
    described = read(caller, file)
    specs = {name: spec for name, spec in described.clusters.items() if spec.cloud in CLOUDS}
    if not specs:
        raise UsageError(f"{file} describes no cluster in a cloud", hint="set a datacenter's keys cloud and region")
    return gitops_files.write_tree(
        folder, tofu_configuration.render(described.federation.name, specs, described.backend), {}
    )
