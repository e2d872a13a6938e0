"""Create a ``Federation`` from mesh.yaml or from command-line arguments.

Arguments are converted to the content of a mesh.yaml, so that the same rules apply to both. The schema checks single
keys, and this module checks the rules between them and the chart that the user selected. One error reports all
problems, with their lines or options. Nothing here reads a cluster.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from meshkit.base.config import config_files, proxy_settings
from meshkit.base.config.config_files import MAX_PROBLEMS, Problem, Where, create_usage_error
from meshkit.base.config.datacenter_names import RULE, datacenter_name, is_valid
from meshkit.base.config.wording import MAX_KNOWN, format_names
from meshkit.base.errors import PULL_CHART, UsageError
from meshkit.base.model.exposure import Site
from meshkit.base.model.federation import DEFAULT_FEDERATION, LIGHT_CHART, OFFICIAL_CHART, Datacenter, Federation
from meshkit.deploy.chart_files import UnusableError
from meshkit.mesh.consul import common_values, versions
from meshkit.mesh.federation.charts.chart_description import ChartDescription, read_chart
from meshkit.mesh.federation.charts.official import chart_versions
from meshkit.mesh.federation.mesh_yaml import mesh_schema
from meshkit.mesh.federation.mesh_yaml.mesh_schema import DatacenterSchema, FederationSchema
from meshkit.provision import cluster_spec
from meshkit.provision.cluster_spec import Backend, ClusterSpec

MIN_CLUSTERS = 2
DIGITS = "digits"
_EXAMPLE = "print an example of a mesh.yaml with comments: meshkit init aks eks"
_CONTEXTS = "list your clusters: meshkit discover"
_OPTIONS = "correct the arguments. To list all options, run the command with --help"

_CAPITAL = re.compile(r"[A-Z]")
_UNDERSCORE = re.compile(r"_(.)")
_OPTION_NAMES = {"gatewaySourceRanges": "gatewaySourceRange", "namespace": "consulNamespace"}
"""Keys of mesh.yaml whose command-line options have other names."""

SETTINGS = {
    "namespace": "namespace",
    "servers": "servers",
    "gateways": "gateways",
    "gateway_port": "gatewayPort",
    "gateway_internal": "gatewayInternal",
    "gateway_source_ranges": "gatewaySourceRanges",
    "gateway_annotations": "gatewayAnnotations",
    "gateway_address": "gatewayAddress",
    "api_server": "k8sAuthMethodHost",
    "export_namespaces": "exportNamespaces",
    "export_endpoints": "exportEndpoints",
    "admit_all_pods": "admitAllPods",
    "values": "values",
    "probe": "probe",
}
"""Fields of ``Datacenter`` and their keys in mesh.yaml."""

_OWNED = {
    ("global", "name"): "meshkit finds Consul's objects by this name",
    ("global", "datacenter"): "the name is the datacenter's key in mesh.yaml",
    ("server", "replicas"): "use the key servers",
    ("meshGateway", "replicas"): "use the key gateways",
    ("meshGateway", "containerPort"): "meshkit's Service uses this port",
}
"""Helm values that only meshkit can set, with the reasons."""


@dataclass(frozen=True)
class MeshFile:
    """The content of a mesh.yaml. ``clusters`` are the datacenters with the key ``cloud``."""

    federation: Federation
    clusters: Mapping[str, ClusterSpec]
    backend: Backend | None
    applications: tuple[Path, ...]
    digits: tuple[str, ...]
    """The datacenters for the frontend and the backend of the digit application, if the file lists it."""
    given: Mapping[str, frozenset[str]]
    """For each datacenter, the fields of ``SETTINGS`` for which the file has a key."""
    is_users: bool = False
    """Whether the user has written the content. Only then does a missing entry of ``expose`` mean a removal."""


def from_arguments(
    clusters: Sequence[str],
    *,
    federation: str = DEFAULT_FEDERATION,
    find_context: Callable[[str], str] = str,
    members: Mapping[str, str] | None = None,
    known: Sequence[str] = (),
    **options: Any,
) -> Federation:
    """Create a federation from ``CONTEXT`` or ``NAME=CONTEXT`` arguments. The first cluster is the default primary.

    ``find_context`` returns the full name of a context. ``members`` are the names of existing datacenters by context.
    They stay, even if ``clusters`` doesn't contain them. ``options`` are keys of mesh.yaml in snake case. A federation
    in ``known`` already exists and may have only one datacenter. Raise UsageError with all problems.
    """
    named, problems = _name_datacenters(clusters, find_context, members or {})
    given = {_UNDERSCORE.sub(lambda letter: letter[1].upper(), key): value for key, value in options.items()}
    data = {
        "federation": federation,
        **{key: list(value) if isinstance(value, tuple) else value for key, value in given.items()},
        "datacenters": {name: {"context": context} for name, context in named.items()},
    }
    found, faults = _validate(data, Path.cwd(), problems, known)
    if found is None:
        raise create_usage_error("arguments", faults, _format_problem, _OPTIONS)
    return found.federation


def load(path: Path | str, *, known: Sequence[str] = (), note: Callable[[str], None] = lambda _: None) -> Federation:
    """Return the federation of a mesh.yaml, like ``load_file``."""
    return load_file(path, known=known, note=note).federation


def from_data(data: Mapping[str, Any]) -> MeshFile:
    """Validate a mesh.yaml that meshkit has built from arguments."""
    found, faults = _validate(data, Path.cwd(), (), ())
    if found is None:
        raise create_usage_error("arguments", faults, _format_problem, _OPTIONS)
    return found


def load_file(
    path: Path | str, *, known: Sequence[str] = (), note: Callable[[str], None] = lambda _: None, hint: str = _EXAMPLE
) -> MeshFile:
    """Read a mesh.yaml, or standard input for ``-``. Raise UsageError with all problems and their lines.

    A federation in ``known`` already exists and may have only one datacenter. ``note`` receives a line for each
    ambiguous Helm value. ``hint`` is for problems without their own hint.
    """
    name, read = config_files.read(path, hint, _is_for_helm)
    if config_files.is_app_yaml(read.data):
        hint = "pass it to meshkit deploy, or pass its path to meshkit render"
        raise UsageError(f"{name} is an app.yaml, but a mesh.yaml is expected", hint=hint)
    found, faults = _validate(read.data, Path(path).parent, read.problems, known)
    if found is None:
        raise config_files.create_error(name, read, faults, hint)
    once = {each.line: each for each in reversed(read.notes)}  # aliases repeat a line
    for line in sorted(once)[:MAX_PROBLEMS]:
        note(config_files.format_problem(name, read, once[line]))
    return replace(found, is_users=True)


def _is_for_helm(where: Where) -> bool:
    return where[:1] == ("datacenters",) and where[2:3] in (("values",), ("probe",))


def _name_datacenters(
    clusters: Sequence[str], find_context: Callable[[str], str], members: Mapping[str, str]
) -> tuple[dict[str, str], list[Problem]]:
    """Return the contexts by datacenter name, and problems such as two contexts with the same name."""
    pairs = [_parse_cluster(cluster, find_context, members) for cluster in clusters]
    contexts = {context for _, context in pairs}
    pairs += [(name, context) for context, name in members.items() if context not in contexts]
    named: dict[str, str] = {}
    problems: list[Problem] = []
    for name, context in pairs:
        if name not in named:
            named[name] = context
        elif named[name] == context:
            problems.append(Problem((), f"cluster {context} is given twice", "remove the duplicate argument"))
        else:
            text = f"contexts {named[name]} and {context} have the same datacenter name, {name}"
            problems.append(Problem((), text, f"choose a datacenter name for {context}: {name}-2={context}"))
    return named, problems


def _parse_cluster(text: str, find_context: Callable[[str], str], members: Mapping[str, str]) -> tuple[str, str]:
    """Return the datacenter's name and the context of a ``CONTEXT`` or ``NAME=CONTEXT`` argument."""
    if re.search(r"[\ud800-\udfff]", text):  # Python's form of bytes that it can't decode
        hint = "use UTF-8 in your terminal and scripts: export LC_ALL=C.UTF-8"
        raise UsageError("a cluster's name is not valid text in the locale's encoding", hint=hint)
    name, equals, word = text.partition("=")
    if not equals:
        name = ""
        word = text
    if not word.strip() or (equals and not name):
        raise UsageError(f'"{text}": expected CONTEXT or NAME=CONTEXT', hint="use an argument such as aks=my-context")
    context = find_context(word)
    derived = word if word != context and is_valid(word) else datacenter_name(context)
    return name or members.get(context) or derived, context


