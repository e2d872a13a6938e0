"""Convert the comparison of Consul installations in ``meshkit federate --adopt`` to text and JSON-ready data."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.model.changes import ComparedFact
from meshkit.base.model.federation import Federation
from meshkit.report.formatting import Table
from meshkit.report.plan import list_datacenters


def as_table(contexts: Sequence[str], facts: Sequence[ComparedFact]) -> Table:
    """Return a table that compares Consul installations. ``✘`` marks differences that prevent the adoption."""
    return ["", "fact", *contexts], [["✘" if each.differs else "", each.fact, *each.values] for each in facts]


def as_text(federation: Federation, consequences: Sequence[str]) -> Iterator[str]:
    """Yield lines with the federation that the adoption creates, and with the consequences of the adoption."""
    yield f"adoption creates federation {federation.name}: {list_datacenters(federation)}"
    for line in consequences:
        yield f"  {line}"


def as_json(
    contexts: Sequence[str],
    facts: Sequence[ComparedFact],
    problems: Sequence[MeshkitError],
    consequences: Sequence[str],
) -> dict[str, Any]:
    """Return the comparison of Consul installations as JSON-ready data."""
    return {
        "contexts": list(contexts),
        "facts": [
            {"fact": each.fact, "values": dict(zip(contexts, each.values, strict=True)), "differs": each.differs}
            for each in facts
        ],
        "possible": not problems,
        "problems": [{"message": problem.message, "hint": problem.hint} for problem in problems],
        "consequences": list(consequences),
    }
