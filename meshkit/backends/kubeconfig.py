"""Load a kubeconfig context with the official client.

``credential_plugin`` runs credential plugins instead of the official client. The official client ignores their errors,
so that users would only see a 401 from the API server.
"""

from __future__ import annotations

import copy
import os
import threading
from functools import lru_cache
from pathlib import Path
from typing import Any

import urllib3
import yaml
from kubernetes import client as kubernetes_client
from kubernetes import config as kubernetes_config
from kubernetes.config.kube_config import KubeConfigLoader, KubeConfigMerger

from meshkit.backends import proxy, tls
from meshkit.backends.credential_plugin import Login
from meshkit.backends.kubeconfig_entries import DEFAULT, read_contexts
from meshkit.errors import MeshkitError, UsageError
from meshkit.platforms.catalog import get_catalog

CHECK = "check the kubeconfig: kubectl config view"
MALFORMED = (KeyError, TypeError, AttributeError, ValueError, IndexError)
"""Exceptions that the library raises for a kubeconfig with unexpected types."""


_merging = threading.Lock()


def load(context: str, kubeconfig: str | None, *, person: bool = True) -> tuple[Any, Login | None]:
    """Return the client's configuration, and the login if the context uses a credential plugin.

    ``person`` is whether the plugin may prompt the user. Raise UsageError if the kubeconfig is invalid, and the errors
    of ``credential_plugin.run_plugin``.
    """
    # The library reads KUBECONFIG only when it is imported.
    files = kubeconfig or os.environ.get("KUBECONFIG") or DEFAULT
    try:
        return _load(context, files, person=person)
    except kubernetes_config.ConfigException as error:
        raise _create_config_error(context, error, files) from error
    except yaml.YAMLError as error:
        raise _create_yaml_error(error, files) from error
    except OSError as error:
        raise UsageError(
            f"can't read the kubeconfig {error.filename}: {error.strerror}",
            hint=f"check the file's permissions: ls -l {error.filename}",
        ) from error
    except MALFORMED as error:
        raise UsageError("the kubeconfig entry is invalid", hint=CHECK, detail=repr(error), scope=context) from error


def pool(context: str, configuration: Any) -> Any:
    """Return a connection pool with the configuration's TLS and proxy settings, or raise UsageError."""
    without_proxy = copy.copy(configuration)
    without_proxy.proxy = None
    options = kubernetes_client.ApiClient(without_proxy).rest_client.pool_manager.connection_pool_kw
    # With these files, urllib3 would change the shared TLS context for each connection.
    options = {name: value for name, value in options.items() if name not in ("ca_certs", "cert_file", "key_file")}
    try:
        if configuration.host.startswith("https:"):  # loading the default certificates takes 60 ms
            options["ssl_context"] = tls.create_context(configuration)
        if (configuration.proxy or "").startswith("https:"):
            options["proxy_ssl_context"] = tls.create_context(configuration)
    except OSError as error:
        text = "can't load the CA or the client certificate of the kubeconfig"
        raise UsageError(text, hint=CHECK, detail=str(error), scope=context) from error
    return proxy.create_pool(configuration.proxy, options) if configuration.proxy else urllib3.PoolManager(**options)


def _load(context: str, files: str, *, person: bool) -> tuple[Any, Login | None]:
    with _merging:
        merged = _merge(files, get_changes(files))
    # Save refreshed OpenID Connect tokens, because the old refresh token becomes invalid.
    loader = _Loader(merged.config, context, config_base_path=None, config_persister=merged.save_changes)
    configuration = kubernetes_client.Configuration()
    loader.load_and_set(configuration)
    configuration.proxy = proxy.choose(configuration.host, loader.get_proxy_url())
    login = loader.login(context, person=person)
    if login:
        login.apply(configuration)
    return configuration, login


@lru_cache(maxsize=1)
def _merge(files: str, _changes: tuple[int, ...]) -> Any:
    """Return the merged content of the kubeconfig files. Cache the result, because parsing many contexts is slow."""
    return KubeConfigMerger(files)


def get_changes(files: str = "") -> tuple[int, ...]:
    """Return the modification times of the kubeconfig files in nanoseconds (default: the files that kubectl uses)."""
    files = files or os.environ.get("KUBECONFIG") or DEFAULT
    paths = [Path(name).expanduser() for name in files.split(os.pathsep) if name]
    return tuple(path.stat().st_mtime_ns for path in paths if path.exists())


class _Loader(KubeConfigLoader):  # type: ignore[misc]  # the library has no types
    """The library's kubeconfig loader, changed so that it doesn't run credential plugins."""

    def get_proxy_url(self) -> str:
        """Return the cluster's ``proxy-url``, or an empty string."""
        return str(self._cluster.value.get("proxy-url") or "")

    def login(self, context: str, *, person: bool) -> Login | None:
        """Return the login if the context uses a credential plugin, otherwise None."""
        user = self._user.value if self._user else {}
        if "exec" in user:
            folder = Path(self._get_base_path(self._user.path))
            return Login(context, user["exec"], folder, self._cluster.value, person=person)
        return None

    def _load_auth_provider_token(self) -> Any:
        """Raise UsageError for auth providers that Kubernetes 1.26 removed."""
        provider = str((self._user.value.get("auth-provider") or {}).get("name", ""))
        successor = get_catalog().providers.get(provider)
        if successor:
            raise UsageError(
                f"the kubeconfig uses auth-provider {provider}, which Kubernetes 1.26 removed",
                hint=f"re-create the kubeconfig entry: {successor}",
                scope=self.current_context["name"],
            )
        return super()._load_auth_provider_token()

    def _load_from_exec_plugin(self) -> None:
        """Do nothing, because ``Login`` runs plugins."""


def _create_config_error(context: str, error: Exception, files: str) -> MeshkitError:
    """Return the error for an invalid kubeconfig, or for a missing context with a list of existing contexts."""
    names = sorted(entry.name for entry in read_contexts(files))
    if not names:
        return UsageError(f"found no contexts in {files}", hint="set KUBECONFIG to a file that works with kubectl")
    if context in names:
        return UsageError(f"can't use the kubeconfig entry: {_get_text(error)}", hint=CHECK, scope=context)
    hint = f"use one of these contexts: {', '.join(names)}"
    return UsageError(f"the kubeconfig has no context {context!r}", hint=hint)


def _create_yaml_error(error: yaml.YAMLError, files: str) -> UsageError:
    mark = getattr(error, "problem_mark", None)
    where = f"{mark.name}, line {mark.line + 1}" if mark else files
    problem = getattr(error, "problem", None) or "invalid syntax"
    return UsageError(f"the kubeconfig is not valid YAML: {where}: {problem}", hint=CHECK)


def _get_text(error: Exception) -> str:
    text = str(error).rstrip(".")
    return text[:1].lower() + text[1:]
