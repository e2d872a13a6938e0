"""Test installing Debian packages, with scripts that replace apt-get and dpkg."""

from __future__ import annotations

from pathlib import Path

import pytest

from linux_only import needs_linux
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Event, Finished
from meshkit.lab import packages

pytestmark = needs_linux("Debian's packages")


@pytest.fixture
def programs(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """Return a folder with the only programs on PATH. apt-get and dpkg append their arguments to a log."""
    folder = tmp_path / "bin"
    folder.mkdir()
    script = f'#!/bin/sh\necho "${{0##*/}} $*" >>{tmp_path}/log\n[ -x {tmp_path}/policy ] || exit 9\n'
    for name in ("apt-get", "dpkg"):
        (folder / name).write_text(script)
        (folder / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(folder))
    monkeypatch.setattr(packages, "POLICY", tmp_path / "policy")
    return folder


def test_missing_lists_each_package_once(programs: Path) -> None:
    found = packages.missing()
    assert list(found) == sorted(set(packages.COMMANDS.values()) | set(found))
    (programs / "runc").write_text("")
    (programs / "runc").chmod(0o755)
    assert set(found) - set(packages.missing()) == {"runc"}


def test_install_keeps_services_stopped(programs: Path, tmp_path: Path) -> None:
    del programs
    events: list[Event] = []
    packages.install(["runc", "curl"], events.append)
    log = (tmp_path / "log").read_text().splitlines()
    assert log[:2] == ["dpkg --configure -a", "apt-get update"]
    assert log[2].startswith("apt-get install -y ")
    assert log[2].endswith(" runc curl")
    assert isinstance(events[-1], Finished)
    assert not (tmp_path / "policy").exists()


def test_install_leaves_policy_of_machine(programs: Path, tmp_path: Path) -> None:
    del programs
    policy = tmp_path / "policy"
    policy.write_text("#!/bin/sh\nexit 0\n")
    policy.chmod(0o755)
    packages.install(["runc"])
    assert policy.read_text() == "#!/bin/sh\nexit 0\n"


def test_install_shows_output_of_failed_apt_get(programs: Path, tmp_path: Path) -> None:
    (programs / "apt-get").write_text("#!/bin/sh\necho no such package\nexit 100\n")
    with pytest.raises(MeshkitError, match="apt-get failed with exit code 100") as raised:
        packages.install(["runc"])
    assert "no such package" in raised.value.detail
    assert raised.value.hint.endswith("apt-get install runc")
    assert not (tmp_path / "policy").exists()


def test_install_without_apt_get_names_packages(programs: Path) -> None:
    (programs / "apt-get").unlink()
    with pytest.raises(MeshkitError, match="without apt-get: runc"):
        packages.install(["runc"])
