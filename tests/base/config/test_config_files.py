"""Test the forms and limits of YAML in configuration files. integration/contract/test_yaml.py compares with Helm."""

from __future__ import annotations

import codecs
from pathlib import Path
from random import Random

import pytest

from fuzz.mutation import mutate
from fuzz.targets import yaml_files
from meshkit.base.errors import UsageError
from meshkit.base.model.federation import Federation
from meshkit.mesh.federation.mesh_yaml import mesh_file, mesh_template
from meshkit.probes.specs import probes_file

GOOD = "datacenters:\n  aks: &aks {context: aks, servers: 3}\n  eks:\n    context: eks\n"


def load(folder: Path, content: str | bytes) -> Federation:
    (folder / "mesh.yaml").write_bytes(content if isinstance(content, bytes) else content.encode())
    return mesh_file.load(folder / "mesh.yaml")


FORMS = {
    "UTF-8 with a byte order mark": GOOD.encode("utf-8-sig"),
    "UTF-16 from PowerShell": GOOD.replace("\n", "\r\n").encode("utf-16"),
    "UTF-16 in big endian": codecs.BOM_UTF16_BE + GOOD.encode("utf-16-be"),
    "tabs": GOOD.replace(": ", ":\t").replace("eks\n", "eks\t# comment\t\n"),
    "empty documents": f"---\n# header\n---\n{GOOD}---\n# the end\n",
    "a merge key": GOOD.replace(
        "context: aks, servers: 3", "<<: [{servers: 3}, {servers: 5, context: b}], context: aks"
    ),
}


@pytest.mark.parametrize("content", FORMS.values(), ids=FORMS.keys())
def test_form_does_not_change_the_meaning(tmp_path: Path, content: str | bytes) -> None:
    assert load(tmp_path, content) == load(tmp_path, GOOD)


@pytest.mark.parametrize("text", ["y", "n", "010", "089", "1e3", "0o17", "1:30", "2020-01-01"])
def test_text_needs_no_quotes(tmp_path: Path, text: str) -> None:
    assert load(tmp_path, GOOD.replace("context: eks", f"context: {text}")).datacenters[1].context == text


BOMB = f"    values:\n      s: &s {'x' * 100_000}\n      a: [{'*s,' * 100}]\n"
CHAIN = "".join(f"      a{n + 1}: &a{n + 1} {{<<: *a{n}}}\n" for n in range(100))
PROBLEMS = {
    "octal": ("gatewayPort: 0443\n", 'not "0443" (a leading zero makes a number octal'),
    "boolean": ("primary: no\n", "not false (YAML reads yes, no, on and off as true or false, so put text in quotes)"),
    "boolean in a list": ("failover: {web: [no]}\n", "(YAML reads yes, no, on and off"),
    "version": ("chartVersion: 1.20\n", "not 1.2 (YAML reads this value as a number, so put text in quotes)"),
    "late merge key": ("    <<: *aks\n", ":4: datacenters.eks.context: the merge key << below sets this key again"),
    "merge of a text": ("    <<: aks\n", ":5: the merge key << needs a mapping"),
    "equal keys for Helm": ("    values: {y: 1, on: 2}\n", "Helm reads on as true, so put the key in quotes"),
    "code fence": ("```\n", ":5: the line is a code fence from Markdown"),
    "pasted space": ("chart:\xa0light\ndns: true\n", ":5: the line contains a non-breaking space"),
    "control character": ("# \x1b\n", ":5: the line contains a character that YAML does not allow: U+001B"),
    "aliases of a long text": (BOMB, "aliases expand the file to more than 8 MiB"),
    "chain of merge keys": (f"    values:\n      a0: &a0 {{}}\n{CHAIN}", "more than 100 levels"),
    "endless nesting": ("a: " + "[" * 500_000, "more than 100 levels"),
    "many problems": ("".join(f"key{n}: 1\n" for n in range(500)), "more than 100 problems"),
}


