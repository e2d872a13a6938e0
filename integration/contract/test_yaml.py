"""Give the same YAML to meshkit and to the real helm, and compare the values that a chart receives."""

from __future__ import annotations

import json
import subprocess
import textwrap
from pathlib import Path
from random import Random
from typing import Any

import pytest

from meshkit.base.errors import UsageError
from meshkit.base.yaml import yaml_loader
from meshkit.base.yaml.yaml_writer import dump_yaml
from meshkit.clusters.backends.helm_client import encode_values
from meshkit.lab.toolchain import tool
from meshkit.mesh.federation.mesh_yaml.mesh_file import load

MESH = "datacenters:\n  aks: {context: aks}\n  eks:\n    context: eks\n    values:\n"
SCALARS = """
    0443 0644 089 00 -0 +1 0o17 0O17 0x1F 0X1f -0x1 0b11 -0b11 1_000 1_ _1 0_8 1e3 1E-3 1e999 1.20 1. .5 -.5 ._5 .5_0
    1.2.3 1:30 1:30.5 2020-01-01 2001-12-14T21:59:43Z y N yes No ON off oN tRUE True ~ null Null nil = .Nan 20Gi 500m
    9223372036854775808 18446744073709551616 0xFFFFFFFFFFFFFFFFF 02000000000000000000000 1234567.0 0.00001 100000.0
"""
DOCUMENTS = {
    "merge": "a: &a {p: 1, q: {r: 1}}\nb: {<<: *a, q: {s: 2}}\n",
    "merge after a key": "a: &a {p: 1}\nb: {p: 2, <<: *a}\n",
    "merge of a list": "a: &a {p: 1}\nb: &b {<<: *a, p: 2, q: 2}\nc: {<<: [*a, *b, {r: 3}]}\n",
    "two merge keys": "a:\n  <<: {p: 1}\n  <<: {p: 2}\n",
    "merge key in quotes": "a: {'<<': {p: 1}}\nb: <<\n",
    "anchor defined twice": "a: &x 1\nb: *x\nc: &x 2\nd: *x\n",
    "tabs": "a:\t1\t# comment\nb: c\td\t\ne: [1,\t2]\nf: |\n  g\n  \th\n",
    "tags": "a: !!str 1\nb: !!int '2'\nc: !!float 3\nd: !!binary aGk=\ne: !!null ''\nf: ! 4\ng: !!map {}\n",
    "blocks": "a: |+\n  b\n\nc: >-\n  d\n  e\n\n  f\ng: 'h\n  i'\n",
    "characters": 'a: "é 😀 \\U0001F600 \\N \\L \\P \\x7f \\x9f \\0 \\e \\uFEFF \\uFFFF"\nb: "c\\Nd\\n"\n',
    "addresses": "a: [http://b:80/c, 10.0.0.1:53]\nd: ::1\n",
}
REFUSED = ["a: .inf\n", "~: a\n", "a: {<<: 1}\n", "a: !!int b\n", "a:\n\tb: 1\n", "a: &a [*a]\n", "a: {{ .b }}\n"]


@pytest.fixture
def chart(tmp_path: Path) -> Path:
    """Return a chart that prints its values."""
    (tmp_path / "chart" / "templates").mkdir(parents=True)
    (tmp_path / "chart" / "Chart.yaml").write_text("{apiVersion: v2, name: echo, version: 1.0.0}")
    (tmp_path / "chart" / "templates" / "echo.yaml").write_text('values: "{{ toJson .Values | b64enc }}"')
    return tmp_path / "chart"


def read_with_helm(chart: Path, content: bytes) -> Any:
    """Return the values that the chart receives, or None if Helm refuses them."""
    command = [tool("helm"), "template", chart, "--values", "-"]
    done = subprocess.run(command, input=content, capture_output=True, check=False)
    if done.returncode:
        return None
    return json.loads(yaml_loader.load(done.stdout.replace(b'"', b'!!binary "', 1), yaml_loader.Limits())["values"])


def read_with_meshkit(chart: Path, text: str, encoding: str = "utf-8") -> Any:
    path = chart.with_name("mesh.yaml")
    path.write_bytes((MESH + textwrap.indent(text, " " * 6, lambda _: True)).encode(encoding))
    return load(path).datacenters[1].values


def compare(chart: Path, text: str, encoding: str = "utf-8") -> None:
    """Check the values that meshkit passes to Helm, and those that it writes for GitOps."""
    expected, found = read_with_helm(chart, text.encode(encoding)), read_with_meshkit(chart, text, encoding)
    assert expected
    assert yaml_loader.load(text.encode(encoding), yaml_loader.Limits()) == found
    for content in (encode_values(found), dump_yaml(found).encode()):
        received = read_with_helm(chart, content)
        assert received == expected
        assert json.dumps(received) == json.dumps(expected)  # in Python, True equals 1


def write_scalars(scalars: list[str]) -> str:
    keys = [text for text in scalars if text not in ("~", "null", "Null") and len(text) < 12]
    lines = [f"v{n}:\n  - {text}\n  - '{text}'\n" for n, text in enumerate(scalars)]
    return "".join(lines + [f"k{n}:\n  {text}: 1\n" for n, text in enumerate(keys)])


def test_scalars_and_keys_mean_the_same(chart: Path) -> None:
    compare(chart, write_scalars(SCALARS.split()))


def test_random_numbers_mean_the_same(chart: Path) -> None:
    random = Random(1)  # noqa: S311 - test data
    texts = {"".join(random.choices("00011789._+-eExob", k=random.randint(2, 6))) for _ in range(1500)}
    compare(chart, write_scalars(sorted(texts - {"---", "..."})))


@pytest.mark.parametrize("text", DOCUMENTS.values(), ids=DOCUMENTS.keys())
def test_documents_mean_the_same(chart: Path, text: str) -> None:
    compare(chart, text)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_from_windows_mean_the_same(chart: Path, encoding: str) -> None:
    compare(chart, "a: é\r\nb: |\r\n  c\r\n  d", encoding)


@pytest.mark.parametrize("text", REFUSED)
def test_both_refuse_invalid_values(chart: Path, text: str) -> None:
    assert read_with_helm(chart, text.encode()) is None
    with pytest.raises(UsageError):
        read_with_meshkit(chart, text)
