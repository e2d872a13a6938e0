"""Test downloading official releases, with a local HTTPS site."""

from __future__ import annotations

import hashlib
import io
import os
import tarfile
import threading
import zipfile
from pathlib import Path

import pytest

from lab import release_site as site_of
from lab.release_site import GOOD, HOST, PATH, Answer, Site, serving, tool
from meshkit.base.errors import UsageError
from meshkit.base.events import Event, Progress
from meshkit.lab import downloads
from meshkit.lab.downloads import ToolRelease
from probes.responders import closed_port

URL = f"https:/{PATH}"


def release(content: bytes = GOOD, url: str = URL, name: str = "kubelet") -> ToolRelease:
    """Return a release with the checksum of ``content``."""
    return ToolRelease(name, hashlib.sha256(content).hexdigest(), url)


def partial(content: bytes, wanted: ToolRelease) -> None:
    """Create the file that an interrupted run leaves behind."""
    wanted.partial.parent.mkdir(parents=True)
    wanted.partial.write_bytes(content)


def executables(folder: Path) -> list[Path]:
    return [path for path in folder.rglob("*") if path.is_file() and os.access(path, os.X_OK)]


def tar_of(name: str, content: bytes) -> bytes:
    file = io.BytesIO()
    with tarfile.open(fileobj=file, mode="w:gz") as archive:
        for folder in ("a", f"a/{name}-docs"):
            entry = tarfile.TarInfo(folder)
            entry.type = tarfile.DIRTYPE
            archive.addfile(entry)
        entry = tarfile.TarInfo(f"a/{name}")
        entry.size = len(content)
        archive.addfile(entry, io.BytesIO(content))
    return file.getvalue()


def zip_of(name: str, content: bytes) -> bytes:
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr("LICENSE.txt", "free")
        archive.writestr(name, content)
    return file.getvalue()


@pytest.mark.parametrize(
    ("name", "content"),
    [
        pytest.param("kubelet", GOOD, id="executable"),
        pytest.param("kubelet.tgz", tar_of("kubelet", GOOD), id="tar"),
        pytest.param("kubelet.zip", zip_of("kubelet", GOOD), id="zip"),
    ],
)
def test_install_verifies_tool(site: Site, name: str, content: bytes) -> None:
    site.files = {f"{HOST}/{name}": content}
    wanted = release(content, f"https:/{HOST}/{name}")
    assert downloads.install([wanted]) == []
    assert wanted.path.read_bytes() == GOOD
    assert os.access(wanted.path, os.X_OK)


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        pytest.param(site_of.truncate, "the connection closed before the end of the file", id="truncated"),
        pytest.param(site_of.reset, "", id="connection reset"),
        pytest.param(site_of.forbid, "HTTP Error 403: Forbidden", id="forbidden"),
        pytest.param(site_of.login_page, "received a web page instead of the file", id="login page"),
        pytest.param(site_of.redirect("/missing"), "HTTP Error 404: Not Found", id="redirect to a missing file"),
    ],
)
def test_install_reports_file_that_never_arrives(site: Site, cache: Path, answer: Answer, reason: str) -> None:
    site.answers[PATH] = [answer] * 10
    (failure,) = downloads.install([release()])
    assert failure.startswith(f"can't install kubelet from localhost:{site.port}: {reason}")
    assert executables(cache) == []


def test_install_never_executes_file_with_wrong_checksum(site: Site, cache: Path, tmp_path: Path) -> None:
    site.files[PATH] = tool(f"touch {tmp_path}/executed")
    (failure,) = downloads.install([release()])
    assert failure.endswith(": the file has a wrong checksum")
    assert executables(cache) == []
    assert not (tmp_path / "executed").exists()


def test_install_continues_after_closed_connection(site: Site) -> None:
    site.answers[PATH] = [site_of.truncate]
    assert downloads.install([release()]) == []
    assert site.requests == [(PATH, None), (PATH, f"bytes={len(GOOD) // 2}-")]


def test_install_continues_after_reset(site: Site) -> None:
    site.answers[PATH] = [site_of.reset]
    assert downloads.install([release()]) == []


def test_install_follows_redirects(site: Site) -> None:
    site.files["/other"] = site.files.pop(PATH)
    site.answers[PATH] = [site_of.redirect("/other")]
    assert downloads.install([release()]) == []


@pytest.mark.parametrize(
    ("content", "answers", "ranges"),
    [
        pytest.param(GOOD[:1000], [], ["bytes=1000-"], id="first part"),
        pytest.param(GOOD, [], [], id="whole file"),
        pytest.param(b"?" * 1000, [], ["bytes=1000-", None], id="damaged part"),
        pytest.param(GOOD + b"?", [], [f"bytes={len(GOOD) + 1}-", None], id="too much"),
        pytest.param(GOOD[:1000], [site_of.serve_all], ["bytes=1000-"], id="server ignores the range"),
    ],
)
def test_install_continues_file_of_interrupted_run(
    site: Site, content: bytes, answers: list[Answer], ranges: list[str | None]
) -> None:
    partial(content, release())
    site.answers[PATH] = answers
    assert downloads.install([release()]) == []
    assert release().path.read_bytes() == GOOD
    assert [wanted for _, wanted in site.requests] == ranges