def _validate(
    data: Any, folder: Path, before: Sequence[Problem], known: Sequence[str]
) -> tuple[MeshFile | None, list[Problem]]:
    """Return the content, or None and all problems."""
    form, problems = mesh_schema.parse(data)
    about_chart = find_chart_problems(data, folder) if isinstance(data, Mapping) else ()
    problems = [*before, *problems, *about_chart, *_check_document(data, known, complete=not before)]
    if form:
        problems += cluster_spec.check_clusters(form.federation, form.datacenters)
        problems += cluster_spec.check_backend(form.state) if form.state else ()
    if problems or form is None:
        return None, problems
    federation = _create_federation(form, choose_chart(data, folder))
    clusters = {name: entry.extract() for name, entry in form.datacenters.items() if entry.cloud}
    paths = tuple(dict.fromkeys(folder / each for each in form.applications if each != DIGITS))
    digits = tuple(form.datacenters)[:MIN_CLUSTERS] if DIGITS in form.applications else ()
    given = {name: _list_given(entry, form) for name, entry in form.datacenters.items()}
    return MeshFile(federation, clusters, backend=form.state, applications=paths, digits=digits, given=given), []


def _list_given(entry: DatacenterSchema, form: FederationSchema) -> frozenset[str]:
    return frozenset(field for field, key in SETTINGS.items() if key in entry.model_fields_set | form.model_fields_set)


