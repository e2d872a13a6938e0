"""Find the texts in meshkit's source, and the commands in a text."""

from __future__ import annotations

import ast
import difflib
import importlib
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from meshkit.cli.app import COMMANDS

ROOT = Path(__file__).parent.parent
VALUE, QUOTED = "_value_", "_quoted_"
"""What stands in a text for a value that only a run knows, and for such a value from ``shlex``."""

START = re.compile(
    r"(?:^ *|(?<=[:;&] )|(?<=[(`])|\b(?:with|[Rr]un|then|and|or|see|start) )"
    r"(?=meshkit \S|kubectl (?:-|[a-z]+ [-a-z])(?!or )|helm (?:-|(?:pull|test|upgrade|rollback|uninstall) ))",
    re.MULTILINE,
)
WORDS = re.compile(r"""(?:'[^'\n]*'|(?![,.;:](?:\s|$)|[)`\n]| +#| && ).)*""")
PROSE = re.compile(
    r" (?:to|on|or|and|with|whether|if|again|first|instead|did|can't|was|runs|removes|created|creates)(?: .*|$)"
)
"""The words with which a sentence continues after a command."""


def find_commands(text: str) -> list[str]:
    """Return the commands of meshkit, kubectl and helm in a text, with their pipes and redirections.

    Commands that ``&&`` joins are separate commands.
    """
    found = []
    for start in START.finditer(text):
        words = WORDS.match(text, start.end())
        assert words
        command = PROSE.sub("", words[0])
        program, *arguments = command.split()
        if _is_meshkit_command(arguments) if program == "meshkit" else len(arguments) > 1:
            found.append(command.strip())
    return found


def _is_meshkit_command(words: list[str]) -> bool:
    """Tell a command, also a misspelled one, from a sentence such as "meshkit supports only..."."""
    return bool(words) and bool(
        difflib.get_close_matches(words[0], COMMANDS, cutoff=0.92) or any(word.startswith("--") for word in words[:2])
    )


def read_texts(path: Path) -> Iterator[tuple[int, str]]:
    """Yield the strings of a module with their line numbers, except docstrings.

    In f-strings, replace constants, local variables and the starts of commands. Other expressions become VALUE.
    """
    tree = ast.parse(path.read_text(encoding="utf-8"))
    name = ".".join(path.relative_to(ROOT).with_suffix("").parts)
    module = {} if path.stem == "__main__" else vars(importlib.import_module(name))
    yield from _walk(tree, {key: ast.Constant(value) for key, value in module.items() if isinstance(value, str)})


def _walk(node: ast.AST, names: dict[str, ast.expr]) -> Iterator[tuple[int, str]]:
    if isinstance(node, ast.JoinedStr) or (isinstance(node, ast.Constant) and isinstance(node.value, str)):
        yield node.lineno, _render(node, names)
    elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        names = dict(names) if isinstance(node, ast.FunctionDef) else names
        for child in ast.iter_child_nodes(node):
            yield from _walk(child, names)
        if isinstance(node, ast.Assign):
            target, value = node.targets[0], node.value
            is_tuple = isinstance(target, ast.Tuple) and isinstance(value, ast.Tuple)
            pairs = zip(target.elts, value.elts, strict=False) if is_tuple else [(target, value)]  # type: ignore[attr-defined]
            names |= {key.id: ast.Constant(_render(each, names)) for key, each in pairs if isinstance(key, ast.Name)}


def _render(node: ast.expr, names: Mapping[str, ast.expr]) -> str:  # noqa: PLR0911 - one for each kind of node
    match node:
        case ast.Constant(value=str(text)):
            return text
        case ast.JoinedStr(values=parts):
            return "".join(_render(part, names) for part in parts)
        case ast.FormattedValue(value=value) | ast.IfExp(body=value):
            return _render(value, names)
        case ast.Name(id=name) if name in names:
            return _render(names[name], {})
        case ast.Call(func=ast.Name(id="format_helm")):
            return f"helm --kube-context {QUOTED} -n {VALUE}"
        case ast.Call(func=ast.Name(id="kubectl"), args=arguments):
            return f"kubectl --context {QUOTED}" + (f" -n {QUOTED}" if len(arguments) > 1 else "")
    return QUOTED if ast.unparse(node).startswith(("shlex.", "quote(")) else VALUE
