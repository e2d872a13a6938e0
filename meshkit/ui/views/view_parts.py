"""Create HTML elements that several views use."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from datetime import UTC, datetime

from meshkit.base.model.federation_state import ListedProblem, ListedSeverity
from meshkit.base.process import invocation
from meshkit.report.formatting import format_period
from meshkit.report.html.markup import Content, Markup, sign, tag
from meshkit.ui.background_jobs import Job

SIGNS: dict[ListedSeverity, str] = {"error": "✘", "unknown": "?", "warning": "!"}
COMMAND = re.compile(r"(.*[:,] )?((?:meshkit|kubectl|helm|aws|az|gcloud|oc|kubelogin) .*)", re.DOTALL)


def view(title: str, section: str, *content: Content, kind: str = "") -> Markup:
    """Return a view. ``section`` is the path of the view's entry in the navigation."""
    attributes = {"data_title": f"{title} · meshkit", "data_section": section}
    return tag("div", *content, class_=f"view {kind}".strip(), **attributes)


def heading(title: str, text: Content = None, *buttons: Markup) -> Markup:
    """Return the heading of a view."""
    return tag("div", tag("h1", title), tag("p", text, class_="soft") if text else None, buttons, class_="heading")


def fix(hint: str) -> Markup | None:
    """Return a hint with its command, which can be copied."""
    hint = invocation.complete_hint(hint)
    found = COMMAND.fullmatch(hint)
    if not found:
        return tag("small", hint) if hint else None
    return tag("div", tag("small", (found[1] or "").rstrip(": ")), command(found[2]), class_="fix")


def command(text: str) -> Markup:
    """Return a command with a button that copies it."""
    button = tag("button", "copy", type="button", data_action="copy", aria_label=f"copy {text}")
    return tag("pre", tag("code", text), button)


def action(text: str, path: str, *, key: str = "", primary: bool = False, is_busy: bool = False, **body: str) -> Markup:
    """Return a button that sends a POST request. ``body`` contains the request's values.

    A busy button ignores presses. Unlike a disabled one, it keeps the focus.
    """
    values = {f"data_{name}": value for name, value in body.items()}
    return tag(
        "button",
        text,
        type="button",
        data_action="post",
        data_post=path,
        data_key=key,
        class_="main primary" if primary else "main",
        aria_disabled="true" if is_busy else None,
        **values,
    )


def is_running(job: Job | None) -> bool:
    """Return whether a job has started and not ended."""
    return job is not None and not job.ended


def link_view(text: str, path: str) -> Markup:
    """Return a paragraph with only a link, which saved files don't show."""
    return tag("p", tag("a", text, href=path), class_="live-only")


def problem_list(found: Sequence[ListedProblem], now: float, clusters: Collection[str] = ()) -> Markup | None:
    """Return a list of the problems, or None if there are none. Problems in ``clusters`` have a link."""
    return tag("ul", [_problem(each, now, clusters) for each in found], class_="card problems") if found else None


def get_link(problem: ListedProblem, clusters: Collection[str]) -> str:
    """Return the path of the view about a problem, or an empty string."""
    if problem.datacenter not in clusters:
        return ""
    if problem.destination in clusters:
        return f"/path/{problem.datacenter}/{problem.destination}"
    by_category = {"exposures": f"/map/{problem.datacenter}", "releases": "/releases"}
    return by_category.get(problem.category, f"/cluster/{problem.datacenter}")


def _problem(found: ListedProblem, now: float, clusters: Collection[str]) -> Markup:
    since = f"since {clock(found.since)}, {format_period(max(now - found.since, 1))}" if found.since else ""
    advice = tag("small", "a consequence of the problem above") if found.caused_by else fix(found.fix)
    text = tag("div", tag("span", found.text), tag("small", since) if since else None, advice)
    link = tag("a", "Look", href=path, class_="button") if (path := get_link(found, clusters)) else None
    return tag(
        "li",
        sign(SIGNS[found.severity]),
        tag("b", found.subject),
        text,
        link,
        data_key=f"{found.subject} {found.code}",
        class_="consequence" if found.caused_by else "",
    )


def progress(job: Job, now: float, text: str) -> Markup:
    """Return how long a job has been running, or its error."""
    if job.ended and job.error:
        failure = f" failed at {clock(job.ended)}: {job.error.message}"
        return tag("div", sign("✘"), failure, fix(job.error.hint), class_="card found")
    took = format_period(max(now - job.began, 1))
    return tag("div", tag("span", class_="spinner"), f"{text}, {took}", class_="card found")


def clock(at: float) -> str:
    """Return a time in UTC as text, with the date if it is not today."""
    moment = datetime.fromtimestamp(at, UTC)
    return f"{moment:%H:%M}" if moment.date() == datetime.now(UTC).date() else f"{moment:%-d %b %H:%M}"
