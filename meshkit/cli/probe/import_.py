"""``meshkit probe import``: convert the configuration of blackbox_exporter to a probes.yaml."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated

import typer

from meshkit.cli import console, exit_codes, output_filter
from meshkit.cli.shared_options import Output


def import_(
    files: Annotated[
        list[str],
        typer.Argument(
            metavar="FILE...", help="blackbox.yml, prometheus.yml or Kubernetes objects, in any order. Use - for stdin."
        ),
    ],
    *,
    secrets: Annotated[
        Path | None, typer.Option(metavar="DIR", help="Directory for inline credentials. They are never printed.")
    ] = None,
    output: Output = "table",
) -> None:
    """Print a probes.yaml for the modules and targets of blackbox_exporter.

    Each target becomes an entry with its interval, timeout and labels. Credentials become references to a Secret. The
    command needs no cluster.

    Lines with ✘ name what the file lacks, and the exit code is then 1. Lines with ~ name cases in which meshkit works
    differently.

    \b
    Examples:
      meshkit probe import blackbox.yml prometheus.yml > probes.yaml
      meshkit probe import blackbox.yml prometheus.yml --secrets ~/probe-secrets > probes.yaml
      helm get manifest blackbox-exporter | meshkit probe import - > probes.yaml
      kubectl get probes --all-namespaces -o yaml | meshkit probe import blackbox.yml - > probes.yaml
    """
    from meshkit.api import probe_imports
    from meshkit.report.probes import import_summary

    result = probe_imports.import_probes(files, secrets)
    if output == "json":
        console.print_json(import_summary.as_json(result))
    else:
        console.print_text(result.text, newline=False)
        for line in import_summary.list_omissions(result):
            typer.echo(line, err=True)
        for line in import_summary.list_notes(result):
            console.say(line)
        for line in import_summary.describe_secret(
            result
        ):  # the filter would take the path after password= for a secret
            typer.echo(line, file=output_filter.unfiltered(sys.stderr))
        console.say(import_summary.summarize(result))
    exit_codes.exit_unless_healthy(has_failed=bool(result.omissions))
