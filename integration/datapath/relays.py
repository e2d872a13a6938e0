"""Stop, restart and observe the hops of a mesh, and run proxies with other constants."""

import io
import signal
import subprocess
import zipfile
from contextlib import contextmanager
from dataclasses import replace

from datapath.mesh import Mesh, wait_for

from meshkit.services.expose.proxy_objects import PROGRAM


def create_changed_mesh(folder, **constants):
    """Return a mesh with other constants. Each argument names a module of the relay, and has its new values."""
    code = folder / "code"
    with zipfile.ZipFile(io.BytesIO(replace(PROGRAM, is_nested=False).archive)) as archive:
        archive.extractall(code)
    for module, values in constants.items():
        path = code / f"meshkit/services/expose/pod/relay/{module}.py"
        text = path.read_text()
        assert all(f"\n{name} = " in text for name in values)
        path.write_text(text + "".join(f"\n{name} = {value}\n" for name, value in values.items()))
    return Mesh(folder, code={"aks": code, "eks": code})


def create_impatient_mesh(folder):
    """Return a mesh whose streams give up after seconds."""
    return create_changed_mesh(
        folder, streams={"RESUME_S": 3, "QUEUE_S": 2}, calling_streams={"OPEN_S": 10, "SILENT_S": 5}
    )


def restart_gateways(mesh):
    mesh.links["eks"].kill()
    mesh.links["eks"].start()


def restart_relay(pod):
    pod.kill_relay()
    pod.start_relay()


@contextmanager
def pause_relay(pod):
    """Stop a relay until the context exits. It then handles all events in one turn, in the order of their arrival."""
    pod.read()  # epoll keeps the place of a handled socket until the next turn, which this request causes
    pod.relay.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        pod.relay.send_signal(signal.SIGCONT)


def list_sockets(pod, *filters):
    """Return the unread bytes of a relay's TCP sockets by their two addresses. ``filters`` are those of ss."""
    lines = subprocess.check_output(["ss", "-Htnp", *filters], text=True).splitlines()
    rows = [line.split() for line in lines if f"pid={pod.relay.pid}," in line]
    return {(row[-3], row[-2]): int(row[-5]) for row in rows}


def wait_for_failures(mesh, name, *, errors, resets):
    def has_counts():
        counts = mesh.count(name)
        return (counts["errors"], counts["resets"]) == (errors, resets)

    wait_for(has_counts, f"{errors} errors and {resets} resets")
