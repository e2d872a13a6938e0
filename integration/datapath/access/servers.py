"""Run real Consul servers on loopback, with ACLs and TLS, and make the replay of their log slow."""

import json
import shutil
import ssl
import subprocess
import time
import uuid
from contextlib import ExitStack, closing, suppress
from datetime import UTC, datetime
from http.client import HTTPSConnection
from pathlib import Path

from ports import reserve_port

from meshkit.base.pod.log import StatusError
from meshkit.lab import toolchain
from meshkit.lab.lab_processes import wait_until
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import Authority

TOKEN = str(uuid.uuid4())
WAIT_S = 180
REPLAY_S = 12
"""Long enough for several polls of a proxy, and for several attempts of a secondary to replicate."""

STARTUP_PROBE = Path(__file__).parents[3] / "charts/consul/files/caught-up.sh"


def wait_for(condition, what):
    """Wait for a condition whose requests fail while a server starts."""

    def is_met():
        with suppress(OSError, StatusError):
            return condition()
        return False

    wait_until(is_met, WAIT_S, what)


class Consul(ExitStack):
    """A server. ``primary`` is a server of the primary, if that is another datacenter."""

    def __init__(self, folder, datacenter, primary=None, **settings):
        super().__init__()
        self.folder = folder
        self.datacenter = datacenter
        self.ports = {name: reserve_port() for name in ("https", "grpc", "server", "serf_lan", "serf_wan")}
        self.address = f"127.0.0.1:{self.ports['https']}"
        self.ca_file = folder / "ca.pem"
        folder.mkdir()
        self._write_certificates()
        self._trust = ssl.create_default_context(cafile=self.ca_file)
        (folder / "config.json").write_text(json.dumps(self._create_config(primary) | settings))

    def __enter__(self):
        self.start()
        return self

    def start(self):
        command = ["setpriv", "--pdeathsig=KILL", str(toolchain.tool("consul")), "agent", "-config-file=config.json"]
        with (self.folder / "consul.log").open("a") as log:
            process = self.enter_context(subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log))
        self.callback(process.kill)

    def restart(self, *, is_emptied=False):
        self.close()
        if is_emptied:
            shutil.rmtree(self.folder / "data")
        self.start()

    def wait_for_ca(self):
        wait_for(lambda: self.request("GET", "/v1/connect/ca/roots?consistent")["Roots"], "the mesh CA")

    def request(self, method, path, item=None):
        with closing(HTTPSConnection(self.address, timeout=WAIT_S, context=self._trust)) as connection:
            connection.request(method, path, json.dumps(item) if item else None, {"X-Consul-Token": TOKEN})
            response = connection.getresponse()
            content = response.read()
        if response.status != 200:
            raise StatusError(content.decode(), response.status)
        return json.loads(content or "null")

    def create_credentials(self, identity, primary):
        """Return the data of a proxy's Secret."""
        token = primary.request("PUT", "/v1/acl/token", {"ServiceIdentities": [{"ServiceName": identity}]})
        wait_for(lambda: self.request("GET", f"/v1/acl/token/{token['AccessorID']}"), "the token")
        return {"token": token["SecretID"], "ca.crt": self.ca_file.read_text()}

    def write_intention(self, source, destination, action):
        sources = [{"Name": source, "Action": action}]
        self.request("PUT", "/v1/config", {"Kind": "service-intentions", "Name": destination, "Sources": sources})

    def read_action(self, destination):
        """Return the action that this server stores at the moment."""
        return self.request("GET", f"/v1/config/service-intentions/{destination}?stale")["Sources"][0]["Action"]

    def wait_for_action(self, destination, action):
        wait_for(lambda: self.read_action(destination) == action, f"{action} in {self.datacenter}")

    def slow_down_replay(self):
        """Log transactions that read many keys and then fail. Replaying them takes about as long as this call."""
        for batch in range(100):
            self.request("PUT", "/v1/txn", [{"KV": {"Verb": "set", "Key": f"k/{batch}/{key}"}} for key in range(64)])
        reads = [{"KV": {"Verb": "get-tree", "Key": "k/"}}] * 63
        end = time.monotonic() + REPLAY_S
        while time.monotonic() < end:
            try:
                self.request("PUT", "/v1/txn", [*reads, {"KV": {"Verb": "cas", "Key": "missing", "Index": 1}}])
            except StatusError as error:
                if error.status != 409:
                    raise

    def passes_startup_probe(self):
        command = ["sh", str(STARTUP_PROBE), str(self.ports["https"])]
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    def _write_certificates(self):
        now = datetime.now(UTC)
        authority = Authority.create(certs.load_profile("ca"), "test", now)
        names = certs.Sans((f"server.{self.datacenter}.consul",), ("127.0.0.1",))
        certificate, key = authority.issue(certs.load_profile("server"), names, "server", now)
        self.ca_file.write_text(authority.certificate_pem)
        (self.folder / "server.pem").write_text(certificate + key.reveal())

    def _create_config(self, primary):
        tokens = {"agent": TOKEN, "replication" if primary else "initial_management": TOKEN}
        return {
            "server": True,
            "bootstrap_expect": 1,
            "node_name": self.folder.name,
            "node_id": str(uuid.uuid4()),
            "datacenter": self.datacenter,
            "primary_datacenter": (primary or self).datacenter,
            "data_dir": "data",
            "bind_addr": "127.0.0.1",
            "ports": self.ports | dict.fromkeys(("http", "dns", "grpc_tls"), -1),
            "retry_join_wan": [f"127.0.0.1:{primary.ports['serf_wan']}"] if primary else [],
            "retry_interval": "250ms",
            "retry_interval_wan": "250ms",
            "disable_update_check": True,
            "performance": {"raft_multiplier": 1},
            "tls": {"https": {"cert_file": "server.pem", "key_file": "server.pem"}},
            "connect": {"enabled": True},
            "acl": {
                "enabled": True,
                "default_policy": "deny",
                "down_policy": "extend-cache",
                "enable_token_replication": bool(primary),
                "tokens": tokens,
            },
        }
