"""``meshkit version``: print the version."""

from __future__ import annotations

import typer

import meshkit
from meshkit.cli.command_classes import App

app = App()


@app.command()
def version() -> None:
    """Print the version.

    \b
    Example:
      meshkit version
    """
    typer.echo(f"meshkit {meshkit.__version__}")
