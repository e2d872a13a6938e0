"""Test adding the lab's entries to the user's kubeconfig and removing them."""

from __future__ import annotations

import copy
import os
import stat
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.yaml import kubeconfig_yaml
from meshkit.lab import own_contexts

Document = dict[str, Any]


def entries(name: str, server: str = "https://10.99.1.1:6443") -> Document:
    """Return a kubeconfig with one cluster."""
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": name, "cluster": {"server": server}}],
        "users": [{"name": name, "user": {"token": "canary"}}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
        "current-context": name,
    }


def foreign(name: str) -> Document:
    """Return a kubeconfig of the user with values that rewriting could change."""
    document = entries(name, "https://prod.example")
    document["preferences"] = {"colors": True}
    document["users"][0]["user"] = {
        "exec": {"command": "login", "args": ["--no", "on", "012", "1e3"], "env": None},
        "auth-provider": {"config": {"expiry": "2030-01-01T00:00:00Z", "id": "0x10"}},
    }
    document["contexts"][0]["context"]["namespace"] = "shop"
    document["extensions"] = [{"name": "note", "extension": {"text": "grüße\nzwei Zeilen"}}]
    return document


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the path in KUBECONFIG. The file does not exist yet."""
    file = tmp_path / "home" / "config"
    monkeypatch.setenv("KUBECONFIG", str(file))
    return file


def read(path: Path) -> Document:
    return dict(yaml.safe_load(path.read_text(encoding="utf-8")))


class TestChoice:
    """Test choosing the kubeconfig file."""

    def test_default_is_in_home_folder(self, monkeypatch: pytest.MonkeyPatch) -> None:
        # An empty KUBECONFIG has the same effect as an unset one.
        monkeypatch.setenv("HOME", "/home/u")
        monkeypatch.setenv("KUBECONFIG", "")
        assert own_contexts.files() == (Path("/home/u/.kube/config"),)

    @pytest.mark.parametrize(
        ("existing", "chosen"),
        [
            pytest.param(("a", "b"), "a", id="the first of two that exist"),
            pytest.param(("b",), "b", id="the first that exists"),
            pytest.param((), "c", id="the last when none exists"),
        ],
    )
    def test_new_entries_go_to_same_file_as_in_kubectl(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, existing: tuple[str, ...], chosen: str
    ) -> None:
        """Empty paths in KUBECONFIG are ignored, like in kubectl."""
        for name in existing:
            (tmp_path / name).touch()
        monkeypatch.setenv("KUBECONFIG", os.pathsep.join(["", *(str(tmp_path / name) for name in "abc"), ""]))
        assert own_contexts.default_file() == tmp_path / chosen


class TestMerge:
    """Test adding the lab's entries to a kubeconfig."""

    def test_new_file_is_private_and_has_current_context(self, path: Path) -> None:
        """The new file has mode 0600, and no temporary files are left."""
        own_contexts.merge(path, entries("aks"))
        assert read(path)["current-context"] == "aks"
        assert stat.S_IMODE(path.stat().st_mode) == 0o600
        assert sorted(p.name for p in path.parent.iterdir()) == ["config"]

    def test_current_context_of_user_stays(self, path: Path) -> None:
        path.parent.mkdir()
        path.write_text(yaml.safe_dump(foreign("prod")))
        own_contexts.merge(path, entries("aks"))
        assert read(path)["current-context"] == "prod"

    def test_merge_replaces_earlier_entries(self, path: Path) -> None:
        own_contexts.merge(path, entries("aks", "https://10.99.1.1:6443"))
        own_contexts.merge(path, entries("aks", "https://10.99.9.1:6443"))
        document = read(path)
        assert [c["cluster"]["server"] for c in document["clusters"]] == ["https://10.99.9.1:6443"]
        assert len(document["users"]) == len(document["contexts"]) == 1

    def test_symbolic_link_stays(self, path: Path, tmp_path: Path) -> None:
        """The target of the symbolic link is changed, and the link itself is kept."""
        target = tmp_path / "dotfiles"
        target.write_text(yaml.safe_dump(foreign("prod")))
        path.parent.mkdir()
        path.symlink_to(target)
        own_contexts.merge(path, entries("aks"))
        assert path.is_symlink()
        assert {c["name"] for c in read(target)["contexts"]} == {"prod", "aks"}


