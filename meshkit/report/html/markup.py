"""Create HTML: escaped text, elements, the components that several pages use, and whole pages.

Names and messages come from clusters, so no text may become HTML by accident. ``tag`` and ``join`` escape each string
unless it is ``Markup``, which they return themselves. They skip None, so a component without content returns None.

A page is one file with the common style, title line and theme switch. Its security policy allows only the included
style and script.
"""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from hashlib import sha256
from html import escape
from importlib.resources import files

from meshkit.base.redaction import LAYOUT, escape_breaks, escape_controls

NOT_HTML = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\ud800-\udfff\ufdd0-\ufdef\ufffe\uffff]")
"""Characters that HTML forbids, see https://html.spec.whatwg.org/multipage/parsing.html#preprocessing."""
VOID = frozenset({"meta", "input", "br", "link", "img"})
ONE_LINE = frozenset({"h1", "h2", "h3", "th", "td", "dt", "dd", "b", "a", "code", "option", "text"})
"""Elements for names and titles, which show a line break instead of turning it into a space."""

Content = str | Iterable[str | None] | None

SHOWN = 24
"""Number of rows that are always visible. Further rows are collapsed."""

SIGNS = {"✔": ("good", "ok"), "!": ("warn", "warning"), "✘": ("bad", "problem"), "?": ("soft", "unknown")}
"""CSS class of each sign, and its name for screen readers. All other signs are shown as notes."""


class Markup(str):
    """A string of HTML, which ``text()`` does not escape again."""

    __slots__ = ()


def escape_text(value: str) -> Markup:
    """Return a text escaped for HTML. Return Markup unchanged."""
    if isinstance(value, Markup):
        return value
    return Markup(escape(escape_controls(NOT_HTML.sub("\N{REPLACEMENT CHARACTER}", value), LAYOUT)))


def join(*parts: Content) -> Markup:
    """Escape texts and lists of texts, and join them to one string of HTML. Skip None."""
    found: list[str] = []
    for part in parts:
        if isinstance(part, str):
            found.append(escape_text(part))
        elif part is not None:
            found.extend(escape_text(each) for each in part if each is not None)
    return Markup("".join(found))


def tag(name: str, /, *content: Content, **attributes: str | float | bool | None) -> Markup:
    """Create an HTML element. Skip attributes without a value.

    ``class_`` becomes the attribute ``class``, and ``aria_label`` becomes ``aria-label``.
    """
    written = "".join(
        f" {key.rstrip('_').replace('_', '-')}" + ("" if value is True else f'="{_value(value)}"')
        for key, value in attributes.items()
        if value is not None and value is not False and value != ""
    )
    if name in ONE_LINE:
        content = tuple(escape_breaks(part) if type(part) is str else part for part in content)
    return Markup(f"<{name}{written}>" if name in VOID else f"<{name}{written}>{join(*content)}</{name}>")


def _value(value: str | float) -> str:
    """Return an attribute's value: escaped text, or a number with at most one decimal."""
    return escape_text(value) if isinstance(value, str) else f"{value:.1f}".removesuffix(".0")


def section(title: str, *content: Content) -> Markup | None:
    """Return a section with a heading, or None if there is no content. The section's ID is the title with dashes."""
    inside = join(*content)
    return tag("section", tag("h2", title), inside, id=title.lower().replace(" ", "-")) if inside else None


def sign(mark: str) -> Markup:
    """Return a colored sign with a name for screen readers."""
    kind, name = SIGNS.get(mark, ("soft", "note"))
    return tag("i", mark, class_=kind, role="img", aria_label=name)


def badge(mark: str, text: str) -> Markup:
    """Return a sign and a text on a colored background."""
    return tag("p", sign(mark), f" {text}", class_=f"badge {SIGNS[mark][0]}")


def facts(values: Mapping[str, Content]) -> Markup:
    """Return an element that shows names with their values in a row."""
    return tag("dl", [tag("div", tag("dt", name), tag("dd", value)) for name, value in values.items()], class_="facts")


def bullets(lines: Iterable[Content]) -> Markup | None:
    """Return a bulleted list, or None if there are no lines."""
    items = [tag("li", line) for line in lines]
    return tag("ul", items, class_="card bullets") if items else None


