"""Test that bugs in pods log their stacks without values."""

import json
import subprocess
import sys

import pytest

from meshkit.base.pod import log
from meshkit.clusters.programs import zip_archives
from meshkit.diagnosis.capture import capture_container
from meshkit.diagnosis.trace.exposed.collect import exposed_tracer
from meshkit.diagnosis.trace.plain.collect import source_access
from meshkit.probes.bandwidth import transfers
from meshkit.probes.control.agent_program import AGENT
from meshkit.services.expose import proxy_objects

SECRET = "private-token"
PROGRAMS = [
    AGENT,
    source_access.PROGRAM,
    capture_container.PROGRAM,
    exposed_tracer.PROGRAM,
    proxy_objects.PROGRAM,
    transfers.PROGRAM,
]
BROKEN_MODULE = """
import sys, threading

class Resource:
    def __del__(self):
        raise IndexError(sys.argv[1])

def work():
    raise KeyError(sys.argv[1])

def main():
    for _ in range(100):
        thread = threading.Thread(target=work, name="worker")
        thread.start()
        thread.join()
    Resource()
    int(sys.argv[1])
"""


def fail(error, cause=None):
    raise error from cause


def catch(function, *arguments):
    try:
        function(*arguments)
    except Exception as error:  # noqa: BLE001 - the tests need its traceback
        return error
    raise AssertionError


def list_types(error):
    lines = log.format_bug(error).splitlines()
    return [line.strip() for line in lines if line.endswith(("Error", "Group"))]


def read_bugs(text):
    assert SECRET not in text
    return [json.loads(line) for line in text.splitlines()]


def run_python(*arguments, **options):
    command = [sys.executable, "-S", *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False, **options)


def test_bug_has_frames_and_type_but_no_values():
    error = catch(fail, KeyError(SECRET))
    error.add_note(SECRET)

    assert log.format_bug(error).splitlines() == [
        f"  {__file__}:{catch.__code__.co_firstlineno + 2} in catch",
        f"  {__file__}:{fail.__code__.co_firstlineno + 1} in fail",
        "KeyError",
    ]


def test_bug_includes_causes_contexts_and_members():
    cause = catch(fail, KeyError(SECRET))
    cause.__suppress_context__ = False
    cause.__context__ = OSError(0, SECRET, SECRET)
    group = ExceptionGroup(
        SECRET, [catch(fail, ValueError(SECRET), cause), SyntaxError(SECRET, (SECRET, 1, 1, SECRET))]
    )

    assert list_types(group) == ["ExceptionGroup", "OSError", "KeyError", "ValueError", "SyntaxError"]
    assert SECRET not in log.format_bug(group)


def test_cycle_of_causes_ends():
    first = KeyError()
    first.__cause__ = catch(fail, ValueError(), first)

    assert list_types(first) == ["ValueError", "KeyError"]


def test_deep_stack_keeps_innermost_frames():
    def descend(depth):
        return descend(depth - 1) if depth else fail(KeyError())

    lines = log.format_bug(catch(descend, 200)).splitlines()

    assert len(lines) == log.MAX_FRAMES + 2
    assert lines[-2].endswith(" in fail")


def test_repeated_bug_is_logged_again_only_after_quiet_time(capsys, monkeypatch):
    bugs = log.BugLog()
    for number in range(5):
        bugs.add("task", catch(fail, KeyError(number)))
    monkeypatch.setattr(log, "QUIET_S", 0)
    bugs.add("task", catch(fail, KeyError()))

    assert [each["skipped"] for each in read_bugs(capsys.readouterr().err)] == [0, 4]


def test_number_of_different_bugs_is_limited(capsys):
    bugs = log.BugLog()
    for number in range(100):
        bugs.add("task", type(f"Error{number}", (Exception,), {})())

    assert len(read_bugs(capsys.readouterr().err)) == log.MAX_BUGS


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda each: each.module)
def test_each_program_logs_uncaught_bugs_once(program, tmp_path):
    module = program.module.replace(".", "/") + ".py"
    files = zip_archives.read(program.archive) | {module: BROKEN_MODULE.encode()}
    (tmp_path / "program.zip").write_bytes(zip_archives.write(files))

    done = run_python("-I", tmp_path / "program.zip", SECRET)

    bugs = read_bugs(done.stderr)
    assert [(each["task"], each["stack"][-1]) for each in bugs] == [
        ("worker", "KeyError"),
        ("finalizer", "IndexError"),
        ("main", "ValueError"),
    ]
    assert bugs[0]["stack"][-2].endswith(f"{module}:9 in work")
    assert done.returncode == 1


@pytest.mark.parametrize("entry", [["agent.zip"], ["-m", "meshkit.probes.pod"]], ids=["daemon", "child"])
def test_unchanged_agent_logs_bug_without_its_message(entry, tmp_path):
    (tmp_path / "agent.zip").write_bytes(AGENT.archive)

    done = run_python(*entry, "collect", "--config", SECRET, cwd=tmp_path, env={"PYTHONPATH": "agent.zip"})

    (bug,) = read_bugs(done.stderr)
    assert bug["stack"][-1] == "FileNotFoundError"
    assert any("node_collector.py" in line and line.endswith(" in serve") for line in bug["stack"])