NAMES = st.text("abcdefghij-", min_size=1, max_size=8).filter(lambda name: name != "lab")


@given(st.lists(NAMES, unique=True, max_size=4))
def test_merge_and_remove_keep_other_entries(names: list[str]) -> None:
    """All values stay the same, even strings that look like other types in YAML."""
    before = foreign("unused") | {"clusters": [], "users": [], "contexts": [], "current-context": ""}
    for name in names:
        own = foreign(name)
        for section in own_contexts.SECTIONS:
            before[section] += own[section]
    before["current-context"] = names[0] if names else ""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "config")
        path.write_text(kubeconfig_yaml.dump(before))
        own_contexts.merge(path, entries("lab"))
        assert "lab" in {c["name"] for c in read(path)["contexts"]}
        own_contexts.remove(path, "lab")
        after = read(path)
    assert after | {"current-context": before["current-context"]} == before
    assert after["current-context"] == before["current-context"]


def test_dates_without_quotes_stay_text(path: Path) -> None:
    # Without quotes, PyYAML reads a date as a time and writes it in a format that Go can't read.
    path.parent.mkdir()
    path.write_text("users:\n- name: u\n  user:\n    expiry: 2030-01-01T00:00:00Z\n")
    own_contexts.merge(path, entries("aks"))
    assert read(path)["users"][0]["user"]["expiry"] == "2030-01-01T00:00:00Z"


class TestRemove:
    """Test removing the lab's entries from a kubeconfig."""

    def test_remove_keeps_other_context_with_same_name(self, path: Path) -> None:
        path.parent.mkdir()
        path.write_text(yaml.safe_dump(foreign("aks")))
        own_contexts.remove(path, "aks")
        assert read(path) == foreign("aks")

    def test_remove_keeps_entry_that_replaced_lab_entry(self, path: Path) -> None:
        """``az aks get-credentials`` can replace the lab's cluster and context with entries of the same name.

        ``lab down`` keeps these entries and removes only the lab's own user.
        """
        own_contexts.merge(path, entries("aks"))
        document, theirs = read(path), foreign("aks")
        document["clusters"], document["contexts"] = theirs["clusters"], theirs["contexts"]
        path.write_text(yaml.safe_dump(document))
        own_contexts.remove(path, "aks")
        assert read(path) == document | {"users": []}

    def test_remove_unsets_current_context(self, path: Path) -> None:
        own_contexts.merge(path, entries("aks"))
        own_contexts.remove(path, "aks")
        assert read(path)["current-context"] == ""

    def test_remove_creates_no_file(self, path: Path) -> None:
        own_contexts.remove(path, "aks")
        assert not path.exists()

    def test_remove_deletes_file_of_killed_run(self, path: Path) -> None:
        # The incomplete file can contain private keys.
        own_contexts.merge(path, entries("aks"))
        partial = path.with_name("config.meshkit")
        partial.write_text("half")
        own_contexts.remove(path, "other")
        assert not partial.exists()


