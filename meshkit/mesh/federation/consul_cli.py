"""Run Consul's command line program in a server's pod, with TLS and the management token.

The API server's audit log contains the command of an exec request. So the token, the arguments and the input are
parts of a shell script that the pod reads from stdin.
"""

from __future__ import annotations

import base64
import math
import secrets
import shlex
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.kubernetes import is_ready, kubectl
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.node_states import get_lost_node
from meshkit.mesh.consul.consul_names import DOMAIN, HTTPS_PORT, SERVER_CONTAINER, SERVER_SELECTOR
from meshkit.mesh.federation.consul_connections import read_credentials
from meshkit.mesh.federation.context import Context

LAUNCHER = ("/bin/sh", "-c", 'eval "$(head -c "$1")"', "meshkit-consul")
"""A command that runs a script from stdin. It needs the script's length, because stdin stays open."""

# The braces keep the shell from running a script that arrived only in part. The official chart sets CONSUL_CACERT.
# The watcher stops Consul when stdin closes, because Kubernetes lets a command run after its client has disconnected.
# It sends SIGKILL, because "consul monitor" survives SIGTERM.
SCRIPT = """{{
export CONSUL_HTTP_TOKEN={token} CONSUL_HTTP_ADDR=https://127.0.0.1:{port} CONSUL_TLS_SERVER_NAME={server}
export CONSUL_CACERT="${{CONSUL_CACERT:-/consul/tls/ca/ca.crt}}"
exec 3>&1 4<&0
errors=$(
  printf %s '{stdin}' | base64 -d | consul {arguments} 2>&1 >&3 &
  job=$!
  {{ read -r _ <&4; kill -KILL $job; }} >/dev/null 2>&1 &
  watcher=$!
  wait $job
  code=$?
  {{ kill $watcher; wait $watcher; }} 2>/dev/null
  exit $code
)
printf '\\000{boundary}%s %s' $? "$errors"
}}"""


@dataclass(frozen=True)
class Outcome:
    """The exit code and the stderr of Consul's program."""

    exit_code: int
    stderr: str


def find_server(context: Context, datacenter: Datacenter, name: str = "") -> str:
    """Return the name of a running server pod: the pod with this name, or else preferably a ready one."""
    pods = context.kube[datacenter.name].list("Pod", datacenter.namespace, selector=SERVER_SELECTOR)
    names = sorted(pod["metadata"]["name"] for pod in pods)
    if name and names and name not in names:
        raise UsageError(f"found no server pod {name}", hint=f"use one of: {', '.join(names)}", scope=datacenter.name)
    running = sorted(
        (bool(get_lost_node(pod)), not is_ready(pod), str(pod["metadata"]["name"]))
        for pod in pods
        if pod.get("status", {}).get("phase") == "Running" and name in ("", pod["metadata"]["name"])
    )
    if not running:
        command = f"{kubectl(datacenter.context, datacenter.namespace)} describe statefulsets,pods -l {SERVER_SELECTOR}"
        text = f"pod {name} is not running" if name else "no Consul server is running"
        raise UnreachableError(text, hint=f"look for the cause: {command}", scope=datacenter.name)
    return running[0][-1]


@dataclass(frozen=True)
class ConsulCommand:
    """The arguments and the stdin of Consul's program."""

    arguments: Sequence[str]
    stdin: bytes = b""

    def create_script(self, datacenter: str, token: str, boundary: str) -> bytes:
        """Return a script that prints Consul's stdout, a zero byte, ``boundary``, the exit code and Consul's stderr."""
        return SCRIPT.format(
            token=shlex.quote(token),
            port=HTTPS_PORT,
            server=shlex.quote(f"server.{datacenter}.{DOMAIN}"),
            stdin=base64.b64encode(self.stdin).decode(),
            arguments=shlex.join(self.arguments),
            boundary=boundary,
        ).encode(errors="surrogateescape")

    def run(self, context: Context, datacenter: Datacenter, pod: str, write: Callable[[bytes], None]) -> Outcome:
        """Run the command without a time limit, and pass its stdout to ``write`` as it arrives."""
        token = read_credentials(context.state, context.federation, context.kube).token
        boundary = f"end-{secrets.token_hex(16)}-"
        script = self.create_script(datacenter.name, token.reveal(), boundary)
        command = (*LAUNCHER, str(len(script)))
        with context.kube[datacenter.name].exec(pod, datacenter.namespace, SERVER_CONTAINER, command) as execution:
            execution.send(script)
            return read_output(execution.chunks(math.inf), boundary, write)


def read_output(chunks: Iterable[bytes], boundary: str, write: Callable[[bytes], None]) -> Outcome:
    """Pass the script's output before the boundary to ``write``, and parse the rest."""
    marker = b"\0" + boundary.encode()
    pending = b""
    for chunk in chunks:
        pending += chunk
        end = pending.find(marker)
        if end < 0:  # hold back what may be the start of the marker
            end = pending.rfind(b"\0")
            end = end if end >= 0 and marker.startswith(pending[end:]) else len(pending)
        if end:
            write(pending[:end])
        pending = pending[end:]
    code, space, errors = pending.removeprefix(marker).decode(errors="replace").partition(" ")
    if not space:
        raise MeshkitError("Consul's program ended without an exit code", hint="check the servers: meshkit status")
    return Outcome(int(code), errors)
