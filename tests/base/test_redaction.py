"""Test that messages and errors contain no secrets, also after they are shortened."""

from __future__ import annotations

import ast
import base64
import random
import re
import sys
import time
import uuid
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

import meshkit
from meshkit.base import redaction
from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.redaction import MIN_SECRET_LENGTH, KnownSecrets
from meshkit.diagnosis.support.bundle_content import Redactor
from meshkit.lab import lab_processes
from meshkit.mesh.pki.secret_types import Token
from meshkit.probes import reasons
from meshkit.probes.mechanisms import http_messages
from meshkit.ui.world import World

VALUES = st.lists(st.text("ab-", min_size=MIN_SECRET_LENGTH, max_size=20), min_size=1)
SECRET_TEXT = st.text("ab-", max_size=200)


@given(VALUES, SECRET_TEXT)
def test_leftmost_and_longest_secret_is_replaced(values: list[str], text: str) -> None:
    known = KnownSecrets({value: value for value in values})
    forms = sorted(known._names, key=len, reverse=True)
    expected = re.sub("|".join(map(re.escape, forms)), lambda found: f"<{known._names[found[0]]}>", text)
    assert known.replace(text, lambda name: f"<{name}>") == expected


@pytest.mark.parametrize(
    "value", ["two words and a third", "line one\nline two\n", "ümläut§$%", "\t tabs\tand  blanks "]
)
@pytest.mark.parametrize("begin", range(6))
def test_secret_is_found_anywhere(value: str, begin: int) -> None:
    before = "x" * begin
    assert KnownSecrets({"k": value}).replace(f"{before}{value}y", str.upper) == f"{before}Ky"


def test_speed_does_not_depend_on_number_of_secrets() -> None:
    chance = random.Random(1)
    lines = (base64.b64encode(chance.randbytes(30)).decode() for _ in range(700))
    text = "\n".join(str(uuid.UUID(int=chance.getrandbits(128))) for _ in range(8_000))
    one, many = KnownSecrets({"k": "one short value"}), KnownSecrets({"k": "\n".join(lines)})

    def took(known: KnownSecrets) -> float:
        begin = time.thread_time()
        assert known.replace(text, str.upper) == text
        return time.thread_time() - begin

    assert took(many) < 5 * took(one) + 0.1


SECRET = "pässword\nof mine"


@pytest.mark.parametrize("form", [SECRET, repr(SECRET.encode())[2:-1], base64.b64encode(SECRET.encode()).decode()])
def test_remembered_secret_is_removed_from_messages_and_bundles(form: str) -> None:
    redaction.remember(None, 7, "", "\ud800" * 9, SECRET)
    assert redaction.redact(f"got {form}.") == Redactor({}).clean(f"got {form}.") == "got <redacted: credential>."


@pytest.mark.parametrize(
    "text", ["Authorization: Bearer abcdefgh was refused", "password: abcdefgh", "{'token': 'abcdefgh'} is invalid"]
)
def test_unknown_secret_is_found_by_its_form(text: str) -> None:
    assert "abcdefgh" not in redaction.redact(text)


@pytest.mark.parametrize(
    "text", ["can't read /run/passphrase: Permission denied", "socks5://USER:PASSWORD@HOST", "--from-file=token=FILE"]
)
def test_sentences_and_placeholders_stay(text: str) -> None:
    assert redaction.redact(text) == text


def test_error_has_no_secret_of_the_federation() -> None:
    secret = Token.create().reveal()
    error = MeshkitError(f"a {secret}", hint=f"b {secret}")
    error.detail = f"c {secret}"
    assert [error.message, error.hint, error.detail] == [f"{word} <redacted: credential>" for word in "abc"]
    assert secret not in f"{error} {error!r}"


def test_ui_gets_redacted_error() -> None:
    def read() -> None:
        raise MeshkitError(f"denied {Token.create().reveal()}")

    world = World(Federation("mesh", (Datacenter("aks", "aks"),)))
    world.read("aks", "state", 1, read)
    assert world.clusters["aks"].state.error == "denied <redacted: credential>"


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
    ("services/sites/pod/site_contract.py", "text"): "names, versions and errors of sockets from a link",
    ("base/config/wording.py", "lines"): "whole messages of errors, each of which is redacted already",
    (
        "clusters/backends/pod_channels.py",
        "self._stderr + payload.decode(errors='replace')",
    ): "a buffer, far longer than the shown part",
    (
        "clusters/backends/credential_plugin.py",
        "line",
    ): "the file has its own, stricter redaction, which hides the cut word",
    ("clusters/backends/credential_plugin.py", "lines"): "they are already redacted",
    ("diagnosis/capture/pcap_files.py", "body"): "a block of a capture",
    (
        "mesh/federation/charts/official/entry_resources.py",
        "_ILLEGAL.sub('-', destination.lower()).strip('-')",
    ): "an object's name",
    ("base/kubernetes.py", "re.sub('[^\\\\w.-]', '.', description)"): "a label that meshkit wrote",
    ("base/model/exposure.py", "stem"): "an object's name",
    ("probes/blackbox/blackbox_files.py", "stem"): "the name of a key in a Secret",
    ("mesh/federation/dns/dns_forwarding.py", "dc.name"): "a zone's name",
    ("mesh/pki/authority.py", "content"): "it writes a PEM file",
    ("base/pod/pod_http.py", "' '.join(text.split())"): "it has removed the request's only secret",
    ("provision/tofu.py", "done.problem.splitlines()"): "each line is a whole error",
    ("report/release_output.py", "started"): "a time",
    (
        "diagnosis/trace/plain/collect/dns_readings.py",
        "text[start:brace.start()]",
    ): "it parses the line with a block's zones",
    ("base/yaml/yaml_loader.py", "text"): "it detects the encoding",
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
    redaction.remember(CANARY)
    for limit in range(1, 50):
        shown = redaction.shorten(f"before {CANARY} after", limit, keep=keep)
        assert len(shown) <= limit
        assert not set(shown) & set(CANARY)


def test_last_lines_have_no_rest_of_private_key():
    label = "PRIVATE KEY"
    log = f"start\n-----BEGIN {label}-----\n{CANARY}\n{CANARY}\n-----END {label}-----\nend\n"
    assert redaction.shorten(log, 2, keep="last lines") == "<redacted: private key>\nend"
    assert redaction.redact(log.split("\n", 3)[3]) == "<redacted: private key>\nend\n"


def test_details_of_probes_have_no_part_of_secret():
    redaction.remember(CANARY)
    assert "QZX" not in reasons.format_one_line(f"{'.' * 185} {CANARY}")
    assert "QZX" not in reasons.quote_start(f"{'.' * 30} {CANARY}".encode(), 40)
    with pytest.raises(ValueError, match="does not start with") as raised:
        http_messages.parse_url(f"ftp://user:{CANARY * 5}@example.test/")
    assert "QZX" not in str(raised.value)


def test_output_of_failed_program_has_no_part_of_secret():
    program = "import sys; sys.exit('password=' + sys.stdin.read())"
    with pytest.raises(MeshkitError) as raised:
        lab_processes.run(sys.executable, "-c", program, text=CANARY * 70)
    assert "QZX" not in raised.value.detail
