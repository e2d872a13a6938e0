"""Log in with a kubeconfig's ``auth-provider`` of type ``oidc``, and refresh its ID token as kubectl does."""

from __future__ import annotations

import base64
import json
import os
import tempfile
import threading
import time
from dataclasses import replace
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.parse import quote_plus, urlencode

import urllib3

from meshkit.base import redaction
from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError, UsageError
from meshkit.base.yaml import kubeconfig_yaml
from meshkit.clusters.backends import kube_errors, kubeconfig_files, server_connections
from meshkit.clusters.backends.api_server import Endpoint, create_pool
from meshkit.clusters.backends.kubeconfig_files import Entry
from meshkit.clusters.backends.static_credentials import (
    Credential,
    check_header,
    create_entry_error,
    encode_basic,
    read_data,
)

EARLY_S = 10
"""The time before its expiration at which kubectl refreshes a token."""

MAX_RESPONSE_BYTES = 1 << 20
_refreshing = threading.Lock()
"""A lock for all contexts, because they can share a refresh token that works only once."""


class OidcLogin:
    """The ID token of a user entry. ``static`` has the entry's client certificate, if any."""

    def __init__(self, context: str, user: Entry, static: Credential) -> None:
        self._context = context
        self._user = user
        self._static = static
        self._config: dict[str, str] = dict(user.fields["auth-provider"].get("config", {}))

    def get(self) -> Credential:
        """Return the ID token. Refresh the token if it has expired."""
        if not _is_valid(self._config.get("id-token", "")):
            with _refreshing:
                self._reread()
                if not _is_valid(self._config.get("id-token", "")):
                    self._refresh()
        token = check_header(self._context, "id-token", self._config["id-token"])
        return replace(self._static, header=f"Bearer {token}")

    def discard(self, rejected: Credential) -> bool:
        """Return whether the token has been refreshed since the request."""
        return self.get() != rejected

    def _reread(self) -> None:
        """Use the tokens that Helm, kubectl or another context has saved in the meantime."""
        user = kubeconfig_files.merge(self._user.file).users.get(self._user.name, self._user)
        self._config |= user.fields.get("auth-provider", {}).get("config", {})

    def _refresh(self) -> None:
        missing = [key for key in ("idp-issuer-url", "client-id", "refresh-token") if not self._config.get(key)]
        if missing:
            raise self._create_error(f"the auth-provider has no {missing[0]}")
        issuer = self._request(self._config["idp-issuer-url"].rstrip("/") + "/.well-known/openid-configuration")
        url = str(issuer.get("token_endpoint"))
        client = self._config["client-id"]
        secret = self._config.get("client-secret", "")
        form = {"grant_type": "refresh_token", "refresh_token": self._config["refresh-token"]}
        # Providers accept the client's secret in a header or in the form (RFC 6749, 2.3.1).
        answer = self._request(url, form, encode_basic(quote_plus(client), quote_plus(secret)))
        in_form = {"client_id": client} | ({"client_secret": secret} if secret else {})
        answer = answer or self._request(url, form | in_form)
        if not isinstance(answer.get("id_token"), str):
            raise self._create_error("the identity provider rejected the refresh token")
        refresh_token = str(answer.get("refresh_token") or form["refresh_token"])
        tokens = {"id-token": answer["id_token"], "refresh-token": refresh_token}
        redaction.remember(*tokens.values())
        self._config |= tokens
        _save(self._user, tokens)

    def _request(self, url: str, form: dict[str, str] | None = None, login: str = "") -> dict[str, Any]:
        """Return the JSON object in a response. Return an empty one if the provider rejects a form."""
        ca = read_data(self._context, replace(self._user, fields=self._config), "idp-certificate-authority")
        headers = {"Content-Type": "application/x-www-form-urlencoded"} | ({"Authorization": login} if login else {})
        try:
            with create_pool(
                Endpoint(url, server_connections.choose_proxy(url, "")), server_connections.create_context(ca)
            ) as pool:
                response = pool.request(
                    "POST" if form else "GET",
                    url,
                    body=urlencode(form) if form else None,
                    headers=headers,
                    timeout=kube_errors.READ_S,
                    retries=False if form else urllib3.Retry(connect=0, read=0, other=0, redirect=5),
                    preload_content=False,
                )
                with response:
                    data = response.read(MAX_RESPONSE_BYTES)
            if form and response.status in (HTTPStatus.BAD_REQUEST, HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
                return {}
            answer = json.loads(data) if response.status == 200 else None  # noqa: PLR2004 - HTTP status OK
        except urllib3.exceptions.HTTPError:
            hint = "check idp-issuer-url and idp-certificate-authority in the kubeconfig"
            raise UnreachableError(
                "can't reach or verify the identity provider", hint=hint, scope=self._context
            ) from None
        except (ValueError, RecursionError):
            answer = None
        if not isinstance(answer, dict):
            raise create_entry_error(self._context, "idp-issuer-url did not return an OpenID Connect response")
        return answer

    def _create_error(self, reason: str) -> MeshkitError:
        hint = kube_errors.create_login_hint(self._context)
        return ForbiddenError(f"can't refresh the ID token: {reason}", hint=hint, scope=self._context)


def _is_valid(token: str) -> bool:
    """Return whether a JSON Web Token has not expired. The API server checks its signature."""
    try:
        claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
        return float(claims["exp"]) > time.time() + EARLY_S
    except (ValueError, LookupError, TypeError, OverflowError, RecursionError):
        return False


def _save(user: Entry, tokens: dict[str, str]) -> None:
    """Write new tokens to the kubeconfig, because the old refresh token may no longer work."""
    document = kubeconfig_yaml.read(Path(user.file))
    path = Path(user.file).resolve()
    try:
        for entry in document["users"]:
            if entry and entry.get("name") == user.name:
                entry["user"]["auth-provider"]["config"].update(tokens)
        with tempfile.TemporaryDirectory(dir=path.parent) as folder:
            partial = Path(folder, path.name)
            old = path.stat()
            partial.write_text(kubeconfig_yaml.dump(document), encoding="utf-8")
            partial.chmod(old.st_mode)
            if os.geteuid() == 0:  # with sudo, the file must keep its owner
                os.chown(partial, old.st_uid, old.st_gid)
            partial.replace(path)
    except (OSError, LookupError, TypeError):
        text = f"can't save the refreshed ID token in the kubeconfig {user.file}"
        raise UsageError(text, hint="make the file and its directory writable") from None
