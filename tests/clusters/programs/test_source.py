"""Test that stripping removes comments, docstrings and blank lines, and changes no code."""

import ast

import pytest

from meshkit.clusters.programs import source
from meshkit.clusters.programs.program import PACKAGE
from meshkit.probes.control.agent_program import AGENT
from meshkit.services.expose import proxy_objects


def parse_without_docstrings(text):
    tree = ast.parse(text)
    for node in ast.walk(tree):
        for field in ("body", "orelse", "finalbody"):
            if isinstance(block := getattr(node, field, None), list):
                block[:] = [each for each in block if not is_string_or_pass(each)]
    return ast.dump(tree)


def is_string_or_pass(statement):
    match statement:
        case ast.Expr(value=ast.Constant(value=str())) | ast.Pass():
            return True
    return False


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("", ""),
        ('"""Module."""', ""),
        ("# it's a comment\n\n  \nx = 1  # \"\n", "x = 1\n"),
        ("x = 1  # no continuation \\\n'Text.'\n", "x = 1\n"),
        ('X = 1\nr"""A constant.\n\nMore.\n"""  # noqa\n', "X = 1\n"),
        ('def f(\n    a,  # (\n):\n    """Text."""\n\n    return a\n', "def f(\n    a,\n):\n    return a\n"),
        ('class A:\n    """Text."""\n', "class A:\n    pass\n"),
        ('class A:\n    "One."\n    "Two."\n    # three\nx = 1\n', "class A:\n    pass\nx = 1\n"),
        ('class A:\n    x = "("\n    """Text."""\ny = 1\n', 'class A:\n    x = "("\ny = 1\n'),
        ('\N{BYTE ORDER MARK}x = """a\r\nb"""\r\ny = 2\rz = 3', 'x = """a\nb"""\ny = 2\nz = 3\n'),
    ],
)
def test_strip_leaves_only_code(text, code):
    assert source.strip(text.encode()) == code.encode()


@pytest.mark.parametrize(
    "code",
    [
        "x = '#' + \"#\" + '\\'#' + r'\\\\' + ''\n",
        'x = """\n\n# text  \n\\""" "" \'\n"""\n',
        "x = f\"{y['#']:#x}\"\n",
        'x = (\n    "one"\n    """two"""\n)\n',
        'x = {\n    1:\n        "one"\n}\n',
        'x = \\\n    """text"""\n',
        'x = "one \\\n# two"\n',
        'f"{call()}"\n',
        '"""text""".format()\n',
        'x = "\N{LINE SEPARATOR}\f"\n',
    ],
)
def test_strip_keeps_strings_that_are_code(code):
    assert source.strip(code.encode()) == code.encode()


@pytest.mark.parametrize("text", [b'x = 1\ny = "text\n', b'x = 1\n"""text\n'])
def test_unfinished_string_is_error(text):
    with pytest.raises(SyntaxError, match="line 2"):
        source.strip(text)


def test_map_lines_gives_numbers_in_source():
    text = b'"""One.\n\nThree."""\n\nx = """5\n6"""\n# 7\nclass A:\n    """9"""\n'

    assert source.map_lines(text) == {1: 5, 2: 6, 3: 8, 4: 9}


def compare_syntax_trees(paths):
    assert paths
    for path in paths:
        text = path.read_bytes()
        assert parse_without_docstrings(source.strip(text)) == parse_without_docstrings(text), path


def test_agent_and_proxy_keep_their_syntax_trees():
    patterns = (*AGENT.files, *proxy_objects.PROGRAM.files)

    compare_syntax_trees({path for pattern in patterns for path in PACKAGE.parent.glob(pattern)})


@pytest.mark.long
def test_all_modules_keep_their_syntax_trees():
    compare_syntax_trees(list(PACKAGE.rglob("*.py")))
