"""Test how a mesh.yaml or arguments become a federation, and how their problems are reported."""

from __future__ import annotations

import io
import json
import sys
import tarfile
import traceback
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from meshkit.base.config.config_files import LIMITS
from meshkit.base.errors import UsageError
from meshkit.base.model.federation import Federation
from meshkit.deploy import helm_releases
from meshkit.mesh.federation.charts.chart_description import ChartDescription, read_chart
from meshkit.mesh.federation.mesh_yaml.mesh_file import from_arguments, load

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
    mesh.write_text(GOOD + "    probe: {networkPolicies: {enabled: false}}\n")
    assert [dc.probe for dc in load(mesh).datacenters][-1] == {"networkPolicies": {"enabled": False}}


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


def test_first_cluster_is_default_primary() -> None:
    federation = from_arguments(["aks", "eks", "gke"])
    assert [dc.name for dc in federation.datacenters] == ["aks", "eks", "gke"]
    assert federation.primary.name == "aks"


def test_primary_selects_other_cluster() -> None:
    federation = from_arguments(["aks", "eks"], primary="eks")
    assert [(dc.name, dc.primary) for dc in federation.datacenters] == [("aks", False), ("eks", True)]


def test_options_apply_to_all_datacenters() -> None:
    federation = from_arguments(["aks", "eks"], servers=3, gateways=2, namespace="mesh", federation="shop")
    assert federation.name == "shop"
    assert {(dc.servers, dc.gateways, dc.namespace) for dc in federation.datacenters} == {(3, 2, "mesh")}


def test_name_before_context_is_used() -> None:
    federation = from_arguments(["prod=arn:aws:eks:eu-west-1:1:cluster/x", "b=user=me@host"])
    assert [(dc.name, dc.context) for dc in federation.datacenters] == [
        ("prod", "arn:aws:eks:eu-west-1:1:cluster/x"),
        ("b", "user=me@host"),
    ]


def test_chart_path_becomes_absolute(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "chart").mkdir()
    (tmp_path / "chart" / "Chart.yaml").write_text("{name: consul, version: 1.9.11}")
    monkeypatch.chdir(tmp_path)
    assert from_arguments(["a", "b"], chart="chart").chart_path == str(tmp_path / "chart")


def test_existing_federation_may_have_one_cluster() -> None:
    assert [dc.name for dc in from_arguments(["aks"], known=["mesh"]).datacenters] == ["aks"]
    for known, clusters in ((["shop"], ["aks"]), (["mesh"], [])):
        with pytest.raises(UsageError, match="at least two clusters"):
            from_arguments(clusters, known=known)


