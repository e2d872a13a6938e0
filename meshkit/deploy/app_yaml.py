"""Read the releases of an app.yaml or of a command's arguments."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

from pydantic import ValidationError

from meshkit.base.config import config_files, schema_base
from meshkit.base.config.config_files import Problem, Where, create_usage_error
from meshkit.base.config.wording import describe_unknown
from meshkit.base.errors import UsageError
from meshkit.deploy import release_values
from meshkit.deploy.release import AppFile, Release

EXAMPLE = "follow this example: {clusters: [aks, eks], releases: [{name: backend, chart: ./chart}]}"
VALUE_DEPTHS = {"values": 3, "valuesByTag": 4, "valuesByCluster": 4}


@dataclass(frozen=True)
class App:
    """Releases in the order of their dependencies.

    Their values include their files, and their paths start at ``folder``.
    """

    releases: Sequence[Release]
    folder: Path
    contexts: Sequence[str] = ()
    tags: Sequence[str] = ()
    federation: str = ""
    notes: Sequence[str] = ()


def load(path: Path | str) -> App:
    """Read an app.yaml and its values files, or raise UsageError with all problems. Contact no cluster."""
    name, found = config_files.read(path, EXAMPLE, _is_for_helm)
    if (
        isinstance(found.data, dict)
        and found.data
        and "releases" not in found.data
        and not found.data.keys() & {"clusters", "tags"}
    ):
        raise UsageError(f"{name} has no key releases", hint=f"pass Helm values with --values, or {EXAMPLE}")
    parsed, problems = _validate(found.data)
    if not parsed or found.problems:
        raise config_files.create_error(name, found, [*found.problems, *problems], EXAMPLE)
    app = _create_app(parsed, Path(path).parent)
    return replace(app, notes=[*(config_files.format_problem(name, found, each) for each in found.notes), *app.notes])


def from_arguments(**keys: str) -> App:
    """Return a single release with these keys of app.yaml, which are also options of the command."""
    parsed, problems = _validate({"releases": [{key: value for key, value in keys.items() if value}]})
    if not parsed:
        hint = "follow this example: meshkit deploy ./chart --name backend -n shop --context aks"
        raise create_usage_error(
            "arguments", problems, lambda each: f"--{each.where[-1]}: {each.text}".replace("--chart", "CHART"), hint
        )
    return _create_app(parsed, Path())


def _is_for_helm(where: Where) -> bool:
    return any(len(where) >= VALUE_DEPTHS.get(key, math.inf) for key in where[2:3])


def _validate(data: object) -> tuple[AppFile | None, list[Problem]]:
    try:
        parsed = AppFile.model_validate(data)
    except ValidationError as error:
        return None, list(
            schema_base.problems(error, AppFile, lambda where: bool({*where} & {*VALUE_DEPTHS, "repo", "chart"}))
        )
    problems = [
        Problem(("releases", str(number), *key.split(".")), text, hint)
        for number in range(len(parsed.releases))
        for key, text, hint in _find_conflicts(parsed, number)
    ]
    try:
        TopologicalSorter({each.name: each.needs for each in parsed.releases}).prepare()
    except CycleError as error:
        problems.append(
            Problem(
                ("releases",), f"the releases need each other: {', '.join(error.args[1])}", "remove one entry of needs"
            )
        )
    return None if problems else parsed, problems


def _find_conflicts(parsed: AppFile, number: int) -> Iterator[tuple[str, str, str]]:
    release = parsed.releases[number]
    rollout = release.rollout
    names = [each.name for each in parsed.releases]
    services = [
        entry.service
        for each in parsed.releases[: number + 1]
        if (each.namespace or parsed.namespace) == (release.namespace or parsed.namespace)
        for entry in each.expose
    ]
    if release.name in names[:number]:
        yield "name", f"another release has the name {release.name}", "rename one of them, or use two files"
    for name in sorted({*release.needs} - {*names}):
        yield "needs", f"{name}: {describe_unknown(name, names, 'release')}", "name a release of this file"
    for index, each in enumerate(release.expose):
        if services.count(each.service) > 1:
            yield "expose", f"Service {each.service} is exposed twice", "remove one entry"
        if each.allowed_ranges is not None and each.allowed is None:
            hint = "list the other namespaces that may call the Service: allowNamespaces: []"
            yield f"expose.{index}.allowRanges", "needs allowNamespaces, or else the Service admits all callers", hint
    if rollout.waves and (rollout.canary or rollout.parallel > 1):
        yield "rollout.waves", "can't be combined with canary or parallel", "remove one of these keys"
    if not release.expose and (rollout.blue_green or rollout.model_fields_set & {"steps", "gate"}):
        yield "rollout", "blueGreen, steps and gate need an exposed Service", "add one: expose: [{service: NAME}]"


def _create_app(parsed: AppFile, folder: Path) -> App:
    notes: list[str] = []

    def complete(release: Release) -> Release:
        files = [folder / each for each in release.values_files]
        values = release_values.combine([*files, release.values], notes.append)
        return release.model_copy(update={"namespace": release.namespace or parsed.namespace, "values": values})

    by_name = {each.name: complete(each) for each in parsed.releases}
    order = TopologicalSorter({each.name: each.needs for each in parsed.releases}).static_order()
    tags = [f"{name}={value}" for name, value in parsed.tags.items()]
    return App(
        releases=[by_name[name] for name in order],
        folder=folder,
        contexts=parsed.clusters,
        tags=tags,
        federation=parsed.federation,
        notes=notes,
    )
