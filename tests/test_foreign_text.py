"""Search the source for texts that would show a secret, or run a name as shell code."""

from __future__ import annotations

import re
from functools import cache

import pytest

from hint_commands import ROOT, read_texts
from meshkit.base.redaction import redact

SOURCES = sorted((ROOT / "meshkit").rglob("*.py"))
PROGRAMS = (
    "meshkit|kubectl|helm|ls|rm|mv|cp|cat|less|tail|chmod|chown|mkdir|tar|openssl|curl|dig|tcpdump|tshark|editcap|iconv"
)
COMMAND = re.compile(rf"""(?:(?:: |&& |\brun )(?:{PROGRAMS}) |\{{kubectl\(|: [A-Z_]{{4,}}=)(?:(?![.,;] )[^"\n])*""")
FIELD = re.compile(r"\{(?!shlex\.|quote\(|kubectl\()([^{}]*)\}")
FREE_TEXT = re.compile(
    r"(?:^|[._])(?:context|path|parent|file|filename|folder|directory|lock|url|repository|marker\.\w+)(?:!r)?$|^log$"
)
"""Expressions for values that can contain any character, unlike the names of datacenters and Kubernetes objects."""


@cache
def read_lines() -> list[tuple[str, str]]:
    """Return each line of the source with its place."""
    return [
        (f"{path.relative_to(ROOT)}:{number}", line)
        for path in SOURCES
        for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1)
    ]


def find_unquoted(line: str) -> list[str]:
    """Return the expressions with free text that the commands in a line don't quote."""
    commands = COMMAND.findall(re.sub(r"f'[^']*'", "", line))  # a nested f-string is an argument of a call
    return [field for command in commands for field in FIELD.findall(command) if FREE_TEXT.search(field)]


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ('f"check it: ls -l {error.filename}"', ["error.filename"]),
        ('f"run meshkit federate {dc.name}={dc.context}"', ["dc.context"]),
        ('f"{kubectl(dc.context)} apply -f {path}"', ["path"]),
        ('f"delete {path}: rm {shlex.quote(str(path))}"', []),
    ],
)
def test_unquoted_value_is_found(line: str, found: list[str]) -> None:
    assert find_unquoted(line) == found


def test_commands_quote_free_text() -> None:
    assert [place for place, line in read_lines() if find_unquoted(line)] == []


def test_no_message_has_repr_of_exception() -> None:
    """The repr of an exception such as UnicodeDecodeError contains the whole input."""
    assert [place for place, line in read_lines() if re.search(r"\brepr\(error\)|\{error!r\}", line)] == []


def test_rich_draws_behind_filter() -> None:
    """The filter would show the escape sequences of a live view as text."""
    assert [
        place for place, line in read_lines() if re.search(r"\bConsole\((?!file=output_filter.unfiltered|$)", line)
    ] == []


def test_redaction_keeps_own_sentences() -> None:
    texts = {text for path in SOURCES for _, text in read_texts(path) if re.match(r"[a-z']+ [a-z']+ ", text)}
    assert [shown for text in texts if (shown := redact(text)) != text] == []
    assert len(texts) > 500
