"""Turn a view into a file that works without meshkit.

The file has a single view and no server. So it has no buttons and no filter, and links to other views become text.
Patterns can find these elements, because ``tag`` escapes all angle brackets and quotes in texts and attributes.
"""

from __future__ import annotations

import re
from importlib.resources import files

from meshkit.report.formatting import format_time
from meshkit.report.html.markup import Markup, render_page

CONTROL = re.compile(r'<button\b.*?</button>|<a [^>]*class="button"[^>]*>.*?</a>|<input\b[^>]*>', re.DOTALL)
LINK = re.compile(r'<a (?:[^>]* )?href="/[^>]*>')
LINK_ATTRIBUTE = re.compile(r' (?:href|title|aria-label)="[^"]*"')


def render_file(title: str, view: Markup, now: float) -> str:
    """Return a whole page with the view, and with the time at which it was saved."""
    content = LINK.sub(lambda link: LINK_ATTRIBUTE.sub("", link[0]), CONTROL.sub("", view))
    style = "".join(files(__package__).joinpath(each).read_text("utf-8") for each in ("live.css", "map.css"))
    return render_page(title, f"· saved at {format_time(now)}", "", None, Markup(content), extra_style=style)
