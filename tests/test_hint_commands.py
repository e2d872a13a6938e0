"""Test the commands in all texts of the source with the parsers of meshkit, kubectl and helm.

integration/pasting runs the commands of ``trace`` and ``check`` on clusters.
"""

from __future__ import annotations

import itertools
import re
import shlex
import subprocess
from collections.abc import Iterator
from functools import cache

import pytest
import typer
import yaml

from hint_commands import QUOTED, ROOT, VALUE, find_commands, read_texts
from linux_only import find_lab_tool
from meshkit.base.errors import UsageError
from meshkit.base.process import invocation
from meshkit.diagnosis.trace.engine.cause import PAGE_NAMES
from test_docs import PAGES, SEPARATORS, parse

PLACEHOLDERS = PAGE_NAMES | {"context": QUOTED}
PARTS_OF_COMMANDS = {ROOT / "meshkit/base/process/invocation.py", ROOT / "meshkit/base/kubernetes.py"}
WITHOUT_CLUSTER = re.compile(r"kubectl config |helm pull ")
WITHOUT_NAMESPACE = re.compile(
    r" (-n|-A)\b|\b(nodes?|ns|namespaces?|storageclass(es)?|crds?|constraints"
    r"|clusterrolebinding|validatingadmissionpolicy|can-i)\b"
    rf"|{QUOTED}( (delete |get )?{VALUE}.*)?$"
)
"""Commands with a namespace, for kinds without namespaces, or whose rest only a run knows."""


def _read_all() -> Iterator[tuple[str, str]]:
    for path in sorted(set((ROOT / "meshkit").rglob("*.py")) - PARTS_OF_COMMANDS):
        yield from ((f"{path.relative_to(ROOT)}:{line}", text) for line, text in read_texts(path))
    with (ROOT / "meshkit/base/platforms/platforms.yaml").open(encoding="utf-8") as file:
        yield from (("platforms.yaml", event.value) for event in yaml.parse(file) if hasattr(event, "value"))


def _fill(text: str) -> str:
    return re.sub(r"\{([a-z_]*)\}", lambda found: PLACEHOLDERS.get(found[1], VALUE), text)


@cache
def _find_all() -> dict[str, tuple[str, str]]:
    texts = [(place, _fill(text)) for place, text in _read_all()]
    return {command: (place, text) for place, text in texts for command in find_commands(text)}


def _list_commands(program: str) -> dict[str, tuple[str, str]]:
    """Return the commands of a program, each with one of its places and the whole text."""
    return {command: where for command, where in _find_all().items() if command.startswith(program)}


def _split(command: str) -> list[str]:
    return list(itertools.takewhile(lambda word: word not in SEPARATORS, shlex.split(command)))[1:]


def _find_meshkit_problem(command: str, *, is_complete: bool = True) -> str:
    """Return the parser's error. A value may be an argument, or options that only a run knows."""
    problem = ""
    for variant in (command, re.sub(rf" ({VALUE}|{QUOTED})$", "", command)):
        try:
            parse(tuple(_split(variant)))
        except (typer.TyperException, typer.Exit, UsageError) as error:
            is_incomplete = type(error).__name__ in ("MissingParameter", "Exit")  # Exit follows a group's help
            is_mention = is_incomplete and (not is_complete or command.endswith(" --help"))
            problem = "" if is_mention else problem or f"{type(error).__name__}: {error}"
        else:
            return ""
    return problem


def _find_client_problem(command: str) -> str:
    """Return why a command of kubectl or helm doesn't parse, or may reach the wrong cluster or namespace."""
    if re.search(rf"context {VALUE}(?! -n consul get pods)", command):  # the demo's contexts are lab names
        return "the context is not quoted"
    if not WITHOUT_CLUSTER.match(command):
        if not re.search(r" --(kube-)?context ", command):
            return "no context"
        if not WITHOUT_NAMESPACE.search(command):
            return "no namespace"
    if re.search(r" exec .*-- consul | top |can-i \S+ \w+/", command):
        return "use meshkit consul instead of exec, describe instead of top, and can-i with --subresource"
    known = re.sub(rf"(?<={QUOTED}) {VALUE}.*", "", command)
    words = [find_lab_tool(command.partition(" ")[0]), *itertools.takewhile("--".__ne__, _split(known)), "--help"]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    if done.returncode:
        return done.stderr
    return "unknown subcommand" if "Available Commands:" in done.stdout and " apply -f " not in command else ""


def _describe(problems: dict[str, str]) -> str:
    return "\n".join(f"{command}: {problem}" for command, problem in problems.items() if problem)


def test_meshkit_commands_parse() -> None:
    commands = _list_commands("meshkit")
    problems = {
        f"{place}: {command}": _find_meshkit_problem(command, is_complete=f": {command}" in text)
        for command, (place, text) in commands.items()
    }

    assert not any(problems.values()), _describe(problems)
    assert len(commands) > 50


def test_meshkit_commands_parse_with_options_of_run() -> None:
    """Each command that selects a federation gets --federation, at a place where the parser accepts it."""
    commands = {command for command, (_, text) in _list_commands("meshkit").items() if f": {command}" in text}
    invocation.get().federation = "prod"
    completed = {command: invocation.complete_hint(command) for command in commands}
    accepting = {command for command in commands if not _find_meshkit_problem(f"{command} --federation prod")}
    excepted = re.compile(r"--federation|--help|(federate|render).* -f |^meshkit (demo|deploy|init)\b")

    assert [command for command in completed.values() if _find_meshkit_problem(command)] == []
    assert [command for command in accepting if completed[command] == command and not excepted.search(command)] == []


@pytest.mark.parametrize("program", ["kubectl", "helm"])
def test_client_commands_parse_and_name_their_cluster(program: str) -> None:
    commands = _list_commands(program)
    problems = {f"{place}: {command}": _find_client_problem(command) for command, (place, _) in commands.items()}

    assert not any(problems.values()), _describe(problems)
    assert commands


def test_docs_do_not_run_consul_with_kubectl() -> None:
    assert [page for page, text in PAGES.items() if re.search(r"kubectl .*exec .*-- consul ", text)] == []


@pytest.mark.parametrize(
    "command",
    [
        "kubectl -n consul get pods",
        "kubectl --context aks get pods",
        f"kubectl --context {VALUE} get nodes",
        "kubectl --context aks -n consul logs pod --tails 5",
        "kubectl --context aks -n consul descibe pod",
        "kubectl --context aks -n consul rollout reboot deployment web",
        "kubectl --context aks -n consul exec consul-server-0 -- consul members",
        "kubectl --context aks auth can-i create pods/exec",
        "helm --context aks -n consul rollback consul",
    ],
)
def test_wrong_client_command_is_found(command: str) -> None:
    assert [bool(_find_client_problem(found)) for found in find_commands(f"look at it: {command}")] == [True]


@pytest.mark.parametrize(
    "command", ["meshkit federat", "meshkit allow web", "meshkit check --depth", "meshkit dns on1"]
)
def test_wrong_meshkit_command_is_found(command: str) -> None:
    assert [bool(_find_meshkit_problem(found)) for found in find_commands(f"fix it: {command}")] == [True]
