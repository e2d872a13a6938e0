"""Run a proxy's relay: apply the agent's settings, and answer its requests.

The relay has its own container, because the agent's work would hold the interpreter's lock. It listens at the mesh port
for ``mesh_port``, and at each imported port for ``calling_streams``.
"""

from __future__ import annotations

import faulthandler
import json
import os
import socket
from contextlib import suppress
from functools import partial
from pathlib import Path

from meshkit.services.expose.pod.proxy_names import DEFAULT_LIMITS, MEMORY_VARIABLE
from meshkit.services.expose.pod.relay import event_loop, relay_contract
from meshkit.services.expose.pod.relay.byte_queues import ByteQueue
from meshkit.services.expose.pod.relay.calling_lanes import CallingLane
from meshkit.services.expose.pod.relay.event_loop import ABORTIVE, GRACEFUL, READABLE, WRITABLE, Listener, Timer, Watch
from meshkit.services.expose.pod.relay.lane_pools import SWEEP_S, Pool, dial_proxy
from meshkit.services.expose.pod.relay.relay_contract import Counters, Settings, Status, get_import_socket
from meshkit.services.expose.pod.relay.relay_core import Listeners, RelayCore

BIND_S = 0.1
"""The pause between attempts to take a port over from Envoy."""

HUNG_S = 2 * SWEEP_S
"""A relay that has hung for this long prints its stack and exits, so that Kubernetes restarts it."""

REPORT_S = 0.2
MAX_REQUEST_BYTES = 64
END_OF_CERTIFICATE = "-----END CERTIFICATE-----"


def main() -> None:
    """Run the relay in the folder that it shares with the agent and Envoy."""
    Relay(int(os.environ.get(MEMORY_VARIABLE, DEFAULT_LIMITS["memory_bytes"]))).run()


class Relay(RelayCore):
    """The relay of a proxy's pod."""

    def __init__(self, memory_bytes: int) -> None:
        super().__init__(memory_bytes)
        self._settings: Settings | None = None
        self._file_id = (0, 0)
        self._applied_version = ""
        self._binder = Timer(self.state.loop, self._listen)

    def run(self) -> None:
        """Work until SIGTERM. The container's hook preStop has then waited for the open streams."""
        loop = self.state.loop
        Listener(loop, relay_contract.CONTROL_SOCKET, lambda connection, _: ControlRequest(self, connection).start())
        self._load()
        super().run()

    def answer(self, request: str) -> Status | Counters:
        """Apply new settings, and return the answer to a request of the agent."""
        self._load()
        if request == relay_contract.COUNTERS:
            return self.count()
        if request in (relay_contract.SERVE, relay_contract.RETIRE):
            self._mesh_port.set_retiring(is_retiring=request == relay_contract.RETIRE)
        elif request.startswith(relay_contract.RESET):
            _, address, port = request.split()
            self._caller.reset_client(address, int(port))
        streams = len(self._caller.streams) + len(self._server.streams)
        return Status(version=self._applied_version, streams=streams, is_full=self.state.memory.is_full)

    def _dial(self, pool: Pool, offers: list[str]) -> CallingLane | None:
        return dial_proxy(self._mesh_port.accept_own, pool, offers)

    def _load(self) -> None:
        """Apply the file with the settings, if it has changed."""
        with suppress(FileNotFoundError), Path(relay_contract.SETTINGS_FILE).open("rb") as file:
            found = os.fstat(file.fileno())
            if (found.st_ino, found.st_mtime_ns) != self._file_id:
                self._apply(json.load(file))
                self._file_id = (found.st_ino, found.st_mtime_ns)

    def _apply(self, settings: Settings) -> None:
        before = self._settings
        if not before or (before["roots"], before["certificate_digest"]) != (
            settings["roots"],
            settings["certificate_digest"],
        ):
            self.state.credentials.load(relay_contract.CERTIFICATE_FILE, settings["roots"], self._server.table.instance)
        self._settings = settings
        self._mesh_port.update(settings)
        self._update(settings, settings)
        if before and _split_roots(before) - _split_roots(settings):  # their streams move, with new handshakes
            for lane in (*self._mesh_port.lanes, *self._caller.list_lanes()):
                lane.close()
        self._listen()

    def _listen(self) -> None:
        """Open and close listeners. Report the settings as applied once all are open."""
        if not (settings := self._settings):
            return
        wanted = self._list_listeners(settings)
        # Envoy's routes may lead to a Unix socket for another moment.
        self._close_listeners(kept={*wanted, *(each for each in self._listeners if isinstance(each, str))})
        if self._open_listeners(wanted):
            self._binder.start(BIND_S)
        else:
            self._applied_version = settings["version"]

    def _list_listeners(self, settings: Settings) -> Listeners:
        host = settings["host"]
        found: Listeners = {}
        found[host, settings["mesh_port"]] = (self._mesh_port.accept, GRACEFUL)
        for port in settings["imports"]:
            accept = partial(self._caller.accept, port)
            if port["is_http"]:
                found |= {
                    get_import_socket(port["key"], name): (partial(accept, name), GRACEFUL) for name in port["peers"]
                }
            else:
                found[host, port["listen"]] = (partial(accept, ""), ABORTIVE)
        return found

    def _sweep(self) -> None:
        faulthandler.dump_traceback_later(HUNG_S, exit=True)
        if self._settings:
            self._close_listeners(kept=self._list_listeners(self._settings))
        super()._sweep()


def _split_roots(settings: Settings) -> set[str]:
    return set(map(str.strip, settings["roots"].split(END_OF_CERTIFICATE)))


class ControlRequest:
    """One connection of the agent."""

    def __init__(self, relay: Relay, connection: socket.socket) -> None:
        self._relay = relay
        self._watch = Watch(relay.state.loop, connection, self)
        self._answer = ByteQueue()
        self._request = ""
        self._timer = Timer(relay.state.loop, self._report_endings)

    def start(self) -> None:
        """Wait for the request."""
        self._watch.wait_for(READABLE)

    def on_events(self, events: int) -> None:
        """Read the request, and send the answer."""
        try:
            if not self._request:
                self._read_request()
            elif events != WRITABLE:
                raise ConnectionResetError
            if self._answer.size:
                self._answer.drop(event_loop.send(self._watch.socket, self._answer))
        except BlockingIOError:
            return
        except OSError:
            self.close()
            return
        if self._answer.size or self._request == relay_contract.ENDINGS:
            self._watch.wait_for(WRITABLE if self._answer.size else READABLE)
        else:
            self.close()

    def close(self) -> None:
        """Close the connection."""
        self._timer.close()
        self._watch.close()

    def _read_request(self) -> None:
        self._request = self._watch.socket.recv(MAX_REQUEST_BYTES).decode("ascii")
        if self._request == relay_contract.ENDINGS:
            self._timer.start(0)
        elif self._request:
            self._answer.append(json.dumps(self._relay.answer(self._request)).encode())

    def _report_endings(self) -> None:
        self._timer.start(REPORT_S)
        endings = self._relay.state.ledger.endings
        if endings and not self._answer.size:
            self._answer.append(json.dumps(list(endings)).encode() + b"\n")
            endings.clear()
            self.on_events(WRITABLE)
