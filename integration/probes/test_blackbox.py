"""Give equivalent configurations and the same servers to blackbox_exporter and to meshkit, and compare the verdicts."""

import re
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlencode

import pytest
import yaml
from bench import probers
from datapath.programs import HOST, serve
from probes.blackbox_pairs import Pair
from probes.blackbox_servers import Servers
from protocols.servers import create_folder

from linux_only import require_programs
from meshkit import Fleet
from probes import blackbox_imports

pytestmark = pytest.mark.long

TEXT = Path(__file__).with_name("blackbox_cases.yaml").read_text()
GUIDE = Path(__file__).parents[2] / "docs/guides/blackbox-exporter.md"
TIMEOUT = "4s"
INCOMPLETE_IMPORTS = ("http_json_cel_match", "icmp_example")
"""The import reports that it leaves out CEL and source addresses."""


@pytest.fixture(scope="module")
def servers():
    require_programs("nginx", "tinyproxy", "dovecot", "aiosmtpd")
    program = probers.build("blackbox_exporter")
    with ExitStack() as stack:
        made = Servers(stack.enter_context(create_folder()), stack)
        stack.enter_context(pytest.MonkeyPatch.context()).setenv("SSL_CERT_FILE", str(made.folder / "ca"))
        modules = {
            name: {"prober": next(iter(case["blackbox"])), "timeout": TIMEOUT, **case["blackbox"]}
            for name, case in yaml.safe_load(made.fill(TEXT)).items()
        }
        file = made.write("blackbox.yaml", yaml.safe_dump({"modules": modules}))
        port = made.reserve("blackbox")
        options = (f"--config.file={file}", f"--web.listen-address={HOST}:{port}")
        stack.enter_context(serve(port, "env", f"SSL_CERT_FILE={made.folder}/ca", program, *options))
        yield made


def add_host(target):
    return re.sub(r"(^|//)(\d+)(/|$)", rf"\g<1>{HOST}:\2\3", target)


def ask_blackbox(servers, module, target):
    query = urlencode({"module": module, "target": target})
    metrics = probers.read(f"http://{HOST}:{servers.values['blackbox']}/probe?{query}")
    assert [name for name in re.findall(r"# TYPE (\w+)", metrics) if f"`{name}`" not in GUIDE.read_text()] == []
    return "probe_success 1\n" in metrics


def ask_meshkit(servers, entry, target):
    ((mechanism, fields),) = entry.items()
    destination = f"dns://{target}" if mechanism == "dns" else target
    fleet = Fleet(state_dir=servers.folder / "state")
    report = fleet.probe("local", destination, mechanism=mechanism, target=fields, count=1, timeout=TIMEOUT)
    (summary,) = report.summaries.values()
    assert report.succeeded == (not summary.failed)
    assert servers.secret not in repr(report)
    return summary.main_reason


@pytest.mark.parametrize("name", yaml.safe_load(TEXT))
def test_verdicts_agree(servers, name):
    case = yaml.safe_load(servers.fill(TEXT))[name]
    expected = dict.fromkeys(case["working"], (True, ""))
    expected |= {target: (False, reason) for target, reason in case["broken"].items()}
    expected |= {target: (True, reason) for target, reason in case.get("stricter", {}).items()}
    found = {}
    for short in expected:
        target = add_host(short)
        found[short] = ask_blackbox(servers, name, target), ask_meshkit(servers, case["meshkit"], target)
    assert found == expected
    assert len(case["broken"]) >= 2


@pytest.mark.parametrize("name", yaml.safe_load(TEXT))
def test_imported_module_gives_same_verdicts(servers, name, tmp_path):
    case = yaml.safe_load(servers.fill(TEXT))[name]
    module = {"prober": next(iter(case["blackbox"])), **case["blackbox"]}
    targets = [*case["working"], *case["broken"]]
    pairs = {f"m{number}": Pair(module, add_host(target), None) for number, target in enumerate(targets)}
    result, entries = blackbox_imports.import_pairs(pairs, tmp_path, TIMEOUT)
    assert bool(result.omissions) == (name in INCOMPLETE_IMPORTS)
    if not result.omissions:
        samples = blackbox_imports.ask_meshkit(result, entries)
        assert [target for key, target in zip(pairs, targets, strict=True) if samples[key].ok] == case["working"]
