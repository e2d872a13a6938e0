"""Remove secrets from support bundles.

Known secrets come from the state directory, from logins and from Kubernetes Secrets in the federation's namespaces.
Other values are also removed if they look like secrets. Certificates are kept, because certificates are public.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from meshkit.base import redaction, secret_patterns
from meshkit.base.redaction import KnownSecrets


class Redactor:
    """Replace secrets in texts, and count the replaced secrets by name."""

    def __init__(self, known: Mapping[str, str]) -> None:
        self.counts: Counter[str] = Counter()
        self._known = KnownSecrets(known)

    def clean(self, text: str) -> str:
        """Return the text with each secret replaced by its name."""
        text = redaction.replace_remembered(self._known.replace(text, self._mark), self._mark)
        return secret_patterns.replace(text, self._mark)

    def _mark(self, name: str) -> str:
        self.counts[name] += 1
        return redaction.format_mark(name)
