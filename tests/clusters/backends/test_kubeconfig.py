"""Test credential plugins when several clients are created at once."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import yaml

from meshkit.base.errors import ForbiddenError
from meshkit.clusters.backends import kubeconfig

CREDENTIAL = '{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": "t"}}'


def context(path: Path, script: str) -> str:
    """Create a kubeconfig for a context that runs a shell script to log in."""
    login = path.with_suffix(".sh")
    login.write_text(f"#!/bin/sh\n{script}\n")
    login.chmod(0o700)
    user = {"exec": {"apiVersion": "client.authentication.k8s.io/v1", "command": str(login)}}
    entry = {"cluster": "c", "user": "u"}
    path.write_text(
        yaml.safe_dump(
            {
                "contexts": [{"name": path.name, "context": entry}],
                "clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:1"}}],
                "users": [{"name": "u", "user": user}],
            }
        )
    )
    return str(path)


def test_login_error_is_reported_for_its_context_only(tmp_path: Path) -> None:
    started, answer = tmp_path / "started", tmp_path / "answer"
    os.mkfifo(started)
    os.mkfifo(answer)
    slow = context(tmp_path / "aks", f"echo > '{started}'; cat '{answer}'")
    failing = context(tmp_path / "eks", "echo 'session has expired' >&2; exit 1")
    with ThreadPoolExecutor(1) as pool:
        client = pool.submit(kubeconfig.load, "aks", slow)
        started.read_text()
        try:
            with pytest.raises(ForbiddenError, match=r"eks: .*session has expired"):
                kubeconfig.load("eks", failing)
        finally:
            answer.write_text(CREDENTIAL)
        assert client.result().get_session().headers == (("Authorization", "Bearer t"),)
