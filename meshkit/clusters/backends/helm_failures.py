"""Convert the failures of helm to meshkit's errors."""

from __future__ import annotations

import re
from collections.abc import Coroutine
from typing import Any, TypeVar

import yaml
from pyhelm3 import errors as helm_errors

from meshkit.base.errors import ForbiddenError, LostConnectionError, MeshkitError, UnreachableError
from meshkit.base.kubernetes import kubectl
from meshkit.base.platforms.catalog import find_refusal_hint
from meshkit.clusters.backends.helm_command import StoppedError, run_coroutine

UNREACHABLE = (
    "cluster unreachable",
    "connection refused",
    "network is unreachable",
    "no route to host",
    "i/o timeout",
    "tls handshake timeout",
    "operation timed out",
    "etcdserver",
)
LOST = re.compile(
    r"connection reset by peer|broken pipe|: (unexpected )?EOF\b|use of closed network connection|http2: client conn"
)
"""A pattern for Go's errors about a lost connection. Helm itself repeats only reads."""

T = TypeVar("T")


def run_helm(context: str, work: Coroutine[Any, Any, T], namespace: str = "") -> T:
    """Run helm commands. Raise MeshkitError, or the library's error for a missing release."""
    try:
        return run_coroutine(work)
    except helm_errors.ReleaseNotFoundError:
        raise
    except helm_errors.Error as error:
        raise _convert(context, error, namespace) from error
    except StoppedError as error:
        raise MeshkitError("helm was stopped", scope=context) from error
    except TimeoutError as error:
        raise UnreachableError(
            f"helm did not finish within {error} s",
            hint=f"check that the API server responds: {kubectl(context)} get namespaces",
            scope=context,
        ) from error
    except OSError as error:
        raise MeshkitError(f"can't run helm: {error.strerror or error}", scope=context) from error
    except (ValueError, KeyError, TypeError, AttributeError, yaml.YAMLError) as error:
        raise MeshkitError("can't parse helm's output", detail=type(error).__name__, scope=context) from error


def _convert(context: str, error: helm_errors.Error, namespace: str) -> MeshkitError:
    """Return an error with the first line of helm's output as the message and the other lines as the detail."""
    text = error.stderr.decode(errors="replace").strip()
    lines = [line for line in text.splitlines() if line.strip() and not line.startswith(("WARNING:", "level="))]
    _, login, reason = text.partition("getting credentials: ")
    if login:
        return ForbiddenError(
            f"helm can't log in to the cluster: {reason.partition(chr(10))[0]}",
            hint=f"check the login with kubectl: {kubectl(context)} get namespaces",
            scope=context,
        )
    if "https://" in text and LOST.search(text) and "calling webhook" not in text:
        hint = f"check your VPN and proxy, then check access: {kubectl(context)} get namespaces"
        return LostConnectionError("helm lost its connection to the API server", hint, "\n".join(lines), scope=context)
    if isinstance(error, helm_errors.ConnectionError) or any(words in text.lower() for words in UNREACHABLE):
        return UnreachableError("helm can't reach the API server", detail="\n".join(lines), scope=context)
    first = re.sub(r"^Error: (INSTALLATION|UPGRADE) FAILED: |^Error: ", "", lines[0] if lines else "no output")
    hint = find_refusal_hint(text, namespace)
    detail = "\n".join(lines[1:])
    return MeshkitError(f"helm: {first}", hint=hint, detail=detail, scope=context, code="helm_failed")
