"""Download a file, continue after interruptions, and verify the file's checksum."""

from __future__ import annotations

import hashlib
import time
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse
from pathlib import Path
from typing import IO
from urllib.error import HTTPError, URLError
from urllib.parse import urlsplit
from urllib.request import OpenerDirector, Request

from meshkit.base.errors import MeshkitError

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
