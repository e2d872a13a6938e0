"""Define the keys of app.yaml, and read releases from that file or from a command's arguments.

The schema checks each key on its own, and ``load`` then checks the keys against each other. It reports all problems at
once, and contacts no cluster. The result has the releases in the order of their dependencies, with the content of their
values files. Arguments pass through the same schema. docs/reference/app-yaml.md explains the keys.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from graphlib import CycleError, TopologicalSorter
from pathlib import Path
from typing import Annotated, Any, ClassVar, Literal

from pydantic import AfterValidator, BeforeValidator, Field, ValidationError

from meshkit.base.config import config_files, schema_base, units
from meshkit.base.config.config_files import Problem, Where, create_usage_error
from meshkit.base.config.schema_base import Name, Port, SchemaModel, convert_null, create_validation_error
from meshkit.base.config.wording import describe_unknown
from meshkit.base.errors import UsageError
from meshkit.deploy import release_values

LABEL_PATTERN = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"
MAX_LABEL_LENGTH = 63


def _parse_duration(value: object) -> float:
    return units.parse_duration(str(value))


def _parse_quantity(value: object) -> float:
    from kubernetes.utils.quantity import parse_quantity  # noqa: PLC0415 - slow to import, and often not needed

    try:
        return float(parse_quantity(str(value)))
    except ArithmeticError:
        raise ValueError(value) from None


def _describe_label(length: int) -> Any:
    """Return the field for a name in Kubernetes."""
    return Field(
        pattern=LABEL_PATTERN,
        max_length=length,
        description=f"a name of at most {length} lowercase letters, digits and dashes",
    )


Label = Annotated[str, _describe_label(MAX_LABEL_LENGTH)]
Text = Annotated[str, Field(pattern=r"^[^\x00-\x1f]+$")]
Seconds = Annotated[float, BeforeValidator(_parse_duration), Field(le=86_400, description="a duration such as 30s")]
Quantity = Annotated[float, BeforeValidator(_parse_quantity), Field(ge=0, description="a quantity such as 2 or 4Gi")]
Values = Annotated[dict[str, Any], BeforeValidator(convert_null), Field(description="a mapping of Helm values")]
Clusters = Annotated[list[Text], Field(min_length=1, description="a list of clusters, such as [aks, eks]")]
Tags = Annotated[dict[str, str], Field(description="a mapping of tags, such as {env: prod}")]


OnFailure = Literal["stop", "rollback", "continue"]
DEFAULT_ERROR_CEILING = 0.1


def _parse_percent(value: object) -> float:
    if not str(value).endswith("%"):
        raise ValueError(value)
    return float(str(value)[:-1]) / 100


def _check_steps(steps: list[int]) -> list[int]:
    if steps != sorted(set(steps)):
        raise create_validation_error("each step must be higher than the one before it, as in [10, 50, 100]")
    return steps


class Gate(SchemaModel):
    """What real requests must show at each step."""

    duration_s: Seconds = Field(20.0, alias="duration")
    timeout_s: Seconds = Field(120.0, alias="timeout")
    min_requests: int = Field(50, ge=1, alias="minRequests", description="a number of at least 1")
    max_error_increase: Annotated[float, BeforeValidator(_parse_percent)] = Field(
        0.01, ge=0, le=1, alias="maxErrorIncrease", description="a percentage such as 1%"
    )
    max_error_share: Annotated[float | None, BeforeValidator(_parse_percent)] = Field(
        None, ge=0, le=1, alias="maxErrorShare", description="a percentage such as 10%"
    )
    max_latency_factor: float = Field(1.5, ge=1, alias="maxLatencyFactor", description="a number of at least 1")
    latency_margin_s: Seconds = Field(0.02, alias="latencyMargin")
    max_latency_s: Seconds | None = Field(None, alias="maxLatency", description="a duration such as 500ms")

    def get_error_ceiling(self) -> float:
        """Return the highest share of errors that can pass. The default never undercuts ``maxErrorIncrease``."""
        if self.max_error_share is None:
            return max(DEFAULT_ERROR_CEILING, self.max_error_increase)
        return self.max_error_share


class Strategy(SchemaModel):
    """The order of a rollout, and how it moves traffic."""

    waves: list[Clusters] = Field([], description="lists of clusters or tags, such as [[aks], [env=prod], ['*']]")
    canary: Text = Field("", description="the name of a cluster")
    parallel: int = Field(1, ge=1, description="a number of at least 1")
    on_failure: OnFailure | None = Field(None, alias="onFailure", description="stop, rollback or continue")
    blue_green: bool = Field(default=False, alias="blueGreen", description="true or false")
    steps: Annotated[list[Annotated[int, Field(ge=1, le=100)]], AfterValidator(_check_steps)] = Field(
        [10, 50, 100], description="rising percentages, such as [10, 50, 100]"
    )
    drain_timeout_s: Seconds = Field(30.0, alias="drainTimeout")
    gate: Annotated[Gate, BeforeValidator(convert_null)] = Field(Gate.model_validate({}), description="a mapping")


RELEASE_NAME = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$"
"""Helm's rule, from ValidateReleaseName in its package chartutil."""

