"""Store the records of a federation's clusters: in a private file, or for teams in the remote back end."""

from __future__ import annotations

import json
import shutil
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from pydantic import TypeAdapter

from meshkit.base.config.datacenter_names import is_valid
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Observer
from meshkit.base.files import formats
from meshkit.base.files.private_folder import FOLDER_MODE, LOCK, PrivateFolder
from meshkit.clusters.backends.clock import Clock
from meshkit.provision import tofu
from meshkit.provision.cluster_records import Record
from meshkit.provision.cluster_spec import Backend
from meshkit.provision.tofu import PLAN, Workspace
from meshkit.provision.tofu_configuration import dump, escape_template

FORMAT = formats.Format("clusters", 1)
FOLDER = ".clusters"
FILE = "clusters.json"
REMOTE = "inventory"
LOCAL = "the state directory"


@dataclass(frozen=True)
class Content:
    """The stored document. ``owns_federation`` is whether ``meshkit up`` also created the federation."""

    format: int
    location: str
    owns_federation: bool = False
    clusters: dict[str, Record] = field(default_factory=dict)


_ADAPTER = TypeAdapter(Content)


class Inventory:
    """The clusters that meshkit created for a federation, and their workspaces. Threads can share it."""

    def __init__(self, root: Path, federation: str, backend: Backend | None, clock: Clock, observe: Observer) -> None:
        self.federation = federation
        self.clock = clock
        self.observe = observe
        self.content = Content(FORMAT.version, backend.location if backend else LOCAL)
        self._root = root
        self._backend = backend
        self._folder = PrivateFolder(root.absolute() / FOLDER / federation)
        self._turn = threading.Lock()
        self._remote_text = ""

    @property
    def clusters(self) -> dict[str, Record]:
        """Return the records by datacenter."""
        return self.content.clusters

    @contextmanager
    def opened(self) -> Iterator[None]:
        """Keep other runs on this machine out, and read the records."""
        with suppress(OSError):  # the lock reports the error
            self._root.mkdir(FOLDER_MODE, parents=True, exist_ok=True)
        with self._folder.locked(f"the clusters of federation {self.federation}"):
            self._load()
            yield
            self._tidy()  # not after an error, whose hint may name a log

    def get_workspace(self, name: str, scope: str = "") -> Workspace:
        """Return the workspace for a cluster's name in the cloud."""
        block = self._backend.create_block(f"{self.federation}/{name}") if self._backend else None
        return Workspace(
            path=self._folder.path / name, scope=scope, backend=block, clock=self.clock, observe=self.observe
        )

    def save(self, *records: Record) -> None:
        """Add or replace records."""
        with self._turn:
            self._store(replace(self.content, clusters=self.clusters | {each.name: each for each in records}))

    def forget(self, record: Record) -> None:
        """Remove the record and the workspace of a cluster that no longer exists."""
        with self._turn:
            others = {name: each for name, each in self.clusters.items() if name != record.name}
            self._store(replace(self.content, clusters=others))
        shutil.rmtree(self._folder.path / record.cloud_name, ignore_errors=True)

    def set_federation(self, *, is_owned: bool) -> None:
        """Record whether ``meshkit down`` may remove the federation from the user's own clusters."""
        with self._turn:
            self._store(replace(self.content, owns_federation=is_owned))

    def _load(self) -> None:
        wanted = self.content.location
        text = self._folder.read(FILE)
        local = self.content if text is None else _parse(text, str(self._folder.path / FILE))
        if local.clusters and local.location != wanted:
            raise UsageError(
                f"the state of the clusters is in {local.location}, and can't be moved to {wanted}",
                hint='undo your change of "state" in mesh.yaml. To use another back end, delete the clusters first',
            )
        self.content = replace(local, location=wanted)
        if self._backend:
            workspace = self.get_workspace(REMOTE)
            workspace.configure({})
            tofu.require_success(workspace.initialize())
            self._remote_text = self._read_remote()
            if self._remote_text:
                self.content = _parse(self._remote_text.encode(), wanted)

    def _store(self, content: Content) -> None:
        if content != self.content:
            text = _ADAPTER.dump_json(content, by_alias=True, indent=2)
            if self._backend:
                self._write_remote(text.decode())
            self._folder.write(FILE, text)
            self.content = content

    def _read_remote(self) -> str:
        text = tofu.require_success(self.get_workspace(REMOTE).run("output", "-json")).log.read_text(encoding="utf-8")
        outputs, _ = json.JSONDecoder().raw_decode(text, f"\n{text}".index("\n{"))  # warnings may surround it
        return str(outputs[REMOTE]["value"]) if outputs else ""

    def _write_remote(self, text: str) -> None:
        """Store the document as the output of an empty module. OpenTofu refuses a plan for a state that has changed."""
        workspace = self.get_workspace(REMOTE)
        workspace.configure({"main.tf.json": dump({"output": {REMOTE: {"value": escape_template(text)}}})})
        tofu.require_success(workspace.run("plan", "-json", f"-out={PLAN}"))
        if self._read_remote() != self._remote_text:
            raise MeshkitError("another run changed the clusters in the meantime", hint="run the command again")
        self._remote_text = tofu.require_success(workspace.run("apply", "-json", PLAN)).outputs[REMOTE]["value"]

    def _tidy(self) -> None:
        """Delete the workspaces of plans that were never applied, and the whole folder if nothing is left."""
        used = {record.cloud_name for record in self.clusters.values()} | ({REMOTE} if self.clusters else set())
        for path in self._folder.path.iterdir():
            if path.name not in used and not any(state.stat().st_size for state in path.glob("*.tfstate")):
                shutil.rmtree(path, ignore_errors=True)
        is_empty = {path.name for path in self._folder.path.iterdir()} <= {FILE, LOCK}
        if is_empty and not self.clusters and not self.content.owns_federation:
            self._folder.remove(last=FILE)
            with suppress(OSError):  # other federations have clusters
                self._folder.path.parent.rmdir()


def list_federations(root: Path) -> list[str]:
    """Return the federations that have an inventory in a state directory."""
    return sorted(file.parent.name for file in root.glob(f"{FOLDER}/*/{FILE}"))


def _parse(text: bytes, place: str) -> Content:
    with suppress(ValueError, KeyError, TypeError, RecursionError):
        FORMAT.check(json.loads(text)["format"], place)
        content = _ADAPTER.validate_json(text)
        if all(key == it.name and it.spec.cloud and is_valid(it.cloud_name) for key, it in content.clusters.items()):
            return content
    hint = "restore it from a backup. Without it, meshkit can't delete the clusters"
    raise MeshkitError(f"the list of clusters in {place} is damaged", hint=hint)
