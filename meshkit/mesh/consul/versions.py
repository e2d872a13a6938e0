"""Answer questions about the versions of Consul, its official chart and Envoy from ``versions.toml``.

That file has all facts, and explains its fields. A *series* is the first two numbers of a version.

HashiCorp supports upgrades across at most two series, such as 1.20 to 1.22, and to 2.1 only from 2.0. Downgrades to
an older series are not supported, because the older version may not be able to read the Raft log. An upgrade ends
most vulnerabilities. A few let an attacker read secrets, which stay valid until a rotation replaces them.

Each series of Consul has a series of Envoy for its gateways and sidecars. The proxies of exposures have their own.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import date
from pathlib import Path
from typing import Any


@dataclass(frozen=True)
class Defaults:
    """The versions that meshkit chooses."""

    consul: str
    chart: str
    lab_consul: str
    proxy_envoy: str


@dataclass(frozen=True)
class ConsulSeries:
    """A release series of Consul's free edition. ``support_ends`` is None until the next series is released."""

    latest: str
    upgrades_from: str
    envoy: str
    oldest_envoy: str = ""
    support_ends: date | None = None


@dataclass(frozen=True)
class ConsulVulnerability:
    """A vulnerability of Consul or its official chart. ``leaks`` are the secrets that an attacker can read."""

    id: str
    effect: str
    fixed_in: str
    sources: Sequence[str]
    since: str = "0"
    leaks: Sequence[str] = ()


@dataclass(frozen=True)
class Defect:
    """Why meshkit doesn't install a version of the official chart."""

    reason: str
    fixed_in: str


@dataclass(frozen=True)
class EnvoySeries:
    """A release series of Envoy."""

    latest: str
    support_ends: date


@dataclass(frozen=True)
class Vulnerability:
    """A vulnerability of Envoy."""

    id: str
    effect: str
    fixed_in: Sequence[str]
    sources: Sequence[str]


@dataclass(frozen=True)
class Source:
    """A document, and the day on which the facts were last compared with it."""

    url: str
    read: date


FILE = Path(__file__).with_name("versions.toml")
_FACTS: dict[str, Any] = tomllib.loads(FILE.read_text(encoding="utf-8"))
_NUMBERS = re.compile(r"v?(\d{1,9}(?:\.\d{1,9})*)")

DEFAULTS = Defaults(**_FACTS["defaults"])
CONSUL: Mapping[str, ConsulSeries] = {name: ConsulSeries(**entry) for name, entry in _FACTS["consul"]["series"].items()}
CONSUL_VULNERABILITIES = tuple(ConsulVulnerability(**entry) for entry in _FACTS["consul"]["vulnerabilities"])
CHART_REPOSITORY: str = _FACTS["chart"]["repository"]
CHART_COLLECTOR: str = _FACTS["chart"]["collector"]
CHART_CONSUL: Mapping[str, str] = _FACTS["chart"]["consul"]
CHART_KUBERNETES: Mapping[str, Sequence[str]] = _FACTS["chart"]["kubernetes"]
CHART_DEFECTS = {name: Defect(**entry) for name, entry in _FACTS["chart"]["defects"].items()}
CHART_VULNERABILITIES = tuple(ConsulVulnerability(**entry) for entry in _FACTS["chart"]["vulnerabilities"])
ENVOY = {name: EnvoySeries(**entry) for name, entry in _FACTS["envoy"]["series"].items()}
ENVOY_VULNERABILITIES = tuple(Vulnerability(**entry) for entry in _FACTS["envoy"]["vulnerabilities"])
PYTHON: str = _FACTS["python"]["tag"]
COREDNS: str = _FACTS["coredns"]["tag"]
SOURCES = {name: Source(**entry) for name, entry in _FACTS["sources"].items()}


def parse(version: str) -> tuple[int, ...]:
    """Return the numbers at the start of a version or tag, such as (2, 0, 3) for v2.0.3-ubi, or an empty tuple."""
    found = _NUMBERS.match(version)
    return tuple(map(int, found[1].split("."))) if found else ()


def parse_series(version: str) -> tuple[int, ...]:
    """Return the first two numbers of a version or tag."""
    return parse(version)[:2]


def parse_release(version: str) -> tuple[int, ...]:
    """Return the first three numbers of a version or tag, or an empty tuple if it has fewer."""
    match parse(version):
        case (major, minor, patch, *_):
            return major, minor, patch
    return ()


_VERSION = re.compile(r"(\d+)\.(\d+)\.(\d+)(?:-[0-9A-Za-z.]+)*")

UPGRADE_RULES = SOURCES["consul-upgrades"].url
"""The URL of HashiCorp's upgrade rules."""

LAB_SERIES = DEFAULTS.lab_consul
"""The series that a lab builds from source. It can change only its patch release."""

SERIES: tuple[str, ...] = tuple(name for name in CONSUL if name != LAB_SERIES)
"""The release series that meshkit accepts, oldest first."""

NEWEST = CONSUL[SERIES[-1]].latest


def is_version(text: str) -> bool:
    """Return whether a text is a version such as 1.22.7 or 1.22.0-rc1."""
    return _VERSION.fullmatch(text) is not None


def get_series(version: str) -> str:
    """Return the release series of a version, such as 1.22 for 1.22.7."""
    found = _VERSION.fullmatch(version)
    return f"{found[1]}.{found[2]}" if found else ""