def _check_document(data: Any, known: Sequence[str], *, complete: bool) -> Iterator[Problem]:
    """Yield problems that involve several keys. ``complete`` is False if invalid arguments were left out."""
    entries = data.get("datacenters") if isinstance(data, Mapping) else None
    if not isinstance(entries, Mapping):
        return
    fewest = 1 if data.get("federation", DEFAULT_FEDERATION) in known else MIN_CLUSTERS
    if len(entries) < fewest and complete:
        yield Problem(("datacenters",), f"a federation needs at least two clusters, not {len(entries)}", _CONTEXTS)
    contexts: dict[Any, str] = {}
    for name, entry in entries.items():
        where = ("datacenters", name)
        if not is_valid(name):
            yield Problem(where, f'invalid name "{name}": expected {RULE}', f"use the name {datacenter_name(name)}")
        if isinstance(entry, Mapping):
            yield from _check_datacenter(entry, where, contexts)
    yield from _check_failover(data.get("failover"), entries)
    primary = data.get("primary")
    if isinstance(primary, str) and primary and primary not in entries and complete:
        hint = f"use one of the datacenters: {format_names(list(entries), MAX_KNOWN)}"
        yield Problem(("primary",), f'there is no datacenter "{primary}"', hint)


def _check_failover(failover: Any, datacenters: Mapping[str, Any]) -> Iterator[Problem]:
    if not isinstance(failover, Mapping):
        return
    hint = f"use one of the datacenters: {format_names(list(datacenters), MAX_KNOWN)}"
    for service, targets in failover.items():
        if not isinstance(targets, list):
            continue
        for name in targets:
            if isinstance(name, str) and name not in datacenters:
                yield Problem(("failover", service), f'there is no datacenter "{name}"', hint)


