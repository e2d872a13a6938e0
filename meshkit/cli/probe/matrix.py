"""``meshkit probe matrix``: show latency and loss between all pairs of clusters."""

from __future__ import annotations

from meshkit.cli.probe.probe_options import AgentOptions, By, DatacenterOptions, Details, PaceOptions, ReportOptions
from meshkit.cli.shared_options import AnyClusters


def matrix(
    *,
    pairs: DatacenterOptions,
    by: By = None,
    pace: PaceOptions,
    report: ReportOptions,
    details: Details = False,
    clusters: AnyClusters,
    agents: AgentOptions,
) -> None:
    """Show a matrix of the latency and loss between all pairs of clusters.

    Clusters without a federation get temporary pods. If the pods can't reach each other's addresses, the command asks
    before it creates temporary load balancers.

    In a federation, the command probes each layer, from the network to a request through the mesh. Look for the cause
    in the first layer that fails. It also checks that the mesh allows and denies connections as the intentions require.

    With --by, a temporary pod on each node probes six other nodes, cluster DNS and the other clusters. The output names
    the node, zone, node pool, kernel or node image that fails. The default is then 100 probes, one every 100ms, and
    --from also takes a node or a zone.

    \b
    Examples:
      meshkit probe matrix --context aks --context eks
      meshkit probe matrix --tag env=prod --via internal --details
      meshkit probe matrix
      meshkit probe matrix --by node
      meshkit probe matrix --by zone --context aks --for 60s
      meshkit probe matrix --expect 'p99<120ms, loss<0.1%' --output junit > probes.xml
      meshkit probe matrix --for 5m --output html --write report.html
    """
    from meshkit.api import probe_runs
    from meshkit.cli.probe import probe_output
    from meshkit.probes.specs.probe_request import ProbeRequest, RunRequest, parse_pace

    probe_output.check_file(report.file)
    wanted = ProbeRequest(pairs.sources, pairs.destinations)
    request = RunRequest(wanted, parse_pace(from_nodes=bool(by), **vars(pace)), report.expect)
    if by:
        with agents.attend() as caller:
            nodes = probe_runs.probe_nodes(caller, clusters.any_choice, request, by, agents.settings)
        probe_output.show_nodes(nodes, report, details=details)
        return
    with agents.attend() as caller:
        outcome = probe_runs.probe_matrix(caller, clusters.any_choice, request, agents.settings)
    has_cells = bool(outcome.links)
    probe_output.show(outcome, report.output, report.file, matrix=has_cells, details=details or not has_cells)