def finding(mark: str, title: str, text: Content, fix: str = "", details: str = "") -> Markup:
    """Return a finding as a list item for ``findings()``."""
    more = tag("small", details) if details else None
    return tag("li", sign(mark), tag("b", title), tag("div", text, more, tag("pre", fix) if fix else None))


def findings(items: Sequence[Markup]) -> Markup:
    """Return a list of findings. Findings after the first SHOWN are collapsed."""
    return _fold(items, lambda some: tag("ul", some, class_="card findings"))


def table(
    columns: Sequence[str], rows: Sequence[Sequence[Content]], numbers: Collection[int] = (), *, shown: int = SHOWN
) -> Markup:
    """Return a table. ``numbers`` has the indexes of right-aligned columns. Rows after row ``shown`` are collapsed."""

    def cells(name: str, row: Sequence[Content], **attributes: str) -> Markup:
        return tag(
            "tr", [tag(name, c, class_="number" if i in numbers else "", **attributes) for i, c in enumerate(row)]
        )

    head = tag("thead", cells("th", columns, scope="col"))
    label = columns[0] or columns[1]
    body = [cells("td", row) for row in rows]
    return _fold(body, lambda some: scroll(tag("table", head, tag("tbody", some), class_="list"), label), shown)


def scroll(content: Markup, label: str) -> Markup:
    """Return a frame in which users can scroll wide content horizontally, also with the keyboard."""
    return tag("div", content, class_="card scroll", tabindex="0", role="region", aria_label=label)


def bar(share: float) -> Markup:
    """Return a bar that shows a share from 0 to 1."""
    filled = tag("rect", class_="filled", width=100 * share, height=8)
    return tag("svg", filled, viewBox="0 0 100 8", preserveAspectRatio="none", class_="bar", aria_hidden="true")


def _fold(items: Sequence[Markup], wrap: Callable[[Sequence[Markup]], Markup], shown: int = SHOWN) -> Markup:
    if not items:
        return Markup("")
    rest = items[shown:]
    more = tag("details", tag("summary", f"{len(rest):,} more"), wrap(rest), class_="more") if rest else None
    return join(wrap(items[:shown]), more)


def render_page(title: str, kind: str, heading: str, summary: Content, *content: Content, extra_style: str = "") -> str:
    """Return an HTML page. The page's security policy allows only the included style and script.

    ``kind`` is a line above the heading, and ``summary`` follows the heading.
    """
    style = Markup(_read("style.css") + extra_style)
    script = _read("script.js")
    policy = (
        f"default-src 'none'; style-src '{_hash(style)}'; script-src '{_hash(script)}'; "
        "base-uri 'none'; form-action 'none'"
    )
    head = tag(
        "head",
        tag("meta", charset="utf-8"),
        tag("meta", http_equiv="Content-Security-Policy", content=policy),
        tag("meta", name="viewport", content="width=device-width, initial-scale=1"),
        tag("title", escape_breaks(title)),
        tag("style", style),
    )
    title_line = tag("p", tag("b", "meshkit"), f" {kind}", class_="kind")
    body = tag(
        "body",
        tag("a", "Skip to the content", href="#main", class_="skip"),
        tag("header", title_line, create_theme_switch(), tag("h1", heading) if heading else None, summary),
        tag("main", *content, id="main"),
        tag("script", script),
    )
    return f"<!doctype html>\n{tag('html', head, body, lang='en')}\n"


def create_theme_switch() -> Markup:
    """Return the switch between light, dark and automatic colors. ``script.js`` stores the user's choice."""
    choices = [
        tag(
            "label", tag("input", type="radio", name="theme", value=name, class_="hidden", checked=name == "auto"), name
        )
        for name in ("auto", "light", "dark")
    ]
    return tag("fieldset", tag("legend", "theme", class_="hidden"), choices, class_="theme")


def _read(name: str) -> Markup:
    return Markup(files(__package__).joinpath(name).read_text(encoding="utf-8"))


def _hash(content: str) -> str:
    """Return the hash that allows an inline style or script in a Content-Security-Policy."""
    return f"sha256-{b64encode(sha256(content.encode()).digest()).decode()}"
