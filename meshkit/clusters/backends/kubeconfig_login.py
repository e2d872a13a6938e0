"""Turn a kubeconfig context into the address, credentials and headers that kubectl would use.

The official Python client differs from kubectl in many details, and its errors contain credentials.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any
from urllib.parse import SplitResult, quote, unquote, urlsplit

from meshkit.base.config.wording import MAX_LISTED, format_names
from meshkit.base.errors import UsageError
from meshkit.base.platforms.platform_catalog import get_catalog
from meshkit.clusters.backends import server_connections
from meshkit.clusters.backends.api_server import ApiServer, Endpoint
from meshkit.clusters.backends.credential_plugin import PluginLogin
from meshkit.clusters.backends.kubeconfig_files import NO_CONTEXTS_HINT, Entry, get_paths, merge
from meshkit.clusters.backends.oidc import OidcLogin
from meshkit.clusters.backends.static_credentials import (
    Login,
    StaticLogin,
    check_header,
    create_entry_error,
    encode_basic,
    read_data,
)

_HOST = re.compile(r"[\w-]{1,63}(\.[\w-]{1,63})*\.?|[0-9a-f.]*:[0-9a-f:.]+(%\w+)?")


def load(context: str, kubeconfig: str | None, *, person: bool = True) -> ApiServer:
    """Return the API server of a context, after logging in. ``person`` is whether the login may prompt the user.

    Raise UsageError if the kubeconfig is invalid, and the errors of ``credential_plugin.run_plugin``.
    """
    cluster, user = _find_entries(context, kubeconfig or "")
    endpoint = read_endpoint(context, cluster, user)
    if not endpoint.is_https:  # kubectl sends no credentials without TLS
        return ApiServer(context, endpoint, StaticLogin(context, Entry()))
    return ApiServer(context, endpoint, _choose_login(context, cluster, user, person=person))


def _find_entries(context: str, files: str) -> tuple[Entry, Entry]:
    """Return a context's cluster and user. As in kubectl, a missing user is anonymous."""
    merged = merge(files)
    if merged.errors:
        raise UsageError(merged.errors[0].text, hint=merged.errors[0].hint)  # threads must not share an exception
    if not merged.contexts:
        text = f"found no contexts in {', '.join(get_paths(files))}"
        raise UsageError(text, hint=NO_CONTEXTS_HINT)
    if context not in merged.contexts:
        hint = f"use one of these contexts: {format_names(sorted(merged.contexts), MAX_LISTED)}"
        raise UsageError(f"the kubeconfig has no context {context!r}", hint=hint)
    names = merged.contexts[context].fields
    if names.get("cluster", "") not in merged.clusters:
        raise create_entry_error(context, "the context's cluster is not in the kubeconfig")
    return merged.clusters[names.get("cluster", "")], merged.users.get(names.get("user", ""), Entry())


def read_endpoint(context: str, cluster: Entry, user: Entry) -> Endpoint:
    """Return the settings that all requests to a cluster share, or raise UsageError."""
    server = _parse_server(context, cluster.fields.get("server", ""))
    url = f"{server.scheme}://{server.netloc.rpartition('@')[2]}{quote(server.path.rstrip('/'), '/%:@!$&()*+,;=')}"
    headers = _create_impersonation_headers(context, user.fields)
    if server.username is not None:
        headers.append(("Authorization", encode_basic(unquote(server.username), unquote(server.password or ""))))
    endpoint = Endpoint(url, server_connections.choose_proxy(url, cluster.fields.get("proxy-url", "")), tuple(headers))
    if not endpoint.is_https:
        return endpoint
    ca = read_data(context, cluster, "certificate-authority")
    insecure = cluster.fields.get("insecure-skip-tls-verify", False)
    name = cluster.fields.get("tls-server-name", "")
    if ca and insecure:
        hint = "remove insecure-skip-tls-verify, or remove the certificate authority"
        raise create_entry_error(context, "the cluster has both a CA and insecure-skip-tls-verify", hint)
    if name and not _is_host(name.lower()):
        raise create_entry_error(context, "tls-server-name is not a host name")
    return replace(endpoint, ca=ca, insecure=insecure, server_name=name)


def _parse_server(context: str, server: str) -> SplitResult:
    """Parse a cluster's address. As in kubectl, an address without a scheme uses plain HTTP."""
    if not server:
        raise create_entry_error(context, "the cluster has no server")
    with suppress(ValueError):
        url = urlsplit(server if "://" in server else f"http://{server}")
        if url.scheme in ("http", "https") and _is_host(url.hostname or "") and url.port != 0:
            return url
    raise create_entry_error(context, "the cluster's server is not a URL such as https://HOST:PORT")


def _is_host(name: str) -> bool:
    try:
        return bool(_HOST.fullmatch(name.encode("idna").decode()))
    except UnicodeError:
        return False


def _create_impersonation_headers(context: str, user: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return the headers of https://kubernetes.io/docs/reference/access-authn-authz/user-impersonation/."""
    headers = [(f"Impersonate-{name}", user[key]) for key, name in (("as", "User"), ("as-uid", "Uid")) if user.get(key)]
    headers += [("Impersonate-Group", group) for group in user.get("as-groups", ())]
    for key, values in user.get("as-user-extra", {}).items():
        headers += [("Impersonate-Extra-" + quote(key, "!#$&'*+^`|"), value) for value in values]
    if headers and not user.get("as"):
        raise create_entry_error(context, "as-uid, as-groups and as-user-extra need a user name in the field as")
    return [(name, check_header(context, "a name to impersonate", value)) for name, value in headers]


def _choose_login(context: str, cluster: Entry, user: Entry, *, person: bool) -> Login:
    """Return the source of credentials. As in kubectl, credentials in the kubeconfig take precedence over programs."""
    if "exec" in user.fields and "auth-provider" in user.fields:
        raise create_entry_error(context, "the user has both exec and auth-provider")
    static = StaticLogin(context, user)
    if "exec" in user.fields:
        plugin = PluginLogin(context, user, cluster, person=person)
        return static if static.get().header or static.get().certificate else plugin
    if "auth-provider" not in user.fields:
        return static
    provider = user.fields["auth-provider"].get("name", "")
    if successor := get_catalog().providers.get(provider):
        raise UsageError(
            f"the kubeconfig uses auth-provider {provider}, which Kubernetes 1.26 removed",
            hint=f"re-create the kubeconfig entry: {successor}",
            scope=context,
        )
    if provider != "oidc":
        raise create_entry_error(context, "the user's auth-provider is unknown; only oidc is supported")
    return static if static.get().header else OidcLogin(context, user, static.get())
