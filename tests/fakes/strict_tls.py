"""Make all versions of Python verify certificates as strictly as Python 3.13 does by default."""

from __future__ import annotations

import ssl
from collections.abc import Callable
from typing import Any

import pytest
import urllib3.connection
from urllib3.util import ssl_


def make_strict(monkeypatch: pytest.MonkeyPatch) -> None:
    """Turn on strict verification in the contexts that the standard library and urllib3 create."""
    monkeypatch.setattr(ssl, "create_default_context", _wrap(ssl.create_default_context))
    for module in (ssl_, urllib3.connection):
        monkeypatch.setattr(module, "create_urllib3_context", _wrap(ssl_.create_urllib3_context))


def _wrap(create: Callable[..., ssl.SSLContext]) -> Callable[..., ssl.SSLContext]:
    def create_strict(*arguments: Any, **options: Any) -> ssl.SSLContext:
        context = create(*arguments, **options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    return create_strict
