"""Serve this cluster's entries, and read those of another cluster through the proxies."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.files import formats
from meshkit.base.pod import pod_http
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_server import Page, create_json_page, create_text_page
from meshkit.services.exports.pod.documents import DAMAGE, Entry, dump_additions, dump_entries, parse_entries
from meshkit.services.expose.planning.sites import create_digest

PATH = "/exports"
MAX_BYTES = 2 << 20


class Publisher:
    """The document with this cluster's entries."""

    def __init__(self) -> None:
        self._document: Mapping[str, Any] = {}

    def publish(self, cluster: str, entries: Sequence[Entry]) -> None:
        """Replace the document."""
        content = {
            "format": formats.EXPORTS.version,
            "cluster": cluster,
            "entries": dump_entries(entries),
            "additions": dump_additions(entries),
        }
        self._document = content | {"tag": create_digest(content)}

    def get_page(self, query: Mapping[str, str]) -> Page:
        """Return the document, or only its tag if the caller has it. An empty first one would end all imports."""
        document = self._document
        if not document:
            return create_text_page("the controller is starting", HTTPStatus.SERVICE_UNAVAILABLE)
        return create_json_page({"tag": document["tag"]} if query.get("tag") == document["tag"] else document)


class Subscriber:
    """Reads the document of one other cluster."""

    def __init__(self, cluster: str) -> None:
        self._cluster = cluster
        self._tag = ""

    def poll(self, address: str) -> Sequence[Entry] | None:
        """Return the entries from ``HOST:PORT``, or None if they are unchanged. Raise ProgramError."""
        name = f"the controller in {self._cluster}"
        response = pod_http.request(f"http://{address}{PATH}?tag={self._tag}", limit=MAX_BYTES)
        if response.status != HTTPStatus.OK:
            raise ProgramError(f"the request to {name} got HTTP status {response.status}")
        document = response.parse_object(name)
        if document.get("tag") == self._tag:
            return None
        try:
            formats.EXPORTS.check(document["format"], f"the document of {name}")
            entries = parse_entries(document["entries"], document.get("additions", {}))
            if {document["cluster"], *(each.cluster for each in entries)} != {self._cluster}:
                raise ProgramError(f"the answer of {name} is about another cluster")
            self._tag = document["tag"]
        except MeshkitError as error:
            raise ProgramError(error.text) from error
        except DAMAGE as error:
            raise ProgramError(f"the answer of {name} is damaged") from error
        return entries
