"""Test one-off probe runs, which use stdin and stdout."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import IO, Any

import pytest

from meshkit.probes.evaluation.probe_summary import Summary, merge_summaries
from meshkit.probes.mechanisms.udp import UdpTarget
from meshkit.probes.probe import Probe
from meshkit.probes.sample import Series
from probes.pod.agents import probe

ARGV = [sys.executable, "-m", "meshkit.probes.pod", "run"]


@contextmanager
def running(request: Any) -> Iterator[subprocess.Popen[bytes]]:
    """Start a run with a request, and keep its input open."""
    with subprocess.Popen(ARGV, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdin
        process.stdin.write(json.dumps(request).encode() + b"\n")
        process.stdin.flush()
        try:
            yield process
        finally:
            process.kill()


def _answers(process: subprocess.Popen[bytes]) -> list[dict[str, Any]]:
    assert process.stdout
    return [json.loads(line) for line in process.stdout]


def test_run_writes_windows_and_end(target: int) -> None:
    request = {"probes": [probe("p", target)], "count": 10, "window_s": 0.2}
    with running(request) as process:
        answers = _answers(process)
        assert process.wait(10) == 0
    windows = [Summary.from_json(wire) for answer in answers for wire in answer.get("windows", ())]
    assert len(windows) > 1
    assert sum(window.sent for window in windows) == 10
    assert answers[-1] == {"end": True}


def test_run_raises_limit_for_open_files() -> None:
    # Shells and container runtimes often set a low soft limit for open files.
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 0))
        target = UdpTarget(*silent.getsockname())
        series = Series("aks", "eks", "silent", "udp")
        probes = [Probe(f"p{n}", series, target, 0.1, 1.0).as_json() for n in range(200)]
        request = json.dumps({"probes": probes, "count": 1}).encode() + b"\n"
        command = ["prlimit", "--nofile=64:4096", *ARGV]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            assert process.stdin
            process.stdin.write(request)
            process.stdin.flush()
            answers = _answers(process)
    windows = [Summary.from_json(wire) for answer in answers for wire in answer.get("windows", ())]
    assert merge_summaries(windows)[series].reasons == {"timeout_reply": 200}


def test_run_ends_after_time(target: int) -> None:
    with running({"probes": [probe("p", target)], "for_s": 0.5}) as process:
        answers = _answers(process)
        assert process.wait(10) == 0
    assert sum(Summary.from_json(wire).sent for answer in answers[:-1] for wire in answer["windows"]) >= 5


def test_end_of_input_cancels_run(target: int) -> None:
    with running({"probes": [probe("p", target)], "window_s": 0.1}) as process:
        assert process.stdin
        assert process.stdout
        assert "windows" in json.loads(process.stdout.readline())
        process.stdin.close()
        answers = _answers(process)
        assert process.wait(10) == 0
    assert "end" in answers[-1]


def test_run_ends_when_reader_closes_pipe(target: int) -> None:
    with running({"probes": [probe("p", target)], "window_s": 0.1}) as process:
        assert process.stdout
        process.stdout.readline()
        process.stdout.close()
        assert process.wait(10) == 0


@pytest.mark.parametrize(
    ("line", "said"),
    [
        pytest.param(b"", "no request received on stdin", id="nothing"),
        pytest.param(b'{"probes": []}', "does not end with a newline", id="half a line"),
        pytest.param(b"\x00\xff\xfe\n", "invalid request", id="bytes"),
        pytest.param(b"[" * 200_000 + b"\n", "invalid request", id="nested too deeply"),
        pytest.param(b"3\n", "invalid request", id="a number"),
        pytest.param(b'{"probes": [{}]}\n', "invalid request", id="an empty probe"),
        pytest.param(b'{"probes": [], "identities": {"a": {"cert": ""}}}\n', "invalid request", id="half an identity"),
    ],
)
def test_invalid_request_returns_one_line(line: bytes, said: str) -> None:
    done = subprocess.run(ARGV, input=line, capture_output=True, timeout=20, check=False)
    (answer,) = [json.loads(answer) for answer in done.stdout.splitlines()]
    assert said in answer["error"]
    assert "\n" not in answer["error"]
    assert (done.returncode, done.stderr) == (2, b"")


def test_large_request_is_not_read_completely() -> None:
    with subprocess.Popen(ARGV, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin
        assert process.stdout
        with pytest.raises(BrokenPipeError):
            _write(process.stdin, 64 << 20)
        assert "larger than" in json.loads(process.stdout.readline())["error"]
        with suppress(BrokenPipeError):
            process.stdin.close()


def _write(pipe: IO[bytes], size: int) -> None:
    for _ in range(size >> 20):
        pipe.write(b" " * (1 << 20))
        pipe.flush()


def test_errors_contain_no_key() -> None:
    secret = "-----BEGIN PRIVATE KEY----- canary"
    for identity in ({"key": secret, "cert": ""}, secret):
        line = json.dumps({"probes": [], "identities": {"a": identity}}).encode() + b"\n"
        done = subprocess.run(ARGV, input=line, capture_output=True, timeout=20, check=False, env=dict(os.environ))
        assert b"error" in done.stdout
        assert b"canary" not in done.stdout + done.stderr
