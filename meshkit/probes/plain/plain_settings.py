"""Check the options and probes for clusters without a mesh."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from meshkit.base.errors import UsageError
from meshkit.probes.evaluation.connection_layers import LAYERS, NETWORK
from meshkit.probes.probe_spec import LAYER_PROBES, LOCAL, SERVICE, ProbeSpec

AUTO, PODS, INTERNAL, PUBLIC = ROUTES = ("auto", "pods", "internal", "public")
RUN_NAMESPACE = "default"
SCHEDULE_NAMESPACE = "meshkit-probes"
SERVICE_HINT = "probe the Service's address instead, such as backend.shop.svc:8080"

_IMAGE = re.compile(r"[A-Za-z0-9][\w.:/@-]{0,511}", re.ASCII)


@dataclass(frozen=True)
class AgentSettings:
    """How agents run and reach each other. ``via`` is one of ``ROUTES``. Invalid settings raise UsageError."""

    via: str = AUTO
    image: str = ""
    source_ranges: Sequence[str] = ()
    extra_ports: Sequence[int] = ()
    """Ports that load balancers forward in addition to the agent's."""

    def __post_init__(self) -> None:
        if self.via not in ROUTES:
            raise UsageError(f"--via: unknown route {self.via!r}", hint=f"use one of {', '.join(ROUTES)}")
        if self.image and not _IMAGE.fullmatch(self.image):
            hint = "use an image with Python 3.11 or later: --image registry.example/python:3.13-slim"
            raise UsageError(f"--image: invalid image name {self.image!r}", hint=hint)
        for text in self.source_ranges:
            if not _is_cidr(text):
                raise UsageError(f"--source-range: invalid CIDR {text!r}", hint="use a range such as 203.0.113.0/24")

    def require_defaults(self) -> None:
        """Raise UsageError for options that a federation would ignore."""
        refuse_in_federation(via=self.via != AUTO, image=self.image, source_range=self.source_ranges)


def refuse_in_federation(**options: object) -> None:
    """Raise UsageError if one of these options is set."""
    for option in (f"--{name.replace('_', '-')}" for name, value in options.items() if value):
        hint = f"remove {option}, or ignore the federation with --no-mesh and --context"
        raise UsageError(f"{option} applies only to clusters without a federation", hint=hint)


def _is_cidr(text: str) -> bool:
    try:
        return str(ipaddress.ip_network(text)) == text.lower()
    except ValueError:
        return False


def adapt_spec(spec: ProbeSpec, names: Sequence[str]) -> ProbeSpec:
    """Return a specification in which all layers mean the network. Raise UsageError if it needs a mesh."""
    if spec.kind == SERVICE:
        raise UsageError(f"{spec.name}: probes of a service by its name need a federation", hint=SERVICE_HINT)
    if spec.target.get("identity") or spec.target.get("verify") == "mesh":
        text = f"{spec.name}: the mesh's certificates exist only in a federation"
        raise UsageError(text, hint='remove "identity" and "verify" from the probe')
    if spec.kind != LAYER_PROBES:
        return spec
    if spec.layers not in (tuple(LAYERS), (NETWORK,)):
        raise UsageError(f"layer {spec.layers[-1]} exists only in a federation", hint=f"use only the layer {NETWORK}")
    if LOCAL in spec.sources:
        raise UsageError("without a federation, this machine can probe only addresses", hint="probe from a cluster")
    if not list_pairs([spec], names) and not spec.by:
        hint = "add another --context, or probe an address such as db.example:5432"
        raise UsageError("probes between clusters need at least two clusters", hint=hint)
    return replace(spec, layers=(NETWORK,))


def list_pairs(wanted: Sequence[ProbeSpec], names: Sequence[str]) -> list[tuple[str, str]]:
    """Return the sources and destinations of the probes between these clusters."""
    known = set(names)
    pairs = []
    for spec in wanted:
        if spec.kind == LAYER_PROBES:
            sources = [name for name in spec.sources or names if name in known]
            destinations = [name for name in spec.destinations or names if name in known]
            pairs += [(here, there) for here in sources for there in destinations if here != there]
    return list(dict.fromkeys(pairs))


def list_sources(wanted: Sequence[ProbeSpec], names: Sequence[str]) -> list[str]:
    """Return the clusters that send probes."""
    sources = {source for spec in wanted if spec.kind != LAYER_PROBES or spec.by for source in spec.sources or names}
    sources |= {source for source, _ in list_pairs(wanted, names)}
    return [name for name in names if name in sources]


def list_involved(wanted: Sequence[ProbeSpec], names: Sequence[str]) -> list[str]:
    """Return the clusters that need an agent, because they send or answer probes."""
    needed = {source for spec in wanted for source in spec.sources or names}
    needed |= {destination for _, destination in list_pairs(wanted, names)}
    return [name for name in names if name in needed]
