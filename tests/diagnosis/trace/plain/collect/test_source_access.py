"""Test how a trace gets into the source's network."""

from dataclasses import replace

import pytest

from fakes.fleet import create_session
from meshkit.base.errors import MeshkitError
from meshkit.clusters.programs import pod_program
from meshkit.diagnosis.trace.plain.collect import source_access
from meshkit.diagnosis.trace.plain.collect.source_access import open_access
from meshkit.diagnosis.trace.plain.plain_arguments import TraceOptions


def test_damaged_installation_fails_before_pod_changes(monkeypatch, tmp_path):
    monkeypatch.setattr(pod_program, "LIBRARIES_PATH", tmp_path / "libraries.zip")
    monkeypatch.setattr(source_access, "PROGRAM", replace(source_access.PROGRAM))
    session = create_session("a")
    pod = {"metadata": {"name": "web", "namespace": "shop"}, "spec": {"containers": [{"name": "main"}]}, "status": {}}

    with (
        pytest.raises(MeshkitError) as raised,
        open_access(session, session.kube["a"], pod, TraceOptions(), pytest.fail),
    ):
        pass

    assert raised.value.hint == pod_program.INSTALL_HINT
