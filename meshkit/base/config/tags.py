"""Parse ``--tag`` options, and read tags.yaml, which has tags for clusters that the user can't label."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from meshkit.base.config import config_files
from meshkit.base.config.config_files import Problem
from meshkit.base.errors import UsageError

_FORM = "pass NAME=VALUE, or NAME for any value: --tag env=prod"
_EXAMPLE = "write one line for each context, such as prod-eu: {env: prod, team: payments}"


def get_file() -> Path:
    """Return the path of tags.yaml, which need not exist."""
    default = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config") / "meshkit"
    return Path(os.environ.get("MESHKIT_CONFIG_DIR") or default) / "tags.yaml"


def load() -> Mapping[str, Mapping[str, str]]:
    """Return the tags in tags.yaml by context. Raise UsageError if the file exists and is invalid."""
    path = get_file()
    if not os.path.exists(path):  # noqa: PTH110 - Path.exists raises an error if a parent directory is private
        return {}
    name, read = config_files.read(path, _EXAMPLE, can_be_empty=True)
    data = {} if read.data is None else read.data
    if problems := [*read.problems, *_find_problems(data)]:
        raise config_files.create_error(name, read, problems, _EXAMPLE)
    return {context: tags or {} for context, tags in data.items()}


def _find_problems(data: Any) -> Iterator[Problem]:
    if not isinstance(data, Mapping):
        yield Problem((), "expected a mapping from contexts to their tags")
        return
    for context, tags in data.items():
        if not isinstance(tags, Mapping | None):
            yield Problem((context,), "expected a mapping of tags")
            continue
        for name, value in (tags or {}).items():
            if value is None:
                yield Problem((context, name), "the tag has no value", 'write "" for an empty value')
            elif not isinstance(value, str):
                yield Problem((context, name), "expected a string", 'put values such as "true" and "2" in quotes')


def parse_selectors(selectors: Sequence[str]) -> dict[str, str | None]:
    """Return the values of ``--tag`` options by name. None matches any value. Raise UsageError for invalid options."""
    found: dict[str, str | None] = {}
    for selector in selectors:
        name, equals, value = selector.partition("=")
        if not name.strip():
            raise UsageError(f'invalid tag "{selector}"', hint=_FORM)
        asked = value if equals else None
        if found.setdefault(name, asked) != asked:
            raise UsageError(f'the tag "{name}" has two different values', hint="use each tag only once")
    return found


def has_tags(tags: Mapping[str, str], asked: Mapping[str, str | None]) -> bool:
    """Return whether the tags match all selectors."""
    return all(name in tags and value in (None, tags[name]) for name, value in asked.items())
