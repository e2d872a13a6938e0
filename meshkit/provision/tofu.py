"""Run OpenTofu or Terraform so that the end of meshkit never damages their state, and read their output.

The program runs in its own session and writes to a file, so neither the terminal's signals nor a closed pipe reach it.
It inherits a lock on that file. After meshkit was killed, the program finishes, and the next run waits for the lock.

With the option ``-json``, each line of the file is an event. A ``Transcript`` collects the events while the program
runs. https://opentofu.org/docs/internals/machine-readable-ui/

``require_success`` converts the errors of OpenTofu and the clouds to one line with a hint. The clouds don't specify
these texts, and the tests have samples. An unknown error is shown as it is.
"""

from __future__ import annotations

import fcntl
import getpass
import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import textwrap
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Self

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note, Observer
from meshkit.base.files.private_folder import FILE_MODE, OTHERS, PrivateFolder
from meshkit.base.model.changes import Change
from meshkit.base.redaction import redact, remember
from meshkit.clusters.backends.clock import Clock
from meshkit.lab.topology import cache_folder
from meshkit.provision.clouds import CLOUDS
from meshkit.provision.cluster_records import Record
from meshkit.provision.tofu_configuration import dump, escape_template

ACTIONS = ("create", "update", "replace", "delete")
MAX_OTHER_LINES = 30


class Transcript:
    """What a command has reported so far. Resources are named by their addresses."""

    def __init__(self, program: str, log: Path, scope: str) -> None:
        self.program = program
        self.log = log
        self.scope = scope
        self.code = 0
        self.errors: list[str] = []
        self.changes: list[Change] = []
        self.imports: dict[str, str] = {}
        self.lookups: dict[str, str] = {}
        """The IDs that data sources found, by address without ``data.``."""
        self.outputs: dict[str, Any] = {}
        self.running: dict[str, str] = {}
        self.finished: set[str] = set()
        self._other: deque[str] = deque(maxlen=MAX_OTHER_LINES)
        self._rest = b""

    @property
    def problem(self) -> str:
        """Return the errors of a failed command, one on each line, or an empty string after a success."""
        if self.code < 0:
            return f"killed by signal {-self.code}"
        text = (
            "\n".join(dict.fromkeys(self.errors)) or " ".join(" ".join(self._other).split()) or f"exit code {self.code}"
        )
        return text if self.code else ""

    @property
    def lock(self) -> tuple[str, str] | None:
        """Return the ID and the holder of the state lock that stopped the command."""
        found = re.search(r"Lock Info: ID: ([-\w]+) .*?Who: (\S+)", self.problem)
        return (found[1], found[2]) if found else None

    def feed(self, data: bytes) -> Self:
        """Read more output. The last line may be incomplete."""
        *lines, self._rest = (self._rest + data).split(b"\n")
        for line in lines:
            try:
                self._take(json.loads(line))
            except (ValueError, KeyError, TypeError):
                self._other.append(line.decode(errors="replace"))
        return self

    def _take(self, event: dict[str, Any]) -> None:
        match event["type"]:
            case "diagnostic" if event["diagnostic"]["severity"] == "error":
                found = event["diagnostic"]
                self.errors.append(" ".join(f"{found['summary']}: {found['detail']}".split()).removesuffix(":"))
            case "planned_change":
                self._take_change(event["change"])
            case "apply_start":
                self.running[event["hook"]["resource"]["addr"]] = event["hook"]["action"]
            case "apply_errored":
                self.running.pop(event["hook"]["resource"]["addr"], None)
            case "apply_complete":
                address = event["hook"]["resource"]["addr"]
                self.running.pop(address, None)
                if not address.startswith("data."):
                    self.finished.add(address)
                elif found_id := event["hook"].get("id_value"):
                    self.lookups[address.removeprefix("data.")] = found_id
            case "outputs":
                self.outputs = event["outputs"]

    def _take_change(self, change: dict[str, Any]) -> None:
        address = change["resource"]["addr"]
        if change.get("importing"):
            self.imports[address] = change["importing"]["id"]
        if change["action"] in ACTIONS:
            why = "tainted" if change.get("reason") == "tainted" else ""
            self.changes.append(Change(change["action"], address, self.scope, why))


PASSPHRASE = "MESHKIT_STATE_PASSPHRASE"  # noqa: S105 - the name of a variable
MIN_PASSPHRASE = 16
INSTALL = "install OpenTofu 1.10 or later from https://opentofu.org/docs/intro/install/, or run: brew install opentofu"
LOG = "last.log"
RUNNING = "running"
PLAN = "plan"
POLL_S = 0.1

