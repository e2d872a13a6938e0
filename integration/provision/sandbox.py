"""Run programs next to mocks of the clouds, in a network namespace that has nothing but loopback.

The providers call metadata services and public addresses by default. The mocks' server is also the first process of a
PID namespace, and ends when its stdin closes. So no program outlives a test, even if the test is killed.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from provision.mocks.base import ADDRESS, PROJECT, UUID

from meshkit.base.errors import MeshkitError
from provision import programs

CLUSTERS = {
    "aws": {"cloud": "aws", "region": "eu-west-1"},
    "azure": {"cloud": "azure", "region": "swedencentral"},
    "gcp": {"cloud": "gcp", "region": "europe-west1"},
}
CREDENTIAL = {"apiVersion": "client.authentication.k8s.io/v1beta1", "kind": "ExecCredential", "status": {"token": "x"}}
SETTINGS = {
    "GOGC": "400",
    "CHECKPOINT_DISABLE": "1",
    "TF_CLI_CONFIG_FILE": str(programs.SETTINGS),
    "HTTPS_PROXY": "http://127.0.0.1:80",  # the mocks refuse to forward requests
    "NO_PROXY": "127.0.0.1",
    "GCE_METADATA_HOST": "127.0.0.1:80",
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_ACCESS_KEY_ID": "mock",
    "AWS_SECRET_ACCESS_KEY": "mock",
    "AWS_ENDPOINT_URL": "http://127.0.0.1:5000",
    "AWS_ENDPOINT_URL_EKS": f"{ADDRESS}/eks",
    "MOTO_IAM_LOAD_MANAGED_POLICIES": "true",
    "MOTO_EC2_LOAD_DEFAULT_AMIS": "false",
    "ARM_METADATA_HOSTNAME": "127.0.0.1",
    "ARM_RESOURCE_PROVIDER_REGISTRATIONS": "none",
    "ARM_PROVIDER_ENHANCED_VALIDATION": "false",
    "ARM_USE_CLI": "false",
    "ARM_CLIENT_SECRET": "mock",
    **dict.fromkeys(("ARM_CLIENT_ID", "ARM_TENANT_ID", "ARM_SUBSCRIPTION_ID"), UUID),
    "GOOGLE_PROJECT": PROJECT,
    "GOOGLE_OAUTH_ACCESS_TOKEN": "mock",
    "GOOGLE_COMPUTE_CUSTOM_ENDPOINT": f"{ADDRESS}/compute/v1/",
    "GOOGLE_CONTAINER_CUSTOM_ENDPOINT": f"{ADDRESS}/container/v1/",
}


@dataclass
class Sandbox:
    """The namespaces, with a folder that is the programs' home and working directory."""

    folder: Path
    environment: dict[str, str]
    server: subprocess.Popen[str]

    def control(self, **settings: Any) -> dict[str, Any]:
        """Change attributes of the mocks' ``World``. Return its resources by path."""
        assert self.server.stdout
        print(json.dumps(settings), file=self.server.stdin, flush=True)
        if not (line := self.server.stdout.readline()):
            raise MeshkitError(f"the mocks have ended: {(self.folder / 'mocks.log').read_text()[-2000:]}")
        return dict(json.loads(line))

    def describe(self, datacenters: dict[str, Any], **more: Any) -> None:
        """Write mesh.yaml. Add a cluster of the user, because a federation needs two."""
        own = {"own": {"context": "own"}} if len(datacenters) < 2 else {}
        (self.folder / "mesh.yaml").write_text(json.dumps({"datacenters": datacenters | own, **more}))

    def start(self, *command: str, **variables: str) -> subprocess.Popen[str]:
        """Start a program in its own process group. It gets all signals, also under nohup and in the background."""
        spaces = f"/proc/{self.server.pid}/ns"
        enter = ["nsenter", f"--net={spaces}/net", f"--pid={spaces}/pid_for_children", "--"]
        return subprocess.Popen(
            ["env", "--default-signal", *enter, *command],
            cwd=self.folder,
            env=self.environment | variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )

    def run(self, *command: str, code: int = 0, **variables: str) -> str:
        """Run a program that must exit with ``code``. Return its stdout after a success, and otherwise its stderr."""
        process = self.start(*command, **variables)
        output, errors = process.communicate()
        if process.returncode != code:
            raise MeshkitError(f"{' '.join(command)} exited with {process.returncode}:\n{output[-3000:]}{errors}")
        return errors if code else output

    def find_processes(self, name: str) -> list[int]:
        """Return the IDs of the sandbox's running processes with this name."""
        found, space = [], Path(f"/proc/{self.server.pid}/ns/net").readlink()
        for path in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if (path / "ns/net").readlink() == space and (path / "comm").read_text().strip() == name:
                    found.append(int(path.name))
        return found


@contextmanager
def open_sandbox(folder: Path) -> Iterator[Sandbox]:
    """Start the mocks. The programs get none of the user's credentials, and stand-ins for the login programs."""
    programs.install()
    (folder / "bin").mkdir()
    (folder / "bin/tofu").symlink_to(programs.TOFU)
    for name in ("aws", "kubelogin", "gke-gcloud-auth-plugin"):
        (folder / "bin" / name).write_text(f"#!/bin/sh\necho '{json.dumps(CREDENTIAL)}'\n")
        (folder / "bin" / name).chmod(0o755)
    for name in ("az", "gcloud"):  # the machine may have the real ones
        (folder / "bin" / name).write_text("#!/bin/sh\necho 'the mocks have no quotas' >&2\nexit 1\n")
        (folder / "bin" / name).chmod(0o755)
    own = {
        "clusters": [{"name": "own", "cluster": {"server": ADDRESS, "certificate-authority": "ca.pem"}}],
        "users": [{"name": "own", "user": {"token": "x"}}],
        "contexts": [{"name": "own", "context": {"cluster": "own", "user": "own"}}],
    }
    (folder / "kubeconfig").write_text(json.dumps({"current-context": "own", **own}))
    environment = SETTINGS | {
        "HOME": str(folder),
        "PATH": f"{folder}/bin:{Path(sys.executable).parent}:/usr/sbin:/usr/bin:/sbin:/bin",
        "KUBECONFIG": str(folder / "kubeconfig"),
        "MESHKIT_STATE_DIR": str(folder / "state"),
        "SSL_CERT_FILE": str(folder / "ca.pem"),
        "PYTHONPYCACHEPREFIX": os.environ.get("PYTHONPYCACHEPREFIX", ""),
    }
    command = ["unshare", "--net", "--pid", "--kill-child", sys.executable, "-m", "provision.mocks.server"]
    pipe, cwd = subprocess.PIPE, Path(__file__).parents[1]
    with (
        (folder / "mocks.log").open("w") as log,
        subprocess.Popen(command, cwd=cwd, env=environment, stdin=pipe, stdout=pipe, stderr=log, text=True) as server,
    ):
        sandbox = Sandbox(folder, environment, server)
        sandbox.control()  # the server responds only from within the namespaces
        yield sandbox
