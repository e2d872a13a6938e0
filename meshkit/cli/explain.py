"""``meshkit explain``: explain the codes of errors, failed checks and causes."""

from __future__ import annotations

import difflib
import re
from collections.abc import Collection
from typing import Annotated

import typer

from meshkit.base.errors import PAGES, UsageError
from meshkit.cli import completion, console
from meshkit.cli.command_classes import App

MIN_PART = 3
MAX_SUGGESTIONS = 3
app = App()


@app.command()
def explain(
    codes: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[CODE...]", help="Codes to explain (default: list all).", autocompletion=completion.codes
        ),
    ] = None,
) -> None:
    """Explain codes of errors, checks, causes and failed probes. Works offline.

    \b
    Examples:
      meshkit explain
      meshkit explain intention_deny
    """
    from meshkit.probes.reasons import OK, REASONS

    pages = _find_pages()
    if not codes:
        console.print_table(("code", "meaning"), sorted((code, meaning) for code, (meaning, _) in pages.items()))
        return
    pages = {code: (text, f"{code}: a probe failed: {text}") for code, text in REASONS.items() if code != OK} | pages
    typer.echo("\n\n".join(pages[_find_code(text, pages)][1] for text in codes))


def _find_code(text: str, known: Collection[str]) -> str:
    """Return a code regardless of its case and separators, or raise UsageError with the most similar codes."""
    codes = {_simplify(code): code for code in known}
    wanted = _simplify(text)
    if wanted in codes:
        return codes[wanted]
    containing = sorted((each for each in codes if len(wanted) >= MIN_PART and wanted in each), key=len)
    near = containing[:MAX_SUGGESTIONS] or difflib.get_close_matches(wanted, codes, 1)
    hint = f"use {' or '.join(codes[each] for each in near)}" if near else "list all codes: meshkit explain"
    raise UsageError(f"unknown code {text}", hint=hint)


def _simplify(code: str) -> str:
    return re.sub(r"[\W_]", "", code.lower())


def _find_pages() -> dict[str, tuple[str, str]]:
    """Return the short meaning and the full explanation of each code."""
    from meshkit.diagnosis.health.health_evaluator import CHECKS
    from meshkit.diagnosis.trace.engine.cause import render_page
    from meshkit.diagnosis.trace.engine.hops import PLAIN_HOPS
    from meshkit.diagnosis.trace.exposed.causes import EXPOSURE_CAUSES
    from meshkit.diagnosis.trace.mesh.causes import MESH_CAUSES
    from meshkit.diagnosis.trace.plain.causes import PLAIN_CAUSES
    from meshkit.mesh.checks import health_check

    found = {code: (fact, f"{code}: {fact}\n\n  fix: {fix}") for code, (fact, fix) in PAGES.items()}
    found |= {each.code: (f"expected: {each.fact}", health_check.render_page(each)) for each in CHECKS}
    found |= {cause.code: (cause.fact, render_page(cause)) for cause in EXPOSURE_CAUSES}
    found |= {cause.code: (cause.fact, render_page(cause, PLAIN_HOPS)) for cause in PLAIN_CAUSES}
    return found | {cause.code: (cause.fact, render_page(cause)) for cause in MESH_CAUSES}
