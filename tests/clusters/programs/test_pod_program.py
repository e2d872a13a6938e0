"""Test how programs and their libraries are packed, and that they run without installed packages."""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from fakes.federation import described
from fakes.local_pods import adapt_command
from linux_only import needs_linux
from meshkit.base.errors import MeshkitError
from meshkit.base.model.exposure import Place
from meshkit.base.yaml.yaml_writer import dump_yaml
from meshkit.clusters.programs import pod_program, zip_archives
from meshkit.clusters.programs.pod_program import PACKAGE
from meshkit.diagnosis.capture import capture_container
from meshkit.diagnosis.trace.exposed.collect import exposed_tracer
from meshkit.diagnosis.trace.plain.collect import source_access
from meshkit.probes.bandwidth import transfers
from meshkit.probes.control.agent_program import AGENT
from meshkit.services.exports import export_objects
from meshkit.services.expose import proxy_objects
from meshkit.services.expose.pod.proxy_names import PROGRAM_MAP
from meshkit.services.sites import junction_objects, site_units

SMALL = [
    capture_container.PROGRAM,
    proxy_objects.PROGRAM,
    junction_objects.PROGRAM,
    site_units.PROGRAM,
    exposed_tracer.PROGRAM,
    source_access.PROGRAM,
    transfers.PROGRAM,
]
FEDERATION = described()
PROXY_MODULE = "services/expose/pod/proxy_main.py"
PRINT_AGENT = """
import sys
from meshkit.probes.control.agent_program import AGENT
sys.stdout.buffer.write(AGENT.archive)
"""
IMPORT_ALL = """
import importlib, sys, zipfile
sys.path.insert(0, sys.argv[1])
for name in zipfile.ZipFile(sys.argv[1]).namelist():
    if name != "__main__.py":
        importlib.import_module(name.removesuffix(".py").removesuffix("/__init__").replace("/", "."))
assert callable(sys.modules[sys.argv[2]].main)
"""
LATE_IMPORT = b"""
import os, sys
def main():
    os.replace(sys.argv[1], sys.argv[0])
    import meshkit.late
"""


def run_python(*arguments, **options):
    return subprocess.run([sys.executable, *arguments], capture_output=True, timeout=120, check=False, **options)


@pytest.fixture
def package(tmp_path, monkeypatch):
    """Pack a copy of the proxy's modules, which a test can edit."""
    for path in (path for pattern in proxy_objects.PROGRAM.files for path in PACKAGE.parent.glob(pattern)):
        copy = tmp_path / path.relative_to(PACKAGE)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, copy)
    monkeypatch.setattr("meshkit.clusters.programs.pod_program.PACKAGE", tmp_path)
    return tmp_path


@pytest.fixture
def create_proxies(monkeypatch):
    """Return a function that packs the program again, and returns the proxies' objects by kind and name."""

    def create():
        monkeypatch.setattr(proxy_objects, "PROGRAM", replace(proxy_objects.PROGRAM))
        objects = proxy_objects.create_objects(FEDERATION, FEDERATION.primary, Place("aks", "shop"))
        return {(each["kind"], each["metadata"]["name"]): each for each in objects}

    return create


@needs_linux("the programs of pods")
@pytest.mark.parametrize("program", SMALL, ids=lambda each: each.module)
def test_archive_has_all_imports(program, tmp_path):
    (tmp_path / "program.zip").write_bytes(zip_archives.write(zip_archives.read(program.archive)))
    done = run_python("-IS", "-c", IMPORT_ALL, tmp_path / "program.zip", program.module)
    assert done.returncode == 0, done.stderr


def test_config_map_of_a_program_has_the_same_text_as_any_other_object(create_proxies):
    found = create_proxies()["ConfigMap", PROGRAM_MAP]
    other = {key.replace("binaryData", "otherData"): value for key, value in found.items()}
    assert dump_yaml(found) == dump_yaml(other).replace("otherData:", "binaryData:")


def test_logged_line_numbers_are_those_of_source(tmp_path):
    (tmp_path / "agent.zip").write_bytes(AGENT.archive)

    done = run_python("-IS", "agent.zip", "collect", "--config", "missing.json", cwd=tmp_path)

    number = re.findall(rb"meshkit/probes/pod/agent_commands.py:(\d+) in", done.stderr)[-1]
    lines = (PACKAGE / "probes/pod/agent_commands.py").read_text().splitlines()
    assert "node_collector.serve(" in lines[int(number) - 1]


