"""Create TLS contexts that accept the same CAs as kubectl and Consul, on all versions of Python."""

from __future__ import annotations

import re
import ssl
import tempfile
from contextlib import suppress
from pathlib import Path

from urllib3.util import ssl_

_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[\sA-Za-z0-9+/=]+-----END CERTIFICATE-----")


def verify_like_go(context: ssl.SSLContext) -> ssl.SSLContext:
    """Let a context accept certificates without key identifiers, and trust intermediate CAs. Return the context.

    Python 3.13 rejects such certificates, which older EKS and GKE clusters have.
    https://github.com/kubernetes-client/python/issues/2394
    """
    context.verify_flags = context.verify_flags & ~ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def create_context(ca: bytes, *, insecure: bool = False) -> ssl.SSLContext:
    """Return a context that trusts the PEM certificates in ``ca``, or else the system's CAs.

    As in Go, other text and damaged certificates in ``ca`` are skipped, and RSA keys need only 1024 bits.
    """
    context = ssl_.create_urllib3_context(cert_reqs=ssl.CERT_NONE if insecure else ssl.CERT_REQUIRED)
    ciphers = [cipher["name"] for cipher in context.get_ciphers() if cipher["protocol"] != "TLSv1.3"]
    context.set_ciphers(":".join([*ciphers, "@SECLEVEL=1"]))
    for certificate in _CERTIFICATE.findall(ca):
        with suppress(ssl.SSLError):
            context.load_verify_locations(cadata=certificate.decode())
    if not ca and not insecure:
        context.load_default_certs()
    return verify_like_go(context)


def add_identity(context: ssl.SSLContext, certificate: bytes, key: bytes) -> str:
    """Add a client certificate and its key in PEM format to a context. Return the problem, or an empty string."""
    try:
        with tempfile.TemporaryDirectory(prefix="meshkit-login-") as folder:  # the library reads only files
            paths = Path(folder, "client.crt"), Path(folder, "client.key")
            for path, content in zip(paths, (certificate, key), strict=True):
                path.write_bytes(content)
            context.load_cert_chain(*paths, password=b"")  # without a password, OpenSSL would prompt for one
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            return "the client key doesn't belong to the client certificate"
        return "the client certificate or its key is not in unencrypted PEM format"
    except OSError:
        return "can't write the client certificate to a temporary directory; check TMPDIR"
    return ""