@pytest.mark.parametrize(("text", "expected"), PROBLEMS.values(), ids=PROBLEMS.keys())
def test_error_names_the_cause(tmp_path: Path, text: str, expected: str) -> None:
    with pytest.raises(UsageError) as caught:
        load(tmp_path, GOOD + text)
    assert expected in caught.value.message + caught.value.detail


def test_ambiguous_helm_values_get_notes(tmp_path: Path) -> None:
    lines = ("a: &a 1.20", "b: 0443", "c: no", "on: 1", "d: [*a, 1.5, True, '010', 7]")
    (tmp_path / "mesh.yaml").write_text(GOOD + "    values:\n" + "".join(f"      {line}\n" for line in lines))
    notes: list[str] = []
    mesh_file.load(tmp_path / "mesh.yaml", note=notes.append)
    assert [note.partition("mesh.yaml:")[2].removesuffix(". If it is text, put it in quotes") for note in notes] == [
        "6: datacenters.eks.values.a: Helm reads this value as a number",
        "7: datacenters.eks.values.b: Helm reads this value as an octal number",
        "8: datacenters.eks.values.c: Helm reads this value as false",
        "9: datacenters.eks.values.on: Helm reads this key as true",
    ]


@pytest.mark.parametrize(
    ("line", "hint"),
    [("federation: 2024", "put the value in quotes"), ("servers: '3'", "remove the quotes around the value")],
)
def test_wrong_quotes_have_a_hint(tmp_path: Path, line: str, hint: str) -> None:
    with pytest.raises(UsageError) as caught:
        load(tmp_path, f"{GOOD}{line}\n")
    assert caught.value.hint == hint


def test_error_counts_too_many_probes(tmp_path: Path) -> None:
    (tmp_path / "probes.yaml").write_text("probes:\n" + "".join(f"- {{name: p{n}, service: a}}\n" for n in range(2501)))
    with pytest.raises(UsageError, match=r"1 to 2500 entries.*but the list has 2501 entries"):
        probes_file.load(tmp_path / "probes.yaml", ["aks", "eks"])


def test_written_file_keeps_ambiguous_text(tmp_path: Path) -> None:
    federation = load(tmp_path, GOOD + "    values: {'y': ['n', '1e3', '0o17', '089', '<<'], '<<': 0644}\n")
    assert load(tmp_path, mesh_template.dump(federation)).datacenters[1].values == federation.datacenters[1].values


def test_mutated_files_are_read_or_refused() -> None:
    for seed in range(200):
        yaml_files.read(mutate(Random(seed), yaml_files.SEEDS, yaml_files.WORDS))


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (GOOD + "servers: {{ count }}", ":5: .* looks like a template"),
        (GOOD + "{% if dns %}\ndns: true", ":5: .* looks like a template"),
        (GOOD + "{{- if .dns }}\ndns: true", ":5: .* looks like a template"),
        (GOOD + "<<<<<<< HEAD\ndns: true\n=======\n>>>>>>> main\n", ":5: the line starts a merge conflict"),
        (GOOD + r'chart: "C:\Users\me"', ":5: .* a backslash in double quotes"),
        (GOOD + r'chart: "\d+"', ":5: .* a backslash in double quotes"),
        (GOOD + r'chart: "\ud83d\ude00"', ":5: .* surrogate pair"),
        (GOOD.encode("utf-16-le"), "UTF-16 without a byte order mark"),
        (GOOD.encode("utf-32"), "UTF-32"),
    ],
)
def test_error_names_syntax_of_other_tools(tmp_path: Path, content: str | bytes, cause: str) -> None:
    with pytest.raises(UsageError, match=cause):
        load(tmp_path, content)


def test_problems_of_one_kind_keep_their_hint(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="2 problems") as caught:
        load(tmp_path, GOOD + 'gateways: "2"\ngatewayPort: "443"')
    assert caught.value.hint == "remove the quotes around the value"
