"""Compare the values that templates see after meshkit's parsers with those after Helm's own. This needs no cluster."""

import random
import subprocess

import pytest

from meshkit.base.errors import UsageError
from meshkit.clusters.backends.client_protocols import Installation, ReleaseName
from meshkit.clusters.backends.helm_deployer import HelmDeployer
from meshkit.deploy import release_values

TEMPLATE = """\
{{- define "show" }}
{{- if kindIs "map" . }}{ {{- range $key, $each := . }}{{ quote $key }}={{ include "show" $each }} {{ end }}}
{{- else if kindIs "slice" . }}[{{ range . }}{{ include "show" . }} {{ end }}]
{{- else }}{{ printf "%T:%q" . (toString .) }}{{ end }}
{{- end }}
kind: Values
{{- range $key, $each := .Values }}
# {{ $key }}: {{ include "show" $each }}
{{- end }}
"""
FILE = """\
repeated: {a: 1, b: 2}
repeated: {a: 3}
list: [{name: a, port: 80}, {name: b}]
ports: {9000: a, x: b, yes: c}
numbers: [1000680000, 010, 1e3, 0x10, 1.10]
"""
WORDS = ["", "a", "0", "00", "-0", "+5", "-007", "007", "1.5", "1e3", "1000680000", str(2**63 - 1), str(2**63), "1_0"]
WORDS += ["true", "FALSE", "Null", "yes", "~", " 1", "ü😀", "a=b", r"a\=b", r"a\,b", r"C:\dir", r"\\", r"\{a}", "a]"]
WORDS += ["{a,b}", "{}", "{1,true,null,}", r"{a\,b,c\}}", "{{a}", "a}", "'1'", "a\nb", r"\1"]
KEYS = ["a", "a.b", r"a\.b", "l[0]", "l[2]", "l[1][1]", "l[0].h", "l[1].h.i[0]", r"a\=b", r"a\[0]", r"a\\", "a b", "ü"]


@pytest.fixture
def chart(tmp_path):
    (tmp_path / "chart/templates").mkdir(parents=True)
    (tmp_path / "chart/Chart.yaml").write_text("{apiVersion: v2, name: values, version: 1.0.0}")
    (tmp_path / "chart/templates/values.yaml").write_text(TEMPLATE)
    return tmp_path / "chart"


def run_template(helm, chart, *options):
    return subprocess.run([helm, "template", "app", chart, *options], capture_output=True, text=True, check=False)


def test_templates_see_same_values_and_types(each_helm, chart, tmp_path):
    choose = random.Random(1).choice  # noqa: S311 - test data
    (file := tmp_path / "values.yaml").write_text(FILE)
    # The comma avoids a bug of Helm, which loses l[0].h= at the end of an argument.
    texts = [f"k{n}.{key}={word}," for n, (key, word) in enumerate((key, word) for key in KEYS for word in WORDS)]
    texts += [f"m{n}.{choose(KEYS)}={choose(WORDS)},m{n}.z={choose(WORDS)}" for n in range(200)]
    texts += ["list[0].port=81,list[2].name=c", "repeated.c=1", "ports.9000=null", "twice=1,twice=b", "end=a\\", ""]
    strings = [f"s{n}={word}" for n, word in enumerate(WORDS)] + ["twice=2"]

    settings = [each for text in texts for each in release_values.parse_settings(text)]
    settings += [each for text in strings for each in release_values.parse_settings(text, as_text=True)]
    wanted = Installation(chart, release_values.apply_settings(release_values.combine([file]), settings))
    ours = HelmDeployer(each_helm, "", 60).render(ReleaseName("", "default", "app"), wanted, offline="1.34.0")

    options = [*(f"--set-string={each}" for each in strings), *(f"--set={each}" for each in texts)]
    theirs = run_template(each_helm, chart, "--values", file, *options)
    assert 'int64:"1000680000"' in theirs.stdout, theirs.stderr
    assert ours.decode().splitlines() == theirs.stdout.splitlines()


@pytest.mark.parametrize(
    "text", ["a", "a=1,b", "a={b", "a[x]=1", "a[-1]=1", "a[65537]=1", "a[0]b=1", "a." * 31 + "b=1"]
)
def test_both_refuse_bad_setting(each_helm, chart, text):
    assert "failed parsing --set data" in run_template(each_helm, chart, f"--set={text}").stderr
    with pytest.raises(UsageError, match="--set: "):
        list(release_values.parse_settings(text))
