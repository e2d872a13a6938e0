"""Read the files of blackbox_exporter and Prometheus, and collect what a probes.yaml can't contain.

A section remembers which of its keys were read, so that no option is dropped silently. Text stays as it is typed, as
in Go. No remark quotes a value, because it can be a secret. Credentials and files get their keys in one Secret, to
which the probes refer.
"""

from __future__ import annotations

import base64
import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import yaml

from meshkit.base.config import config_files
from meshkit.base.config.wording import UnknownNames
from meshkit.base.errors import UsageError
from meshkit.base.yaml import yaml_loader
from meshkit.probes.reasons import format_one_line
from meshkit.probes.specs.probes_file import LIMITS

EXAMPLE = "show examples: meshkit probe import --help"
NULLS = frozenset({"", "~", "null", "Null", "NULL"})
FLAGS = dict.fromkeys(("true", "yes", "on", "y"), True) | dict.fromkeys(("false", "no", "off", "n"), False)
UNITS_S = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604800}
_DURATION = re.compile(rf"(\d{{1,9}}(?:\.\d{{0,9}})?|\.\d{{1,9}})({'|'.join(UNITS_S)})", re.ASCII)


@dataclass(frozen=True, order=True)
class Remark:
    """Something that an import has left out or changed. ``key`` has the keys that lead to it."""

    file: str
    line: int
    key: str
    text: str

    def __str__(self) -> str:
        """Return the remark with its place."""
        return format_one_line(f"{self.file}:{self.line}: {self.key}{': ' * bool(self.key)}{self.text}", 1000)


@dataclass
class Remarks:
    """``omissions`` are missing in the schedule. ``differences`` are in it, but work differently in some cases."""

    omissions: set[Remark] = field(default_factory=set)
    differences: set[Remark] = field(default_factory=set)


class Section:
    """A value in a file, or the absence of one. A value of the wrong type counts as absent, and as an omission."""

    def __init__(self, remarks: Remarks, name: str, node: yaml.Node | None, key: str = "", line: int = 1) -> None:
        self._remarks = remarks
        is_null = node is not None and node.tag == yaml_loader.PLAIN and node.value in NULLS
        self._node = None if is_null else node
        self._children: dict[str, Section] | None = None
        self._read: set[str] = set()
        self.file = name
        self.key = key
        self.line = line
        if node is not None and node.tag.startswith("!") and node.tag != "!":
            self.omit("not imported: the value starts with !, so put it in quotes, or fill in the template first")
            self._node = None

    def __bool__(self) -> bool:
        """Return whether the value exists and isn't empty."""
        return self._node is not None and bool(self._node.value)

    def __getitem__(self, key: str) -> Section:
        """Return the value of a key, which now counts as read."""
        self._read.add(key)
        return self._get_children().get(key, self._create(None, key, self.line))

    @property
    def is_mapping(self) -> bool:
        """Whether the value has keys."""
        return isinstance(self._node, yaml.MappingNode)

    @property
    def is_list(self) -> bool:
        """Whether the value has items."""
        return isinstance(self._node, yaml.SequenceNode)

    @property
    def place(self) -> str:
        """The file, the line and the keys."""
        return f"{self.file}:{self.line}: {self.key}"

    def omit(self, text: str) -> None:
        """Report that the schedule lacks this value."""
        self._remarks.omissions.add(Remark(self.file, self.line, self.key, text))

    def note(self, text: str) -> None:
        """Report that this value works differently in some cases."""
        self._remarks.differences.add(Remark(self.file, self.line, self.key, text))

    def ignore(self, *keys: str) -> None:
        """Mark keys as read that have no effect on verdicts or labels."""
        self._read.update(keys)

    def omit_unread(self) -> None:
        """Report each key that was not read."""
        unknown = UnknownNames(sorted(self._read))
        for key, child in self._get_children().items():
            if child and key not in self._read:
                child.omit(f"not imported: {unknown.describe(key)}")
            elif key not in self._read:  # after a comma, the rest of a password becomes a key
                self.omit("not imported: an unknown key without a value; put text with commas in quotes")

    def read_file(self, path: Path) -> list[Section]:
        """Return the documents of a file to which this value refers."""
        try:
            return read_documents(path, self._remarks)
        except UsageError as error:
            self.omit(error.text)
            return []

    def read_content(self, key: str, content: bytes) -> list[Section]:
        """Return the documents of a file that this value contains. Their lines count from the start of the value."""
        place = f"{self.file}:{self.line}: "
        try:
            return _parse_documents(place + key, content, self._remarks)
        except UsageError as error:
            self.omit(f"not imported: {error.text.removeprefix(place)}")
            return []

    def list_keys(self) -> list[str]:
        """Return the keys, which don't count as read yet."""
        return list(self._get_children())

    def list_pairs(self) -> list[tuple[str, Section]]:
        """Return all keys and their values."""
        return [(key, self[key]) for key in self._get_children()]

    def list_items(self) -> list[Section]:
        """Return the items of a list."""
        if not isinstance(self._node, yaml.SequenceNode):
            self._refuse("a list")
            return []
        return [
            self._create(node, str(place), yaml_loader.get_line(node)) for place, node in enumerate(self._node.value)
        ]

    def list_texts(self) -> list[str]:
        """Return the items of a list as text."""
        return [each.get_text() for each in self.list_items()]

    def get_bytes(self) -> bytes:
        """Return a text or a value with the tag ``!!binary``."""
        if not isinstance(self._node, yaml.ScalarNode):
            self._refuse("text")
            return b""
        if self._node.tag != f"{yaml_loader.TAG}binary":
            return str(self._node.value).encode(errors="replace")
        try:
            return base64.b64decode(self._node.value)
        except ValueError:
            self._refuse("Base64")
            return b""

    def get_text(self, default: str = "") -> str:
        """Return a text as it is typed."""
        return default if self._node is None else self.get_bytes().decode(errors="replace")

    def get_flag(self, *, default: bool = False) -> bool:
        """Return a boolean."""
        text = self.get_text().lower()
        if text and text not in FLAGS:
            self._refuse("true or false")
        return FLAGS.get(text, default)

    def get_number(self) -> int:
        """Return a whole number, or 0."""
        text = self.get_text()
        if re.fullmatch("[0-9]{1,18}", text):
            return int(text)
        if text:
            self._refuse("a whole number")
        return 0

    def get_seconds(self) -> float:
        """Return a duration, or 0."""
        seconds = parse_duration(self.get_text() or "0")
        if seconds is None:
            self._refuse("a duration such as 5s")
        return seconds or 0.0

    def _refuse(self, expected: str) -> None:
        if self._node is not None:
            self.omit(f"not imported: expected {expected}")

    def _create(self, node: yaml.Node | None, key: str, line: int) -> Section:
        return Section(self._remarks, self.file, node, f"{self.key}.{key}" if self.key else key, line)

    def _get_children(self) -> dict[str, Section]:
        if self._children is None:
            self._children = {}
            if self._node is None or not self.is_mapping:
                self._refuse("a mapping")
            else:
                self._children.update(self._find_children(self._node))
        return self._children

    def _find_children(self, node: yaml.Node) -> Iterator[tuple[str, Section]]:
        """Yield the merged keys, and then the mapping's own keys, which take precedence."""
        own: dict[str, Section] = {}
        for key, value in node.value:
            try:
                if yaml_loader.is_merge(key):
                    for merged in yaml_loader.list_merged(value):
                        yield from self._find_children(merged)
                    continue
                yaml_loader.convert_key(key)
            except yaml_loader.YamlError as error:
                raise UsageError(error.locate(self.file), error.hint) from None
            if key.value in own:
                own[key.value].omit(f"not imported: line {yaml_loader.get_line(key)} has the same key")
            own[key.value] = self._create(value, key.value, yaml_loader.get_line(key))
        yield from own.items()


