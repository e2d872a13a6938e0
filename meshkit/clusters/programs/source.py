"""Remove comments, docstrings and blank lines from Python source, with the same result on every Python.

The modules ``tokenize`` and ``ast`` differ between versions, and are too slow to run in each command. Regular
expressions are exact for the syntax of Python 3.11, whose f-strings contain neither comments nor their own quotes.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

_STRING_FORMS = (
    r'"""[^"\\]*(?:(?:\\.|"(?!""))[^"\\]*)*"""',
    r"'''[^'\\]*(?:(?:\\.|'(?!''))[^'\\]*)*'''",
    r'"(?!"")[^"\\\n]*(?:\\.[^"\\\n]*)*"',
    r"'(?!'')[^'\\\n]*(?:\\.[^'\\\n]*)*'",
)
_STRING = "|".join(_STRING_FORMS)
_OTHER_CODE = r"""[^"'#\n]*"""

STRING = re.compile(_STRING, re.DOTALL)
LONE_STRING = re.compile(rf" *r?(?:{_STRING})", re.DOTALL)
LINE = re.compile(rf"(?P<code>{_OTHER_CODE}(?:(?:{_STRING}){_OTHER_CODE})*)(?:#[^\n]*)?\n", re.DOTALL)


class Line(NamedTuple):
    """A line of code with its number in the source. ``code`` includes the further lines of a multiline string."""

    number: int
    code: str

    @property
    def indentation(self) -> int:
        """Return the number of spaces before the code."""
        return len(self.code) - len(self.code.lstrip(" "))


def strip(source: bytes) -> bytes:
    """Return only the code, with Unix line endings. Raise SyntaxError if a string doesn't end."""
    return "".join(f"{line.code}\n" for line in _list_code(source)).encode()


def map_lines(source: bytes) -> dict[int, int]:
    """Map the numbers of the lines that ``strip`` returns to their numbers in the source."""
    numbers = [line.number + offset for line in _list_code(source) for offset in range(line.code.count("\n") + 1)]
    return dict(enumerate(numbers, start=1))


def _list_code(source: bytes) -> list[Line]:
    """Return the lines without docstrings. ``pass`` replaces a docstring that is a block's only statement."""
    lines = list(_split_lines(source))
    kept: list[Line] = []
    last_docstring = 0
    for index, line in enumerate(lines):
        if not LONE_STRING.fullmatch(line.code) or _is_unfinished(lines[last_docstring:index]):
            kept.append(line)
            continue
        last_docstring = index
        next_indentation = lines[index + 1].indentation if index + 1 < len(lines) else 0
        if next_indentation < line.indentation and kept[-1].code.endswith(":"):
            kept.append(Line(line.number, " " * line.indentation + "pass"))
    return kept


def _split_lines(source: bytes) -> Iterator[Line]:
    """Yield the lines that aren't blank, without their comments."""
    text = source.decode("utf-8-sig").replace("\r\n", "\n").replace("\r", "\n") + "\n"
    position = 0
    number = 1
    while position < len(text):
        found = LINE.match(text, position)
        if found is None:
            raise SyntaxError(f"the string in line {number} doesn't end")
        if code := found["code"].rstrip(" \t"):
            yield Line(number, code)
        position = found.end()
        number += 1 + code.count("\n")


def _is_unfinished(lines: Sequence[Line]) -> bool:
    """Return whether the last statement continues, because of an open bracket or a backslash."""
    code = STRING.sub("", "\n".join(line.code for line in lines))
    opened = sum(map(code.count, "([{"))
    closed = sum(map(code.count, ")]}"))
    return opened > closed or code.endswith("\\")