_FOREIGN = re.compile(r"TF_(CLI_ARGS.*|VAR_.*|WORKSPACE|DATA_DIR|LOG(_CORE|_PROVIDER)?)")
"""Variables that users set for their own configurations, and that would redirect or change meshkit's."""

_ENCRYPTION = """
key_provider "pbkdf2" "meshkit" { passphrase = %s }
method "aes_gcm" "meshkit" { keys = key_provider.pbkdf2.meshkit }
method "unencrypted" "before" {}
state {
  method = method.aes_gcm.meshkit
  fallback { method = method.unencrypted.before }
}
plan { method = method.aes_gcm.meshkit }
"""


def find_program() -> str:
    """Return the path of ``tofu``, or else of ``terraform``."""
    if found := shutil.which("tofu") or shutil.which("terraform"):
        return str(Path(found).absolute())
    raise MeshkitError("clusters in clouds need tofu or terraform, and neither is installed", hint=INSTALL)


def create_environment(program: str) -> dict[str, str]:
    """Return the program's environment variables. Raise UsageError if the state can't be encrypted as requested."""
    environment = {name: value for name, value in os.environ.items() if not _FOREIGN.fullmatch(name)}
    if "TF_PLUGIN_CACHE_DIR" not in environment:
        cache = cache_folder().absolute() / "providers"
        cache.mkdir(parents=True, exist_ok=True)
        # Without the second variable, each new cluster would download its provider again.
        environment |= {"TF_PLUGIN_CACHE_DIR": str(cache), "TF_PLUGIN_CACHE_MAY_BREAK_DEPENDENCY_LOCK_FILE": "1"}
    if passphrase := environment.pop(PASSPHRASE, "").rstrip("\r\n"):
        remember(passphrase)
        if Path(program).name != "tofu":
            raise UsageError(f"{PASSPHRASE} is set, but Terraform can't encrypt its state", hint=INSTALL)
        if len(passphrase) < MIN_PASSPHRASE:
            raise UsageError(f"{PASSPHRASE} is too short", hint=f"use at least {MIN_PASSPHRASE} characters")
        environment["TF_ENCRYPTION"] = _ENCRYPTION % escape_template(json.dumps(passphrase, ensure_ascii=False))
    return environment | {"TF_IN_AUTOMATION": "1", "TF_INPUT": "0", "CHECKPOINT_DISABLE": "1"}


