"""List the commands that scripts/bench-commands times, each with its call of the Python API and its peer's script."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from bench.plain_app import SERVER
from bench.team_namespaces import MESH_FILE, PROBES_FILE
from meshkit import Fleet, Mesh
from meshkit.base.errors import UsageError
from meshkit.mesh.consul.consul_names import HTTPS_PORT, SERVERS, TOKENS
from meshkit.services.expose.pod.proxy_names import AGENT_PORT, CONTROL_CONTAINER, SELECTOR

OUTPUT = "output.tar.gz"
TOKEN = TOKENS["bootstrap"]
SETTINGS = f"CONSUL_HTTP_ADDR=https://127.0.0.1:{HTTPS_PORT} CONSUL_CACERT=/consul/tls/ca/ca.crt"
READ_PAGE = f"""import _socket, sys
page = _socket.socket()
page.connect(('127.0.0.1', {AGENT_PORT}))
page.send(f'GET {{sys.argv[1]}} HTTP/1.0\\r\\n\\r\\n'.encode())
assert b''.join(iter(lambda: page.recv(65536), b'')).split()[1] == b'200'"""
"""The pods have no curl, and their Python would have to compile urllib first."""

FUNCTIONS = f"""
primary=$1
in_server() {{
  token=${{token:-$(kubectl --context "$primary" -n consul get secret {TOKEN} -o 'jsonpath={{.data.token}}')}}
  kubectl --context "$1" -n consul exec -i {SERVERS}-0 -c consul -- \\
    sh -ec "export {SETTINGS} CONSUL_HTTP_TOKEN=\\$(base64 -d); $2" <<<$token
}}
read_proxies() {{
  kubectl --context "$1" get pods -A -l {SELECTOR} --no-headers | while read -r namespace pod _; do
    kubectl --context "$1" -n "$namespace" exec "$pod" -c {CONTROL_CONTAINER} -- python3 -ISc "{READ_PAGE}" "$2"
  done
}}
"""
"""Shell functions for the peers, whose arguments are both contexts. The token stays out of all command lines."""

CONSUL_FACTS = "consul members -wan; consul operator autopilot state; consul catalog services; consul intention list"
FACTS = f"""
for context in "$@"; do
  kubectl --context "$context" -n consul get pods,statefulsets,deployments,services,configmaps,secrets -o json
  kubectl --context "$context" get pods,deployments,services,configmaps,networkpolicies -A -l {SELECTOR} -o json
  in_server "$context" '{CONSUL_FACTS}'
  read_proxies "$context" /status