WRONG_ARGUMENTS: dict[str, tuple[list[str], dict[str, Any], str, str]] = {
    "no cluster": ([], {}, "at least two clusters, not 0", "meshkit discover"),
    "a single cluster": (["aks"], {}, "at least two clusters, not 1", "meshkit discover"),
    "the same cluster twice": (["aks", "aks"], {}, "cluster aks is given twice", "duplicate"),
    "one context under two names": (["a=x", "b=x"], {}, "datacenter a already uses context x", "different cluster"),
    "one name for two contexts": (["a=x", "a=y"], {}, "contexts x and y have the same datacenter name, a", "a-2=y"),
    "two contexts whose clusters share a name": (
        ["me@prod", "you@prod"],
        {},
        "contexts me@prod and you@prod have the same datacenter name, prod",
        "prod-2=you@prod",
    ),
    "a name with dots": (["prod.eu=x", "b"], {}, 'invalid name "prod.eu"', "use the name prod-eu"),
    "a name in upper case": (["AKS=x", "b"], {}, 'invalid name "AKS"', "use the name aks"),
    "a name with an underscore": (["a_b=x", "b"], {}, 'invalid name "a_b"', "use the name a-b"),
    "a name that is too long": (["a" * 41 + "=x", "b"], {}, "at most 40", "use the name"),
    "an empty name": (["=x", "b", "c"], {}, '"=x": expected CONTEXT or NAME=CONTEXT', "aks=my-context"),
    "an empty context": (["a=", "b", "c"], {}, '"a=": expected CONTEXT or NAME=CONTEXT', "aks=my-context"),
    "an unknown primary": (["a", "b"], {"primary": "c"}, '--primary: there is no datacenter "c"', "a, b"),
    "two servers": (["a", "b"], {"servers": 2}, "--servers: expected 1, 3 or 5, not 2", ""),
    "no gateway": (["a", "b"], {"gateways": 0}, "--gateways: expected a whole number from 1 to 20, not 0", ""),
    "too many gateways": (["a", "b"], {"gateways": 21}, "--gateways: expected a whole number from 1 to 20", ""),
    "a namespace that is no label": (
        ["a", "b"],
        {"namespace": "My_NS"},
        "--consul-namespace: expected a namespace",
        "",
    ),
    "a namespace that is too long": (["a", "b"], {"namespace": "n" * 64}, "at most 63", ""),
    "a federation that is no label": (["a", "b"], {"federation": "../x"}, "--federation: expected a name", ""),
    "a federation without a name": (["a", "b"], {"federation": ""}, "--federation: expected a name", ""),
    "a chart that is not there": (
        ["a", "b"],
        {"chart": "/no/chart"},
        "--chart: expected light, official, or the directory",
        "",
    ),
    "the home of nobody as a chart": (["a", "b"], {"chart": "~nobody-at-all/x"}, "--chart: expected light", ""),
    "a version that is not known": (
        ["a", "b"],
        {"chart_version": "1.2.0"},
        "--chart-version: meshkit does not support",
        "1.9.0 to",
    ),
    "a repository that is no URL": (
        ["a", "b"],
        {"chart_repo": "hashicorp"},
        "--chart-repo: expected a URL",
        "use a URL such as",
    ),
    "a repository without TLS": (
        ["a", "b"],
        {"chart_repo": "http://charts.example.com"},
        "--chart-repo: expected a URL that begins with https:// or oci://",
        "use a URL such as",
    ),
    "a repository that looks local": (
        ["a", "b"],
        {"chart_repo": "http://localhost.example.com"},
        "--chart-repo: expected a URL that begins with https:// or oci://",
        "",
    ),
    "a context that moves the cursor": (["a", "b=\x1b[2J"], {}, "expected a kubeconfig context", ""),
}


@pytest.mark.parametrize(
    ("clusters", "options", "message", "hint"), WRONG_ARGUMENTS.values(), ids=WRONG_ARGUMENTS.keys()
)
def test_invalid_argument_is_usage_error(clusters: list[str], options: dict[str, Any], message: str, hint: str) -> None:
    with pytest.raises(UsageError) as caught:
        from_arguments(clusters, **options)
    assert message in caught.value.message
    assert hint in caught.value.hint
    assert caught.value.hint
    assert caught.value.exit_code == 2
    assert not caught.value.detail


def test_all_problems_are_reported() -> None:
    with pytest.raises(UsageError) as caught:
        from_arguments(["A=x", "b"], servers=4, primary="c")
    assert caught.value.message == "arguments: 3 problems"
    assert [line.partition(":")[0] for line in caught.value.detail.splitlines()] == [
        "--servers",
        'invalid name "A"',
        "--primary",
    ]


def test_error_contains_no_terminal_escapes() -> None:
    with pytest.raises(UsageError) as caught:
        from_arguments(["\x1b[2J=x", "b"])
    assert caught.value.message.isprintable()


@pytest.mark.parametrize(
    "repository", ["https://charts.example.com/x", "oci://r.example.com:5000/c", "http://127.0.0.1:8080"]
)
def test_repository_with_tls_or_on_this_machine_is_valid(repository: str) -> None:
    assert from_arguments(["a", "b"], chart_repo=repository).chart_repo == repository


def test_argument_in_another_encoding_is_refused() -> None:
    with pytest.raises(UsageError, match="the locale's encoding"):
        from_arguments(["a", "Z\udcfcrich"])


