"""Choose the exit code of the commands that examine something."""

from __future__ import annotations

from typing import TYPE_CHECKING

import typer

from meshkit.base.errors import MeshkitError, UnreachableError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from meshkit.base.model.federation_state import CheckResult

CLUSTER_UNREACHABLE = "cluster_unreachable"
UNREACHABLE = frozenset({"api_server_unreachable", CLUSTER_UNREACHABLE, "server_not_responding", "servers_unreachable"})
"""The checks and causes that report an unreachable API server or unreachable Consul servers."""


def exit_unless_healthy(*, has_failed: bool, is_unreachable: bool = False, is_incomplete: bool = False) -> None:
    """End the command with the exit code for its result, unless that is 0.

    An unreachable cluster or server comes first, because it can cause the failures. Other missing data can't.
    """
    if has_failed and not is_unreachable:
        raise typer.Exit(MeshkitError.exit_code)
    if is_unreachable or is_incomplete:
        raise typer.Exit(UnreachableError.exit_code)


def exit_unless_passed(results: Sequence[CheckResult]) -> None:
    """End the command unless all checks ran and found at most warnings."""
    failed = {each.code for each in results if each.verdict == "fail"}
    exit_unless_healthy(
        has_failed=bool(failed),
        is_unreachable=bool(failed & UNREACHABLE),
        is_incomplete=not results or any(each.verdict == "skip" for each in results),
    )