@needs_linux("the programs of pods")
@pytest.mark.parametrize("program", [proxy_objects.PROGRAM, export_objects.PROGRAM], ids=lambda each: each.module)
def test_process_keeps_its_archive_when_kubelet_replaces_it(program, tmp_path):
    files = zip_archives.read(program.archive) | {program.module.replace(".", "/") + ".py": LATE_IMPORT}
    write = zip_archives.write_nested if program.is_nested else zip_archives.write
    (tmp_path / "old.zip").write_bytes(write(files | {"meshkit/late.py": b"print('old')"}))
    (tmp_path / "new.zip").write_bytes(zip_archives.write({"meshkit/late.py": b"print('new')"}))

    done = run_python("-IS", "old.zip", "new.zip", cwd=tmp_path)

    assert done.stdout == b"old\n", done.stderr


def test_installed_libraries_do_not_change_archive(tmp_path):
    for name in ("dns", "h2", "hpack", "hyperframe"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").write_text("__version__ = '99'\n")

    done = run_python("-c", PRINT_AGENT, env=os.environ | {"PYTHONPATH": str(tmp_path)})

    assert done.stdout == AGENT.archive, done.stderr


def test_line_endings_and_hidden_files_change_no_object_of_proxies(package, create_proxies):
    before = create_proxies()
    for path in list(package.rglob("*.py")):
        path.write_bytes(path.read_bytes().replace(b"\n", b"\r\n"))
        path.with_name(f"._{path.name}").write_bytes(b"\0\5\x16\7\xff")

    assert create_proxies() == before


def test_code_changes_pod_template_of_proxies(package, create_proxies):
    deployment = ("Deployment", proxy_objects.PROXY)
    before = create_proxies()[deployment]["spec"]["template"]
    module = package / PROXY_MODULE
    module.write_text(module.read_text() + "LIMIT = 1\n")

    assert create_proxies()[deployment]["spec"]["template"] != before


def test_threads_share_one_archive():
    program = replace(source_access.PROGRAM)
    with ThreadPoolExecutor(4) as pool:
        archives = list(pool.map(lambda _: program.archive, range(4)))

    assert all(each is archives[0] for each in archives)


def test_digest_depends_on_files():
    program = capture_container.PROGRAM
    assert replace(program, excluded=("meshkit/diagnosis/capture/pod/captured_packets.py",)).digest != program.digest


@pytest.mark.parametrize("change", [{"files": ("dns/*.py",)}, {"libraries": ("yaml/*",)}], ids=str)
def test_pattern_never_matches_installed_package(change):
    with pytest.raises(MeshkitError, match=r"no file (dns|yaml)/\*") as raised:
        _ = replace(AGENT, **change).digest
    assert raised.value.hint == pod_program.INSTALL_HINT


@needs_linux("the program of a pod")
def test_loader_passes_arguments_and_rest_of_stdin():
    program = source_access.PROGRAM
    name = f"meshkit-test-{uuid.uuid4().hex}"
    command = adapt_command(program.create_loader_command(name))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as heartbeats:
        heartbeats.bind(f"\0{name}")
        heartbeats.settimeout(120)
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            process.stdin.write(program.archive + b"[]\n")
            process.stdin.flush()
            assert heartbeats.recv(1)
            assert process.stdout.readline() == b"[]\n"


@pytest.fixture
def path(tmp_path, monkeypatch):
    monkeypatch.setattr(pod_program, "LIBRARIES_PATH", tmp_path / "libraries.zip")
    return pod_program.LIBRARIES_PATH


def test_missing_copy_is_error_with_hint(path):
    with pytest.raises(MeshkitError) as raised:
        pod_program.read_library_files()

    assert raised.value.text == f"can't read the libraries for pods in {path}: No such file or directory"
    assert raised.value.hint.endswith("scripts/setup --python")


def test_damaged_copy_is_error_with_hint(path):
    path.write_bytes(b"PK\3\4")

    with pytest.raises(MeshkitError, match="are damaged") as raised:
        pod_program.read_library_files()

    assert raised.value.hint == pod_program.INSTALL_HINT
