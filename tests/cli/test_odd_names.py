"""Test that outputs stay short with many wrong names, and show the control characters of a name."""

import json
import subprocess
from xml.etree import ElementTree as ET

import pytest
import yaml

from linux_only import require_programs
from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.kubernetes import kubectl
from meshkit.base.redaction import escape_controls
from meshkit.base.yaml.yaml_writer import dump_yaml
from meshkit.cli import console
from meshkit.clusters.backends.kube_errors import create_status_error
from meshkit.report.html import markup
from meshkit.report.junit_xml import Case, write_junit

NAME = "a\nb\u202ec\u2066d\u2028e"
SHOWN = r"a\u000ab\u202ec\u2066d\u2028e"


@pytest.fixture
def set_contexts(tmp_path, monkeypatch):
    """Return a function that writes a kubeconfig. Its cluster has no server, so nothing connects."""

    def write(*names):
        contexts = [{"name": name, "context": {"cluster": "c"}} for name in names]
        (tmp_path / "kubeconfig").write_text(json.dumps({"clusters": [{"name": "c"}], "contexts": contexts}))
        monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))

    return write


def test_many_unknown_contexts_give_short_error(meshkit, set_contexts):
    set_contexts(*(f"known-{number}" for number in range(300)))
    result = meshkit("federate", *(f"other-{number}" for number in range(300)), "--dry-run")
    assert (result.code, "and 290 more" in result.err, len(result.err) < 4000) == (2, True, True), result.err


def test_many_failed_clusters_give_short_error(capsys):
    console.print_error(CombinedError("all failed", tuple(MeshkitError(f"no {number}") for number in range(900))))
    assert capsys.readouterr().err.splitlines()[-2:] == ["  - no 39", "  - and 860 more"]


def test_discover_shows_control_characters(meshkit, set_contexts):
    set_contexts(NAME)
    _, row, remark = meshkit("discover").out.splitlines()
    assert (row.split()[0], remark.split()[1]) == (SHOWN, f"{SHOWN}:")
    printed = meshkit("discover", "--output", "json").out
    assert (printed.isascii(), json.loads(printed)[0]["context"]) == (True, NAME)


@pytest.mark.parametrize(
    "arguments",
    [("federate", "x1", "x2", "--dry-run"), ("probe", "import", NAME)],
)
def test_error_shows_control_characters(meshkit, set_contexts, arguments):
    set_contexts(NAME)
    printed = meshkit(*arguments).err
    assert ("u202ec" in printed, printed.isascii(), "\nb" in printed) == (True, True, False), printed


def test_only_detail_of_error_has_lines():
    error = MeshkitError(NAME, NAME, "a\nb", scope=NAME)
    assert (error.message, error.hint, error.detail) == (f"{SHOWN}: {SHOWN}", SHOWN, "a\nb")


def test_refusal_of_admission_policy_is_one_readable_line():
    body = json.dumps({"kind": "Status", "message": "denied the request:\n\nrule:\n  no root"}).encode()
    assert create_status_error("aks", 400, body, "POST /", b"").text == "denied the request: rule: no root"


def test_command_for_odd_context_works_in_shell():
    require_programs("bash")
    command = kubectl(NAME + "'\\")
    printed = subprocess.check_output(["bash", "-c", f'kubectl() {{ printf %s "$2"; }}; {command}'], timeout=60)
    assert (command.isprintable(), printed.decode()) == (True, NAME + "'\\")


def test_html_shows_control_characters():
    page = markup.render_page(NAME, "report", NAME, None, markup.table(["context"], [[NAME]]), markup.tag("pre", NAME))
    assert (page.count(SHOWN), "<pre>a\nb\\u202ec" in page, "\u202e" in page) == (3, True, False)


def test_junit_shows_control_characters():
    root = ET.fromstring(write_junit(NAME, [Case(NAME, NAME, NAME, "failure", NAME, NAME)]))  # noqa: S314
    failure = root.find(".//failure")
    assert {each.get("name") or each.get("message") for each in root.iter()} == {SHOWN}
    assert failure.text == SHOWN.replace(r"\u000a", "\n")


@pytest.mark.parametrize("text", ["a\u202eb", "a\n\u2066b\n", NAME])
def test_printed_yaml_keeps_its_meaning(text):
    assert yaml.safe_load(escape_controls(dump_yaml({text: text}))) == {text: text}
