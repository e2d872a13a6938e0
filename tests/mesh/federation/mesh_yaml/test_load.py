"""Test reading mesh.yaml."""

from __future__ import annotations

import io
import json
import sys
import traceback
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from meshkit.base.config.config_files import LIMITS
from meshkit.base.errors import UsageError
from meshkit.base.model.federation import Federation
from meshkit.mesh.federation.mesh_yaml.mesh_file import load

FULL = """\
federation: shop
primary: eks
namespace: mesh
chart: light
servers: 3
gateways: 2
gatewayPort: 8443
datacenters:
  aks: {context: aks}
  eks:
    context: "arn:aws:eks:eu-west-1:1:cluster/prod"
    namespace: consul
    servers: 1
    gateways: 1
    gatewayPort: 443
    values: {server: {storage: 20Gi, since: 2020-01-01}}
"""
GOOD = """\
datacenters:
  aks: {context: aks}
  eks:
    context: eks
"""
CANARY = "hunter2canary"
BOMB = "a: &a0 [x]\n" + "".join(f"b{i}: &a{i} [{', '.join([f'*a{i - 1}'] * 9)}]\n" for i in range(1, 12))


@pytest.fixture
def mesh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a relative path for mesh.yaml. Errors must contain the path as the user entered it."""
    monkeypatch.chdir(tmp_path)
    return Path("mesh.yaml")


def refused(path: Path, text: str | bytes) -> UsageError:
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    with pytest.raises(UsageError) as caught:
        load(path)
    return caught.value


def test_all_keys_are_read(mesh: Path) -> None:
    mesh.write_text(FULL)
    federation = load(mesh)
    aks, eks = federation.datacenters
    assert (federation.name, federation.chart, federation.primary) == ("shop", "light", eks)
    assert (aks.namespace, aks.servers, aks.gateways, aks.gateway_port, aks.values) == ("mesh", 3, 2, 8443, {})
    assert (eks.namespace, eks.servers, eks.gateways, eks.gateway_port) == ("consul", 1, 1, 443)
    assert eks.context == "arn:aws:eks:eu-west-1:1:cluster/prod"


@pytest.mark.parametrize("targets", ["eks", "[]", "[1]"])
def test_invalid_failover_targets_are_one_problem(mesh: Path, targets: str) -> None:
    error = refused(mesh, f"{GOOD}failover: {{web: {targets}}}\n")
    assert error.message.startswith("mesh.yaml:5: failover.web: expected the word nearest or a list of datacenters")


def test_values_can_be_json(mesh: Path) -> None:
    # Helm values can be converted to JSON. Dates in mesh.yaml are strings, as in Helm.
    mesh.write_text(FULL)
    values = json.loads(json.dumps(load(mesh).datacenters[1].values))
    assert values == {"server": {"storage": "20Gi", "since": "2020-01-01"}}


def test_probe_values_are_set_per_datacenter(mesh: Path) -> None:
    mesh.write_text(GOOD + "    probe: {networkPolicies: {apiServerCIDRs: [10.0.0.0/16]}}\n")
    assert [dc.probe for dc in load(mesh).datacenters][-1] == {"networkPolicies": {"apiServerCIDRs": ["10.0.0.0/16"]}}


def test_values_with_only_comments_are_empty(mesh: Path) -> None:
    mesh.write_text(GOOD + "    values:\n      # server: {}\n")
    assert load(mesh).datacenters[1].values == {}


def test_datacenter_can_be_named_no(mesh: Path) -> None:
    # In YAML 1.1, `no` without quotes means false.
    mesh.write_text("datacenters:\n  no: {context: a}\n  1: {context: b}\n")
    assert [dc.name for dc in load(mesh).datacenters] == ["no", "1"]


def test_dash_reads_standard_input(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdin", SimpleNamespace(buffer=io.BytesIO(GOOD.encode() + b"    servers: 2\n")))
    with pytest.raises(UsageError, match=r"^standard input:5: datacenters\.eks\.servers: expected 1, 3 or 5, not 2$"):
        load("-")


def test_chart_path_is_relative_to_file(tmp_path: Path) -> None:
    (tmp_path / "chart").mkdir()
    (tmp_path / "chart" / "Chart.yaml").write_text("{name: consul, version: 1.9.11}")
    path = tmp_path / "mesh.yaml"
    path.write_text(GOOD + "chart: chart\n")
    assert load(path).chart_path == str(tmp_path / "chart")


WRONG = {
    "a text for a number": (
        GOOD + "    servers: three\n",
        '5: datacenters.eks.servers: expected 1, 3 or 5, not "three"',
    ),
    "a chart that is a number": (GOOD + "chart: 3\n", "5: chart: expected light, official, or the directory"),
    "a registry with a scheme": (GOOD + "imageRegistry: https://r\n", "5: imageRegistry: expected a registry: HOST"),
    "an API server without TLS": (
        GOOD + "    k8sAuthMethodHost: http://a\n",
        "5: datacenters.eks.k8sAuthMethodHost: expected the https:// URL",
    ),
    "a version of the light chart": (
        GOOD + "chart: light\nchartVersion: 1.9.11\n",
        "6: chartVersion: can't be set for the light chart",
    ),
    "an even number of servers": (GOOD + "servers: 2\n", "5: servers: expected 1, 3 or 5, not 2"),
    "a fraction": (GOOD + "servers: 3.0\n", "5: servers: expected 1, 3 or 5, not 3.0"),
    "a switch for a number": (GOOD + "gateways: yes\n", "5: gateways: expected a whole number from 1 to 20, not true"),
    "nothing for a number": (GOOD + "gateways:\n", "5: gateways: expected a whole number from 1 to 20, not nothing"),
    "a port beyond the last": (GOOD + "gatewayPort: 65536\n", "5: gatewayPort: expected a port from 1 to 65535"),
    "a namespace in upper case": (GOOD + "namespace: A\n", "5: namespace: expected a namespace"),
    "a number for a context": (
        GOOD.replace("eks\n", "5\n"),
        "4: datacenters.eks.context: expected a kubeconfig context",
    ),
    "a chart that is not there": (GOOD + "chart: nope\n", "5: chart: expected light, official, or the directory"),
    "an unknown key with a neighbour": (
        GOOD + "gatewayport: 1\n",
        "5: gatewayport: unknown key, did you mean gatewayPort?",
    ),
    "an unknown key of a datacenter": (
        GOOD + "    server: 3\n",
        "5: datacenters.eks.server: unknown key, did you mean servers?",
    ),
    "an unknown key without a neighbour": (
        GOOD + "xyz: 3\n",
        "5: xyz: unknown key, expected one of namespace, servers",
    ),
    "a datacenter without a context": (
        GOOD + "  gke: {servers: 1}\n",
        "5: datacenters.gke.context: missing, expected a kubeconfig context",
    ),
    "an empty datacenter": (GOOD + "  gke:\n", "5: datacenters.gke: expected a mapping with the key context"),
    "no datacenters": ("servers: 1\n", "1: datacenters: missing, expected a mapping of datacenter names"),
    "datacenters as a list": (
        "datacenters: [a, b]\n",
        "1: datacenters: expected a mapping of datacenter names",
    ),
    "a single datacenter": (
        "datacenters:\n  a: {context: a}\n",
        "1: datacenters: a federation needs at least two clusters",
    ),
    "an unknown primary": (GOOD + "primary: gke\n", '5: primary: there is no datacenter "gke"'),
    "a name with a dot": (GOOD + "  a.b: {context: c}\n", '5: datacenters.a.b: invalid name "a.b"'),
    "a context given twice": (
        GOOD + "  gke: {context: aks}\n",
        "5: datacenters.gke.context: datacenter aks already uses context aks",
    ),
    "a datacenter given twice": (
        GOOD + "  aks: {context: c}\n",
        "5: datacenters.aks: duplicate key, first used in line 2",
    ),
    "a key given twice": (GOOD + "    context: c\n", "5: datacenters.eks.context: duplicate key, first used in line 4"),
    "a value given twice": (GOOD + "    values: {a: 1,\n      a: 2}\n", "6: datacenters.eks.values.a: duplicate key"),
    "values for the probe that are a list": (
        GOOD + "    probe: [1]\n",
        "5: datacenters.eks.probe: expected a mapping of Helm values",
    ),
    "Consul's datacenter among the values": (
        GOOD + "    values:\n      global: {datacenter: x}\n",
        "6: datacenters.eks.values.global.datacenter: can't set this Helm value",
    ),
    "values that Helm can't hold": (
        GOOD + "    values: {a: .nan}\n",
        "5: the value has an unknown type",
    ),
    "a tag": (GOOD + "    values: {a: !secret b}\n", "5: the value has an unknown type"),
    "a tag that does not fit": (
        GOOD + "    values: {a: !!int x}\n",
        "5: the value has an unknown type",
    ),
    "a tag without a value": (GOOD + "    servers: !!int\n", "5: the value has an unknown type"),
    "a number that overflows": (GOOD + "    servers: 1.0e+999\n", "5: datacenters.eks.servers: expected 1, 3 or 5"),
    "a template that nobody filled in": (
        GOOD + "    values: {a: {{ .b }} }\n",
        "5: a key must be a printable string",
    ),
    "a list": ("- a\n- b\n", "1: expected keys such as federation and datacenters, not a list"),
    "a text": ("hello\n", '1: expected keys such as federation and datacenters, not "hello"'),
    "a tab": (GOOD + "\tx: 1\n", "5: YAML does not allow tabs here"),
    "broken YAML": (GOOD + "x: [1,\n", "6: invalid YAML: "),
    "a colon too many": (GOOD + "x: y: z\n", "5: invalid YAML: mapping values are not allowed"),
    "an unknown alias": (GOOD + "x: *y\n", "5: invalid YAML: found undefined alias"),
    "two documents": (GOOD + "---\n" + GOOD, "6: the file contains more than one document"),
    "a document that nests without end": ("a: " + "[" * 5000, "nested too deeply"),
    "aliases that unfold to billions": (BOMB, "more than 100000 keys and values, including aliases"),
    "an alias of itself": ("a: &x [*x]\n", "an alias refers to a value that contains the alias"),
    "half a character": (
        GOOD + '    values: {a: "\\ud800"}\n',
        "5: invalid YAML: an escape sequence is not a character",
    ),
    "a null byte": ("a: b\n\x00", "a character that YAML does not allow"),
    "no UTF-8": (b"a: b\n\xff\xfe", "not in UTF-8 or UTF-16"),
}


@pytest.mark.parametrize(("text", "expected"), WRONG.values(), ids=WRONG.keys())
def test_problem_is_reported_with_line_and_key(mesh: Path, text: str | bytes, expected: str) -> None:
    error = refused(mesh, text)
    assert expected in error.message
    assert error.message.startswith("mesh.yaml:")
    assert error.hint
    assert error.exit_code == 2
    assert not error.detail


UNREADABLE = {
    "empty": (b"", "mesh.yaml: the file is empty"),
    "only comments": (b"# nothing\n---\n", "mesh.yaml: the file is empty"),
    "huge": (b"#" * (LIMITS.size + 1), "mesh.yaml: the file is larger than 1 MiB"),
}


@pytest.mark.parametrize(("content", "expected"), UNREADABLE.values(), ids=UNREADABLE.keys())
def test_empty_file_is_reported(mesh: Path, content: bytes, expected: str) -> None:
    assert refused(mesh, content).message.startswith(expected)


def test_missing_file_has_hint_to_create_it(mesh: Path) -> None:
    with pytest.raises(UsageError, match=r"mesh\.yaml: file not found") as caught:
        load(mesh)
    assert "meshkit init" in caught.value.hint


@pytest.mark.parametrize("path", [".", "\0", "x" * 5000], ids=["a folder", "a null byte", "a name without end"])
def test_unreadable_path_is_usage_error(mesh: Path, path: str) -> None:
    del mesh
    with pytest.raises(UsageError, match=r"can't read the file"):
        load(path)


def test_all_problems_are_listed_by_line(mesh: Path) -> None:
    error = refused(mesh, GOOD + "    servers: x\n    vaules: {}\nprimary: zzz\nnamespace: A\n")
    assert error.message == "mesh.yaml: 4 problems"
    assert [line.split(": ")[0] for line in error.detail.splitlines()] == [f"mesh.yaml:{n}" for n in (5, 6, 7, 8)]


SECRET_PLACES = {
    "values that are a text": f"    values: {CANARY}\n",
    "a probe that is a text": f"    probe: {CANARY}\n",
    "a value with a tag": f"    values: {{a: !!int {CANARY}}}\n",
    "a value that is an alias": f"    values: {{a: *{CANARY}}}\n",
    "a value with an unknown tag handle": f"    values: {{a: !{CANARY}!x y}}\n",
    "a broken quote": f'    values: {{password: "{CANARY}\n',
    "a broken escape": f'    values: {{password: "{CANARY}\\q"}}\n',
    "an escape beyond Unicode": f'    values: {{password: "{CANARY}\\UFFFFFFFF"}}\n',
    "a broken line": f"    values:\n      password: {CANARY}: x\n",
    "a misspelt key": f"    vaules: {{password: {CANARY}}}\n",
    "a duplicate": f"    values: {{password: {CANARY}, password: {CANARY}}}\n",
    "a wrong key beside it": f"    values: {{password: {CANARY}}}\n    servers: 2\n",
}


@pytest.mark.parametrize("text", SECRET_PLACES.values(), ids=SECRET_PLACES.keys())
def test_errors_never_contain_values(mesh: Path, text: str) -> None:
    # Values may be secrets, so neither messages nor tracebacks may contain them.
    error = refused(mesh, GOOD + text)
    shown = "".join(traceback.format_exception(error)) + error.message + error.hint + error.detail
    assert CANARY not in shown


CHANGES = st.lists(
    st.tuples(
        st.integers(0, len(FULL)),
        st.integers(0, 12),
        st.one_of(
            st.sampled_from(
                [
                    "\t",
                    ":",
                    ": ",
                    "- ",
                    "\n",
                    "\n  ",
                    "{",
                    "}",
                    "[",
                    "]",
                    "'",
                    '"',
                    "&a ",
                    "*a",
                    "!!int ",
                    "!!set ",
                    "|\n",
                ]
            ),
            st.sampled_from(
                ["<<: ", "? ", "---\n", "%YAML 3\n", "null", "true", ".inf", "0x", "1_0", "1:30", "=", "~", "#"]
            ),
            st.text(max_size=4),
        ),
    ),
    min_size=1,
    max_size=6,
)


def outcome(path: Path, content: bytes) -> Federation | UsageError:
    path.write_bytes(content)
    try:
        return load(path)
    except UsageError as error:
        return error


def acceptable(found: Federation | UsageError) -> bool:
    if isinstance(found, UsageError):
        return found.message.isprintable() and bool(found.hint)
    return (
        len(found.datacenters) > 1 and bool(found.primary) and bool(json.dumps([d.values for d in found.datacenters]))
    )


@given(changes=CHANGES)
def test_mutated_file_loads_or_is_usage_error(tmp_path: Path, changes: list[tuple[int, int, str]]) -> None:
    text = FULL
    for place, length, piece in changes:
        text = text[:place] + piece + text[place + length :]
    assert acceptable(outcome(tmp_path / "mesh.yaml", text.encode(errors="surrogatepass")))


@given(content=st.binary(max_size=200))
@example(b'a: "\\UFFFFFFFF"')
@example(b"a: !!float x")
@example(b"? [x]\n: y")
def test_random_bytes_load_or_are_usage_error(tmp_path: Path, content: bytes) -> None:
    assert acceptable(outcome(tmp_path / "mesh.yaml", content))


SCALARS = st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=8)
KEYS = st.sampled_from(
    [
        "federation",
        "primary",
        "namespace",
        "chart",
        "servers",
        "gateways",
        "gatewayPort",
        "datacenters",
        "context",
        "values",
        "probe",
        "x",
    ]
)
SHAPES = st.recursive(
    SCALARS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(KEYS | st.text(max_size=4), inner, max_size=5),
    max_leaves=12,
)


@given(shape=st.dictionaries(KEYS, SHAPES, max_size=6))
def test_unexpected_types_load_or_are_usage_error(tmp_path: Path, shape: object) -> None:
    assert acceptable(outcome(tmp_path / "mesh.yaml", json.dumps(shape).encode()))