def explain_refused_upgrade(current: str, wanted: str) -> str:
    """Return why an upgrade is not supported, or an empty string."""
    before = get_series(current)
    after = get_series(wanted)
    if before == after == LAB_SERIES:
        return ""
    if before == LAB_SERIES:
        return (
            f"can't change Consul {current} to another series, because meshkit uses it only in labs without the "
            "official download. Run meshkit lab tools --download, and then create new clusters"
        )
    for version, its_series in ((current, before), (wanted, after)):
        if its_series not in SERIES:
            first = SERIES[0]
            last = SERIES[-1]
            return f"meshkit does not support Consul {version}, only {first} to {last}"
    if SERIES.index(after) < SERIES.index(before):
        return (
            f"can't downgrade Consul from {current} to {wanted}, because {after} may not be able to read {before} data"
        )
    furthest = _find_furthest(before)
    if SERIES.index(after) > SERIES.index(furthest):
        return f"can't upgrade Consul directly from {current} to {wanted}; upgrade to {furthest} first"
    return ""


def find_stops(current: str, wanted: str) -> list[str]:
    """Return the newest version of each series that an upgrade must pass, or nothing if a series is unknown."""
    series = get_series(current)
    last = get_series(wanted)
    stops: list[str] = []
    if series not in SERIES or last not in SERIES:
        return stops
    while SERIES.index(series := _find_furthest(series)) < SERIES.index(last):
        stops.append(CONSUL[series].latest)
    return stops


def _find_furthest(series: str) -> str:
    """Return the newest series to which a series can be upgraded directly."""
    start = SERIES.index(series)
    reachable = [name for name in SERIES if SERIES.index(CONSUL[name].upgrades_from) <= start]
    return reachable[-1]


def explain_end_of_support(version: str, today: date) -> str:
    """Return why HashiCorp no longer supports a version of the free edition, or an empty string."""
    series = CONSUL.get(get_series(version))
    if series and series.support_ends and series.support_ends < today:
        return f"support for the free edition of Consul {version} ended on {series.support_ends}"
    return ""


def can_go_back(current: str, wanted: str) -> bool:
    """Return whether an upgrade can be reverted, which is possible only within a release series."""
    return get_series(current) == get_series(wanted) != ""


LEAKS = frozenset(name for each in (*CONSUL_VULNERABILITIES, *CHART_VULNERABILITIES) for name in each.leaks)
"""The secrets that any known vulnerability can leak."""


def find_consul_vulnerabilities(version: str) -> list[ConsulVulnerability]:
    """Return the vulnerabilities of a version of Consul, oldest first. An unknown version has none."""
    return _select(CONSUL_VULNERABILITIES, version)


def find_chart_vulnerabilities(version: str) -> list[ConsulVulnerability]:
    """Return the vulnerabilities of a version of the official chart. An empty version means the light chart."""
    return _select(CHART_VULNERABILITIES, version)


def find_leaks(consul: str, chart: str) -> frozenset[str]:
    """Return the names of the secrets that an attacker can read in a datacenter with these versions."""
    return frozenset(
        name
        for each in (*find_consul_vulnerabilities(consul), *find_chart_vulnerabilities(chart))
        for name in each.leaks
    )


def _select(known: Iterable[ConsulVulnerability], version: str) -> list[ConsulVulnerability]:
    numbers = parse_release(version)
    return [each for each in known if numbers and parse(each.since) <= numbers < parse(each.fixed_in)]


ENVOY_FOR_PROXIES = ENVOY[DEFAULTS.proxy_envoy].latest
"""The version in the proxies of exposures."""


def choose_envoy(consul: str) -> str:
    """Return the version for the gateways and sidecars of a Consul version or tag.

    An unlisted series gets the version of the previous listed one. Other tags get that of the default Consul.
    """
    wanted = parse_series(consul)
    earlier = [series for name, series in CONSUL.items() if parse(name) <= wanted]
    if not earlier:
        return choose_envoy(DEFAULTS.consul)
    return ENVOY[earlier[-1].envoy].latest


def is_envoy_too_old(version: str, consul: str) -> bool:
    """Return whether the servers of a Consul version refuse an Envoy. Unknown versions count as accepted."""
    series = next((each for name, each in CONSUL.items() if parse(name) == parse_series(consul)), None)
    return bool(series and version and parse(version) < parse(series.oldest_envoy))


def find_envoy_vulnerabilities(version: str) -> list[tuple[Vulnerability, str]]:
    """Return the known vulnerabilities of a version, oldest first, each with the next version that fixes it."""
    found = []
    for vulnerability in ENVOY_VULNERABILITIES:
        own = (fix for fix in vulnerability.fixed_in if parse_series(fix) == parse_series(version))
        fix = next(own, vulnerability.fixed_in[0])
        if parse(version) < parse(fix):
            found.append((vulnerability, fix))
    return found


def explain_end_of_envoy_support(version: str, today: date) -> str:
    """Return why a version's series gets no more security fixes, or an empty string."""
    for name, series in ENVOY.items():
        if parse_series(version) < parse(name):
            return "which is no longer supported"
        if parse_series(version) == parse(name):
            return f"whose support ended on {series.support_ends}" if series.support_ends < today else ""
    return ""


def find_latest_envoy(version: str) -> str:
    """Return the newest patch of a version's series, or an empty string if the series is not listed."""
    return next((each.latest for name, each in ENVOY.items() if parse(name) == parse_series(version)), "")


def find_oldest_supported_envoy(today: date) -> str:
    """Return the newest patch of the oldest series with support, or an empty string if no listed series has any."""
    return next((each.latest for each in ENVOY.values() if today <= each.support_ends), "")