class TestForeign:
    """Test kubeconfig entries whose names the user already uses."""

    @pytest.mark.parametrize("section", own_contexts.SECTIONS)
    def test_name_in_any_section_is_rejected(self, path: Path, section: str) -> None:
        document = copy.deepcopy(foreign("prod"))
        document[section][0]["name"] = "aks"
        path.parent.mkdir()
        path.write_text(yaml.safe_dump(document))
        with pytest.raises(UsageError, match="'aks' that the lab didn't create"):
            own_contexts.check_conflict("aks")
        own_contexts.check_conflict("eks")

    def test_entries_of_lab_can_be_replaced(self, path: Path) -> None:
        own_contexts.merge(path, entries("aks"))
        own_contexts.check_conflict("aks")

    def test_entry_with_address_of_lab_can_belong_to_user(self, path: Path) -> None:
        # Networks outside the lab can also use addresses in 10.99.0.0/16.
        path.parent.mkdir()
        path.write_text(yaml.safe_dump(entries("aks")))
        with pytest.raises(UsageError, match="'aks' that the lab didn't create"):
            own_contexts.check_conflict("aks")
        with pytest.raises(UsageError, match="'aks' that the lab didn't create"):
            own_contexts.merge(path, entries("aks", "https://10.99.2.1:6443"))
        own_contexts.remove(path, "aks")
        assert read(path) == entries("aks")

    def test_cluster_with_other_address_belongs_to_user(self, path: Path) -> None:
        # kubectl config set-cluster and set-credentials keep the mark that identifies the lab's entries.
        own_contexts.merge(path, entries("aks"))
        document = read(path)
        document["clusters"][0]["cluster"]["server"] = "https://prod.example"
        document["users"][0]["user"]["token"] = "the user's"
        path.write_text(yaml.safe_dump(document))
        with pytest.raises(UsageError, match="'aks' that the lab didn't create"):
            own_contexts.check_conflict("aks")
        own_contexts.remove(path, "aks")
        assert read(path) == document

    def test_context_with_other_namespace_belongs_to_lab(self, path: Path) -> None:
        # Users change the namespace with kubectl config set-context --current --namespace.
        own_contexts.merge(path, entries("aks"))
        document = read(path)
        document["contexts"][0]["context"]["namespace"] = "shop"
        path.write_text(yaml.safe_dump(document))
        own_contexts.check_conflict("aks")
        own_contexts.remove(path, "aks")
        assert [read(path)[section] for section in own_contexts.SECTIONS] == [[], [], []]


@pytest.mark.parametrize(
    "text",
    [
        pytest.param("{", id="not YAML"),
        pytest.param("- a\n", id="a list"),
        pytest.param("clusters: 1\n", id="a number for clusters"),
        pytest.param("contexts: [aks]\n", id="entries without names"),
        pytest.param("\x00", id="a zero byte"),
        pytest.param("clusters: !!int\n", id="a tag without a value"),
    ],
)
def test_invalid_file_is_rejected_and_kept(path: Path, text: str) -> None:
    path.parent.mkdir()
    path.write_text(text)
    with pytest.raises(UsageError, match=str(path)):
        own_contexts.merge(path, entries("aks"))
    assert path.read_text() == text
    assert not path.with_name("config.lock").is_symlink()


class TestLock:
    """Test the lock file that kubectl uses."""

    def test_lock_of_killed_process_is_removed(self, path: Path) -> None:
        path.parent.mkdir()
        path.with_name("config.lock").symlink_to("meshkit-4194305")  # larger than any process ID
        own_contexts.merge(path, entries("aks"))
        assert not path.with_name("config.lock").is_symlink()

    def test_lock_of_other_program_is_kept(self, path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        """If another program holds the lock, meshkit reports an error and changes nothing."""
        monkeypatch.setattr(own_contexts, "LOCK_TIMEOUT_S", 0)
        path.parent.mkdir()
        lock = path.with_name("config.lock")
        lock.touch()
        with pytest.raises(MeshkitError, match="is locked"):
            own_contexts.merge(path, entries("aks"))
        assert lock.exists()
        assert not path.exists()


def test_clusters_can_be_removed_at_same_time(path: Path) -> None:
    names = [f"c{number}" for number in range(6)]
    for name in names:
        own_contexts.merge(path, entries(name))
    with ThreadPoolExecutor(len(names)) as pool:
        list(pool.map(lambda name: own_contexts.remove(path, name), names))
    assert read(path)["contexts"] == []
