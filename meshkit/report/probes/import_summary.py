"""Describe the result of an import from blackbox_exporter."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from itertools import islice
from typing import TYPE_CHECKING, Any

from meshkit.base.config.config_files import MAX_PROBLEMS
from meshkit.base.config.wording import MAX_LISTED
from meshkit.base.model.federation import DEFAULT_NAMESPACE
from meshkit.probes.reasons import format_one_line
from meshkit.probes.secret_references import CONSENT
from meshkit.report.formatting import count

if TYPE_CHECKING:
    from meshkit.probes.blackbox.blackbox_files import Remark
    from meshkit.probes.blackbox.blackbox_import import ProbeImport


def list_omissions(result: ProbeImport) -> Iterator[str]:
    """Yield a line for each thing that the schedule lacks."""
    return (f"✘ {text}" for text in _combine(result.omissions))


def list_notes(result: ProbeImport) -> Iterator[str]:
    """Yield the differences."""
    return (f"~ {text}" for text in _combine(result.differences))


def summarize(result: ProbeImport) -> str:
    """Return the numbers of targets and omissions."""
    missing = f", with {count(len(result.omissions), 'omission')}" if result.omissions else ""
    return f"imported {count(result.entries, 'target')}{missing}"


def as_json(result: ProbeImport) -> dict[str, Any]:
    """Return the result without the values of secrets."""
    return {
        "text": result.text,
        "entries": result.entries,
        "omissions": [asdict(each) for each in result.omissions],
        "differences": [asdict(each) for each in result.differences],
        "secrets": [
            {"secret": key.secret, "key": key.name, "place": key.place, "path": key.path} for key in result.secrets
        ],
    }


def _combine(remarks: Sequence[Remark]) -> Iterator[str]:
    """Yield one line for all remarks of a file with the same text, with the numbers of the other lines."""
    groups: dict[tuple[str, str], list[Remark]] = {}
    for each in remarks:
        groups.setdefault((each.file, each.text), []).append(each)
    for first, *others in islice(groups.values(), MAX_PROBLEMS):
        lines = sorted({each.line for each in others} - {first.line})
        also = f" (also in {'lines' if len(lines) > 1 else 'line'} {_format_ranges(lines)})" if lines else ""
        yield f"{first}{also}"
    if len(groups) > MAX_PROBLEMS:
        yield f"and {len(groups) - MAX_PROBLEMS} more; to list all, add --output json"


def _format_ranges(numbers: Sequence[int]) -> str:
    ranges: list[list[int]] = []
    for number in numbers:
        if ranges and ranges[-1][-1] == number - 1:
            ranges[-1][1:] = [number]
        else:
            ranges.append([number])
    texts = ["-".join(map(str, each)) for each in ranges[:MAX_LISTED]]
    return ", ".join(texts) + (f" and later ones up to {numbers[-1]}" if ranges[MAX_LISTED:] else "")


def describe_secret(result: ProbeImport) -> Iterator[str]:
    """Yield how to create the Secret. The lines have the names of keys and files, but no values."""
    if not result.secrets:
        return
    name = result.secrets[0].secret
    if inline := [key for key in result.secrets if not key.path]:
        yield from (
            format_one_line(f"~ {key.place}: the credential is now key {key.name} of Secret {name}", 1000)
            for key in inline
        )
        yield "to save these values as files, and to see how to create the Secret, add: --secrets ~/probe-secrets"
        return
    files = " ".join(shlex.quote(f"--from-file={key.name}={key.path}") for key in result.secrets)
    files = "".join(character if character.isprintable() else "?" for character in files)
    yield "create the Secret in each cluster that probes; without a federation, the namespace is meshkit-probes:"
    yield f"  kubectl --context CONTEXT -n {DEFAULT_NAMESPACE} create secret generic {name} {files}"
    yield f"  kubectl --context CONTEXT -n {DEFAULT_NAMESPACE} label secret {name} {CONSENT}=true"
