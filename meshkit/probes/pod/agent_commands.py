"""Run the agent's commands: ``serve`` (the daemon), ``run`` (one request on stdin), and those for other pods."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

from meshkit.base.errors import MeshkitError
from meshkit.base.pod.log import ProgramError, log_event
from meshkit.base.process import file_limit


def main(argv: Sequence[str] | None = None) -> int:
    """Run a command, and return its exit code."""
    arguments = _parser().parse_args(argv)
    file_limit.raise_limit()  # most running probes need a file descriptor
    try:
        return _run(arguments)
    except MeshkitError as error:
        log_event("failed", error=error.message, hint=error.hint)
        return error.exit_code
    except ProgramError as error:
        log_event("failed", error=str(error), hint="")
        return 1
    except KeyboardInterrupt:
        return 130


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="agent", description="Run meshkit probes in a cluster.")
    commands = parser.add_subparsers(dest="command", required=True)
    serve = commands.add_parser("serve", help="run scheduled probes, and store and serve the results")
    serve.add_argument("--config", type=Path, required=True, help="path of agent.json")
    commands.add_parser("run", help="run the probes of one request, which is a line of JSON on stdin")
    job = commands.add_parser("job", help="run the probes of a CronJob and store the results")
    job.add_argument("--config", type=Path, required=True, help="path of the job's JSON file")
    job.add_argument("--name", required=True, help="name of the job, which becomes part of the ConfigMap's name")
    job.add_argument("--access", default="", help="the sections kubernetes and identity of the file, as JSON")
    notify = commands.add_parser("notify", help="send a test message to the schedule's webhook, after a line on stdin")
    notify.add_argument("--config", type=Path, required=True, help="path of agent.json")
    respond = commands.add_parser("respond", help="answer the probes of other clusters, in a temporary pod")
    respond.add_argument("--name", required=True, help="name of this cluster")
    node = commands.add_parser("node", help="send and answer the probes of one node")
    node.add_argument("--name", required=True, help="name of this cluster")
    node.add_argument("--collector", default="", help="host name of the collector, for a schedule")
    collect = commands.add_parser("collect", help="collect and serve the results of all nodes")
    collect.add_argument("--config", type=Path, required=True, help="path of nodes.json")
    return parser


def _run(arguments: argparse.Namespace) -> int:  # noqa: PLR0911 - one for each command
    """Run a command. Import only the modules that it needs, so that the process that runs the probes stays small."""
    if arguments.command == "run":
        from meshkit.probes.pod import run_command  # noqa: PLC0415

        return run_command.run(sys.stdin.fileno(), sys.stdout.buffer)
    if arguments.command == "respond":
        from meshkit.probes.pod import agent_responder  # noqa: PLC0415

        agent_responder.create_responder("", agent_responder.PORT, arguments.name, {}).serve_forever()
        return 0
    if arguments.command == "node":
        from meshkit.probes.pod import node_agent  # noqa: PLC0415

        return node_agent.serve(arguments.name, arguments.collector)
    if arguments.command == "collect":
        from meshkit.probes.pod import node_collector  # noqa: PLC0415

        return node_collector.serve(arguments.config)
    from meshkit.probes.pod import agent_config  # noqa: PLC0415

    if arguments.command == "notify":
        from meshkit.probes.pod.outages import outage_tasks  # noqa: PLC0415

        return outage_tasks.send_test_message(agent_config.load_config(arguments.config, agent_config.Config))
    if arguments.command == "job":
        from meshkit.probes.pod import job_command  # noqa: PLC0415

        return job_command.run(
            agent_config.load_config(arguments.config, agent_config.JobConfig, arguments.access), arguments.name
        )
    from meshkit.probes.pod import agent_daemon  # noqa: PLC0415

    return agent_daemon.serve(agent_config.load_config(arguments.config, agent_config.Config))
