"""Convert a module of blackbox_exporter to the fields of a mechanism.

A module has the options of one prober: ``http``, ``tcp``, ``dns``, ``icmp`` or ``grpc``. Several probers share the
options for TLS, addresses, proxies and logins. The result has no address until a target supplies one, because many
targets can use the same module. An option that works differently in meshkit gets a remark.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any
from urllib.parse import unquote, urlsplit

from meshkit.base.config.wording import describe_unknown
from meshkit.base.model.federation import is_address
from meshkit.probes.blackbox import go_patterns
from meshkit.probes.blackbox.blackbox_files import SecretKeys, Section
from meshkit.probes.blackbox.scrape_targets import Target
from meshkit.probes.mechanisms.conversation import PLACEHOLDER as STEP_PLACEHOLDER
from meshkit.probes.mechanisms.dns import NO_DATA, SECTIONS
from meshkit.probes.mechanisms.http_messages import PLACEHOLDER, PORTS, REDIRECTS, USUAL_REDIRECTS
from meshkit.probes.mechanisms.pattern_checks import compile_pattern
from meshkit.probes.specs.probe_schema import MAX_NUMBER, MAX_TEXT_LENGTH, is_sent_secret, is_spoken_secret
from meshkit.probes.transport.http_fields import parse_header
from meshkit.probes.transport.icmp_sockets import MIN_SIZE

Options = dict[str, Any]

TLS_VERSIONS = {"TLS10": "1.0", "TLS11": "1.1", "TLS12": "1.2", "TLS13": "1.3"}
IP_VERSIONS = {"": 6, "ip6": 6, "ip4": 4}


def drop_empty(options: Options) -> Options:
    """Return the options that are set."""
    return {key: value for key, value in options.items() if value}


def _convert_tls(section: Section, keys: SecretKeys) -> Options:
    """Return the options for a ``tls_config``."""
    options = {
        "verify": "none" if section["insecure_skip_verify"].get_flag() else "",
        "server_name": section["server_name"].get_text(),
        "roots": keys.read(section, "ca"),
        "client": drop_empty({"cert": keys.read(section, "cert"), "key": keys.read(section, "key")}),
        "tls_versions": _list_versions(section["min_version"], section["max_version"]),
    }
    section.omit_unread()
    return drop_empty(options)


def _list_versions(least: Section, most: Section) -> list[str]:
    for each in (least, most):
        if each and each.get_text() not in TLS_VERSIONS:
            each.omit(f"not imported: expected one of {', '.join(TLS_VERSIONS)}")
    first = TLS_VERSIONS.get(least.get_text(), "1.2")
    last = TLS_VERSIONS.get(most.get_text(), "1.3")
    return [each for each in TLS_VERSIONS.values() if min(first, last) <= each <= last] if least or most else []


def _convert_addresses(section: Section) -> Options:
    """Return the IP version and the source address of a ``route``. With the fallback, probes try both versions."""
    preferred = section["preferred_ip_protocol"].get_text()
    has_fallback = section["ip_protocol_fallback"].get_flag(default=True)
    if source := section["source_ip_address"]:
        source.omit("not imported: the probes run in other pods; if these have the address, set route.source")
    return {} if has_fallback else {"ip": IP_VERSIONS.get(preferred, 4)}


def _convert_proxy(section: Section, keys: SecretKeys) -> Options:
    """Return the proxy of a ``route``."""
    url = section["proxy_url"]
    options: Options = {"no_proxy": section["no_proxy"].get_text().replace(",", " ").split()}
    login: Options = {}
    if section["proxy_from_environment"].get_flag():
        options["proxy"] = "environment"
        section["proxy_from_environment"].note("the probes read the variables of meshkit's pods")
    elif url:
        options["proxy"], login = _split_login(url.get_text(), url, keys)
    headers = section["proxy_connect_header"].list_pairs()
    references = {name: keys.add(each, value=", ".join(each.list_texts())) for name, each in headers}
    login["headers"] = references
    return drop_empty(options | {"proxy_auth": drop_empty(login)}) if "proxy" in options else {}


def _split_login(url: str, section: Section, keys: SecretKeys) -> tuple[str, Options]:
    """Return a URL without its user and password, and the login with these."""
    try:
        parts = urlsplit(url)
    except ValueError:  # the validation of the entry reports it
        return url, {}
    if parts.username is None:
        return url, {}
    host = parts.netloc.rpartition("@")[2]
    user = unquote(parts.username)
    if parts.password:
        login: Options = {"user": user, "password": keys.add(section, host, value=unquote(parts.password))}
    else:  # the user is then usually an API key
        login = {"user": user and keys.add(section, host, value=user)}
    return url.replace(parts.netloc, host, 1), drop_empty(login)


def _convert_login(section: Section, keys: SecretKeys) -> Options:
    """Return the key ``auth`` for the logins of an HTTP module."""
    basic = section["basic_auth"]
    login = {
        "user": keys.read_public(basic, "username"),
        "password": keys.read(basic, "password"),
        "bearer": keys.read(section, "bearer_token"),
        "oauth2": _convert_oauth2(section["oauth2"], keys) if section["oauth2"] else None,
    }
    basic.omit_unread()
    if basic["username"] and not login["password"]:  # the user is then usually an API key
        login["user"] = keys.add_value(basic["username"])
    return drop_empty(login | _convert_authorization(section["authorization"], keys))


def _convert_authorization(section: Section, keys: SecretKeys) -> Options:
    scheme = section["type"].get_text().strip() or "Bearer"
    credentials = section["credentials"]
    login: Options = {}
    if scheme == "Bearer":
        login["bearer"] = keys.read(section, "credentials")
    elif credentials:
        login["headers"] = {"Authorization": keys.add(credentials, value=f"{scheme} {credentials.get_text()}")}
    elif path := section["credentials_file"]:
        login["headers"] = {"Authorization": keys.add_file(path)}
        path.omit("the type is not imported: put it and a space in front of the value in the Secret")
    section.omit_unread()
    return drop_empty(login)


def _convert_oauth2(section: Section, keys: SecretKeys) -> Options:
    parameters = {
        name: keys.add_value(each) if is_sent_secret(f"{name}: {each.get_text()}") else each.get_text()
        for name, each in section["endpoint_params"].list_pairs()
    }
    url = section["token_url"]
    if section["grant_type"].get_text() not in ("", "client_credentials"):
        section["grant_type"].omit("not imported: meshkit can't sign requests for tokens")
    options = {
        "token_url": keys.add_value(url) if is_sent_secret(url.get_text()) else url.get_text(),
        "client_id": section["client_id"].get_text(),
        "client_secret": keys.read(section, "client_secret"),
        "scopes": section["scopes"].list_texts(),
        "parameters": parameters,
        "route": _convert_proxy(section, keys),
        **_convert_tls(section["tls_config"], keys),
    }
    section.omit_unread()
    return drop_empty(options)


SIZES = {"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}

# The differences in verdicts. docs/guides/blackbox-exporter.md gives their reasons.
LOGIN_STAYS = "a redirect to another host, port or scheme gets no credentials"
LOOP_FAILS = f"more than {USUAL_REDIRECTS} redirects fail, even if their status is valid"
REDIRECT_IS_NOT_FOLLOWED = "meshkit can search the body of a redirect, where blackbox_exporter fails"
BODY_IS_DECODED = "meshkit searches a compressed body after decompression, and reports a body over 1 MiB as unchecked"
ENCODING_IS_NEEDED = "the response must name the compression in Content-Encoding"
VERSION_IS_CHOSEN = "meshkit asks for one version, and accepts HTTP/1.0 as an answer to HTTP/1.1"


def convert_http(section: Section, keys: SecretKeys) -> Options:
    """Return the fields of an ``http`` probe without its URL."""
    statuses = [number for each in section["valid_status_codes"].list_items() if (number := each.get_number())]
    follows = section["follow_redirects"].get_flag(default=True)
    if section["no_follow_redirects"]:
        follows = not section["no_follow_redirects"].get_flag()
    headers, secret_headers = _convert_headers(section, keys)
    login = _convert_login(section, keys)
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
        "route": _convert_addresses(section) | _convert_proxy(section, keys),
        **_convert_tls(section["tls_config"], keys),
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


def _convert_tcp(section: Section, keys: SecretKeys) -> Options:
    """Return the fields of a ``tcp`` probe without its address. The key ``tls`` asks for a ``tls`` probe."""
    steps: list[Options] = []
    for each in section["query_response"].list_items():
        steps += _list_steps(each, keys, before=steps[-1].get("expect", "") if steps else "")
    uses_tls = section["tls"].get_flag() or any("starttls" in step for step in steps)
    section.ignore("tls_config")
    tls = _convert_tls(section["tls_config"], keys) if uses_tls else {}
    return drop_empty({"tls": uses_tls, "steps": steps, "route": _convert_addresses(section), **tls})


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
        if STEP_PLACEHOLDER.search(line.encode()) or not line.isprintable():
            section.omit("a secret must be one line without groups, so split this step")
        return {"send": f"${{secret}}{text.removeprefix(line)}\n", "secret": keys.add(section, value=line)}
    if section.get_text().encode() != data or (pattern is None and STEP_PLACEHOLDER.search(data)):
        return {"send_hex": (data + b"\n").hex(" ")}
    return {"send": f"{text}\n"}


def _convert_dns(section: Section, _keys: SecretKeys) -> Options:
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
        "route": _convert_addresses(section),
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


def _convert_icmp(section: Section, _keys: SecretKeys) -> Options:
    """Return the fields of an ``icmp`` probe without its host."""
    size = section["payload_size"].get_number()
    if 0 < size < MIN_SIZE:
        section["payload_size"].note(f"raised to meshkit's minimum of {MIN_SIZE} bytes")
    ttl = section["ttl"].get_number()
    options = {
        "size": size and max(size, MIN_SIZE),
        "ttl": 0 if ttl == USUAL_TTL else ttl,
        "dont_fragment": section["dont_fragment"].get_flag(),
        "route": _convert_addresses(section),
    }
    return drop_empty(options)


def _convert_grpc(section: Section, keys: SecretKeys) -> Options:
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
        "route": _convert_addresses(section),
        **(_convert_tls(section["tls_config"], keys) if uses_tls else {}),
    }
    return drop_empty(options)


PROBERS: dict[str, Callable[[Section, SecretKeys], Options]] = {
    "http": convert_http,
    "tcp": _convert_tcp,
    "dns": _convert_dns,
    "icmp": _convert_icmp,
    "grpc": _convert_grpc,
}
DNS_PORT = 53


@dataclass(frozen=True)
class Module:
    """A module as the fields of a mechanism. ``timeout_s`` is 0 if the module has no timeout."""

    section: Section
    mechanism: str
    options: Options
    timeout_s: float

    def create_fields(self, target: Target, keys: SecretKeys) -> Options:
        """Return all fields for a target. Raise ValueError if its address doesn't suit the mechanism."""
        if self.mechanism == "http":
            return _create_http_fields(self.options, target, keys)
        if self.mechanism == "icmp":
            return {"host": target.address, **self.options}
        address = re.sub("^https?://|/.*", "", target.address) if self.mechanism == "grpc" else target.address
        host, port = _split_address(address)
        if self.mechanism == "dns":
            return {"server": host, **({"port": port} if port not in (0, DNS_PORT) else {}), **self.options}
        if self.mechanism == "grpc":
            port = port or PORTS["https" if self.options.get("tls") else "http"]
        if not port:
            raise ValueError("expected a target with a host and a port")
        name = {"server_name": target.hostname} if target.hostname and self.mechanism == "tls" else {}
        return {"host": host, "port": port, **name, **self.options}


