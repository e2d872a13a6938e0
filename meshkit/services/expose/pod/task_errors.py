"""Classify the errors of the agent's tasks. Metrics and ``meshkit trace`` report the same codes."""

from __future__ import annotations

CANNOT_SIGN = "proxies_cannot_renew"
TOKEN_REJECTED = "proxies_token_rejected"  # noqa: S105 - the code of a cause
CONSUL_FAILED = "proxies_consul_failed"
OBJECT_MISSING = "proxies_object_missing"
ACCOUNT_REJECTED = "proxies_account_rejected"
TASK_FAILED = "proxies_task_failed"

MISSING = "is missing or damaged"
"""The end of the error about one of the proxies' own objects."""

NO_CA = "the datacenter has no mesh CA yet"
SIGNING_REASONS = (NO_CA, "CA is uninitialized", "CA has not finished initializing", "primary-dc-down")
"""Parts of the errors of a secondary's servers that have not reached the primary. Consul has no codes for them."""

CONSUL_TASKS = ("consul", "registration")


def classify(task: str, text: str) -> str:
    """Return the code of the cause for a task's error."""
    if text.endswith(MISSING):
        return OBJECT_MISSING
    if task in CONSUL_TASKS:
        if any(reason in text for reason in SIGNING_REASONS):
            return CANNOT_SIGN
        return TOKEN_REJECTED if text.startswith("HTTP 403") else CONSUL_FAILED
    return ACCOUNT_REJECTED if "HTTP 401" in text or "HTTP 403" in text else TASK_FAILED
