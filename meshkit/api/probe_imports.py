"""Import the configuration of blackbox_exporter, and save its inline credentials."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from meshkit.base.errors import UsageError
from meshkit.base.files.private_folder import PrivateFolder
from meshkit.mesh.federation.gitops_files import check_secrets_folder
from meshkit.probes.blackbox import blackbox_import
from meshkit.probes.blackbox.blackbox_import import ProbeImport


def import_probes(paths: Sequence[Path | str], secrets: Path | None = None) -> ProbeImport:
    """Return the probes.yaml for the files. With ``secrets``, write each inline credential to a file in that folder."""
    if secrets is None:
        return blackbox_import.convert(paths)
    check_secrets_folder(secrets, None)
    result = blackbox_import.convert(paths)
    folder = PrivateFolder(secrets)
    contents = {key.name: key.value.encode() for key in result.secrets if not key.path}
    for name, content in contents.items():
        if folder.read(name) not in (None, content):
            raise UsageError(f"{secrets / name} already contains another value", "delete it, or use another folder")
    for name, content in contents.items():
        folder.write(name, content)
    return replace(
        result, secrets=tuple(replace(key, path=key.path or str(secrets / key.name)) for key in result.secrets)
    )
