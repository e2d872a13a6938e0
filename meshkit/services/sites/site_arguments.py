"""Read a site's file and the options of ``site run``. This runs on the site, and needs neither clusters nor state."""

from __future__ import annotations

import ipaddress
import json
import re
import shlex
from collections.abc import Sequence
from pathlib import Path

from meshkit.base.errors import UsageError
from meshkit.base.files import formats, inputs
from meshkit.base.redaction import remember
from meshkit.services.sites.pod.site_contract import MAX_OFFERS, NAME, Offer
from meshkit.services.sites.pod.site_files import LOOPBACK, SiteFile, SiteOptions

MAX_FILE_BYTES = 64 * inputs.KIB
NEW_FILE = "copy the file again, or ask the operator for a new one: meshkit site add NAME --replace"
ADDRESS = re.compile(r"(?:(?:\[(?P<ipv6>[0-9a-fA-F:.]+)\]|(?P<host>\w[-\w.]{0,252})):)?(?P<port>[0-9]{1,5})", re.ASCII)
PORTS = range(1, 65536)


def read_file(path: Path) -> SiteFile:
    """Return the content of a site's file, or raise MeshkitError. No error quotes the content."""
    try:
        text = inputs.decode(inputs.read_limited(path, MAX_FILE_BYTES))
        entry = json.loads(text)
        formats.SITE.check(entry["format"], str(path))
        found = SiteFile.from_json(entry)
    except OSError as error:
        hint = f"check the path and the file's permissions: ls -l {shlex.quote(str(path))}"
        raise UsageError(f"can't read {path}: {error.strerror}", hint) from error
    except (ValueError, KeyError, TypeError, RecursionError):
        raise create_damage_error(path) from None
    remember(found.credentials)
    return found


def create_damage_error(path: Path) -> UsageError:
    """Return the error for a file that meshkit can't use."""
    return UsageError(f"{path} is damaged, or is no file from meshkit site add", NEW_FILE)


def parse_options(offers: Sequence[str], listeners: Sequence[str]) -> SiteOptions:
    """Return the options from ``NAME=[HOST:]PORT`` and ``NAME[:PORT]=[ADDRESS:]PORT``, or raise UsageError."""
    if len(offers) > MAX_OFFERS:
        raise UsageError(f"a site can have at most {MAX_OFFERS} offers", "add a second site on the same machine")
    offered = _parse_all("--offer", offers, NAME.pattern, "printer=10.0.0.7:9100")
    chosen = _parse_all("--listen", listeners, f"{NAME.pattern}(:[0-9]{{1,5}})?", "api=8080")
    for name, (host, _) in chosen.items():
        try:
            ipaddress.ip_address(host)
        except ValueError:
            hint = f"use an IP address of this machine, or only a port: --listen {name}=8080"
            raise UsageError(f"--listen: {host} is no IP address", hint) from None
    if len({*chosen.values()}) < len(chosen):
        raise UsageError("--listen: two imports have the same address", "give each import its own port")
    return SiteOptions({name: Offer(*address) for name, address in offered.items()}, chosen)


def _parse_all(option: str, texts: Sequence[str], names: str, example: str) -> dict[str, tuple[str, int]]:
    found = {}
    for text in texts:
        name, _, rest = text.partition("=")
        address = ADDRESS.fullmatch(rest)
        if not re.fullmatch(names, name) or not address or int(address["port"]) not in PORTS:
            raise UsageError(  # a URL in its place could contain a password
                f"{option}: expected NAME=HOST:PORT or NAME=PORT, with a name in lowercase and a port up to 65535",
                f"follow this example: {option} {example}",
            )
        if name in found:
            raise UsageError(f"{option}: {name} is given twice", "give each address its own name")
        found[name] = (address["ipv6"] or address["host"] or LOOPBACK, int(address["port"]))
    return found
