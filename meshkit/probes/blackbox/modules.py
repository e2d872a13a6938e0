"""Convert a module, and combine it with the address of a target."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from urllib.parse import urlsplit

from meshkit.base.config.wording import describe_unknown
from meshkit.base.model.federation import is_address
from meshkit.probes.blackbox import connections, http_modules, other_modules
from meshkit.probes.blackbox.connections import Options
from meshkit.probes.blackbox.secret_keys import SecretKeys
from meshkit.probes.blackbox.sections import Section
from meshkit.probes.blackbox.targets import Target
from meshkit.probes.mechanisms.request import PLACEHOLDER, PORTS
from meshkit.probes.specs.probe_secrets import is_sent_secret

PROBERS: dict[str, Callable[[Section, SecretKeys], Options]] = {
    "http": http_modules.convert,
    "tcp": other_modules.convert_tcp,
    "dns": other_modules.convert_dns,
    "icmp": other_modules.convert_icmp,
    "grpc": other_modules.convert_grpc,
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


def convert(section: Section, keys: SecretKeys) -> Module | None:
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
    url, login = connections.split_login(url.partition("#")[0].replace(" ", "%20"), target.section, keys)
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