def read_documents(path: Path | str, remarks: Remarks) -> list[Section]:
    """Return the documents of a file, or of standard input for ``-``. Raise UsageError unless the file is YAML."""
    name, content = config_files.read_bytes(path, EXAMPLE, LIMITS)
    return _parse_documents(name, content, remarks)


def _parse_documents(name: str, content: bytes, remarks: Remarks) -> list[Section]:
    try:
        roots = list(yaml_loader.compose(content, LIMITS))
    except yaml_loader.YamlError as error:
        raise UsageError(error.locate(name), hint=error.hint or EXAMPLE) from None
    return [each for root in roots if (each := Section(remarks, name, root, line=yaml_loader.get_line(root)))]


def parse_duration(text: str) -> float | None:
    """Return the seconds of a duration of Go or Prometheus, or None if it is invalid."""
    if text != "0" and (not text or _DURATION.sub("", text)):
        return None
    return round(sum(float(number) * UNITS_S[unit] for number, unit in _DURATION.findall(text)), 6)


SECRET_NAME = "probe-credentials"  # noqa: S105 - the name of a Secret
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
    secret: str = SECRET_NAME


class SecretKeys:
    """The keys so far. Equal values share a key."""

    def __init__(self) -> None:
        self.found: dict[tuple[str, str], SecretKey] = {}
        self._names: set[str] = set()
        self._numbers: Counter[str] = Counter()

    def add(self, section: Section, name: str = "", *, path: str = "", value: str = "") -> Reference:
        """Return the reference to a file or a value. The default name has the section's module and its last key."""
        if re.search(r"\$\{\w+\}|\{\{.*\}\}", value):
            section.omit("the credential looks like a placeholder, so fill in the template first")
        if (path, value) not in self.found:
            keys = section.key.removeprefix("modules.").split(".")
            stem = name or f"{keys[0]}.{keys[-1].removesuffix('_file')}"
            stem = re.sub(r"[^-.\w]|\.{2,}", "-", stem, flags=re.ASCII).strip(".")
            chosen = self._choose_name(stem[:MAX_STEM])
            self.found[path, value] = SecretKey(chosen, f"{section.file}:{section.line}", path, value)
        return {"secret": SECRET_NAME, "key": self.found[path, value].name}

    def _choose_name(self, stem: str) -> str:
        """Return an unused name. Keys become files, whose names may ignore case."""
        name = stem
        while name.lower() in self._names:
            self._numbers[stem] += 1
            name = f"{stem}-{self._numbers[stem] + 1}"
        self._names.add(name.lower())
        return name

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
    if isinstance(value, dict) and value.get("secret") == SECRET_NAME and "key" in value:
        yield value["key"]
    elif isinstance(value, dict | list | tuple):
        for part in value.values() if isinstance(value, dict) else value:
            yield from _find_names(part)
