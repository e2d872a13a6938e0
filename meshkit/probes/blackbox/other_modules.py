"""Convert the options of the probers ``tcp``, ``dns``, ``icmp`` and ``grpc``."""

from __future__ import annotations

import re
from collections.abc import Iterator

from meshkit.probes.blackbox import connections, go_patterns
from meshkit.probes.blackbox.connections import Options, drop_empty
from meshkit.probes.blackbox.secret_keys import SecretKeys
from meshkit.probes.blackbox.sections import Section
from meshkit.probes.mechanisms.checks import compile_pattern
from meshkit.probes.mechanisms.conversation import PLACEHOLDER
from meshkit.probes.mechanisms.dns import NO_DATA
from meshkit.probes.mechanisms.dns_checks import SECTIONS
from meshkit.probes.specs.probe_secrets import is_spoken_secret
from meshkit.probes.transport.icmp_sockets import MIN_SIZE

USUAL_TTL = 64
CHALLENGE = re.compile("334|[Pp]assword")
"""Parts of an expression after which a client sends a credential. 334 is the challenge of SMTP."""

# The differences in verdicts. docs/guides/blackbox-exporter.md gives their reasons.
PROMPT_COUNTS = "text without a line break counts as a line after 0.1 s of silence"
SPACE_MATCHES = "a space in the expression also matches between the fields of a record, where Go has tabs"

RECORD_CONDITIONS = {
    "fail_if_matches_regexp": ("not_matches", False),
    "fail_if_not_matches_regexp": ("all_match", False),
    "fail_if_all_match_regexp": ("all_match", True),  # despite its name, it fails unless all records match
}
"""The condition for each option, and whether an empty section meets it."""


def convert_tcp(section: Section, keys: SecretKeys) -> Options:
    """Return the fields of a ``tcp`` probe without its address. The key ``tls`` asks for a ``tls`` probe."""
    steps: list[Options] = []
    for each in section["query_response"].list_items():
        steps += _list_steps(each, keys, before=steps[-1].get("expect", "") if steps else "")
    uses_tls = section["tls"].get_flag() or any("starttls" in step for step in steps)
    section.ignore("tls_config")
    tls = connections.convert_tls(section["tls_config"], keys) if uses_tls else {}
    return drop_empty({"tls": uses_tls, "steps": steps, "route": connections.convert_addresses(section), **tls})


def _list_steps(section: Section, keys: SecretKeys, before: str) -> Iterator[Options]:
    """Yield the steps for an item of ``query_response``. ``before`` is the expression of the step before it."""
    pattern = go_patterns.read(section["expect"]) if section["expect"] else None
    if pattern is not None:
        section["expect"].note(PROMPT_COUNTS)
        yield {"expect": pattern}
    if section["expect_bytes"]:
        yield {"expect_hex": section["expect_bytes"].get_bytes().hex(" ")}
    if section["send"]:
        yield _convert_message(section["send"], pattern, keys, is_answer=bool(CHALLENGE.search(pattern or before)))
    if section["starttls"].get_flag():
        yield {"starttls": True}
    if section["labels"]:
        section["labels"].omit("not imported: a target's text never becomes a label")
    section.omit_unread()


def _convert_message(section: Section, pattern: str | None, keys: SecretKeys, *, is_answer: bool) -> Options:
    """Return the step that sends a text, to which blackbox_exporter adds a line break."""
    data = section.get_bytes()
    text = section.get_text()
    if pattern is not None:
        text = go_patterns.expand(text, compile_pattern("expect", pattern), lambda number: f"${{{number}}}")
    if is_spoken_secret(text) or is_answer:
        line = text.rstrip("\r\n")
        if PLACEHOLDER.search(line.encode()) or not line.isprintable():
            section.omit("a secret must be one line without groups, so split this step")
        return {"send": f"${{secret}}{text.removeprefix(line)}\n", "secret": keys.add(section, value=line)}
    if section.get_text().encode() != data or (pattern is None and PLACEHOLDER.search(data)):
        return {"send_hex": (data + b"\n").hex(" ")}
    return {"send": f"{text}\n"}


def convert_dns(section: Section, _keys: SecretKeys) -> Options:
    """Return the fields of a ``dns`` probe without its server."""
    codes = section["valid_rcodes"].list_texts() or ["NOERROR"]
    if section["dns_over_tls"].get_flag():
        section["dns_over_tls"].omit("not imported: meshkit has no DNS over TLS, so the probes use plain TCP")
    section.ignore("tls_config")
    query_class = section["query_class"].get_text()
    options = {
        "name": section["query_name"].get_text(),
        "type": section["query_type"].get_text() or "ANY",
        "query_class": "" if query_class == "IN" else query_class,
        "iterative": not section["recursion_desired"].get_flag(default=True),
        "transport": section["transport_protocol"].get_text(),
        "rcodes": [*codes, NO_DATA] if "NOERROR" in codes else codes,
        "checks": [check for name in SECTIONS for check in _list_record_checks(section[f"validate_{name}_rrs"], name)],
        "route": connections.convert_addresses(section),
    }
    return drop_empty(options)


def _list_record_checks(section: Section, name: str) -> Iterator[Options]:
    place = {} if name == SECTIONS[0] else {"section": name}
    for key, (condition, is_optional) in RECORD_CONDITIONS.items():
        for each in section[key].list_items():
            if go_patterns.read(each) is not None:
                yield {**place, condition: _join_patterns([each]), **drop_empty({"optional": is_optional})}
    alternatives = section["fail_if_none_matches_regexp"].list_items()
    if valid := [each for each in alternatives if go_patterns.read(each) is not None]:
        yield {**place, "matches": _join_patterns(valid)}
    section.omit_unread()


def _join_patterns(sections: list[Section]) -> str:
    """Return an expression that matches if one of the given ones does, with spaces instead of tabs."""
    texts = [each.get_text() for each in sections]
    for each in sections:
        if " " in each.get_text():
            each.note(SPACE_MATCHES)
    joined = texts[0] if len(texts) == 1 else "|".join(f"(?:{text})" for text in texts)
    translated = go_patterns.translate(joined, has_lines=False)
    return re.sub(r"\\.|\t", lambda found: " " if found[0] in ("\t", r"\t", "\\\t") else found[0], translated)


def convert_icmp(section: Section, _keys: SecretKeys) -> Options:
    """Return the fields of an ``icmp`` probe without its host."""
    size = section["payload_size"].get_number()
    if 0 < size < MIN_SIZE:
        section["payload_size"].note(f"raised to meshkit's minimum of {MIN_SIZE} bytes")
    ttl = section["ttl"].get_number()
    options = {
        "size": size and max(size, MIN_SIZE),
        "ttl": 0 if ttl == USUAL_TTL else ttl,
        "dont_fragment": section["dont_fragment"].get_flag(),
        "route": connections.convert_addresses(section),
    }
    return drop_empty(options)


def convert_grpc(section: Section, keys: SecretKeys) -> Options:
    """Return the fields of a ``grpc`` probe without its address."""
    uses_tls = section["tls"].get_flag()
    section.ignore("tls_config")
    headers = {
        name: keys.add(each, value=",".join(each.list_texts())) for name, each in section["metadata"].list_pairs()
    }
    options = {
        "service": section["service"].get_text(),
        "tls": uses_tls,
        "auth": drop_empty({"headers": headers}),
        "route": connections.convert_addresses(section),
        **(connections.convert_tls(section["tls_config"], keys) if uses_tls else {}),
    }
    return drop_empty(options)
