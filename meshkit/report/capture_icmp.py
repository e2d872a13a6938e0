"""Describe the ICMP errors of a capture."""

from __future__ import annotations

import ipaddress
from collections import Counter
from collections.abc import Mapping

from meshkit.diagnosis.capture.icmp import IcmpError
from meshkit.probes.reasons import format_one_line

LABELS = {
    "too_big": "packet too big",
    "prohibited": "prohibited",
    "unreachable": "unreachable",
    "refused": "port unreachable",
    "ttl_exceeded": "time exceeded",
}
EXACT_LABELS = {
    ("too_big", 3, 4): "fragmentation needed",
    ("refused", 3, 2): "protocol unreachable",
}
"""The errors that have another name in IPv4, by reason, type and code (RFC 792)."""

MAX_SHOWN = 3


def describe_errors(
    errors: Mapping[IcmpError, int], names: Mapping[str, str], *, destinations: bool = False
) -> list[str]:
    """Return texts for the most frequent errors, such as ``2 prohibited from 10.0.0.1``, and the number of others."""
    counts: Counter[str] = Counter()
    for error, number in errors.items():
        text = EXACT_LABELS.get((error.reason, error.type or 0, error.code or 0), LABELS[error.reason])
        if error.mtu:
            text += f" (MTU {error.mtu})"
        if error.sender:
            text += f" from {_get_name(error.sender, names)}"
        else:
            text += " from other senders"
        if error.destination and destinations:
            text += f" for packets to {_get_name(error.destination, names)}"
        counts[text] += number
    shown = counts.most_common(MAX_SHOWN)
    texts = [f"{number:,} {text}" for text, number in shown]
    if others := counts.total() - sum(number for _, number in shown):
        texts.append(f"{others:,} more")
    return texts


def _get_name(address: bytes, names: Mapping[str, str]) -> str:
    text = str(ipaddress.ip_address(address))
    return format_one_line(names.get(text, text))
