"""Give YAML's scalars the types that Helm and kubectl give them.

Both use sigs.k8s.io/yaml, which follows neither YAML 1.1 nor 1.2. Unlike for PyYAML, ``y`` is true, ``1e3`` and
``0o17`` are numbers, and ``1:30`` and dates are strings.
"""

from __future__ import annotations

import base64
import math
import re
import struct

import yaml

Scalar = str | int | float | bool | None

TAG = "tag:yaml.org,2002:"
PLAIN = "?"
"""The tag of a scalar without quotes and without a tag, whose text determines its type."""


def _spell(value: Scalar, *words: str) -> dict[str, Scalar]:
    return {form: value for word in words for form in (word, word.title(), word.upper())}


_WORDS: dict[str, Scalar] = {
    **_spell(True, "y", "yes", "true", "on"),  # noqa: FBT003 - a value
    **_spell(False, "n", "no", "false", "off"),  # noqa: FBT003 - a value
    **_spell(None, "", "~", "null"),
    **_spell(math.inf, ".inf", "+.inf"),
    **_spell(-math.inf, "-.inf"),
    **dict.fromkeys((".nan", ".NaN", ".NAN"), math.nan),
}
_INTEGER = re.compile(r"[-+]?(?:0[xX][0-9a-fA-F]+|0[bB][01]+|0[oO][0-7]+|(?P<octal>0[0-7]*)|[1-9][0-9]{0,19})")
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_FRACTION = re.compile(r"\.[0-9]+(?:_[0-9]+)*(?:[eE][-+]?[0-9]+(?:_[0-9]+)*)?")
_TYPES = {f"{TAG}int": (int,), f"{TAG}float": (int, float), f"{TAG}bool": (bool,), f"{TAG}null": (type(None),)}


def resolve(text: str) -> Scalar:
    """Return the value of a scalar without quotes."""
    if text in _WORDS:
        return _WORDS[text]
    if text[0] not in "+-0123456789" and not _FRACTION.fullmatch(text):
        return text
    digits = text.replace("_", "")
    if found := _INTEGER.fullmatch(digits):
        number = int(digits, 8 if found["octal"] else 0)
        if -(2**63) <= number < (2**63 if digits[0] == "+" else 2**64):
            return number
    return float(digits) if _FLOAT.fullmatch(digits) and math.isfinite(float(digits)) else text


def convert(node: yaml.Node) -> Scalar:
    """Return the value of a scalar node. Raise ValueError if the value does not fit its tag, or JSON can't hold it."""
    text: str = node.value
    if node.tag == f"{TAG}binary":
        return base64.b64decode(text.replace("\n", ""), validate=True).decode()
    if node.tag != PLAIN and node.tag not in _TYPES:
        return text
    value = resolve(text)
    if (node.tag != PLAIN and type(value) not in _TYPES[node.tag]) or (
        isinstance(value, float) and not math.isfinite(value)
    ):
        raise ValueError(node.tag)
    return value


def convert_key(node: yaml.Node) -> str:
    """Return a scalar node as a key in JSON, where ``no`` becomes ``false``. Raise ValueError for null."""
    value = convert(node)
    if value is None:
        raise ValueError(node.tag)
    if isinstance(value, float):
        return _format_float32(value)
    return str(value).lower() if isinstance(value, bool) else str(value)


def _format_float32(value: float) -> str:
    """Return the shortest text that identifies a number with 32 bits, as Go's format %g does."""
    try:
        packed = struct.pack("<f", value)
        rounded = struct.unpack("<f", packed)[0]
        digits = next(n for n in range(1, 10) if struct.pack("<f", float(f"{rounded:.{n}g}")) == packed)
    except OverflowError:
        return ".inf" if value > 0 else "-.inf"
    shortest = float(f"{rounded:.{digits}g}")
    return f"{shortest:.{digits - 1}e}" if abs(shortest) >= 1e6 else f"{shortest:.{max(digits, 6)}g}"  # noqa: PLR2004
