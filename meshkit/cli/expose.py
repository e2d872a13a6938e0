"""``meshkit expose``: make a Kubernetes Service available in other clusters."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING, Annotated

import typer

from meshkit.base.model.exposure import EVERYONE
from meshkit.cli import completion, console, mistakes
from meshkit.cli.command_classes import App, DefaultGroup
from meshkit.cli.federate import print_plan
from meshkit.cli.shared_options import ExecutionOptions, ExistingFederation, Output
from meshkit.report import formatting
from meshkit.services.expose.pod.proxy_names import READY, UNKNOWN

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from meshkit.api.operation_results import ExposedService, NamespaceProxies, Result
    from meshkit.services.expose.exposure_verification import Answer

app = App(cls=DefaultGroup)
Callers = Annotated[
    list[str],
    typer.Option(
        "--to",
        metavar="CLUSTER[/NAMESPACE]",
        help="Namespace that calls the Service (default: the Service's namespace). CLUSTER can also be tags, such as "
        "env=prod. The name of a site alone lets that site call. Repeatable.",
        autocompletion=completion.datacenters,
    ),
]


@dataclass(frozen=True)
class ExposeOptions:
    """Options for the callers and the ports of an exposure."""

    to: Callers = field(default_factory=list)
    as_name: Annotated[
        str, typer.Option("--as", metavar="NAME", help="Name that callers use (default: the Service's name).")
    ] = ""
    take_over: Annotated[
        bool,
        typer.Option(
            "--take-over",
            help="Send the callers of an existing Service with that name through the mesh. It keeps its cluster IP.",
        ),
    ] = False
    ports: Annotated[
        list[int], typer.Option("--port", metavar="PORT", help="Port to expose (default: all). Repeatable.")
    ] = field(default_factory=list)
    protocol: Annotated[
        list[str],
        typer.Option(
            metavar="[PORT=]NAME",
            help="Protocol: tcp, http (with WebSockets), http2, grpc, or auto for the port's appProtocol or else its "
            "name, as in deploy (default: the port's appProtocol, or tcp). Repeatable.",
        ),
    ] = field(default_factory=list)
    host: Annotated[
        str,
        typer.Option("--host", metavar="HOST", help="Host outside Kubernetes to expose instead of a Service's pods."),
    ] = ""
    allow_namespaces: Annotated[
        list[str],
        typer.Option(
            "--allow-namespace",
            metavar="NAMESPACE",
            help="Other namespace that may use the callers' Services, such as an ingress controller's. Repeatable.",
        ),
    ] = field(default_factory=list)
    allow_ranges: Annotated[
        list[str],
        typer.Option(
            "--allow-range",
            metavar="CIDR",
            help="Addresses that may use the callers' Services, such as a cloud load balancer's. Replaces the earlier "
            "ranges, and none removes them. Repeatable.",
        ),
    ] = field(default_factory=list)
    survive_outage: Annotated[
        str,
        typer.Option(
            metavar="DURATION",
            help="Silence between clusters that open connections survive if several clusters serve, up to 1m. "
            "New connections fail over regardless (default: 1.5s).",
        ),
    ] = ""
    overflow_on: Annotated[
        list[str],
        typer.Option(
            metavar="STATUS",
            help="HTTP status after which a request is repeated in the next ready cluster. Replaces the earlier "
            "statuses, and none removes them. Repeatable.",
        ),
    ] = field(default_factory=list)
    avoid_failing_pods: Annotated[
        bool | None,
        typer.Option(
            "--avoid-failing-pods/--no-avoid-failing-pods",
            help="Avoidance of a pod that hangs or fails while the others work, on HTTP ports without session "
            "affinity (default: the earlier choice, or on).",
        ),
    ] = None
    proxy_settings: Annotated[
        list[str],
        typer.Option(
            "--proxy-setting",
            metavar="KEY=VALUE",
            help="Setting for the proxies of all namespaces in this command, as in meshkit expose proxies. Repeatable.",
        ),
    ] = field(default_factory=list)
    jwt_issuer: Annotated[str, typer.Option(metavar="URL", help="Issuer whose JWT each request needs.")] = ""
    jwt_audiences: Annotated[
        list[str], typer.Option("--jwt-audience", metavar="NAME", help="Accepted audience (default: any). Repeatable.")
    ] = field(default_factory=list)
    jwt_keys: Annotated[
        str,
        typer.Option(metavar="URL|FILE", help="Public keys as JWKS (default: from the issuer's OpenID configuration)."),
    ] = ""


@app.callback()
def expose() -> None:
    """Make a Kubernetes Service available in other clusters, without changing or restarting its pods or its callers.

    \b
    Examples:
      meshkit expose eks/shop/backend --to aks/shop     # for the options: meshkit expose create --help
      meshkit expose list
      meshkit expose proxies aks/shop --set replicas=3
      meshkit expose delete backend
    """


@app.command()
def create(
    ctx: typer.Context,
    services: Annotated[
        list[str],
        typer.Argument(
            metavar="CLUSTER/NAMESPACE/SERVICE...",
            help="Service, once for each cluster that runs it. Or SITE/OFFER, once for each site.",
        ),
    ],
    *,
    options: ExposeOptions,
    execution: ExecutionOptions,
    federation: ExistingFederation,
) -> None:
    """Expose a Service, or add clusters and callers to an exposure.

    Callers get a Service with the same name and ports. Their requests go to the nearest healthy cluster. Each namespace
    gets proxy pods for all its exposures. The command ends with a request from each calling namespace.

    For a headless Service, callers reach each member by its own name, such as db-0.db. Run the command again after
    scaling.

    \b
    Examples:
      meshkit expose eks/shop/backend --to aks/shop --dry-run
      meshkit expose eks/shop/backend gke/shop/backend --to env=prod/web --protocol http
      meshkit expose eks/shop/backend aks/shop/backend --to aks --as backend-mesh
      meshkit expose eks/shop/backend aks/shop/backend --to aks --take-over
      meshkit expose eks/shop/etcd-eks --to aks --to gke
      meshkit expose eks/shop/db --host db.internal.example --port 5432 --to aks
      meshkit expose eks/shop/api --to aks --jwt-issuer https://login.example --jwt-audience shop
      meshkit expose eks/shop/web --to gke --allow-range 35.191.0.0/16 --allow-range 130.211.0.0/22
      meshkit expose eks/shop/db gke/shop/db --to aks --survive-outage 10s
      meshkit expose eks/ml/model gke/ml/model --to aks --protocol http --overflow-on 429 --overflow-on 503
      meshkit expose eks/shop/backend --to aks --proxy-setting cpuLimit=1
      meshkit expose eks/shop/api --to warehouse
      meshkit expose warehouse/printer --to eks/shop
    """
    given = asdict(options)
    mistakes.check_empty_values(ctx, given)
    given |= {key: given[key] or None for key in ("allow_ranges", "survive_outage", "overflow_on")}
    name = given.pop("as_name")
    mesh = federation.mesh(yes=execution.yes, timeout=execution.timeout)
    result = mesh.expose(*services, name=name, dry_run=execution.dry_run, **given)
    print_result(result, execution, _format_answers(result))


def _format_answers(result: Result) -> str:
    return "\n".join(
        f"{_describe_access(each)} "
        f"({f'HTTP {each.status}' if each.status else 'connected'} after {formatting.format_duration(each.seconds)})"
        for each in result.answers
    )


def _describe_access(answer: Answer) -> str:
    if answer.address:
        return f"site {answer.caller} can call {answer.name}:{answer.port} at {answer.address}"
    return f"pods in {answer.caller} can call {answer.name}:{answer.port}"


@app.command(name="list")
def list_all(*, federation: ExistingFederation, output: Output = "table") -> None:
    """List the exposures, with the state of each cluster that serves them, and their problems.

    Example: meshkit expose list --output json
    """
    from meshkit.diagnosis.health import exposure_checks
    from meshkit.report import status_output

    found = federation.mesh().exposures()
    if output == "json":
        console.print_json(
            [asdict(each) | {"problems": list(map(status_output.problem_as_json, each.problems))} for each in found]
        )
    elif not found:
        typer.echo("no Service is exposed")
    else:
        names = [name for each in found for name in {each.name, each.hostname}]
        rows = [_create_row(each, is_ambiguous=names.count(each.hostname) > 1) for each in found]
        console.print_table(("name", "service", "ports", "from", "to", "traffic", "isolation"), rows)
        if problems := exposure_checks.select_for_list([problem for each in found for problem in each.problems]):
            console.print_text("\n".join(status_output.describe_problems(problems)))


def _create_row(exposed: ExposedService, *, is_ambiguous: bool) -> tuple[str, ...]:
    hosts = ", ".join(dict.fromkeys(exposed.hosts.values()))
    weights = " ".join(f"{name}={weight}" for name, weight in exposed.weights.items())
    return (
        f"{exposed.namespace}/{exposed.hostname}" if is_ambiguous else exposed.hostname,
        hosts
        or ", ".join(exposed.offers)
        or f"{exposed.namespace}/{exposed.service}{' (export)' if exposed.exported else ''}",
        ", ".join(f"{port}/{protocol}" for port, protocol in exposed.ports.items()),
        ", ".join(f"{name} ({state})" for name, state in exposed.states.items()),
        ", ".join(exposed.callers),
        weights or _format_members(exposed) or "nearest",
        _format_isolation(exposed.isolation) + _format_openings(exposed),
    )


def _format_members(exposed: ExposedService) -> str:
    ready = sum(state == READY for state in exposed.members.values())
    missing = sum(state == UNKNOWN for state in exposed.members.values())
    text = f"by name, {ready} of {len(exposed.members)} members ready" if exposed.headless else ""
    return f"{text}, {missing} not exposed" if missing else text


def _format_openings(exposed: ExposedService) -> str:
    """Return the namespaces and ranges that the user has allowed in addition to the callers."""
    default = exposed.namespace if exposed.exported else EVERYONE
    others = [each for each in (*exposed.allow_namespaces, *exposed.allow_ranges) if each != default]
    return f"; open to {', '.join(others)}" if others else ""


def _format_isolation(outcomes: Mapping[str, str]) -> str:
    """Return the outcome of all calling namespaces, or that of each one if they differ."""
    if len({*outcomes.values()}) == 1:
        return next(iter(outcomes.values()))
    return ", ".join(f"{place} ({outcome})" for place, outcome in outcomes.items())


@app.command()
def verify(
    exposure: Annotated[
        str, typer.Argument(metavar="[NAME]", show_default=False, help="Exposure, as [NAMESPACE/]NAME (default: all).")
    ] = "",
    *,
    federation: ExistingFederation,
    output: Output = "table",
) -> None:
    """Send a request from each calling namespace, and test again that other namespaces can't connect.

    The commands check and expose list show the outcome of the last test.

    Example: meshkit expose verify backend
    """
    result = federation.mesh().verify_exposure(exposure)
    if output == "json":
        console.print_json({"federation": result.federation, "answers": [asdict(each) for each in result.answers]})
    else:
        silence = "no caller was tested" if result.desired.exposures else "no Service is exposed"
        typer.echo(_format_answers(result) or silence)


@app.command()
def proxies(
    namespaces: Annotated[
        list[str] | None,
        typer.Argument(metavar="[CLUSTER/NAMESPACE...]", help="Namespace of the proxies (default: list all)."),
    ] = None,
    *,
    settings: Annotated[
        list[str] | None,
        typer.Option("--set", metavar="KEY=VALUE", help="Setting to change. KEY=default resets it. Repeatable."),
    ] = None,
    execution: ExecutionOptions,
    federation: ExistingFederation,
) -> None:
    """Show or change the settings of a namespace's proxies, also before its first exposure.

    Changed workers or resources replace the pods. A quota needs room for one additional pod.

    \b
    Keys, with their defaults:
      replicas=2      Pods. Without this key, a Deployment that you scaled keeps its number
      workers=1       Envoy's threads in each pod. The relay always has one
      cpu=50m, cpuLimit, memory=64Mi, memoryLimit=1Gi
                      Resources of Envoy, and the same again for the relay.
                      cpuLimit also limits the agent, to at most 500m
      agentCpu=20m, agentCpuLimit, agentMemory=48Mi, agentMemoryLimit=256Mi
                      Resources of the agent and the init container
      connections=3000
                      Open connections or requests to one port from one calling pod
      window=512Ki    Window of an HTTP/2 stream on http2 and grpc ports
      accessLog=off   JSON lines for requests in the log of the container proxy, and for
                      TCP connections in that of the container control: off, errors or all
      recordPaths=on  URL paths in the record of requests and in spans: on or off
      otlpCollector=off
                      HOST:PORT that gets OpenTelemetry spans over gRPC

    \b
    Examples:
      meshkit expose proxies
      meshkit expose proxies aks/shop eks/shop --set replicas=3 --set workers=2 --set cpuLimit=2
      meshkit expose proxies aks/shop --set cpuLimit=default
    """
    mesh = federation.mesh(yes=execution.yes, timeout=execution.timeout)
    named = namespaces or []
    if settings:
        result = mesh.set_proxies(*named, settings=settings, dry_run=execution.dry_run)
        print_result(result, execution, f"set {', '.join(settings)} for the proxies in {', '.join(named)}")
        return
    _print_proxies(mesh.proxies(*named), execution.output)


def _print_proxies(found: Sequence[NamespaceProxies], output: str) -> None:
    if output == "json":
        console.print_json([asdict(each) for each in found])
    elif not found:
        typer.echo("no namespace has proxies")
    else:
        rows = [
            (
                each.namespace,
                ", ".join(each.exposures) or "none",
                " ".join(f"{key}={value}" for key, value in each.changed.items()) or "defaults",
            )
            for each in found
        ]
        console.print_table(("namespace", "exposures", "settings"), rows)


@app.command()
def delete(
    exposure: Annotated[str, typer.Argument(metavar="NAME", help="Name that callers use, or NAMESPACE/NAME.")],
    *,
    sources: Annotated[
        list[str] | None,
        typer.Option(
            "--from",
            metavar="CLUSTER",
            help="Serving cluster or site to remove. Repeatable.",
            autocompletion=completion.datacenters,
        ),
    ] = None,
    to: Annotated[
        list[str] | None, typer.Option(metavar="CLUSTER[/NAMESPACE]", help="Caller to remove. Repeatable.")
    ] = None,
    allow_namespaces: Annotated[
        list[str] | None,
        typer.Option("--allow-namespace", metavar="NAMESPACE", help="Allowed namespace to remove. Repeatable."),
    ] = None,
    allow_ranges: Annotated[
        list[str] | None, typer.Option("--allow-range", metavar="CIDR", help="Allowed range to remove. Repeatable.")
    ] = None,
    force: Annotated[
        bool, typer.Option("--force", help="Accept that callers are left without pods, as after the end of a takeover.")
    ] = False,
    execution: ExecutionOptions,
    federation: ExistingFederation,
) -> None:
    """Delete an exposure, or remove some of its clusters, callers, namespaces and ranges. Your own Services stay.

    A Service that was taken over selects its own pods again.

    \b
    Examples:
      meshkit expose delete backend
      meshkit expose delete backend --to aks/shop
      meshkit expose delete backend --allow-namespace billing
      meshkit expose delete staging/backend             # if several namespaces expose the name
      meshkit drain gke backend && meshkit expose delete backend --from gke
    """
    from meshkit.services.expose.desired_exposures import search

    mesh = federation.mesh(yes=execution.yes, timeout=execution.timeout)
    result = mesh.delete_exposure(
        exposure,
        sources=sources or (),
        to=to or (),
        allow_namespaces=allow_namespaces or (),
        allow_ranges=allow_ranges or (),
        force=force,
        dry_run=execution.dry_run,
    )
    left = search(result.desired, exposure)
    guests = ", ".join((*(allow_namespaces or ()), *(allow_ranges or ())))
    loss = f", without the further grant for {guests}" if guests else ""
    print_result(result, execution, f"still exposing {left}{loss}" if left else f"{exposure} is no longer exposed")


def print_result(result: Result, execution: ExecutionOptions, text: str) -> None:
    """Print the plan of a dry run, or the result as JSON, or the text."""
    if execution.dry_run:
        print_plan(result, execution.output)
    elif execution.output == "json":
        console.print_json(
            {
                "federation": result.federation,
                "changes": [asdict(each) for each in result.changes],
                "answers": [asdict(each) for each in result.answers],
            }
        )
    elif text:
        typer.echo(text)
