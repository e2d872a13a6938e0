"""Run a junction and its sites on loopback, with socat in the place of the gateways."""

import json
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

from datapath.mesh import wait_for
from ports import reserve_port

from meshkit.base.model.exposure import SITES_NAMESPACE, ExposedPort, Exposure, Site, SiteEntry, Source
from meshkit.services.sites import junction_objects, site_keys
from meshkit.services.sites.pod.site_files import SiteFile

HUB = "eks"
MESHKIT = Path(sys.executable).with_name("meshkit")
ENDS_WITH_TEST = ("setpriv", "--pdeathsig", "KILL")


class Process:
    """A program with its own process group, whose output goes to a file."""

    def __init__(self, log, *command, environment=None, **pipes):
        self.log = log
        self._command = [*ENDS_WITH_TEST, *map(str, command)]
        self._options = {"env": os.environ | (environment or {}), "start_new_session": True, **pipes}
        self.start()

    def start(self):
        with self.log.open("ab") as output:
            self.popen = subprocess.Popen(self._command, stderr=output, **self._options)

    def send(self, number):
        with suppress(ProcessLookupError):
            os.killpg(self.popen.pid, number)

    def stop(self, number=signal.SIGKILL):
        self.send(number)
        with suppress(BrokenPipeError), self.popen:
            pass
        return self.popen.returncode

    def restart(self):
        self.stop()
        self.start()

    def wait_for_text(self, text):
        wait_for(lambda: text in self.log.read_text(), f"{text!r} in {self.log}")


class Hub(ExitStack):
    """A junction. Its exposures lead to ports on loopback, and the tests connect in the place of its proxies."""

    def __init__(self, folder):
        super().__init__()
        self.folder = folder
        self.port = reserve_port()
        self.gateways = [reserve_port()]
        self.keys = {}
        self.exposures = {}
        self.denials = []
        self._processes = []
        program = Path(__file__).with_name("junction_program.py")
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.junction = self.start("junction", sys.executable, program, self.port, **pipes)
        self.gateway = self.start_gateway(self.gateways[0])
        self.apply()

    def __exit__(self, *details):
        super().__exit__(*details)
        assert not [each.log for each in self._processes if '"event": "bug"' in each.log.read_text()]

    def start(self, name, *command, **options):
        made = Process(self.folder / f"{name}-{len(self._processes)}.log", *command, **options)
        self._processes.append(made)
        self.callback(made.stop)
        return made

    def start_gateway(self, port):
        listener = f"TCP-LISTEN:{port},bind=127.0.0.1,reuseaddr,fork,backlog=512,nodelay"
        return self.start("gateway", "socat", listener, f"TCP:127.0.0.1:{self.port},nodelay")

    def ask(self, **request):
        self.junction.popen.stdin.write(json.dumps(request).encode() + b"\n")
        self.junction.popen.stdin.flush()
        return json.loads(self.junction.popen.stdout.readline())

    def apply(self):
        """Configure the junction, and wait until the sites that are online have their settings."""
        sites = [site_keys.describe(SiteEntry(name, HUB, e.key_id), e.for_hub) for name, e in self.keys.items()]
        gateways = [(f"{HUB}{number or ''}", "127.0.0.1", port) for number, port in enumerate(self.gateways)]
        config = junction_objects.create_config(list(self.exposures.values()), HUB, sites, gateways)
        self.ask(config=config, denials=self.denials)
        wait_for(
            lambda: all(each["is_current"] or each["state"] == "offline" for each in self.ask()["sites"].values()),
            "the sites' settings",
        )

    def add(self, name):
        """Give a site new keys, and return its file."""
        keys = site_keys.create()
        self.keys[name] = keys
        gateways = tuple(("127.0.0.1", port) for port in self.gateways)
        file = SiteFile(
            name, "mesh", HUB, keys.key_id, "junction.test", gateways, keys.junction, keys.for_site.reveal()
        )
        path = self.folder / f"{name}-{keys.key_id}.site"
        path.write_text(file.dump(1))
        self.apply()
        return path

    def run(self, file, *options, **environment):
        return self.start(file.stem, MESHKIT, "site", "run", file, *options, environment=environment)

    def join(self, name, *options, **environment):
        """Add and start a site, and return its process."""
        process = self.run(self.add(name), *options, **environment)
        self.wait_for_state(name, "online")
        return process

    def read(self, name):
        return self.ask()["sites"][name]

    def wait_for_state(self, name, state):
        def has_state():
            found = self.read(name)
            return found["state"] == state and (state == "offline" or found["is_current"])

        wait_for(has_state, f"the state {state} of {name}")

    def wait_for_offer(self, name, offer, failure=""):
        """Wait for a site's result, and then for the junction's listeners, which follow within a moment."""
        wait_for(lambda: self.read(name)["report"]["offers"][offer]["failure"] == failure, f"the result for {offer}")
        self.ask(query={"sites": name})
        self.apply()

    def expose_to(self, name, port, *sites):
        """Let sites call a port, and return the port at which they listen."""
        known = self.exposures.get(name)
        exposed = known.ports[0] if known else ExposedPort("", port, "tcp", reserve_port())
        calling = tuple(Site(each, HUB) for each in sites)
        self.exposures[name] = Exposure(name, "shop", name, ports=(exposed,), calling_sites=calling)
        self.apply()
        return exposed.proxy_port

    def expose_from(self, offer, *sites, protocol="tcp"):
        """Expose the sites' offer, and return the junction's port for it."""
        exposed = ExposedPort("", 80, protocol, reserve_port())
        serving = tuple(Site(each, HUB) for each in sites)
        self.exposures[offer] = Exposure(
            offer, SITES_NAMESPACE, offer, (Source(HUB),), ports=(exposed,), serving_sites=serving, offer=offer
        )
        self.apply()
        return exposed.proxy_port

    def serve(self, site, offer, server, protocol="tcp"):
        """Expose a site's offer, take the site's test connection, and return the junction's port."""
        port = self.expose_from(offer, site, protocol=protocol)
        server.accept().close()
        self.wait_for_offer(site, offer)
        return port
