"""Commit rendered files, and wait until Flux has acted on them. kubectl takes the place of kustomize-controller."""

from __future__ import annotations

import os
import subprocess
import uuid
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from federation.mesh import wait_for
from gitops.flux_controllers import GIT_PORT
from lab_clusters import Lab

from meshkit.base.errors import DeadlineError
from meshkit.mesh.federation.gitops_files import FLUX_NAMESPACE

BRANCH = "live"
FOLDER = "clouds/rendered"


@dataclass(frozen=True)
class FluxRepository:
    """A git repository in the folder that the git servers of the lab's clusters serve."""

    lab: Lab
    path: Path

    def create(self) -> None:
        """Create the empty repository."""
        self.path.mkdir()
        self._git("init", f"--initial-branch={BRANCH}")

    def render(self, *arguments: str) -> None:
        """Write the files for Flux to the repository."""
        url = f"http://127.0.0.1:{GIT_PORT}/{self.path.name}/.git"
        options = (f"--repo-url={url}", f"--repo-path={FOLDER}", f"--repo-branch={BRANCH}")
        self.lab.meshkit("render", "--format=flux", *options, f"--output-dir={self.path / FOLDER}", *arguments)

    def publish(self) -> None:
        """Commit, apply each cluster's whole folder, and wait until all releases have succeeded or failed."""
        self._git("add", "--all")
        self._git("commit", "--allow-empty", "--message=Update")
        commit = self._git("rev-parse", "HEAD")[:12]
        for name in self.lab.names:
            self._kubectl(name, "apply", "--server-side", f"--filename={self.path / FOLDER / name}")
            request = f"reconcile.fluxcd.io/requestedAt={commit}"  # as a webhook does, instead of waiting a minute
            self._kubectl(name, "annotate", "gitrepositories", "--all", "--overwrite", request)
        with suppress(DeadlineError):  # the assertion shows the reasons
            wait_for(lambda: not self._list_pending(commit), "Flux")
        assert self._list_pending(commit) == []

    def force(self, cluster: str, release: str) -> None:
        """Set the annotations that ``flux reconcile helmrelease RELEASE --force`` sets."""
        token = uuid.uuid4()
        requests = [f"reconcile.fluxcd.io/{key}={token}" for key in ("requestedAt", "forceAt")]
        self._kubectl(cluster, "annotate", f"helmrelease/{release}", "--overwrite", *requests)

    def prune(self) -> None:
        """Delete all rendered objects at once, as Flux does when they are removed from git."""
        for name in self.lab.names:
            self._kubectl(name, "delete", "--wait=false", f"--filename={self.path / FOLDER / name}")

    def read_failures(self) -> dict[str, str]:
        """Return the message of each HelmRelease that is not ready, by CLUSTER/NAME."""
        ready = {name: _get_conditions(release)["Ready"] for name, release in self._read_releases().items()}
        return {name: each["message"] for name, each in ready.items() if each["status"] != "True"}

    def _list_pending(self, commit: str) -> list[str]:
        releases = self._read_releases()
        return [f"{name}: {each.get('status')}" for name, each in releases.items() if not _has_ended(each, commit)]

    def _read_releases(self) -> dict[str, dict[str, Any]]:
        return {
            f"{name}/{release['metadata']['name']}": release
            for name in self.lab.names
            for release in self.lab.get(name, "-n", FLUX_NAMESPACE, "helmreleases")["items"]
        }

    def _kubectl(self, name: str, *arguments: str) -> None:
        self.lab.kubectl(name, "-n", FLUX_NAMESPACE, *arguments)

    def _git(self, *arguments: str) -> str:
        git = ["git", "-C", str(self.path), "-c", "user.name=Test", "-c", "user.email=test@example.com"]
        return subprocess.check_output([*git, *arguments], env={"PATH": os.defpath}, text=True)


def _get_conditions(release: dict[str, Any]) -> dict[str, dict[str, Any]]:
    return {each["type"]: each for each in release.get("status", {}).get("conditions", ())}


def _has_ended(release: dict[str, Any], commit: str) -> bool:
    """Return whether Flux has tried a release's current spec with the commit's chart, and will do nothing more."""
    status = release.get("status", {})
    conditions = _get_conditions(release)
    return (
        status.get("observedGeneration") == release["metadata"]["generation"]
        and status.get("lastAttemptedRevision", "").endswith(f"+{commit}")
        and "Reconciling" not in conditions
        and ("Stalled" in conditions or conditions["Ready"]["status"] == "True")
    )
