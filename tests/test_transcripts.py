"""Test how integration/test_readme.py reads the docs' outputs, and compares them with real ones."""

from __future__ import annotations

import os

import pytest
from transcripts import Step, compare, parse, rename, run_in_terminal

SHOWN = """\
aks/shop to eks/shop/backend:8080
  ✔ proxies      2 of 2 are ready in pod proxy-74cfcb695c-c7tvs
  ✔ network      72.7 ms  31 of 31 connections to 10.99.2.1:443, mesh +2.2 ms, loss 0%
  ? application  0 of 13 got HTTP status 200 from 1.14.11 until 2027-12-30, p50<50ms

healthy (1.0 s)
"""


def test_parse_returns_commands_with_outputs_and_exit_codes():
    text = "```sh\nnot shown\n```\n\n```console\n$ one\n$ two 'a b'    # exit code 1\nfirst\n\nsecond\n```\nprose\n"
    assert parse("page.md", text + "```console\n$ three\nthird\n```\n") == [
        Step("page.md", 6, "one", "", 0),
        Step("page.md", 7, "two 'a b'", "first\n\nsecond\n", 1),
        Step("page.md", 14, "three", "third\n", 0),
    ]


@pytest.mark.parametrize("block", ["output\n", "output\n$ command\n"])
def test_parse_rejects_output_without_command(block):
    with pytest.raises(ValueError, match="doesn't start with a command"):
        parse("page.md", f"```console\n{block}```\n")


def test_rename_replaces_only_whole_words():
    assert rename("t-aks/shop mesh-probe-t-aks t-aksx", {"t-aks": "aks"}) == "aks/shop mesh-probe-aks t-aksx"


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("72.7 ms", "455 µs"),
        ("1.0 s", "2 min"),
        ("+2.2 ms", "-0.1 ms"),
        ("10.99.2.1", "10.99.14.1"),
        ("74cfcb695c-c7tvs", "556fdccc7-p7zhn"),
        ("1.14.11", "1.22.7"),
        ("2027-12-30", "2028-01-02"),
        ("31 of 31", "28 of 28"),
        ("0 of 13", "0 of 11"),
        ("network      ", "network "),
        ("\n\n", "\n"),
    ],
)
def test_compare_ignores_what_varies(old, new):
    assert old in SHOWN
    assert compare(SHOWN, SHOWN.replace(old, new)) == ""


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("healthy", "unhealthy"),
        ("✔ network", "✘ network"),
        ("aks/shop", "eks/shop"),
        (":8080", ":80"),
        (":443", ":8443"),
        ("status 200", "status 503"),
        ("2 of 2", "1 of 1"),
        ("31 of 31", "30 of 31"),
        ("31 of 31", "0 of 31"),
        ("31 of 31", "31 of 310"),
        ("0 of 13", "10 of 13"),
        ("loss 0%", "loss 5%"),
        ("p50<50ms", "p50<60ms"),
        ("72.7 ms", ""),
        ("pod proxy-", "pod gateway-"),
        ("(1.0 s)", "(1.0 s) but slow"),
        ("healthy (1.0 s)\n", ""),
        ("healthy (1.0 s)\n", "healthy (1.0 s)\nwarning\n"),
        ("aks/shop", "warning\naks/shop"),
    ],
)
def test_compare_reports_other_changes(old, new):
    assert old in SHOWN
    assert compare(SHOWN, SHOWN.replace(old, new))
    assert compare(SHOWN.replace(old, new), SHOWN)


@pytest.mark.parametrize(
    ("shown", "real", "is_match"),
    [
        ("a\n...\nd", "a\nb\nc\nd", True),
        ("a\n...\nd", "a\nd", True),
        ("...\nb\n...", "a\nb\nc", True),
        ("a\n...\nd", "a\nb\nd\ne", False),
        ("...\nb\n...", "a\nab\nc", False),
        ("...\nb\n...\na\n...", "a\nb", False),
        ("a in ...\nb", "a in /tmp\nb", True),
        ("a in ...\nb", "a in /tmp\nmore\nb", False),
        ("a in ...", "a on /tmp", False),
        ("a.c", "abc", False),
        ("", "", True),
        ("", "a", False),
    ],
)
def test_compare_skips_only_gaps(shown, real, is_match):
    assert (compare(shown, real) == "") == is_match


def test_compare_names_wrong_line():
    assert compare("a\nb in 3 s", "a\nc in 4 s").splitlines()[-2:] == ["-b in DURATION", "+c in DURATION"]


def test_run_in_terminal_returns_exit_code_and_both_streams(tmp_path):
    command = "test -t 1; test -t 2; echo one; echo two >&2; exit 3"
    assert run_in_terminal(command, tmp_path, os.environ, 60) == (3, "one\ntwo\n")
