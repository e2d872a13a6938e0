"""Run meshkit, blackbox_exporter and cloudprober with the same targets and intervals."""

from __future__ import annotations

import contextlib
import json
import os
import re
import subprocess
import time
import urllib.request
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench import https_server
from bench.ground import OTHER_CORE, PARTS, PROBER_CORE, Ground, cpu_s, end
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Observer, ignore
from meshkit.lab import toolchain
from meshkit.lab.lab_processes import wait_until

PORTS = {"tcp": 7001, "http": 7002, "udp": 7003, "https": https_server.PORT}
BLACKBOX_PORT = 9215
CLOUDPROBER_PORT = 9313
TOOLS = (
    toolchain.Module("blackbox", {"blackbox_exporter": "github.com/prometheus/blackbox_exporter"}, 60),
    toolchain.Module("cloudprober", {"cloudprober": "github.com/cloudprober/cloudprober/cmd/cloudprober"}, 120),
)
"""The probing tools from other projects."""

TIMEOUT_S = 1.0
WARM_UP_S = 2.0
DEPTH = 100
"""Maximum number of simultaneous probes in blackbox_exporter, because further probes would only wait."""

MODULES = """\
modules:
  tcp: {prober: tcp, timeout: 2s, tcp: {preferred_ip_protocol: ip4}}
  http: {prober: http, timeout: 2s, http: {preferred_ip_protocol: ip4}}
  icmp: {prober: icmp, timeout: 2s, icmp: {preferred_ip_protocol: ip4}}
  https:
    prober: http
    timeout: 2s
    http:
      preferred_ip_protocol: ip4
      authorization: {credentials_file: FOLDER/token}
      tls_config: {ca_file: FOLDER/ca.pem, server_name: NAME}
"""


def build(name: str, observe: Observer = ignore) -> Path:
    """Return the path of a tool in TOOLS. Build the tool if it is not in the cache."""
    module = next(module for module in TOOLS if name in module.packages)
    toolchain.build(module, module.packages, observe)
    return module.folder / name


@dataclass(frozen=True)
class Load:
    """The work of a prober: ``rate`` probes per second, spread over all targets."""

    mechanism: str
    hosts: Sequence[str]
    rate: float
    seconds: float

    @property
    def interval_s(self) -> float:
        """Return the interval between two probes of a host in seconds."""
        return len(self.hosts) / self.rate


@dataclass(frozen=True)
class Score:
    """The numbers of successful and failed probes, and the prober's CPU time and running time in seconds."""

    ok: int
    failed: int
    cpu_s: float
    wall_s: float

    @property
    def per_cpu_s(self) -> float:
        """Return the number of successful probes per second of CPU time."""
        return self.ok / self.cpu_s if self.cpu_s else 0.0


def loopback(count: int) -> list[str]:
    """Return loopback addresses, which work without configuration."""
    return [f"127.{1 + place // 62500}.{place // 250 % 250}.{1 + place % 250}" for place in range(count)]


def target(mechanism: str, host: str) -> dict[str, Any]:
    """Return a target in the form that meshkit's engine expects."""
    if mechanism == "https":
        secure = {"server_name": https_server.NAME, "roots": {"file": "ca.pem"}, "auth": {"bearer": {"file": "token"}}}
        return {"url": f"https://{host}:{PORTS['https']}/", **secure}
    if mechanism == "http":
        return {"url": f"http://{host}:{PORTS['http']}/"}
    return {"host": host, "port": PORTS[mechanism]} if mechanism in PORTS else {"host": host}


def drive(ground: Ground, wanted: dict[str, Any], *, core: int, namespace: str = "") -> dict[str, Any]:
    """Run meshkit's engine in its own process (``driver``), and return the results."""
    if wanted["mechanism"] == "https":
        wanted = wanted | {"mechanism": "http", "folder": str(ground.folder)}
    process = ground.start(
        ground.python, "-m", "bench.driver", core=core, namespace=namespace, cwd=PARTS.parent,
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=os.environ | {"PYTHONPATH": str(PARTS.parents[1])},
    )  # fmt: skip
    output, _ = process.communicate(json.dumps(wanted))
    if process.returncode:
        raise MeshkitError("meshkit's probe engine failed", detail=ground.log(Path(ground.python).name))
    answer: dict[str, Any] = json.loads(output)
    return answer


def meshkit(ground: Ground, load: Load) -> Score:
    """Measure meshkit's engine."""
    targets = [target(load.mechanism, host) for host in load.hosts]
    wanted = {"mechanism": load.mechanism, "targets": targets, "interval_s": load.interval_s,
              "timeout_s": TIMEOUT_S, "for_s": load.seconds}  # fmt: skip
    seen = drive(ground, wanted, core=PROBER_CORE)
    return Score(seen["ok"], sum(seen["reasons"].values()) - seen["ok"], seen["cpu_s"], seen["wall_s"])


