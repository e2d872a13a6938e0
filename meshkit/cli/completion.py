"""Complete arguments and options in the shell, without connecting to a cluster.

The functions import what they need, because most commands import this module.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from meshkit.base.errors import PAGES, MeshkitError


def contexts(incomplete: str) -> list[str]:
    """Complete kubeconfig contexts. Ignore an unreadable kubeconfig."""
    from meshkit.clusters.backends.kubeconfig_files import read_contexts

    return [entry.name for entry in read_contexts() if entry.name.startswith(incomplete)]


def tags(incomplete: str) -> list[str]:
    """Complete tags for the cloud, such as ``cloud=eks``, and the tags in tags.yaml."""
    from meshkit.base.config.tags import load
    from meshkit.base.platforms.platform_catalog import get_catalog

    names = {f"cloud={key}" for key in get_catalog().platforms}
    with suppress(MeshkitError):
        names |= {f"{name}={value}" for own in load().values() for name, value in own.items()}
    return sorted(name for name in names if name.startswith(incomplete))


def datacenters(incomplete: str) -> list[str]:
    """Complete datacenters of the federations on this machine."""
    from meshkit.mesh.federation import state_directory

    try:
        identities = [state_directory.State(name).identity() for name in state_directory.known()]
    except MeshkitError:
        return []
    names = [dc.name for identity in identities if identity for dc in identity.federation.datacenters]
    return [name for name in names if name.startswith(incomplete)]


def sources(incomplete: str) -> list[str]:
    """Complete the sources of probes: datacenters and ``local``."""
    from meshkit.probes.probe_spec import LOCAL

    names = datacenters(incomplete)
    return [*names, LOCAL] if LOCAL.startswith(incomplete) else names


def mechanisms(incomplete: str) -> list[str]:
    """Complete probe mechanisms."""
    from meshkit.probes.mechanisms import NAMES
    from meshkit.probes.probe_spec import LAYER_PROBES

    return [name for name in (LAYER_PROBES, *NAMES) if name.startswith(incomplete) and name != "echo"]


def layers(incomplete: str) -> list[str]:
    """Complete the layers that probes can test."""
    from meshkit.probes.evaluation.connection_layers import LAYERS

    return [name for name in LAYERS if name.startswith(incomplete)]


def parties(incomplete: str) -> list[str]:
    """Complete ``DATACENTER/SERVICE``. Suggest only the probe's service, because completion connects to no cluster."""
    from meshkit.mesh.consul.consul_names import probe_service

    datacenter, slash, service = incomplete.partition("/")
    if not slash:
        return [f"{name}/" for name in datacenters(datacenter)]
    named = probe_service(datacenter)
    return [f"{datacenter}/{named}"] if datacenter in datacenters(datacenter) and named.startswith(service) else []


def codes(incomplete: str) -> list[str]:
    """Complete the codes of causes, checks and errors."""
    from meshkit.diagnosis.health.health_evaluator import CHECKS
    from meshkit.diagnosis.trace.exposed.causes import EXPOSURE_CAUSES
    from meshkit.diagnosis.trace.mesh.causes import MESH_CAUSES
    from meshkit.diagnosis.trace.plain.causes import PLAIN_CAUSES

    pages: list[Any] = [*MESH_CAUSES, *EXPOSURE_CAUSES, *PLAIN_CAUSES, *CHECKS]
    known = [*(page.code for page in pages), *PAGES]
    return [code for code in known if code.startswith(incomplete)]