def test_login_page_does_not_replace_partial_file(site: Site) -> None:
    partial(GOOD[:1000], release())
    site.answers[PATH] = [site_of.login_page]
    assert len(downloads.install([release()])) == 1
    assert downloads.install([release()]) == []
    assert site.requests[-1] == (PATH, "bytes=1000-")


def test_executable_partial_file_loses_permission(site: Site, cache: Path) -> None:
    # If a run is killed while it tests a downloaded tool, the incomplete file is executable.
    partial(b"?", release())
    release().partial.chmod(0o755)
    site.answers[PATH] = [site_of.login_page]
    assert len(downloads.install([release()])) == 1
    assert executables(cache) == []


def test_install_stops_waiting_for_unresponsive_site(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(downloads, "RESPONSE_S", 0)
    site.answers[PATH] = [site_of.keep_waiting]
    (failure,) = downloads.install([release()])
    assert failure.endswith(": no response within 0 s")


def test_install_waits_for_slow_file(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    # The timeout applies only until the site starts to respond, so large files can take longer.
    seen = []

    def slow(handler: site_of.Handler, content: bytes) -> None:
        handler.head(200, Content_Length=len(content))
        handler.wfile.write(content[:1000])
        resume.wait()
        handler.wfile.write(content[1000:])

    def observe(event: Event) -> None:
        if isinstance(event, Progress):
            monkeypatch.setattr(downloads, "RESPONSE_S", 0)
            seen.append(event.share)
            if len(seen) == 3:
                resume.set()

    resume = threading.Event()
    site.answers[PATH] = [slow]
    assert downloads.install([release()], observe) == []
    assert seen[0] <= 1000 / len(GOOD)
    assert seen[-1] == 1


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        pytest.param(b"\x7fELF for another machine", "Exec format error", id="another machine"),
        pytest.param(b"#!/no/such/loader\n", "No such file or directory", id="missing loader"),
        pytest.param(b"#!/bin/sh\necho GLIBC_9.99 not found >&2\nexit 1\n", "GLIBC_9.99 not found", id="old libc"),
    ],
)
def test_install_reports_tool_that_does_not_start(site: Site, content: bytes, reason: str) -> None:
    site.files[PATH] = content
    (failure,) = downloads.install([release(content)])
    assert failure.endswith(f": the downloaded program does not start: {reason}")
    assert not release(content).path.exists()


def test_install_reports_archive_without_tool(site: Site) -> None:
    site.files[f"{PATH}.zip"] = content = zip_of("other", GOOD)
    (failure,) = downloads.install([release(content, f"{URL}.zip")])
    assert failure.endswith(": the archive does not contain kubelet")


def test_failure_does_not_affect_other_tools(site: Site) -> None:
    wanted = [release(GOOD + bytes([number]), f"{URL}-{number}") for number in b"123"]
    site.files = {f"{PATH}-{number}": GOOD + bytes([number]) for number in b"123"}
    site.answers = {f"{PATH}-{number}": [site_of.login_page] for number in b"12"}
    (failure,) = downloads.install(wanted)
    assert failure.startswith(f"can't install 2 tools from localhost:{site.port}: ")
    assert [each.path.exists() for each in wanted] == [False, False, True]


def test_install_reports_untrusted_certificate(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SSL_CERT_FILE")
    (failure,) = downloads.install([release()])
    assert "certificate verify failed" in failure
    assert site.requests == []


def test_install_reports_closed_port(cache: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    del cache
    monkeypatch.setenv("MESHKIT_TOOLS_MIRROR", f"http://127.0.0.1:{closed_port()}")
    (failure,) = downloads.install([release()])
    assert "Connection refused" in failure


def test_install_uses_proxy(cache: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    del cache
    site = Site({"/v1/kubelet": GOOD})
    with serving(site, tmp_path, "dl.example.com", proxy=True) as trusted:
        monkeypatch.setenv("SSL_CERT_FILE", str(trusted))
        monkeypatch.setenv("https_proxy", f"http://127.0.0.1:{site.port}")
        assert downloads.install([release()]) == []


def test_install_copies_files_from_folder(cache: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    del cache
    file = tmp_path / "usb stick" / "dl.example.com" / "v1" / "kubelet"
    file.parent.mkdir(parents=True)
    file.write_bytes(GOOD)
    monkeypatch.setenv("MESHKIT_TOOLS_MIRROR", (tmp_path / "usb stick").as_uri())
    assert downloads.install([release()]) == []


@pytest.mark.parametrize(
    "mirror", ["mirror.example.com", "ftp://mirror.example.com", "https://me:secret@mirror.example.com"]
)
def test_invalid_mirror_is_rejected(cache: Path, monkeypatch: pytest.MonkeyPatch, mirror: str) -> None:
    del cache
    monkeypatch.setenv("MESHKIT_TOOLS_MIRROR", mirror)
    with pytest.raises(UsageError) as raised:
        downloads.install([release()])
    assert "secret" not in raised.value.message