def _check_datacenter(entry: Mapping[str, Any], where: Where, contexts: dict[Any, str]) -> Iterator[Problem]:
    context = entry.get("context", where[-1] if entry.get("cloud") else None)
    if "context" not in entry and not entry.get("cloud"):
        yield Problem((*where, "context"), "missing, expected a kubeconfig context, or the key cloud for a new cluster")
    if "context" in entry and entry.get("cloud"):
        hint = "keep context to use an existing cluster, or cloud to create one"
        yield Problem((*where, "context"), "can't be combined with cloud", hint)
    if isinstance(context, str):
        first = contexts.setdefault(context, where[-1])
        if first != where[-1]:
            text = f"datacenter {first} already uses context {context}"
            yield Problem((*where, "context"), text, "use a different cluster for each datacenter")
    values = entry.get("values")
    for (part, key), why in _OWNED.items():
        below = values.get(part) if isinstance(values, Mapping) else None
        if isinstance(below, Mapping) and key in below:
            yield Problem((*where, "values", part, key), f"can't set this Helm value: {why}")


def _create_federation(form: FederationSchema, chart: ChartDescription) -> Federation:
    primary = form.primary or next(iter(form.datacenters))
    return Federation(
        name=form.federation,
        datacenters=tuple(_create_datacenter(name, entry, form, primary) for name, entry in form.datacenters.items()),
        has_default_primary=not form.primary,
        chart=chart.kind,
        chart_path=chart.path,
        chart_version=chart.version,
        chart_repo=form.chartRepo,
        image_registry=form.imageRegistry,
        dns=form.dns,
        observer=form.observer if "observer" in form.model_fields_set else None,
        service_exports=form.serviceExports if "serviceExports" in form.model_fields_set else None,
        export_zone=form.exportZone,
        expose=tuple(entry.create_request() for entry in form.expose),
        proxy_entries={place: _format_settings(settings) for place, settings in form.proxies.items()},
        site_entries=tuple(Site(name, entry.via) for name, entry in form.sites.items()),
        failover={service: () if to == "nearest" else tuple(to) for service, to in form.failover.items()},
    )


def _format_settings(settings: Mapping[str, Any]) -> list[str]:
    """Return the settings of proxies as ``KEY=VALUE``. YAML reads the word off as false."""
    given = {key: "" if value is None else value for key, value in settings.items()}
    return [f"{key}={proxy_settings.OFF if value is False else value}" for key, value in given.items()]


def _create_datacenter(name: str, entry: DatacenterSchema, form: FederationSchema, primary: str) -> Datacenter:
    """Create a datacenter. Keys that are not set for the datacenter have the federation's values."""

    def get(key: str) -> Any:
        value = getattr(entry if key in entry.model_fields_set or not hasattr(form, key) else form, key)
        return tuple(value) if isinstance(value, list) else value

    settings = {field: get(key) for field, key in SETTINGS.items()}
    settings["gateway_annotations"] = {**form.gatewayAnnotations, **entry.gatewayAnnotations}
    if get("metrics"):
        settings["values"] = common_values.enable_metrics(entry.values)
    return Datacenter(name, entry.context or name, primary=name == primary, **settings)


def _format_problem(problem: Problem) -> str:
    option = problem.where[0] if problem.where else ""
    if option in ("", "datacenters"):
        return problem.text
    option = _CAPITAL.sub(lambda capital: f"-{capital[0].lower()}", _OPTION_NAMES.get(option, option))
    return f"--{option}: {problem.text}"


CHART_KINDS = {LIGHT_CHART: LIGHT_CHART, OFFICIAL_CHART: OFFICIAL_CHART, "official": OFFICIAL_CHART}
"""The kinds of charts by the names that users can write."""

_BY_NAME = ("", LIGHT_CHART, OFFICIAL_CHART)
_REPOSITORY = re.compile(
    r"(?:(?:https|oci)://[^\s@/]+|http://(?:localhost|127\.0\.0\.1|\[::1\])(?::\d+)?)(?:/[^\s@]*)?"
)
"""URLs of chart repositories. HTTP is allowed only on this machine, because attackers could replace the chart."""

