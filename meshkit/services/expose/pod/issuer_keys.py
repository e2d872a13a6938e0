"""Download the public keys with which Envoy verifies JWTs. After an error, the last keys stay in use."""

from __future__ import annotations

import json
import time
from http import HTTPStatus
from urllib.parse import urljoin, urlsplit
from urllib.request import getproxies, proxy_bypass

from meshkit.base.pod import client
from meshkit.base.pod.errors import ProgramError
from meshkit.services.expose.pod.names import PROXY
from meshkit.services.expose.pod.state import SharedState
from meshkit.services.expose.pod.view import Json

KEYS_S = 300.0
DOWNLOAD_S = 15.0
MAX_KEYS_BYTES = 1 << 20
MAX_REDIRECTS = 10
REDIRECTS = (301, 302, 303, 307, 308)


class KeyReader:
    """Reads the public keys of the issuers of JWTs, and repeats that every few minutes."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._keys: dict[tuple[str, str], str] = {}
        self._due: dict[tuple[str, str], float] = {}

    def __call__(self) -> None:
        """Read the keys that are missing or old."""
        exports = self._state.get().view.exports
        wanted = {each["name"]: (jwt["issuer"], jwt["keys"]) for each in exports if (jwt := each["jwt"])}
        failed = []
        for source in set(wanted.values()):
            if time.monotonic() >= self._due.get(source, 0):
                try:
                    self._keys[source] = _read_keys(*source)
                    self._due[source] = time.monotonic() + KEYS_S
                except ProgramError as error:
                    failed.append(f"{source[0]} ({error})")
                except (ValueError, LookupError, TypeError) as error:
                    failed.append(f"{source[0]} ({type(error).__name__})")
        jwks = {name: self._keys[source] for name, source in wanted.items() if source in self._keys}
        self._state.update_view(jwks=jwks)
        if failed:
            raise ProgramError(f"can't read the keys of {', '.join(failed)}")


def _read_keys(issuer: str, keys: str) -> str:
    """Return a JWKS from its text, its URL, or the issuer's OpenID configuration."""
    keys = keys or _download(f"{issuer.rstrip('/')}/.well-known/openid-configuration")["jwks_uri"]
    found = json.loads(keys) if keys.startswith("{") else _download(keys)
    if not found["keys"][0]["kty"]:  # Envoy would reject the whole listener
        raise ValueError(keys)
    return json.dumps(found, sort_keys=True)


def _download(url: str) -> Json:
    """Return a JSON object. Follow redirects, and use the HTTP proxy that some clusters set for all pods."""
    deadline = time.monotonic() + DOWNLOAD_S
    for _ in range(MAX_REDIRECTS + 1):
        if not url.startswith("https://"):
            raise ProgramError("a URL does not start with https://")
        response = client.request(
            url,
            headers={"User-Agent": PROXY},
            proxy="" if proxy_bypass(urlsplit(url).netloc) else getproxies().get("https", ""),
            timeout_s=deadline - time.monotonic(),
            limit=MAX_KEYS_BYTES,
        )
        if response.status == HTTPStatus.OK:
            return response.parse_object("the issuer")
        if response.status not in REDIRECTS or "Location" not in response.headers:
            raise ProgramError(f"the issuer returned status {response.status}")
        url = urljoin(url, response.headers["Location"])
    raise ProgramError(f"more than {MAX_REDIRECTS} redirects")
