"""Test that no exception of a thread gets lost."""

import ast
import http.client
import threading
from pathlib import Path

import pytest

from meshkit.base.errors import MeshkitError
from meshkit.base.pod import pod_server
from meshkit.base.process import threads
from meshkit.cli import output_filter
from meshkit.clusters import concurrent_calls, session
from meshkit.lab.lab_processes import wait_until

SOURCE = Path(threads.__file__).parents[2]
STORES_EXCEPTIONS = {"ThreadPoolExecutor", "ProcessPoolExecutor", "Future", "ensure_future", "create_task"}
READ_RESULTS = {
    "clusters/wrappers/shared_reads.py": "raises the exception in the thread that stores it",
    "lab/traffic/api_path.py": "asyncio logs the exception of a task that has no references left",
    "base/process/threads.py": "the pool reads all futures",
    "clusters/backends/helm_command.py": "it reads its only future, and asyncio logs a task's unread exception",
    "clusters/concurrent_calls.py": "each caller reads the future",
    "mesh/keeper/pod/gateway_moves.py": "it reads all results, and the first exception fails the task",
    "lab/lab.py": "it reads all futures, and combines their errors",
    "probes/mechanisms/dns.py": "the probe reads the future, unless it has already failed with a timeout",
    "probes/transport/search_workers.py": "the probe reads the future, unless it has already failed with a timeout",
    "diagnosis/trace/exposed/pod/request_program.py": "it reads all results, and the first exception ends the program",
    "probes/pod/agent_daemon.py": "it reads all results, and the first exception fails the page",
    "services/expose/pod/direct_tests.py": "it reads all results, and the first exception fails the page",
    "services/expose/pod/relay/application_targets.py": "the next connection to the host reads the future",
    "diagnosis/trace/plain/pod/trace_program.py": "it reads all futures, and the first exception ends the program",
}
"""The files that may create futures without ``threads.Pool``."""

IGNORE_EXCEPTIONS = {
    "diagnosis/capture/packet_headers.py": "scapy raises any type for an invalid packet, which is counted as skipped",
    "probes/transport/probe_loop.py": "it closes a probe whose result is already recorded",
}


def find_files(words, is_found):
    """Return the files that have such a node. Parsing only those with one of the words is much quicker."""
    texts = {str(each.relative_to(SOURCE)): each.read_text() for each in SOURCE.rglob("*.py")}
    chosen = {name: text for name, text in texts.items() if any(word in text for word in words)}
    return {name for name, text in chosen.items() if any(map(is_found, ast.walk(ast.parse(text))))}


def creates_future(node):
    return isinstance(node, ast.Call) and ast.unparse(node.func).rpartition(".")[2] in STORES_EXCEPTIONS


def ignores_any_exception(node):
    """Return whether code catches all exceptions, and neither raises nor uses them."""
    if isinstance(node, ast.Call) and ast.unparse(node.func).endswith("suppress"):
        return any(ast.unparse(each) in ("Exception", "BaseException") for each in node.args)
    if isinstance(node, ast.FunctionDef) and node.name == "handle_error":  # socketserver's threads end there
        return not any(isinstance(each, ast.Call) for each in ast.walk(node))
    if isinstance(node, ast.ExceptHandler) and ast.unparse(node.type) in ("Exception", "BaseException"):
        return not node.name and not any(isinstance(each, ast.Raise) for each in ast.walk(node))
    return False


def test_futures_come_from_pool_that_reads_them():
    assert find_files(STORES_EXCEPTIONS, creates_future) - READ_RESULTS.keys() == set()


def test_no_code_ignores_all_exceptions():
    assert find_files(("Exception", "handle_error"), ignores_any_exception) == IGNORE_EXCEPTIONS.keys()


def fail(error):
    raise error


def list_logged(caplog):
    return [type(each.exc_info[1]) for each in caplog.records]


def test_pool_raises_first_exception_and_reports_others(caplog):
    def run():
        with threads.Pool(2) as pool:
            pool.submit(fail, KeyError())
            pool.submit(fail, IndexError())

    with pytest.raises(KeyError):
        run()
    assert list_logged(caplog) == [IndexError]


def test_pool_keeps_exception_of_its_block(caplog):
    def run():
        with threads.Pool(2) as pool:
            pool.submit(fail, KeyError())
            pool.submit(fail, MeshkitError("expected")).result()

    with pytest.raises(MeshkitError):
        run()
    assert list_logged(caplog) == [KeyError]


def test_bug_after_deadline_is_reported(caplog):
    returned = threading.Event()

    def crash_late():
        returned.wait()
        raise KeyError

    _, errors = concurrent_calls.call_all({"late": crash_late}, 0)
    returned.set()
    wait_until(lambda: bool(caplog.records), 10, "the report", poll_s=0.01)
    assert (list(errors), list_logged(caplog)) == (["late"], [KeyError])


def test_second_bug_is_reported(caplog):
    both = threading.Barrier(2)

    def crash():
        both.wait()
        raise KeyError

    with pytest.raises(KeyError):
        concurrent_calls.call_all({1: crash, 2: crash}, cancel=both.abort)
    assert list_logged(caplog) == [KeyError]


def test_stopped_install_reports_its_bug(caplog):
    installs = session.BackgroundInstalls()
    installs.start("aks", lambda _: fail(KeyError()))
    installs.start("eks", lambda _: fail(MeshkitError("stopped")))
    installs.stop()
    assert list_logged(caplog) == [KeyError]


def test_server_logs_bug_of_page_without_its_text(capsys, logged_bugs):
    with pod_server.create_server("127.0.0.1", 0, {"/": lambda _: fail(KeyError("private"))}) as serving:
        client = http.client.HTTPConnection(*serving.server_address)
        client.request("GET", "/")
        serving.handle_request()
        with pytest.raises(http.client.RemoteDisconnected):
            client.getresponse()
        client.close()
    logged = capsys.readouterr().err
    assert ' in fail", "KeyError"]' in logged
    assert isinstance(logged_bugs.pop(), KeyError)
    assert "private" not in logged


def test_command_shows_place_of_unraised_exception_without_its_text():
    notes = []
    text = "private"
    with output_filter.intercept(notes.append, pytest.fail):
        try:
            fail(KeyError(text))
        except KeyError as error:
            threads.report_unraised(error)
    assert [("in fail" in each, each.endswith("KeyError"), text + "'" in each) for each in notes] == [
        (True, True, False)
    ]
