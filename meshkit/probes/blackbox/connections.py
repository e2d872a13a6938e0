"""Convert the options for TLS, addresses, proxies and logins, which several probers share."""

from __future__ import annotations

from typing import Any
from urllib.parse import unquote, urlsplit

from meshkit.probes.blackbox.secret_keys import SecretKeys
from meshkit.probes.blackbox.sections import Section
from meshkit.probes.specs.probe_secrets import is_sent_secret
from meshkit.probes.transport.logins import format_basic

Options = dict[str, Any]

TLS_VERSIONS = {"TLS10": "1.0", "TLS11": "1.1", "TLS12": "1.2", "TLS13": "1.3"}
IP_VERSIONS = {"": 6, "ip6": 6, "ip4": 4}


def drop_empty(options: Options) -> Options:
    """Return the options that are set."""
    return {key: value for key, value in options.items() if value}


def convert_tls(section: Section, keys: SecretKeys) -> Options:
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


def convert_addresses(section: Section) -> Options:
    """Return the IP version and the source address of a ``route``. With the fallback, probes try both versions."""
    preferred = section["preferred_ip_protocol"].get_text()
    has_fallback = section["ip_protocol_fallback"].get_flag(default=True)
    if source := section["source_ip_address"]:
        source.omit("not imported: the probes run in other pods; if these have the address, set route.source")
    return {} if has_fallback else {"ip": IP_VERSIONS.get(preferred, 4)}


def convert_proxy(section: Section, keys: SecretKeys) -> Options:
    """Return the proxy of a ``route``."""
    url = section["proxy_url"]
    options: Options = {"no_proxy": section["no_proxy"].get_text().replace(",", " ").split()}
    login: Options = {}
    if section["proxy_from_environment"].get_flag():
        options["proxy"] = "environment"
        section["proxy_from_environment"].note("the probes read the variables of meshkit's pods")
    elif url:
        options["proxy"], login = split_login(url.get_text(), url, keys, "Proxy-Authorization")
    headers = section["proxy_connect_header"].list_pairs()
    references = {name: keys.add(each, value=", ".join(each.list_texts())) for name, each in headers}
    login["headers"] = login.get("headers", {}) | references
    return drop_empty(options | {"proxy_auth": drop_empty(login)}) if "proxy" in options else {}


def split_login(url: str, section: Section, keys: SecretKeys, header: str = "Authorization") -> tuple[str, Options]:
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
    else:
        login = {"headers": {header: keys.add(section, host, value=format_basic(user, ""))}}
    return url.replace(parts.netloc, host, 1), login


def convert_login(section: Section, keys: SecretKeys) -> Options:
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
        value = format_basic(basic["username"].get_text(), "")
        login |= {"user": "", "headers": {"Authorization": keys.add(basic["username"], value=value)}}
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
        "route": convert_proxy(section, keys),
        **convert_tls(section["tls_config"], keys),
    }
    section.omit_unread()
    return drop_empty(options)
