"""Convert the options of the prober ``http``."""

from __future__ import annotations

import re
from collections.abc import Iterator

from meshkit.probes.blackbox import connections, go_patterns
from meshkit.probes.blackbox.connections import Options, drop_empty
from meshkit.probes.blackbox.secret_keys import SecretKeys
from meshkit.probes.blackbox.sections import Section
from meshkit.probes.mechanisms.http import USUAL_REDIRECTS
from meshkit.probes.mechanisms.request import REDIRECTS
from meshkit.probes.specs.probe_fields import MAX_NUMBER, MAX_TEXT_LENGTH
from meshkit.probes.specs.probe_secrets import is_sent_secret
from meshkit.probes.transport.http_fields import parse_header

SIZES = {"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}

# The differences in verdicts. docs/guides/blackbox-exporter.md gives their reasons.
LOGIN_STAYS = "a redirect to another host, port or scheme gets no credentials"
LOOP_FAILS = f"more than {USUAL_REDIRECTS} redirects fail, even if their status is valid"
REDIRECT_IS_NOT_FOLLOWED = "meshkit can search the body of a redirect, where blackbox_exporter fails"
BODY_IS_DECODED = "meshkit searches a compressed body after decompression, and reports a body over 1 MiB as unchecked"
ENCODING_IS_NEEDED = "the response must name the compression in Content-Encoding"
VERSION_IS_CHOSEN = "meshkit asks for one version, and accepts HTTP/1.0 as an answer to HTTP/1.1"


def convert(section: Section, keys: SecretKeys) -> Options:
    """Return the fields of an ``http`` probe without its URL."""
    statuses = [number for each in section["valid_status_codes"].list_items() if (number := each.get_number())]
    follows = section["follow_redirects"].get_flag(default=True)
    if section["no_follow_redirects"]:
        follows = not section["no_follow_redirects"].get_flag()
    headers, secret_headers = _convert_headers(section, keys)
    login = connections.convert_login(section, keys)
    method = section["method"].get_text()
    options = {
        "method": "" if method == "GET" else method,
        "headers": headers,
        "body": _convert_body(section, keys),
        "statuses": statuses,
        "version": _convert_version(section),
        "max_bytes": _convert_size(section["body_size_limit"]),
        "auth": drop_empty(login | {"headers": secret_headers | login.get("headers", {})}),
        "checks": [*_list_header_checks(section, follows=follows), *_list_body_checks(section, follows=follows)],
        "route": connections.convert_addresses(section) | connections.convert_proxy(section, keys),
        **connections.convert_tls(section["tls_config"], keys),
    }
    if follows and (options["auth"] or "client" in options or isinstance(options["body"], dict)):
        section.note(LOGIN_STAYS)
    section.ignore("skip_resolve_phase_with_proxy")
    _omit_unsupported(section)
    return drop_empty(options) | _convert_redirects(section, statuses, follows=follows)


def _convert_redirects(section: Section, statuses: list[int], *, follows: bool) -> Options:
    """Return the number of redirects. By default, meshkit follows none if the status of one is valid."""
    is_valid = not REDIRECTS.isdisjoint(statuses)
    if is_valid and follows:
        section["valid_status_codes"].note(LOOP_FAILS)
        return {"redirects": USUAL_REDIRECTS}
    if is_valid and (section["fail_if_body_matches_regexp"] or section["fail_if_body_not_matches_regexp"]):
        section["valid_status_codes"].note(REDIRECT_IS_NOT_FOLLOWED)
    return {} if follows else {"redirects": 0}


def _convert_headers(section: Section, keys: SecretKeys) -> tuple[list[str], Options]:
    """Return the headers as lines, and the references for those with secrets."""
    given = [(name, each) for name, each in section["headers"].list_pairs()]
    secret: Options = {}
    for name, sources in section["http_headers"].list_pairs():
        given += [(name, each) for each in sources["values"].list_items()]
        values = [(keys.add_value, each) for each in sources["secrets"].list_items()]
        for add, each in (*values, *((keys.add_file, each) for each in sources["files"].list_items())):
            if name in secret:
                each.omit("not imported: a header can have only one secret value")
            else:
                secret[name] = add(each)
        sources.omit_unread()
    lines = []
    for name, each in given:
        line = f"{name}: {each.get_text()}"
        try:
            parse_header(line)
        except ValueError as error:
            each.omit(f"not imported: {error}")
            continue
        if is_sent_secret(line):
            secret[name] = keys.add_value(each)
        else:
            lines.append(line)
    return lines, secret


def _convert_body(section: Section, keys: SecretKeys) -> str | Options:
    body = keys.read_public(section, "body")
    if isinstance(body, str) and (len(body) > MAX_TEXT_LENGTH or is_sent_secret(body)):
        return keys.add_value(section["body"])
    return body


def _convert_version(section: Section) -> str:
    valid = section["valid_http_versions"]
    versions = valid.list_texts()
    can_use_http2 = section["enable_http2"].get_flag(default=True)
    if versions:
        valid.note(VERSION_IS_CHOSEN)
    if versions and "HTTP/1.1" not in versions and "HTTP/1.0" not in versions:
        if "HTTP/2.0" in versions and can_use_http2:
            return "2"
        valid.omit("not imported: meshkit supports HTTP/1.1 and HTTP/2.0")
    return ""


def _convert_size(section: Section) -> int:
    """Return a size in bytes. For blackbox_exporter, 1KB and 1KiB are both 1,024 bytes."""
    text = section.get_text()
    found = re.fullmatch(r"([0-9]{1,18}(?:\.[0-9]{1,9})?)(?:([KMGT])i?)?B?", text)
    size = int(float(found[1]) * SIZES[found[2] or ""]) if found else 0
    if text and not found:
        section.omit("not imported: expected a size such as 1MB")
    elif size > MAX_NUMBER:
        section.omit("lowered to meshkit's maximum of 1 GiB")
    return min(size, MAX_NUMBER)


def _list_header_checks(section: Section, *, follows: bool) -> Iterator[Options]:
    last = {"hop": "last"} if follows else {}  # blackbox_exporter checks only the final response
    for key, is_secure in (("fail_if_not_ssl", True), ("fail_if_ssl", False)):
        if section[key].get_flag():
            yield {"https": is_secure, **last}
    for key, condition in (("fail_if_header_matches", "not_matches"), ("fail_if_header_not_matches", "matches")):
        for each in section[key].list_items():
            check: Options = {"header": each["header"].get_text(), condition: go_patterns.read(each["regexp"])}
            may_lack = each["allow_missing"].get_flag()
            each.omit_unread()
            if condition == "matches":
                check |= {"optional": True} if may_lack else {}
            else:
                check |= last if may_lack else {"exists": True, **last}
            if check[condition] is not None:
                yield check


def _list_body_checks(section: Section, *, follows: bool) -> Iterator[Options]:
    compression = section["compression"]
    coding = compression.get_text().lower()
    has_body = section["method"].get_text() != "HEAD"
    if coding in ("gzip", "deflate") and has_body:
        compression.note(ENCODING_IS_NEEDED)
        yield {"header": "Content-Encoding", "matches": f"(?i){coding}"}
        yield {"matches": ""}
    elif coding not in ("", "identity"):
        compression.omit("not imported: meshkit decompresses only bodies in gzip and deflate")
    last = {"hop": "last"} if follows else {}
    for key, condition, more in (("matches", "not_matches", last), ("not_matches", "matches", {})):
        patterns = section[f"fail_if_body_{key}_regexp"]
        for each in patterns.list_items():
            if not has_body:
                each.omit("not imported: a response to HEAD has no body")
            elif (pattern := go_patterns.read(each, has_lines=True)) is not None:
                patterns.note(BODY_IS_DECODED)
                yield {condition: pattern, **more}


def _omit_unsupported(section: Section) -> None:
    for key in ("fail_if_body_json_matches_cel", "fail_if_body_json_not_matches_cel"):
        if section[key]:
            section[key].omit("not imported: meshkit has no CEL; add a check such as {json: status, equals: up}")
    if section["enable_http3"].get_flag():
        section["enable_http3"].omit("not imported: meshkit has no HTTP/3, so the probes use TCP")
