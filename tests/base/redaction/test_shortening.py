"""Test that texts are redacted before they are shortened, because a part of a secret can't be recognized."""

import ast
import re
import sys
from pathlib import Path

import pytest

import meshkit
from meshkit.base.errors import MeshkitError
from meshkit.base.redaction import messages
from meshkit.lab import command
from meshkit.probes import reasons
from meshkit.probes.mechanisms import request

SOURCE = Path(meshkit.__file__).parent
CANARY = "QZXJVKQZXJVKWWQQZZXXJJVV"
TEXT = re.compile(
    r"\.(decode|r?strip|splitlines|read_text|join|r?partition)\(|^(str|repr)\(|\.sub\("
    r"|(\b|_)(text|message|detail|stderr|stdout|output|log|lines?|body|reason|description|url|error|problem|shown)$"
)
"""An expression that is probably a text."""

SAFE = re.compile(r"\b(redact|shorten|hexdigest)\(|fingerprint|\.hex$|\.id$|sha256$|digest$")
CUTS = re.compile(r"textwrap\.(shorten|wrap|fill)$")
OTHER_CUTS = {
    (
        "clusters/backends/exec.py",
        "self._stderr + payload.decode(errors='replace')",
    ): "a buffer, far longer than the shown part",
    (
        "clusters/backends/plugin_output.py",
        "line",
    ): "the file has its own, stricter redaction, which hides the cut word",
    ("clusters/backends/plugin_output.py", "lines"): "they are already redacted",
    ("diagnosis/capture/pcap_file.py", "body"): "a block of a capture",
    (
        "mesh/federation/charts/official/resources.py",
        "_ILLEGAL.sub('-', destination.lower()).strip('-')",
    ): "an object's name",
    ("base/kubernetes.py", "re.sub('[^\\\\w.-]', '.', description)"): "a label that meshkit wrote",
    ("base/model/shared_exposure.py", "stem"): "an object's name",
    ("probes/blackbox/secret_keys.py", "stem"): "the name of a key in a Secret",
    ("mesh/federation/dns/manual_commands.py", "dc.name"): "a zone's name",
    ("mesh/pki/authority.py", "content"): "it writes a PEM file",
    ("base/pod/client.py", "' '.join(text.split())"): "it has removed the request's only secret",
    ("provision/failures.py", "done.problem.splitlines()"): "each line is a whole error",
    ("report/release_output.py", "started"): "a time",
    ("diagnosis/trace/plain/corefile.py", "text[start:brace.start()]"): "it parses the line with a block's zones",
    ("base/yaml/loader.py", "text"): "it detects the encoding",
}


def is_limit(node):
    """Return whether a slice keeps the start or the end. Up to three items are a format's field, not a limit."""
    bound = node.upper if node.lower is None else node.lower if node.upper is None else None
    if bound is None or node.step or isinstance(bound, ast.UnaryOp) != (bound is node.lower):
        return False
    return ast.unparse(bound).removeprefix("-") not in ("1", "2", "3")


def is_cut(node):
    return isinstance(node, ast.Subscript) and isinstance(node.slice, ast.Slice) and is_limit(node.slice)


def find_cut(node):
    """Return the text that a node shortens, wraps or reduces to its last line, or None."""
    match node:
        case ast.Subscript(value=value) if is_cut(node) and TEXT.search(ast.unparse(value)):
            return value
        case ast.Subscript(value=ast.Call(func=ast.Attribute(value=value, attr="splitlines" | "rpartition"))):
            return value if ast.unparse(node).endswith((".splitlines()[-1]", ".rpartition('\\n')[2]")) else None
        case ast.FormattedValue(value=cut) | ast.Attribute(value=cut, attr="decode") if is_cut(cut):
            return cut.value
        case ast.Call(func=ast.Name(id="repr"), args=[cut]) if is_cut(cut):
            return cut.value
        case ast.Call(func=ast.Attribute() as function, args=[value, *_]) if CUTS.match(ast.unparse(function)):
            return value
    return None


def list_cuts(code):
    found = (ast.unparse(each) for each in map(find_cut, ast.walk(ast.parse(code))) if each)
    return [each for each in found if not SAFE.search(each)]


def test_source_shortens_texts_only_after_redaction():
    """If this fails, call ``messages.shorten``, or add a text that can't contain a secret to OTHER_CUTS."""
    found = {
        (str(path.relative_to(SOURCE)), each) for path in SOURCE.rglob("*.py") for each in list_cuts(path.read_text())
    }
    assert found - OTHER_CUTS.keys() == set()


@pytest.mark.parametrize(
    "code",
    [
        "done.stderr[-500:]",
        "data[:400].decode()",
        "f'{value[:80]!r}'",
        "repr(head[:40])",
        "path.read_text().splitlines()[-LAST:]",
        "log.rpartition('\\n')[2]",
        "textwrap.shorten(line, 80)",
    ],
)
def test_search_finds_each_kind_of_cut(code):
    assert list_cuts(code)


@pytest.mark.parametrize("keep", ["start", "end"])
def test_no_limit_leaves_part_of_secret(keep):
    messages.remember(CANARY)
    for limit in range(1, 50):
        shown = messages.shorten(f"before {CANARY} after", limit, keep=keep)
        assert len(shown) <= limit
        assert not set(shown) & set(CANARY)


def test_last_lines_have_no_rest_of_private_key():
    label = "PRIVATE KEY"
    log = f"start\n-----BEGIN {label}-----\n{CANARY}\n{CANARY}\n-----END {label}-----\nend\n"
    assert messages.shorten(log, 2, keep="last lines") == "<redacted: private key>\nend"
    assert messages.redact(log.split("\n", 3)[3]) == "<redacted: private key>\nend\n"


def test_details_of_probes_have_no_part_of_secret():
    messages.remember(CANARY)
    assert "QZX" not in reasons.format_one_line(f"{'.' * 185} {CANARY}")
    assert "QZX" not in reasons.quote_start(f"{'.' * 30} {CANARY}".encode(), 40)
    with pytest.raises(ValueError, match="does not start with") as raised:
        request.parse_url(f"ftp://user:{CANARY * 5}@example.test/")
    assert "QZX" not in str(raised.value)


def test_output_of_failed_program_has_no_part_of_secret():
    program = "import sys; sys.exit('password=' + sys.stdin.read())"
    with pytest.raises(MeshkitError) as raised:
        command.run(sys.executable, "-c", program, text=CANARY * 70)
    assert "QZX" not in raised.value.detail