done
"""
"""Collects what ``status`` reads, except for the results of probes, and evaluates nothing."""


class Timed(NamedTuple):
    """A command. One that changes something is followed by the one that undoes that, and has the same ``group``."""

    name: str
    arguments: str = ""
    call: Callable[[], object] | None = None
    peer: str = ""
    group: str = ""

    @property
    def line(self) -> str:
        """Return the command line after ``meshkit``."""
        return f"{self.name} {self.arguments}"


def create_all(fleet: Fleet, here: str, there: str) -> list[Timed]:
    """Return the commands in the order in which they run."""
    mesh = fleet.mesh()
    return [
        *_list_views(fleet, mesh),
        *_list_tests(mesh, here, there),
        *_list_changes(mesh, here, there),
        Timed("federate", f"-f {MESH_FILE} --yes", lambda: fleet.federate(file=MESH_FILE)),
        Timed("probe schedule", f"-f {PROBES_FILE} --yes", lambda: mesh.schedule_probes(PROBES_FILE)),
    ]


def _list_views(fleet: Fleet, mesh: Mesh) -> Iterator[Timed]:
    def for_both(script: str) -> str:
        return f'for context in "$@"; do {script}; done'

    yield Timed("version")
    yield Timed("explain", "link_cut")
    yield Timed("discover", "", fleet.discover)
    yield Timed("init")
    yield Timed("render", f"-f {MESH_FILE}")
    yield Timed("status", "", mesh.status, FACTS)
    yield Timed("certificates")
    yield Timed("expose list", "", mesh.exposures, for_both('read_proxies "$context" /status'))
    yield Timed("expose proxies", "", mesh.proxies)
    yield Timed("traffic", "--total", None, for_both('read_proxies "$context" /traffic'))
    yield Timed("traffic --requests", "", mesh.requests, for_both('read_proxies "$context" "/requests?side=calling"'))
    yield Timed("intentions", "", mesh.grants, 'in_server "$1" "consul intention list"')
    yield Timed("failover list", peer='in_server "$1" "consul config list -kind service-resolver"')
    yield Timed("dns status")
    yield Timed("site list", "", mesh.sites)
    yield Timed("deploy status", "", fleet.releases, for_both('helm --kube-context "$context" list -A'))
    yield Timed("probe results", "", mesh.probe_results)
    yield Timed("probe schedule list")
    yield Timed("consul members", peer='in_server "$1" "consul members"')
    snapshot = f'in_server "$1" "consul snapshot save /consul/data/peer >&2; cat /consul/data/peer" > {OUTPUT}'
    yield Timed("backup", OUTPUT, lambda: mesh.backup(OUTPUT), snapshot)
    yield Timed("support-bundle", f"--write {OUTPUT}")


def _list_tests(mesh: Mesh, here: str, there: str) -> Iterator[Timed]:
    path = (f"{here}/team-0", f"{there}/team-0/api-0")
    yield Timed("check", "", mesh.check)
    yield Timed("check --deep", "", lambda: mesh.check(deep=True))
    yield Timed("trace", " ".join(path), lambda: mesh.trace(*path))
    yield Timed("expose verify", "api-0", lambda: mesh.verify_exposure("api-0"))
    yield Timed("probe run", f"{here} {there}", lambda: mesh.probe(here, there))
    yield Timed("probe matrix", "", mesh.probe_matrix)


def _list_changes(mesh: Mesh, here: str, there: str) -> Iterator[Timed]:
    service = f"{there}/team-0/{SERVER}"
    denied = (f"{here}/team-0", f"team-0/{SERVER}")
    intention = 'in_server "$1" "consul intention {} web api"'
    pairs = (
        (
            Timed("expose", f"{service} --to {here} --as new", lambda: mesh.expose(service, to=here, name="new")),
            Timed("expose delete", "new --yes", lambda: mesh.delete_exposure("new")),
        ),
        (
            Timed("drain", f"{there} db-0", lambda: mesh.drain(there, "db-0")),
            Timed("undrain", f"{there} db-0", lambda: mesh.undrain(there, "db-0")),
        ),
        (
            Timed("shift", f"db-0 {there}=100", lambda: mesh.shift("db-0", {there: 100})),
            Timed("shift --reset", "db-0", lambda: mesh.shift("db-0", {})),
        ),
        (
            Timed("deny", " ".join(denied), lambda: mesh.deny(*denied)),
            Timed("allow", " ".join(denied), lambda: mesh.allow(*denied)),
        ),
        (
            Timed("allow web api", "", lambda: mesh.allow("web", "api"), intention.format("create")),
            Timed(
                "intentions delete web api", "", lambda: mesh.delete_intention("web", "api"), intention.format("delete")
            ),
        ),
        (
            Timed(
                "site add", f"one --via {there} --file {OUTPUT}", lambda: mesh.add_site("one", via=there, file=OUTPUT)
            ),
            Timed("site remove", "one --yes", lambda: mesh.remove_site("one")),
        ),
    )
    for pair in pairs:
        yield from (each._replace(group=pair[0].name) for each in pair)


def select(commands: Sequence[Timed], words: Collection[str]) -> list[Timed]:
    """Return the commands with these first words (default: all), and those that undo them. Raise UsageError."""
    known = {each.name.split()[0] for each in commands}
    if unknown := sorted({*words} - known):
        raise UsageError(f"the benchmark has no command {unknown[0]}", f"use some of: {' '.join(sorted(known))}")
    groups = {each.group or each.name for each in commands if not words or each.name.split()[0] in words}
    return [each for each in commands if (each.group or each.name) in groups]


def remove_outputs() -> None:
    """Delete the file that a command has written, because the next one would refuse to overwrite it."""
    Path(OUTPUT).unlink(missing_ok=True)
