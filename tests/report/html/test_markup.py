"""Test the parts that all HTML pages share."""

from __future__ import annotations

import re
from base64 import b64encode
from hashlib import sha256

from meshkit.report.html.markup import SHOWN, Markup, finding, findings, join, render_page, section, table, tag
from report.html.structure import Structure

HOSTILE = "</title><script>alert(1)</script><img src=x onerror=alert(1)>\" onclick='x' $style ${body}"


def test_markup_is_escaped_once() -> None:
    inner = tag("b", "<&>", title='"', hidden=True, id=None)
    assert inner == '<b title="&quot;" hidden>&lt;&amp;&gt;</b>'
    assert join(inner, "<", [Markup("<i></i>"), None], None) == f"{inner}&lt;<i></i>"


def test_page_allows_only_its_own_style_and_script() -> None:
    page = render_page("title", "kind", "heading", None)
    (policy,) = re.findall(r'http-equiv="Content-Security-Policy" content="([^"]+)"', page)
    assert policy.startswith("default-src &#x27;none&#x27;; ")
    for element in ("style", "script"):
        (content,) = re.findall(f"<{element}>(.*?)</{element}>", page, re.DOTALL)
        digest = b64encode(sha256(content.encode()).digest()).decode()
        assert f"{element}-src &#x27;sha256-{digest}&#x27;" in policy


def test_page_loads_nothing() -> None:
    page = render_page("title", "kind", "heading", None)
    found = Structure(page)
    assert not {name for name, *_ in found.tags} & {"link", "img", "iframe", "object", "embed", "image", "use", "base"}
    assert not {attribute for _, *names in found.tags for attribute in names} & {"src", "style", "srcset"}
    assert "@import" not in page
    assert "url(" not in page


def test_page_shows_hostile_text_as_text() -> None:
    page = render_page(HOSTILE, HOSTILE, HOSTILE, HOSTILE, HOSTILE, findings([finding("✘", HOSTILE, HOSTILE, HOSTILE)]))
    plain = render_page("x", "x", "x", "x", "x", findings([finding("✘", "x", "x", "x")]))
    assert Structure(page).tags == Structure(plain).tags


def test_table_collapses_rows() -> None:
    rows = [(f"row {number}",) for number in range(SHOWN + 2)]
    shown, collapsed = table(("name",), rows).split("<details")
    assert shown.count("<td") == SHOWN
    assert "2 more" in collapsed
    assert collapsed.count("<td") == 2


def test_empty_sections_are_omitted() -> None:
    assert section("Problems", findings([])) is None
