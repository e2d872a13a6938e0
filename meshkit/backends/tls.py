"""Create TLS contexts that accept the same CAs as kubectl and Consul, on all versions of Python."""

from __future__ import annotations

import ssl
from typing import Any

from urllib3.util import ssl_


def verify_like_go(context: ssl.SSLContext) -> ssl.SSLContext:
    """Let a context accept certificates without key identifiers, and trust intermediate CAs. Return the context.

    Python 3.13 rejects such certificates, which older EKS and GKE clusters have.
    https://github.com/kubernetes-client/python/issues/2394
    """
    context.verify_flags = context.verify_flags & ~ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def create_context(configuration: Any) -> ssl.SSLContext:
    """Return a context with the CA and the client certificate of a kubeconfig. Raise OSError if they are invalid."""
    context = ssl_.create_urllib3_context(cert_reqs=ssl.CERT_REQUIRED if configuration.verify_ssl else ssl.CERT_NONE)
    if configuration.ssl_ca_cert:
        context.load_verify_locations(cafile=configuration.ssl_ca_cert)
    elif configuration.verify_ssl:
        context.load_default_certs()
    if configuration.cert_file:
        context.load_cert_chain(configuration.cert_file, configuration.key_file)
    return verify_like_go(context)
