"""Fuzz the reader of kubeconfigs. No error may contain a credential, even without the redaction of known secrets."""

from __future__ import annotations

import json
import tempfile
from pathlib import Path

import yaml

from meshkit.base import redaction
from meshkit.base.errors import UsageError
from meshkit.clusters.backends import kubeconfig_files, kubeconfig_login
from meshkit.clusters.backends.credential_plugin import PluginLogin
from meshkit.clusters.backends.kubeconfig_files import read_contexts
from meshkit.clusters.backends.static_credentials import StaticLogin

CANARY = "canary4711"
_TEXT = f"""\
apiVersion: v1
kind: Config
clusters:
- name: c
  cluster: &c {{server: "https://me:{CANARY}@127.0.0.1:1/path", certificate-authority-data: YQ==, tls-server-name: a.b}}
- name: d
  cluster: {{<<: *c, server: "[::1]:1", proxy-url: "socks5://me:{CANARY}@127.0.0.1:1", insecure-skip-tls-verify: no}}
contexts:
- {{name: one, context: {{cluster: c, user: u}}}}
- {{name: two, context: {{cluster: d, user: v}}}}
users:
- name: u
  user:
    token: {CANARY}
    tokenFile: token
    client-certificate-data: YQ==
    client-key-data: {CANARY}==
    as: jane
    as-groups: [a, b]
    as-user-extra: {{a/b: [c]}}
- name: v
  user:
    username: me
    password: {CANARY}
    exec: {{apiVersion: client.authentication.k8s.io/v1, command: a, args: [b], env: [{{name: A, value: {CANARY}}}]}}
"""
SEEDS = [_TEXT.encode(), _TEXT.encode("utf-16"), json.dumps(yaml.safe_load(_TEXT), indent="\t").encode()]
WORDS = [b"null", b"~", b"[]", b"{}", b"---\n", b"*c", b"!!binary ", b"\\0", b"\\n", b"\\ud800", b"://", b"@", b"%"]


def read(data: bytes) -> None:
    """Read all contexts, without running their programs and without connecting."""
    redaction.forget_all()
    kubeconfig_files._merge.cache_clear()
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "config")
        path.write_bytes(data)
        errors = list(kubeconfig_files.merge(str(path)).errors)
        for entry in read_contexts(str(path)):
            try:
                cluster, user = kubeconfig_login._find_entries(entry.name, str(path))
                kubeconfig_login.read_endpoint("context", cluster, user)
                StaticLogin("context", user)
                if "exec" in user.fields:
                    PluginLogin("context", user, cluster, person=False)
            except UsageError as error:
                errors.append(error)
    for error in errors:
        shown = f"{error.args}{error.hint}{error.detail}"
        assert CANARY not in shown
        assert "<redacted" not in shown
        assert error.__cause__ is None