def blackbox(ground: Ground, load: Load) -> Score:
    """Measure blackbox_exporter. meshkit's probe engine runs on the other CPU core and requests the probes."""
    process = start_blackbox(ground)
    targets = [{"url": blackbox_url(load.mechanism, host), "contains": "probe_success 1\n"} for host in load.hosts]
    wanted = {"mechanism": "http", "targets": targets, "interval_s": load.interval_s, "timeout_s": 5.0,
              "for_s": load.seconds, "limit": DEPTH}  # fmt: skip
    before = cpu_s(process.pid)
    seen = drive(ground, wanted, core=OTHER_CORE)
    used = cpu_s(process.pid) - before
    end(process)
    return Score(seen["ok"], sum(seen["reasons"].values()) - seen["ok"], used, seen["wall_s"])


def start_blackbox(ground: Ground, namespace: str = "") -> subprocess.Popen[str]:
    """Start blackbox_exporter and wait until it responds."""
    config = ground.folder / "blackbox.yml"
    config.write_text(
        MODULES.replace("NAME", https_server.NAME).replace("FOLDER", str(ground.folder)), encoding="utf-8"
    )
    listen = f"--web.listen-address=127.0.0.1:{BLACKBOX_PORT}"
    argv = (build("blackbox_exporter"), f"--config.file={config}", listen, "--log.level=error")
    process = ground.start(*argv, core=PROBER_CORE, namespace=namespace)
    if not namespace:
        wait_for(f"http://127.0.0.1:{BLACKBOX_PORT}/-/healthy")
    return process


def blackbox_url(mechanism: str, host: str) -> str:
    """Return the URL that makes blackbox_exporter send one probe."""
    address = f"{host}:{PORTS[mechanism]}" if mechanism in PORTS else host
    address = f"{mechanism}://{address}/" if mechanism in ("http", "https") else address
    return f"http://127.0.0.1:{BLACKBOX_PORT}/probe?module={mechanism}&target={address}"


def cloudprober(ground: Ground, load: Load) -> Score:
    """Measure cloudprober. The results are differences between two readings of its counters."""
    process = start_cloudprober(ground, load, export_s=1.0)
    url = f"http://127.0.0.1:{CLOUDPROBER_PORT}/metrics"
    wait_for(url, lambda text: counter(text, "success") > 0)
    time.sleep(WARM_UP_S)
    text = read(url)
    used = cpu_s(process.pid)
    begin = time.monotonic()
    time.sleep(load.seconds)
    after = read(url)
    used = cpu_s(process.pid) - used
    wall_s = time.monotonic() - begin
    end(process)
    ok = counter(after, "success") - counter(text, "success")
    return Score(ok, max(0, counter(after, "total") - counter(text, "total") - ok), used, wall_s)


def start_cloudprober(
    ground: Ground, load: Load, export_s: float, namespace: str = "", file: Path | None = None
) -> subprocess.Popen[str]:
    """Start cloudprober with one probe for all hosts."""
    kinds = {"tcp": "TCP", "http": "HTTP", "https": "HTTP", "udp": "UDP", "icmp": "PING"}
    interval_ms = max(1, round(load.interval_s * 1000))
    options = {"icmp": "ping_probe { packets_per_probe: 1 }", "udp": f"udp_probe {{ port: {PORTS['udp']} }}"}
    port = PORTS.get(load.mechanism)
    options |= {name: f"{name}_probe {{ port: {port} }}" for name in ("tcp", "http")}
    options["https"] = f"""http_probe {{
    scheme: HTTPS port: {port}
    header {{ key: "Authorization" value: "Bearer {https_server.TOKEN}" }}
    tls_config {{ ca_cert_file: "{ground.folder}/ca.pem" server_name: "{https_server.NAME}" }}
  }}"""
    surfacer = f'surfacer {{ type: FILE file_surfacer {{ file_path: "{file}" }} }}' if file else ""
    config = ground.folder / "cloudprober.cfg"
    config.write_text(
        f"""probe {{
  name: "bench" type: {kinds[load.mechanism]}
  targets {{ host_names: "{",".join(load.hosts)}" }}
  interval_msec: {interval_ms} timeout_msec: {max(1, interval_ms - 1)}
  stats_export_interval_msec: {max(interval_ms, round(export_s * 1000))}
  {options[load.mechanism]}
}}
port: {CLOUDPROBER_PORT}
host: "127.0.0.1"
surfacer {{ type: PROMETHEUS }}
{surfacer}
""",
        encoding="utf-8",
    )
    argv = (build("cloudprober"), f"--config_file={config}", "--min_log_level=ERROR")
    return ground.start(*argv, core=PROBER_CORE, namespace=namespace)


def counter(text: str, name: str) -> int:
    """Return the sum of a counter over all targets."""
    return sum(int(float(value)) for value in re.findall(rf"^{name}{{[^}}]*}} ([0-9.e+]+)", text, re.MULTILINE))


def read(url: str) -> str:
    """Return the text of a page."""
    with urllib.request.urlopen(url, timeout=5) as page:  # noqa: S310, an address of our own
        text: str = page.read().decode()
    return text


def wait_for(url: str, good: Callable[[str], bool] = bool) -> None:
    """Wait until a page exists and meets the condition."""

    def is_good() -> bool:
        with contextlib.suppress(OSError):
            return good(read(url))
        return False

    wait_until(is_good, 60, f"the expected response from {url}")


ALL: dict[str, Callable[[Ground, Load], Score]] = {
    "meshkit": meshkit,
    "blackbox": blackbox,
    "cloudprober": cloudprober,
}
