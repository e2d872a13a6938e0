"""Test reading agent.json."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from meshkit.base.errors import UsageError
from meshkit.probes.pod.agent_commands import main
from meshkit.probes.pod.agent_config import Config, JobConfig, load_config

GOOD: dict[str, Any] = {
    "source": "aks",
    "federation": "mesh",
    "listen": 9102,
    "identity": {
        "server": "https://consul-server-api:8501",
        "server_name": "server.aks.consul",
        "ca": "/consul/tls/ca/ca.crt",
        "token_file": "/secrets/token/value",
        "service": "mesh-probe-aks",
        "directory": "/identity",
    },
    "kubernetes": {
        "namespace": "consul",
        "schedule": "mesh-probe-schedule",
        "results": "mesh-probe-results",
        "segments": 8,
        "segment_bytes": 131072,
    },
    "peers": {"eks": "http://127.0.0.1:9101/recent"},
    "otlp": {"endpoint": "", "interval_s": 60},
}


def _file(folder: Path, value: Any) -> Path:
    path = folder / "agent.json"
    path.write_text(value if isinstance(value, str) else json.dumps(value))
    return path


def test_load_reads_valid_config(tmp_path: Path) -> None:
    config = load_config(_file(tmp_path, GOOD), Config)
    assert config.kubernetes.segment_bytes == 131072
    assert config.identity.service == "mesh-probe-aks"
    assert config.peers == {"eks": "http://127.0.0.1:9101/recent"}


def test_optional_sections_may_be_missing(tmp_path: Path) -> None:
    config = load_config(
        _file(tmp_path, {"source": "aks", "kubernetes": {"namespace": "consul"}, "identity": None}), Config
    )
    assert (config.identity, config.peers, config.otlp.endpoint) == (None, {}, "")


@pytest.mark.parametrize(
    ("value", "said"),
    [
        pytest.param("{", "Expecting", id="malformed"),
        pytest.param({"source": "aks"}, "kubernetes", id="a section is missing"),
        pytest.param(GOOD | {"colour": "red"}, "colour", id="an unknown key"),
    ],
)
def test_errors_name_file_and_key(tmp_path: Path, value: Any, said: str) -> None:
    with pytest.raises(UsageError, match=said) as refused:
        load_config(_file(tmp_path, value), Config)
    assert "agent.json" in refused.value.message


def test_missing_file_has_exit_code_2(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["serve", "--config", str(tmp_path / "none.json")]) == 2
    assert "can't read" in json.loads(capsys.readouterr().err)["error"]


def test_load_reads_job_config(tmp_path: Path) -> None:
    given = {"kubernetes": {"namespace": "consul"}, "probes": [], "count": 3}
    assert load_config(_file(tmp_path, given), JobConfig).count == 3
