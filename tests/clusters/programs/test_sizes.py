"""Test that programs and charts leave a quarter of Kubernetes' size limits free."""

import ast
import base64
import gzip
import json
from dataclasses import replace

import pytest

from charts import rendering
from fakes.federation import described
from meshkit.base.model.exposure import Place
from meshkit.clusters.programs import zip_archives
from meshkit.mesh.keeper.keeper_program import KEEPER
from meshkit.probes.control.agent_program import AGENT
from meshkit.services.exports import export_objects
from meshkit.services.expose import proxy_objects
from meshkit.services.sites import junction_objects

USABLE = 0.75
DATA_BYTES = 1 << 20
"""The limit of a ConfigMap or a Secret (MaxSecretSize in Kubernetes' core API)."""

ANNOTATION_BYTES = 256 << 10
"""The limit of an object's annotations. A client-side ``kubectl apply`` copies the whole object into one."""


@pytest.mark.parametrize(
    "program", [AGENT, KEEPER, proxy_objects.PROGRAM, export_objects.PROGRAM], ids=lambda each: each.module
)
def test_program_leaves_room_in_config_map(program):
    assert len(program.archive) < USABLE * DATA_BYTES


def test_rendered_objects_leave_room_in_annotation_of_kubectl_apply():
    federation = described()
    proxies = proxy_objects.create_objects(federation, federation.primary, Place("aks", "shop"))
    junction = junction_objects.create_all(federation, federation.primary)
    for each in (*proxies, *junction, *export_objects.create_all(federation, federation.primary)):
        assert len(json.dumps(each)) < USABLE * ANNOTATION_BYTES, each["metadata"]["name"]


def describe_code(source):
    """Return the syntax tree without the texts of docstrings, and the line of each statement."""
    tree = ast.parse(source)
    for node in ast.walk(tree):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            node.value.value = ""
    return ast.dump(tree), [node.lineno for node in ast.walk(tree) if isinstance(node, ast.stmt)]


def test_program_without_docstrings_has_same_code_and_line_numbers():
    short = zip_archives.read(proxy_objects.PROGRAM.archive)
    complete = zip_archives.read(replace(proxy_objects.PROGRAM, omits_docstrings=False).archive)
    assert short != complete
    for name, source in complete.items():
        assert describe_code(short[name]) == describe_code(source), name


@pytest.mark.parametrize("chart", rendering.NAMES)
def test_release_leaves_room_in_secret_of_helm(chart):
    """Helm stores the chart's files, the values and the manifests as JSON, with gzip and base64."""
    values = rendering.meshkit_values(chart)
    paths = [path for path in (rendering.CHARTS / chart).rglob("*") if path.is_file()]
    files = [base64.b64encode(path.read_bytes()).decode() for path in paths]
    release = json.dumps([files, values, rendering.render(chart, values)])

    assert len(base64.b64encode(gzip.compress(release.encode()))) < USABLE * DATA_BYTES