OFFICIAL = "{apiVersion: v2, name: consul, version: 1.9.11, appVersion: 1.22.7}"


def packed(path: Path, **files: str) -> Path:
    """Write a chart archive and return its path. In the names of the keyword arguments, ``__`` stands for a slash."""
    with tarfile.open(path, "w:gz") as archive:
        for name, text in files.items():
            member = tarfile.TarInfo(name.replace("__", "/").replace("_yaml", ".yaml"))
            member.size = len(text.encode())
            archive.addfile(member, io.BytesIO(text.encode()))
    return path


def test_chart_is_empty_by_default() -> None:
    federation = from_arguments(["a", "b"])
    assert (federation.chart, federation.official) == ("", False)


@pytest.mark.parametrize(
    "options",
    [{"chart": "hashicorp"}, {"chart_version": "2.0.3"}, {"chart_repo": "oci://r.example/charts"}],
    ids=["by name", "by version", "by repository"],
)
def test_version_or_repository_selects_official_chart(options: dict[str, str]) -> None:
    assert from_arguments(["a", "b"], **options).official


def test_path_to_light_chart_is_detected() -> None:
    folder = helm_releases.get_charts_directory() / "consul"
    found = read_chart(str(folder), Path())
    assert (found.kind, found.path) == ("light", str(folder))


def test_archive_of_official_chart_is_read(tmp_path: Path) -> None:
    inner = "{name: other, version: 9.9.9}"
    path = packed(tmp_path / "c.tgz", consul__charts__other__Chart_yaml=inner, consul__Chart_yaml=OFFICIAL)
    assert read_chart("c.tgz", tmp_path) == ChartDescription("hashicorp", str(path), "1.9.11", "1.22.7")
    federation = from_arguments(["a", "b"], chart=str(path), chart_version="1.9.11")
    assert (federation.official, federation.chart_path, federation.chart_version) == (True, str(path), "1.9.11")


WRONG_CHARTS = {
    "another chart": ("{name: mysql, version: 1.0.0}", {}, "contains the chart mysql instead of consul"),
    "a chart of an unknown minor": ("{name: consul, version: 1.2.3}", {}, "contains the official chart 1.2.3, which"),
    "an empty Chart.yaml": ("", {}, "--chart: expected light, official, or the directory or .tgz of a chart"),
    "a Chart.yaml that is no YAML": ("{", {}, "Chart.yaml:2: invalid YAML"),
    "a tag without a value": ("version: !!int", {}, "Chart.yaml:1: the value has an unknown type"),
    "another version beside it": (OFFICIAL, {"chart_version": "2.0.3"}, "contains version 1.9.11"),
    "a repository beside it": (OFFICIAL, {"chart_repo": "https://r.example"}, "can't be set for the chart in"),
}


@pytest.mark.parametrize(("text", "options", "line"), WRONG_CHARTS.values(), ids=WRONG_CHARTS.keys())
def test_unsupported_path_is_reported(tmp_path: Path, text: str, options: dict[str, str], line: str) -> None:
    path = packed(tmp_path / "c.tgz", consul__Chart_yaml=text)
    with pytest.raises(UsageError) as raised:
        from_arguments(["a", "b"], chart=str(path), **options)
    assert line in raised.value.message
    assert raised.value.hint


@pytest.mark.parametrize(
    "content", [b"", b"not an archive", b"\x1f\x8b\x08\x00" + b"\0" * 20], ids=["empty", "text", "torn"]
)
def test_invalid_archive_is_reported(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "c.tgz").write_bytes(content)
    with pytest.raises(UsageError, match="expected light, official, or the directory"):
        from_arguments(["a", "b"], chart=str(tmp_path / "c.tgz"))


def test_repository_with_password_is_rejected() -> None:
    with pytest.raises(UsageError, match="contains no password") as raised:
        from_arguments(["a", "b"], chart_repo="https://user:hunter2@charts.example")
    assert "hunter2" not in str(raised.value)