_VERSION_HINT = "use a supported version: {}, or a later patch release"


def choose_chart(data: Mapping[str, Any], folder: Path) -> ChartDescription:
    """Return the chart that a valid document selects."""
    chart = str(data.get("chart") or "")
    chart = find_chart_kind(chart, folder) or chart
    version = str(data.get("chartVersion") or "")
    if chart not in _BY_NAME:
        return read_chart(chart, folder)
    if not chart and (version or data.get("chartRepo")):
        chart = OFFICIAL_CHART  # only the official chart has versions and repositories
    return ChartDescription(chart, version=version)


def find_chart_problems(data: Mapping[str, Any], folder: Path) -> Iterator[Problem]:
    """Yield the problems of the keys ``chart``, ``chartVersion`` and ``chartRepo``."""
    chart = _text(data, "chart")
    version = _text(data, "chartVersion")
    repository = _text(data, "chartRepo")
    chart = find_chart_kind(chart, folder) or chart
    found = ChartDescription(chart)
    if chart not in _BY_NAME:
        try:
            found = read_chart(chart, folder)
        except UnusableError as error:
            yield Problem(("chart",), str(error), create_chart_hint(chart, folder))
            return
        if found.kind == OFFICIAL_CHART and not chart_versions.find_known_version(found.version):
            text = f"{chart} contains the official chart {found.version}, which meshkit does not support"
            yield Problem(("chart",), text, _VERSION_HINT.format(chart_versions.format_versions()))
    yield from _check_source(found, version, repository)


def find_chart_kind(name: str, folder: Path) -> str:
    """Return the kind of chart with this name, or an empty string if it is unknown or ``folder`` has such a chart."""
    path = folder / name
    is_path = any(map(os.path.isfile, (path, path / "Chart.yaml")))  # Path.is_file can raise PermissionError
    return "" if is_path else CHART_KINDS.get(name, "")


def create_chart_hint(text: str, folder: Path) -> str:
    """Return the hint for a text that is neither the name nor the path of a usable chart."""
    if not os.path.lexists(folder / text):
        if similar := get_close_matches(text.lower(), CHART_KINDS, n=1):
            return f"use the chart {similar[0]}"
        if re.fullmatch(r"[\w-]+", text):
            return "use light for meshkit's own chart, or official for HashiCorp's"
    return f"correct the path, or download the chart: {PULL_CHART.replace('VERSION', chart_versions.DEFAULT)}"


def _check_source(found: ChartDescription, version: str, repository: str) -> Iterator[Problem]:
    """Yield the problems of a chart's version and repository."""
    included = "can't be set for the light chart" if found.kind == LIGHT_CHART and not found.path else ""
    if version and (included or found.version not in ("", version)):
        text = included or f"{found.path} contains version {found.version}"
        yield Problem(("chartVersion",), text, "remove the chart version")
    elif version and not chart_versions.find_known_version(version):
        text = f"meshkit does not support the official chart {version}"
        yield Problem(("chartVersion",), text, _VERSION_HINT.format(chart_versions.format_versions()))
    if repository and (included or found.path):
        text = included or f"can't be set for the chart in {found.path}"
        yield Problem(("chartRepo",), text, "remove the chart repository")
    elif repository and not _REPOSITORY.fullmatch(repository):
        text = "expected a URL that begins with https:// or oci:// and contains no password"
        yield Problem(("chartRepo",), text, f"use a URL such as {versions.CHART_REPOSITORY}")


def _text(data: Mapping[str, Any], key: str) -> str:
    """Return a string value, or an empty string. The schema reports other types."""
    value = data.get(key)
    return value if isinstance(value, str) else ""


def get_chart_keys(options: Mapping[str, Any]) -> dict[str, str]:
    """Return the options for the chart by their keys in mesh.yaml."""
    keys = {"chart": "chart", "chartVersion": "chart_version", "chartRepo": "chart_repo"}
    return {key: options.get(option, "") for key, option in keys.items()}