MAX_RELEASE_NAME_LENGTH = 53

Wait = Literal["pods", "helm", "none"]


def _check_url(text: str) -> str:
    if re.match(r"\w+://[^/]*@", text):
        raise create_validation_error(
            "expected a URL without a password; log in with helm repo add or helm registry login"
        )
    if re.match(r"http://(?!(localhost|127\.0\.0\.1|\[::1\])(:\d+)?(/|$))", text):
        raise create_validation_error("expected https://, because attackers could replace a chart from http://")
    return text


class Capacity(SchemaModel):
    """The resources that pods have not requested yet, summed over a cluster's nodes."""

    cpu: Quantity = 0
    memory: Quantity = 0
    gpus: Quantity = 0


class Near(SchemaModel):
    """A limit of the round-trip time to a cluster."""

    cluster: Text = Field(description="the name of a cluster")
    max_latency_s: Seconds = Field(alias="maxLatency")
    via: Literal["pods", "internal", "public"] = Field("pods", description="pods, internal or public")


class Placement(SchemaModel):
    """The rules that choose a release's clusters among those of the file."""

    clusters: Clusters = Field([])
    tags: Tags = Field({})
    count: int = Field(0, ge=1, description="a number of at least 1")
    spread: Text = Field("", description="cloud, region or the name of another tag")
    free: Capacity | None = Field(None, description="a mapping with cpu, memory or gpus")
    near: Near | None = Field(None, description="a mapping with cluster and maxLatency")


class Check(SchemaModel):
    """An HTTP request that each pod of a Service must answer."""

    expected: ClassVar[str] = "a mapping such as {path: /healthz}"
    path: str = Field("/", pattern=r"^/[!-~]*$", description="a path such as /healthz")
    service: Label = ""
    port: Port = 0
    status: int = Field(200, ge=100, le=599, description="an HTTP status such as 200")
    contains: str = Field("", description="a text")


class Expose(SchemaModel):
    """A Service of the chart whose requests go through the mesh."""

    expected: ClassVar[str] = "a mapping such as {service: backend}"
    service: Annotated[str, _describe_label(58)]
    to: list[Text] = Field([], description="a list of callers, such as [aks/web]")
    protocol: Literal["tcp", "http", "http2", "grpc"] | None = Field(None, description="tcp, http, http2 or grpc")
    allowed: list[Label] | None = Field(None, alias="allowNamespaces", description="a list of namespaces")
    allowed_ranges: list[Text] | None = Field(
        None, alias="allowRanges", description="a list of address ranges, such as [10.0.0.0/16]"
    )
    outage_s: Seconds | None = Field(None, alias="surviveOutage", description="a duration such as 15s")
    overflow: list[int] = Field([], alias="overflowOn", description="a list of HTTP statuses, such as [429, 503]")
    avoid_failing_pods: bool = Field(default=True, alias="avoidFailingPods", description="true or false")


class Release(SchemaModel):
    """A Helm release for several clusters."""

    expected: ClassVar[str] = "a mapping with name and chart"
    name: str = Field(
        pattern=RELEASE_NAME,
        max_length=MAX_RELEASE_NAME_LENGTH,
        description=f"a name of at most {MAX_RELEASE_NAME_LENGTH} lowercase letters, digits, dashes and dots",
    )
    namespace: Label = ""
    chart: Annotated[Text, AfterValidator(_check_url)] = Field(description="the path, name or URL of a chart")
    repo: Annotated[str, AfterValidator(_check_url)] = Field(
        "", pattern=r"^(https?|oci)://[!-~]+$", description="a URL with https:// or oci://"
    )
    version: Text = Field("", description='a version such as "1.2.0"')
    needs: list[str] = Field([], description="a list of other releases in this file")
    values_files: list[Text] = Field([], alias="valuesFiles", description="a list of files")
    values: Values = Field({}, repr=False)
    values_by_tag: dict[str, Values] = Field(
        {}, alias="valuesByTag", repr=False, description="Helm values by tag, such as env=prod"
    )
    values_by_cluster: dict[str, Values] = Field(
        {}, alias="valuesByCluster", repr=False, description="Helm values by cluster"
    )
    placement: Annotated[Placement, BeforeValidator(convert_null)] = Field(
        Placement.model_validate({}), description="a mapping"
    )
    rollout: Annotated[Strategy, BeforeValidator(convert_null)] = Field(
        Strategy.model_validate({}), description="a mapping"
    )
    placeholders: bool = Field(default=True, description="true or false")
    wait: Wait = Field("pods", description="pods, helm or none")
    checks: list[Check] = Field([], description="a list such as [{path: /healthz}]")
    helm_tests: bool = Field(default=False, alias="helmTests", description="true or false")
    expose: list[Expose] = Field([], description="a list such as [{service: backend}]")


class AppFile(SchemaModel):
    """The content of an app.yaml."""

    expected: ClassVar[str] = "a mapping with the key releases"
    clusters: Clusters = Field([])
    tags: Tags = Field({})
    namespace: Label = "default"
    federation: Name = ""
    releases: list[Release] = Field(min_length=1, max_length=100, description="a list of 1 to 100 releases")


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
