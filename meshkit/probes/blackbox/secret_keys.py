"""Give the credentials and files of an import their keys in one Secret."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field

from meshkit.probes.blackbox.sections import Section

NAME = "probe-credentials"
MAX_STEM = 200
"""The name of a key has at most 253 characters."""

Reference = dict[str, str]


@dataclass(frozen=True)
class SecretKey:
    """A key of the Secret. Its content is the file at ``path``, or else the ``value`` from the line ``place``."""

    name: str
    place: str
    path: str = ""
    value: str = field(default="", repr=False)
    secret: str = NAME


class SecretKeys:
    """The keys so far. Equal values share a key."""

    def __init__(self) -> None:
        self.found: dict[tuple[str, str], SecretKey] = {}

    def add(self, section: Section, name: str = "", *, path: str = "", value: str = "") -> Reference:
        """Return the reference to a file or a value. The default name has the section's module and its last key."""
        if re.search(r"\$\{\w+\}|\{\{.*\}\}", value):
            section.omit("the credential looks like a placeholder, so fill in the template first")
        if (path, value) not in self.found:
            keys = section.key.removeprefix("modules.").split(".")
            stem = name or f"{keys[0]}.{keys[-1].removesuffix('_file')}"
            stem = re.sub(r"[^-.\w]|\.{2,}", "-", stem, flags=re.ASCII).strip(".")
            stem = stem[:MAX_STEM]
            used = {each.name.lower() for each in self.found.values()}
            names = (f"{stem}-{number}" if number > 1 else stem for number in range(1, len(used) + 2))
            chosen = next(each for each in names if each.lower() not in used)
            self.found[path, value] = SecretKey(chosen, f"{section.file}:{section.line}", path, value)
        return {"secret": NAME, "key": self.found[path, value].name}

    def list_used(self, options: object) -> tuple[SecretKey, ...]:
        """Return the keys to which options refer, at any depth."""
        names = set(_find_names(options))
        return tuple(key for key in self.found.values() if key.name in names)

    def add_value(self, section: Section) -> Reference:
        """Return the reference to a section's text."""
        return self.add(section, value=section.get_text())

    def add_file(self, section: Section) -> Reference:
        """Return the reference to the file that a section names."""
        return self.add(section, path=section.get_text())

    def read(self, parent: Section, key: str) -> Reference | None:
        """Return the reference for ``KEY`` or ``KEY_file``, or None if neither is set."""
        inline = parent[key]
        path = parent[f"{key}_file"]
        if inline:
            return self.add_value(inline)
        return self.add_file(path) if path else None

    def read_public(self, parent: Section, key: str) -> str | Reference:
        """Return the text of ``KEY``, or the reference for ``KEY_file``."""
        path = parent[f"{key}_file"]
        return parent[key].get_text() or (self.add_file(path) if path else "")


def _find_names(value: object) -> Iterator[str]:
    if isinstance(value, dict) and value.get("secret") == NAME and "key" in value:
        yield value["key"]
    elif isinstance(value, dict | list | tuple):
        for part in value.values() if isinstance(value, dict) else value:
            yield from _find_names(part)
