"""Download, verify and install official releases of the lab's tools.

``tools/releases.txt`` lists the URLs and checksums. All files are downloaded at the same time, and a site that doesn't
respond is given up within seconds, so that the toolchain can try its next source. A ``Transfer`` continues after
interruptions, also those of an earlier run. A tool is installed only after its checksum matches and it has started.
"""

from __future__ import annotations

import hashlib
import os
import platform
import re
import shutil
import ssl
import subprocess
import tarfile
import threading
import time
import zipfile
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse
from pathlib import Path, PurePath
from typing import IO
from urllib.error import HTTPError, URLError
from urllib.parse import urlsplit
from urllib.request import HTTPSHandler, OpenerDirector, Request, build_opener

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Finished, Observer, Progress, Started, ignore
from meshkit.base.redaction import shorten
from meshkit.lab.topology import cache_folder

RELEASES = Path(__file__).parent / "tools" / "releases.txt"
MIRROR = "MESHKIT_TOOLS_MIRROR"
TASK = "download tools"
RESPONSE_S = 5.0
"""Maximum seconds until a download site responds, including the DNS lookup."""

INTERVAL_S = 0.25
MB = 1_000_000


@dataclass(frozen=True)
class ToolRelease:
    """An official release of a tool. The file at ``url`` is an executable, or an archive with the executable."""

    tool: str
    sha256: str
    url: str

    @property
    def path(self) -> Path:
        """Return the path at which the tool is installed."""
        return cache_folder() / "tools" / f"{self.tool}-{self.sha256[:16]}" / self.tool

    @property
    def partial(self) -> Path:
        """Return the path of the downloaded file before the tool is installed."""
        return cache_folder() / "downloads" / self.sha256


def releases() -> dict[str, ToolRelease]:
    """Return the official releases for this machine's CPU architecture, by tool name."""
    rows = (line.split() for line in RELEASES.read_text().splitlines() if not line.startswith("#"))
    return {
        tool: ToolRelease(tool, sha256, url) for tool, machine, sha256, url in rows if machine == platform.machine()
    }


def install(wanted: Collection[ToolRelease], observe: Observer = ignore) -> list[str]:
    """Download, verify and install tools. Return an error message for each cause of failed installations."""
    if not wanted:
        return []
    observe(Started(TASK, "lab"))
    begin = time.monotonic()
    tls = ssl.create_default_context()
    # From Python 3.13, the default refuses mirrors and proxies whose certificates lack key identifiers.
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    opener = build_opener(HTTPSHandler(context=tls))
    downloads = [_Download(release, opener) for release in wanted]
    for download in downloads:
        download.start()
    active = list(downloads)
    failures: dict[str, list[_Download]] = {}
    try:
        while active:
            active[0].join(INTERVAL_S)
            elapsed = time.monotonic() - begin
            for download in [d for d in active if d.is_over(elapsed)]:
                active.remove(download)
                try:
                    download.install()
                except (MeshkitError, OSError) as error:
                    failures.setdefault(str(error), []).append(download)
            if all(download.transfer.size for download in active):
                _report([download.transfer for download in downloads], elapsed, observe)
    finally:
        _stop(active)
    installed = len(downloads) - sum(len(failed) for failed in failures.values())
    if installed:
        text = f"installed {installed} of {len(downloads)} tools"
        observe(Finished(TASK, time.monotonic() - begin, "lab", text=text))
    return [_describe(reason, failed) for reason, failed in failures.items()]


def _report(transfers: Collection[Transfer], elapsed: float, observe: Observer) -> None:
    size = sum(transfer.size for transfer in transfers)
    if size:
        share = sum(transfer.position for transfer in transfers) / size
        speed = sum(transfer.received for transfer in transfers) / MB / elapsed
        observe(Progress(TASK, f"{share:.0%} of {size / MB:.0f} MB, {speed:.1f} MB/s", "lab", share))


def _stop(active: Sequence[_Download]) -> None:
    """Cancel active downloads, and wait briefly until their threads end."""
    # After Ctrl-C, Python can crash if it exits while a thread decrypts data.
    for download in active:
        download.transfer.cancelled = True
    for download in active:
        download.join(INTERVAL_S)


def _describe(reason: str, failed: Sequence[_Download]) -> str:
    tools = failed[0].release.tool if len(failed) == 1 else f"{len(failed)} tools"
    hosts = ", ".join(dict.fromkeys(download.transfer.host for download in failed))
    return f"can't install {tools} from {hosts}: {reason}"


class _Download(threading.Thread):
    """A thread that downloads and unpacks one tool."""

    def __init__(self, release: ToolRelease, opener: OpenerDirector) -> None:
        super().__init__(daemon=True)  # a slow DNS lookup must not prevent the program from exiting
        release.partial.parent.mkdir(parents=True, exist_ok=True)
        self.release = release
        self.transfer = Transfer(opener, _source(release.url), release.sha256, release.partial)
        self._error: Exception | None = MeshkitError(f"no response within {RESPONSE_S:g} s")

    def run(self) -> None:
        try:
            self.transfer.run()
            _unpack(self.release)
            self._error = None
        except (MeshkitError, OSError) as error:
            self._error = error

    def is_over(self, elapsed: float) -> bool:
        """Return whether the download has ended. Cancel the download if the site has not responded in RESPONSE_S."""
        if elapsed > RESPONSE_S and not self.transfer.answered:
            self.transfer.cancelled = True
        return self.transfer.cancelled or not self.is_alive()

    def install(self) -> None:
        """Check that the downloaded tool starts, and move the tool to its final path.

        Don't call this method in several threads at the same time, or Linux can fail with "text file busy".
        """
        if self._error:
            raise self._error
        tool = self.release.partial
        tool.chmod(0o755)
        try:
            argv = [self.release.tool, "--help"]
            done = subprocess.run(argv, executable=tool, capture_output=True, text=True, check=False)
        except OSError as error:
            raise MeshkitError(f"the downloaded program does not start: {error.strerror}") from error
        if done.returncode:
            reason = shorten(done.stderr.strip(), 1, keep="last lines") or f"exit code {done.returncode}"
            raise MeshkitError(f"the downloaded program does not start: {reason}")
        self.release.path.parent.mkdir(parents=True, exist_ok=True)
        tool.rename(self.release.path)


