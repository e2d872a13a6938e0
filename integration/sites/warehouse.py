"""Run the commands of docs/guides/sites.md, with an installed package on a machine behind a NAT."""

import json
import re
import shlex
import shutil
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

from bench.nat_machines import NOBODY, open_machine
from federation.mesh import wait_for
from federation.test_wheel import ROOT, install
from lab_clusters import LONGEST_S, pod, service, web
from sites.loopback_hub import Process
from transcripts import rename

from meshkit.lab import toolchain

GUIDE = (ROOT / "docs/guides/sites.md").read_text()
COMMANDS = [line for block in re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL) for line in block.splitlines()]
PRINTER = ("socat", "TCP-LISTEN:9100,reuseaddr,fork", "SYSTEM:echo ready; cat")


class Warehouse(ExitStack):
    """The guide's federation and machine. The machine stands next to aks, so it is 70 ms away from its hub eks."""

    def __init__(self, mesh):
        super().__init__()
        self.mesh = mesh
        self.lab = mesh.lab
        self.aks, self.eks = mesh.names
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="meshkit-site-")))
        self.folder.chmod(0o755)
        self.home = self.folder / "home"
        self.installation = install(ROOT, self.folder)
        self.machine = self.enter_context(open_machine(self.aks))

    def install(self):
        """Start the Service api in eks, a client in aks, and the machine's printer."""
        self.callback(self.remove)
        self.install_api()
        self.create_namespace(self.aks, "shop", pod("client", "sleep 9999"))
        self.printer = self.start("printer", *self.machine.enter, *PRINTER)

    def install_api(self):
        api = service("api", "ClusterIP", 80)
        api["spec"]["ports"][0]["appProtocol"] = "http"
        self.create_namespace(self.eks, "shop", web(), api)

    def create_namespace(self, context, name, *manifests):
        metadata = {"name": name, "labels": {"test": "sites"}}
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}
        self.lab.apply(context, name, namespace)
        self.lab.kubectl(context, "-n", name, "wait", "--for=create", "serviceaccount/default")
        if manifests:
            self.lab.apply(context, name, *manifests)

    def remove(self):
        for each in self.list_sites():
            self.lab.meshkit("site", "remove", each, "--yes")
        for each in json.loads(self.lab.meshkit("expose", "list", "-o", "json").stdout):
            if each["namespace"] == "shop":
                self.lab.meshkit("expose", "delete", each["name"], "--yes")
        for context in self.lab.names:
            self.lab.kubectl(context, "delete", "namespace", "-l", "test=sites")

    def find(self, start):
        """Return the guide's first command with this start, for the lab's clusters."""
        command = next(each for each in COMMANDS if each.startswith(start))
        return rename(command, {"aks": self.aks, "eks": self.eks})

    @property
    def environment(self):
        folders = [
            self.installation.environment / "bin",
            *(toolchain.tool(each).parent for each in ("kubectl", "helm")),
        ]
        base = self.lab.environment
        return base | {"PATH": ":".join([*map(str, folders), base["PATH"]]), "PYTHONPATH": ""}

    def shell(self, command, *, check=True):
        """Run an operator's command."""
        done = subprocess.run(
            ["bash", "-euo", "pipefail", "-c", command],
            cwd=self.folder,
            env=self.environment,
            capture_output=True,
            text=True,
            check=False,
            timeout=LONGEST_S,
        )
        assert not check or done.returncode == 0, f"$ {command}\n{done.stdout}{done.stderr}"
        return done

    def run(self, start, *, check=True):
        return self.shell(self.find(start), check=check)

    def start(self, name, *command, **options):
        made = Process(self.folder / f"{name}.log", *command, **options)
        self.callback(made.stop)
        return made

    def start_site(self, command=None):
        """Copy the site's file to the machine, and run a command there without root and without a kubeconfig."""
        self.home.mkdir(exist_ok=True)
        for each in (self.home, shutil.copy(self.folder / "warehouse.site", self.home)):
            shutil.chown(each, 65534)
        words = command or shlex.split(self.find("meshkit site run warehouse.site"))
        clean = ("env", "-i", f"PATH={self.installation.environment}/bin", f"HOME={self.home}")
        self.site = self.start("site", *self.machine.enter, *NOBODY, *clean, *words, cwd=self.home)

    def list_sites(self):
        return {each["name"]: each for each in json.loads(self.lab.meshkit("site", "list", "-o", "json").stdout)}

    def call_api(self):
        """Return what the machine gets from its import."""
        command = [*self.machine.enter, "curl", "-s", "--noproxy", "*", "-m", "5", "http://127.0.0.1:8080"]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()

    def call_printer(self):
        """Return what a pod in aks gets from the machine's offer."""
        command = ("-n", "shop", "exec", "client", "--", "sh", "-c", "echo page | nc -w 5 printer 9100")
        return self.lab.kubectl(self.aks, *command, check=False).split()

    def wait_for_calls(self):
        wait_for(lambda: self.call_api() == "hello", "an answer on the machine")
        wait_for(lambda: self.call_printer() == ["ready", "page"], "an answer from the machine")

    def open_stream(self):
        """Return a process in aks whose lines the machine's printer repeats."""
        command = [toolchain.tool("kubectl"), "--context", self.aks, "-n", "shop", "exec", "-i", "client", "--"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        stream = self.start("stream", *command, "nc", "printer", "9100", environment=self.environment, **pipes).popen
        assert stream.stdout.readline() == b"ready\n"
        return stream

    def trace(self, start):
        """Return the verdict and the cause of one of the guide's traces."""
        found = json.loads(self.shell(f"{self.find(start)} -o json", check=False).stdout)
        return found["verdict"], (found["cause"] or {}).get("code")

    def list_problems(self):
        status = json.loads(self.lab.meshkit("status", "-o", "json", check=False).stdout)
        return [(each["code"], each["subject"]) for each in status["problems"] if each["severity"] != "warning"]

    def connect(self):
        """Add and start the site, and expose both Services. Return the outputs of ``expose``."""
        self.run("meshkit site add warehouse --via")
        self.start_site()
        self.site.wait_for_text("connected to")
        return [self.run(f"meshkit expose {each}").stdout for each in ("eks/shop/api --to warehouse", "warehouse/")]