@dataclass(frozen=True)
class Workspace:
    """A private folder with a root module. Canceling ``clock`` interrupts the running command."""

    path: Path
    scope: str
    backend: Mapping[str, object] | None
    clock: Clock
    observe: Observer

    def configure(self, files: Mapping[str, str]) -> None:
        """Replace the configuration, after the command of a killed run has ended."""
        folder = PrivateFolder(self.path)
        folder.write("backend.tf.json", dump({"terraform": {"backend": self.backend or {"local": {}}}}).encode())
        with self._lock_log():
            for old in (*self.path.glob("*.tf"), *self.path.glob("*.tf.json")):
                if old.name not in {*files, "backend.tf.json"}:
                    folder.delete(old.name)
            for name, text in files.items():
                folder.write(name, text.encode())

    def initialize(self) -> Transcript:
        """Install the provider and connect to the back end."""
        done = self.run("init", "-json", "-reconfigure")
        return self.run("init", "-json", "-reconfigure", "-upgrade") if "init -upgrade" in done.problem else done

    def run(self, *arguments: str, watch: Callable[[Transcript], None] = lambda _: None) -> Transcript:
        """Run a command and return its output, also if it fails. ``watch`` receives the output so far."""
        if arguments[0] in ("init", "output"):  # they take no lock
            return self._run(arguments, watch)
        marker = self.path / RUNNING
        was_killed = marker.exists()
        marker.touch(FILE_MODE)
        done = self._run(arguments, watch)
        if was_killed and done.lock and done.lock[1] == f"{getpass.getuser()}@{socket.gethostname()}":
            self.observe(Note("releasing the state lock of a killed run", self.scope))
            self._run(("force-unlock", "-force", done.lock[0]), watch)
            done = self._run(arguments, watch)
        if done.code >= 0:
            marker.unlink()
        return done

    def _run(self, arguments: tuple[str, ...], watch: Callable[[Transcript], None]) -> Transcript:
        self.clock.sleep(0)  # start nothing after Ctrl-C
        program = find_program()
        transcript = Transcript(Path(program).name, self.path / LOG, self.scope)
        with self._lock_log() as log, transcript.log.open("rb") as reader:
            log.truncate(0)
            try:
                process = subprocess.Popen(
                    [program, *arguments[0].split(), "-no-color", *arguments[1:]],
                    cwd=self.path,
                    env=create_environment(program),
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    start_new_session=True,
                    umask=OTHERS,
                )
            except OSError as error:
                raise MeshkitError(f"can't start {program}: {error}", hint=INSTALL, scope=self.scope) from error
            transcript.code = self._supervise(process, lambda: watch(transcript.feed(reader.read())))
            return transcript.feed(reader.read() + b"\n")

    def _supervise(self, process: subprocess.Popen[bytes], report: Callable[[], None]) -> int:
        try:
            while process.poll() is None:
                report()
                self.clock.sleep(POLL_S)
        except BaseException:
            process.send_signal(signal.SIGINT)  # only once: after a second signal, part of the state is lost
            process.wait()
            raise
        if process.returncode < 0:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(process.pid, signal.SIGKILL)  # providers outlive a killed program
        return process.returncode

    def _lock_log(self) -> IO[bytes]:
        is_reported = False
        while True:
            log = os.fdopen(os.open(self.path / LOG, os.O_WRONLY | os.O_CREAT | os.O_APPEND, FILE_MODE), "ab")
            with suppress(BlockingIOError):
                fcntl.flock(log, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return log
            log.close()
            if not is_reported:
                self.observe(Note(f"waiting for OpenTofu to finish an earlier run, see {self.path / LOG}", self.scope))
                is_reported = True
            self.clock.sleep(POLL_S)


MAX_QUOTE = 300
"""AWS and Azure name a missing permission only after a long name of the user."""

MAX_ERRORS = 5

BUSY = re.compile(
    r"not in (an )?ACTIVE|currently (has (an )?update|being created)|in (CREATING|UPDATING) state"
    r"|incompatible operation|operation.{0,80}in.progress|in.progress.{0,80}operation|OperationInProgress"
    r"|resourceNotReady",
    re.IGNORECASE,
)
"""Errors of a cloud that is still working on an earlier request."""

DISABLED = r"API has not been used in project"
UNREGISTERED = r"MissingSubscriptionRegistration"
DENIED = r"AccessDenied|UnauthorizedOperation|AuthorizationFailed|Required .{1,80} permission"
REFUSED = re.compile(f"{DISABLED}|{UNREGISTERED}|{DENIED}")
"""Errors of a service that the login can't use."""

CLOSED_REGION = r"RequestDisallowedByAzure"
"""https://learn.microsoft.com/azure/azure-resource-manager/troubleshooting/error-region-access-policy"""

BLOCKED = r"DependencyViolation|InUseSubnetCannotBeDeleted|is already being used by|still contains Resources"
BLOCKERS = {
    "aws": (
        "network interfaces, load balancers and security groups",
        "aws ec2 describe-network-interfaces --region {region} --filters Name={key},Values={network}",
    ),
    "azure": (
        "resources that you added to the cluster's resource group or subnet",
        "az resource list --subscription {account} --resource-group {name} --output table",
    ),
    "gcp": (
        "network endpoint groups, load balancers and firewall rules",
        "gcloud compute network-endpoint-groups list --project {account} --filter network~{name}",
    ),
}
"""What often remains in a cluster's network, and a command that lists the most common kind.

Sources: terraform-aws-modules/terraform-aws-eks#2004 and hashicorp/terraform-provider-google#7637.
"""

ENCRYPTED = re.compile(r"decryption failed|is encrypted|encrypted payload")
"""Errors for a wrong passphrase. Their texts are not quoted, because they advise a migration of the state."""

CAUSES = (
    (
        (
            r"failed to refresh cached credentials|No valid credential sources|ExpiredToken|InvalidClientTokenId"
            r"|az login|could not configure AzureCli|invalid_rapt|invalid_grant|could not find default credentials"
            r"|AADSTS\d+|invalid authentication credentials"
        ),
        "the login is missing or has expired",
        "log in again: LOGIN",
    ),
    (
        r"account ID not allowed",
        "the login belongs to another account than the cluster",
        "select the cluster's account: export AWS_PROFILE=NAME",
    ),
    (
        r"project: required field is not set|subscription ID could not be determined",
        "no project or subscription is selected",
        "set the datacenter's key account to its ID",
    ),
    (
        (
            r"\b(?!Request|\w*[Rr]ate)\w+LimitExceeded|\w*InsufficientVCPUQuota|QuotaExceeded"
            r"|Insufficient \w+ quota|Quota '\w+' ex|exceeding (approved|quota limits)"
        ),
        "a quota of the account is too low",
        "request a higher quota in the cloud's console, or use fewer nodes or another size",
    ),
    (
        r"InvalidLoadBalancerProfileAllocatedOutboundPorts",
        "the outbound address has too few ports for all nodes",
        "shrink the cluster in steps, to 16 and then to 8 nodes, because smaller clusters get more ports for each node",
    ),
    (
        CLOSED_REGION,
        "the region is closed to this subscription",
        "set the datacenter's key region to another region",
    ),
    (
        r"Unknown region|was not found in the list of supported Azure Locations",
        "the cloud doesn't offer this region",
        "correct the datacenter's key region",
    ),
    (
        r"not eligible for Free Tier",
        "the account's free plan doesn't allow this size",
        "set size to m7i-flex.large",
    ),
    (
        (
            r"not allowed in your subscription|SkuNotAvailable|InvalidInstanceType|InsufficientInstanceCapacity"
            r"|AvailabilityZoneNotSupported|ZONE_RESOURCE_POOL_EXHAUSTED|GCE_STOCKOUT"
            r"|(Invalid|unsupported) machine type"
        ),
        "the node size is unavailable",
        "choose another size, or other zones",
    ),
    (
        UNREGISTERED,
        "the subscription isn't registered for a service",
        "register the service: az provider register --namespace Microsoft.ContainerService",
    ),
    (
        DISABLED,
        "an API of the project is disabled",
        "enable the APIs: gcloud services enable compute.googleapis.com container.googleapis.com",
    ),
    (
        DENIED,
        "the login lacks a permission",
        "ask an administrator of the account for this permission",
    ),
    (
        BLOCKED,
        "resources that meshkit didn't create prevent the deletion",
        "delete the load balancers, firewall rules and machines in the cluster's network, then run the command again",
    ),
    (
        r"access entry resource is already in use",
        "an entry of admins already has access to the cluster",
        "run the command again to import its access entry",
    ),
    (r"Unsupported \w+ Core version|flag provided but not defined", "the program is too old", INSTALL),
    (
        r"Failed to (query available|resolve) provider|Failed to install provider",
        "can't download the cloud's provider",
        "check your proxy, or configure a mirror in the file that TF_CLI_CONFIG_FILE names",
    ),
)
"""Patterns of common errors, with their messages and hints. The first match applies."""


def advise_on_blockers(done: Transcript, record: Record) -> str:
    """Return a hint that finds the resources that block a cluster's deletion, or an empty string for other errors."""
    if not re.search(BLOCKED, done.problem):
        return ""
    spec = record.spec
    kinds, template = BLOCKERS[spec.cloud]
    networks = sorted(set(re.findall(r"\bvpc-[0-9a-f]+", done.problem)))
    subnets = sorted(set(re.findall(r"\bsubnet-[0-9a-f]+", done.problem)))
    command = template.format(
        region=spec.region,
        account=spec.account,
        name=record.cloud_name,
        key="subnet-id" if subnets and not networks else "vpc-id",
        network=",".join(networks or subnets) or "'*'",
    )
    return f"delete the remaining {kinds}, then run the command again. To find them, start with: {command}"


def require_success(done: Transcript, cloud: str = "") -> Transcript:
    """Return the transcript of a successful command, or raise the command's error."""
    if not done.code:
        return done
    if done.lock:
        unlock = shlex.join([done.program, f"-chdir={done.log.parent}", "force-unlock", done.lock[0]])
        hint = f"wait until that run ends. If it was killed, release the lock: {unlock}"
        raise MeshkitError(f"a run of {done.lock[1]} has locked the state", hint=hint, scope=done.scope)
    if ENCRYPTED.search(done.problem):
        hint = f"set {PASSPHRASE} to the passphrase of the earlier runs"
        raise MeshkitError("can't decrypt the state", hint=hint, scope=done.scope)
    for pattern, text, hint in CAUSES:
        if found := re.search(f"(?:{pattern}).*", done.problem):
            login = CLOUDS[cloud].login if cloud else "use the login command of the back end's cloud"
            quote = textwrap.shorten(redact(found[0]), MAX_QUOTE, placeholder=" ...")
            raise MeshkitError(f"{text} ({quote})", hint=hint.replace("LOGIN", login), scope=done.scope)
    first, *others = (textwrap.shorten(redact(line), 2 * MAX_QUOTE) for line in done.problem.splitlines()[:MAX_ERRORS])
    hint = f"correct the cause and run the command again. To read the whole log: less {shlex.quote(str(done.log))}"
    raise MeshkitError(f"{done.program} failed: {first}", hint=hint, detail="\n".join(others), scope=done.scope)