def _unpack(release: ToolRelease) -> None:
    """Replace a downloaded archive with the tool from the archive. Leave other files unchanged."""
    path = release.partial
    if release.url.endswith(".zip"):
        with zipfile.ZipFile(path) as zip_file:
            _replace(path, release.tool, zip_file.namelist(), zip_file.open)
    elif release.url.endswith((".tar.gz", ".tgz")):
        with tarfile.open(path) as tar_file:
            _replace(path, release.tool, tar_file.getnames(), tar_file.extractfile)


def _replace(path: Path, tool: str, names: Iterable[str], read: Callable[[str], IO[bytes] | None]) -> None:
    unpacked = path.with_suffix(".unpacked")
    for name in names:
        if PurePath(name).name == tool and (source := read(name)):
            with source, unpacked.open("wb") as target:
                shutil.copyfileobj(source, target)
            unpacked.replace(path)
            return
    raise MeshkitError(f"the archive does not contain {tool}")


def _source(url: str) -> str:
    """Return the URL of a file on the mirror in MESHKIT_TOOLS_MIRROR, or the official URL if no mirror is set."""
    mirror = os.environ.get(MIRROR)
    if not mirror:
        return url
    if not re.match(r"(https?://[^/@]+|file://)(/|$)", mirror):
        raise UsageError(f"{MIRROR} is not a valid URL", hint=f"export {MIRROR}=https://mirror.example.com/tools")
    return f"{mirror.rstrip('/')}/{url.removeprefix('https://')}"


STALL_S = 30.0
PAUSE_S = 1.0
ATTEMPTS = 3
"""Number of consecutive requests without new data after which a download fails."""

CHUNK = 1 << 18


class Transfer:
    """The download of one file. Other threads can read the progress, and set ``cancelled`` to stop the download."""

    def __init__(self, opener: OpenerDirector, url: str, sha256: str, path: Path) -> None:
        self.host = urlsplit(url).netloc or url
        self.path = path
        self.answered = self.cancelled = False
        self.position = self.size = self.received = 0
        self._opener = opener
        self._url = url
        self._sha256 = sha256

    def run(self) -> None:
        """Download and verify the file. Repeat failed requests, and raise MeshkitError if the download fails."""
        furthest = failures = 0
        while True:
            try:
                self._request()
            except (OSError, HTTPException) as error:
                if type(error) is not URLError:  # a URLError itself means that there was no connection
                    self.answered = True
                failures = 0 if self.position > furthest else failures + 1
                furthest = max(furthest, self.position)
                if not self.answered or self.cancelled or failures == ATTEMPTS:
                    cause = error.reason if type(error) is URLError else error
                    raise MeshkitError(str(cause) or type(cause).__name__) from error
            else:
                return
            time.sleep(PAUSE_S)

    def _request(self) -> None:
        """Download the missing part of the file, and verify the checksum of the whole file."""
        with self.path.open("ab+") as file:
            self.path.chmod(0o600)  # the file is executable if a run was killed while testing the tool
            file.seek(0)
            digest = hashlib.file_digest(file, "sha256")
            begin = self.position = file.tell()
            if digest.hexdigest() == self._sha256:
                self.answered = True
                self.size = begin
                return
            headers = {"User-Agent": "meshkit"} | ({"Range": f"bytes={begin}-"} if begin else {})
            request = Request(self._url, headers=headers)  # noqa: S310 - the caller checks the scheme
            try:
                with self._opener.open(request, timeout=STALL_S) as response:
                    self.answered = True
                    if response.headers.get_content_type() == "text/html":
                        raise MeshkitError("received a web page instead of the file")
                    if not _continues(response, begin):
                        file.truncate(0)
                        digest = hashlib.sha256()
                        self.position = 0
                    self._append(response, file, digest)
            except HTTPError as error:
                error.close()
                if error.code == HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE:
                    file.truncate(0)
                raise
            if digest.hexdigest() != self._sha256:
                file.truncate(0)
                if begin:  # the old part may be damaged
                    raise OSError("the file has a wrong checksum")
                raise MeshkitError("the file has a wrong checksum")

    def _append(self, response: HTTPResponse, file: IO[bytes], digest: hashlib._Hash) -> None:
        """Append the response to the file. Raise OSError if the connection closes early."""
        self.size = end = self.position + int(response.headers["Content-Length"] or 0)
        while not self.cancelled and (data := response.read1(CHUNK)):
            file.write(data)
            digest.update(data)
            self.position += len(data)
            self.received += len(data)
            self.size = max(end, self.position)
            if self.position == end:
                return
        if self.position < end:
            raise ConnectionError("the connection closed before the end of the file")


def _continues(response: HTTPResponse, begin: int) -> bool:
    """Return whether a response contains only the requested part of a file, starting at the byte ``begin``."""
    content = response.headers.get("Content-Range", "")
    return response.status == HTTPStatus.PARTIAL_CONTENT and content.startswith(f"bytes {begin}-")