def convert_module(section: Section, keys: SecretKeys) -> Module | None:
    """Return a module, or None if meshkit lacks its prober."""
    prober = section["prober"].get_text()
    if prober not in PROBERS:
        section["prober"].omit(
            f"the module's targets are not imported: {describe_unknown(prober, list(PROBERS), 'prober')}"
        )
        return None
    own = section[prober]
    options = PROBERS[prober](own, keys)
    own.omit_unread()
    timeout_s = section["timeout"].get_seconds()
    section.ignore(*PROBERS, "unix")  # blackbox_exporter ignores the options of other probers too
    section.omit_unread()
    mechanism = "tls" if prober == "tcp" and options.pop("tls", False) else prober
    return Module(section, mechanism, options, timeout_s)


def _split_address(text: str) -> tuple[str, int]:
    found = re.fullmatch(r"(?:\[(.+)\]|([^:]+)):([0-9]{1,5})", text)
    return (found[1] or found[2], int(found[3])) if found else (text, 0)


def _create_http_fields(options: Options, target: Target, keys: SecretKeys) -> Options:
    url = target.address if target.address.startswith(("http://", "https://")) else f"http://{target.address}"
    url, login = _split_login(url.partition("#")[0].replace(" ", "%20"), target.section, keys)
    fields = {"url": url, **options}
    if login:
        fields["auth"] = login | options.get("auth", {})
    if is_sent_secret(url):
        fields |= _hide_secret(url, target.section, keys)
    headers = options.get("headers", [])
    hosts = [line.partition(":")[2].strip() for line in headers if line.lower().startswith("host:")]
    if target.hostname and not hosts:
        hosts = [target.hostname]
        fields["headers"] = [*headers, f"Host: {target.hostname}"]
    if hosts and not is_address(name := _split_address(hosts[0])[0]):  # blackbox_exporter also uses it for TLS
        fields.setdefault("server_name", name)
    if "client" in fields and url.startswith("http://"):
        del fields["client"]  # only a redirect could lead to TLS, and gets no credentials
    return fields


def _hide_secret(url: str, section: Section, keys: SecretKeys) -> Options:
    """Return a URL with a reference instead of its query, or of its path and query."""
    parts = urlsplit(url)
    secret = url.partition(f"{parts.netloc}/")[2] if is_sent_secret(parts.path) else parts.query
    reference = keys.add(section, parts.hostname or "url", value=secret)
    return {"url": url.removesuffix(secret) + PLACEHOLDER, "secret": reference}
