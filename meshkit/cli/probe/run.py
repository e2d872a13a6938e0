"""``meshkit probe run``: run probes once and show the results."""

from __future__ import annotations

from meshkit.cli.probe.probe_options import AgentOptions, By, PaceOptions, ReportOptions, Selection
from meshkit.cli.shared_options import AnyClusters


def run(
    *,
    selection: Selection,
    by: By = None,
    pace: PaceOptions,
    report: ReportOptions,
    clusters: AnyClusters,
    agents: AgentOptions,
) -> None:
    """Probe all layers between datacenters, a service through the mesh, an exposure, or any address.

    Agents in the clusters send the probes. To send them from this machine, use local as the source. With --mechanism
    path, the default is one probe with a timeout of 15s. Clusters without a federation get temporary pods, and so does
    a namespace that calls an exposure or export.

    Without --count or --for, a server that can block repeated connections, such as MySQL or sshd, gets one probe.

    With --by, every node sends the probes, and the output names the culprit, as for meshkit probe matrix. The source
    can then be a node or a zone, such as aks/aks-2.

    The exit code is 1 if an expectation isn't met, or if a probe fails and neither loss nor refused allows that.
    Without expectations, it is 1 if all probes of a kind fail. It is 3 if a datacenter is unreachable. Ctrl-C prints
    the results so far, and exits with code 130.

    To check only the dates of a certificate, allow all failures with loss<=100%.

    \b
    Examples:
      meshkit probe run
      meshkit probe run --tag env=prod --to db.internal.example:5432
      meshkit probe run aks eks --for 60s --rate 50 --expect 'p99<120ms, loss<0.1%'
      meshkit probe run aks/frontend eks/backend
      meshkit probe run aks/shop eks/shop/web --path /health
      meshkit probe run aks db.internal.example:5432 --count 100
      meshkit probe run aks db.internal.example:5432 --by node
      meshkit probe run aks postgres://app@db.internal.example/shop
      meshkit probe run local https://shop.example/health --expect 'certificate > 14d'
      meshkit probe run local https://shop.example/health --target 'checks={json: status, equals: up}'
      meshkit probe run aks https://shop.example/orders --target auth.bearer.env=TOKEN
      meshkit probe run aks https://shop.example --target route.proxy=http://proxy.example:3128
      meshkit probe run aks mail.example:587 --mechanism tls --target starttls=smtp
      meshkit probe run local https://shop.example --expect 'certificate > 33%, loss<=100%'
      meshkit probe run --from aks --mechanism dns --target name=backend.service.consul --target type=SRV
      meshkit probe run aks 10.1.2.3 --mechanism path
    """
    from meshkit.api import probe_runs
    from meshkit.cli.probe import probe_output
    from meshkit.probes.specs.probe_request import ProbeRequest, RunRequest, parse_pace

    probe_output.check_file(report.file)
    wanted = ProbeRequest(*selection.ends, **selection.settings)
    request = RunRequest(wanted, parse_pace(selection.mechanism, from_nodes=bool(by), **vars(pace)), report.expect)
    if by:
        with agents.attend() as caller:
            nodes = probe_runs.probe_nodes(caller, clusters.any_choice, request, by, agents.settings)
        probe_output.show_nodes(nodes, report)
        return
    with probe_output.show_if_interrupted(report.output, report.file), agents.attend() as caller:
        outcome = probe_runs.probe(caller, clusters.any_choice, request, agents.settings)
    probe_output.show(outcome, report.output, report.file)
