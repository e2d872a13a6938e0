"""Find the imported Services that the arguments of a probe name, and tell who may call them."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from meshkit.base.config.wording import describe_unknown
from meshkit.base.errors import UsageError
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.exposure import (
    EVERYONE,
    NONE,
    OWN_ZONE,
    SHARED_NAMESPACE,
    STANDARD_ZONE,
    ExposedPort,
    Exposure,
    Place,
    SharedExposure,
    split_all,
)
from meshkit.base.model.federation import Federation
from meshkit.probes.outages.addresses import get_address
from meshkit.probes.probe_spec import LAYER_PROBES, LOCAL, SERVICE, ProbeSpec
from meshkit.services.exports.pod.entries import ALLOWED_ANNOTATION

LIST = "list the exposures with their callers: meshkit expose list"
_SOURCE = re.compile(r"(?P<datacenter>[\w-]+)(?:/(?P<namespace>[a-z0-9][-a-z0-9]*))?")
_DESTINATION = re.compile(
    r"(?P<datacenter>[\w-]+)/(?:(?P<namespace>[\w-]+)/)?(?P<name>[\w.-]+)(?::(?P<port>[0-9]{1,5}))?"
)


@dataclass(frozen=True)
class Import:
    """A port of an exposure or of one of its members, at the proxies in ``caller``."""

    exposure: Exposure
    port: ExposedPort
    caller: Place

    @property
    def name(self) -> str:
        """``NAMESPACE/NAME``, or ``NAMESPACE/MEMBER.NAME``."""
        return f"{self.exposure.namespace}/{self._add_member(self.exposure.hostname)}"

    @property
    def host(self) -> str:
        """The name that resolves in all namespaces of the caller's cluster."""
        if isinstance(self.exposure, SharedExposure) and self.exposure.zone != NONE:
            return self.exposure.dns_name
        return f"{self.exposure.dns_name}.{self.caller.namespace}.svc"

    @property
    def origin(self) -> Place:
        """The namespace for which the import exists."""
        return self.exposure.get_origin(self.caller)

    def admits(self, namespace: str) -> bool:
        """Return whether the proxies' NetworkPolicy admits the pods of a namespace."""
        if EVERYONE in self.exposure.allowed:
            return namespace == self.caller.namespace or self.exposure.is_from_chart(self.caller)
        return namespace in (self.caller.namespace, *self.exposure.allowed)

    def is_named(self, datacenter: str, namespace: str, name: str) -> bool:
        """Return whether these parts name the application's Service or the imported one. ``namespace`` is optional."""
        exposure = self.exposure
        names = {exposure.hostname, self._add_member(exposure.hostname), self.host}
        is_served = datacenter in exposure.datacenters and namespace in ("", exposure.namespace)
        if is_served and name in (*names, exposure.service, self._add_member(exposure.service)):
            return True
        return name in names and datacenter == self.origin.datacenter and namespace in ("", self.origin.namespace)

    def has_address(self, host: str, port: int) -> bool:
        """Return whether an address leads to this import. It may lack ``.svc``, or have the cluster's domain."""
        host = host.lower().rstrip(".")
        is_longer = host.startswith(f"{self.host}.") and not host.endswith((f".{STANDARD_ZONE}", f".{OWN_ZONE}"))
        return port == self.port.port and (self.host in (host, f"{host}.svc") or is_longer)

    def _add_member(self, name: str) -> str:
        return f"{self.exposure.member}.{name}" if self.exposure.member else name


def list_imports(federation: Federation) -> Iterator[Import]:
    """Yield each port of each exposure and export, for each of its callers."""
    for exposure in split_all(federation.services):
        yield from (Import(exposure, port, caller) for port in exposure.ports for caller in exposure.callers)


def search(federation: Federation, destination: str) -> list[Import]:
    """Return the imports of ``DATACENTER/[NAMESPACE/]NAME[:PORT]``. An exposure takes precedence over an export."""
    parts = _DESTINATION.fullmatch(destination)
    if not parts:
        hint = "use DATACENTER/NAMESPACE/NAME, with :PORT if there are several ports"
        raise UsageError(f"{destination}: invalid name of a Service", hint)
    _check_datacenter(federation, parts["datacenter"])
    words = parts["datacenter"], parts["namespace"] or "", parts["name"]
    found = [each for each in list_imports(federation) if each.is_named(*words)]
    found = [each for each in found if not parts["port"] or each.port.port == int(parts["port"])]
    found = [each for each in found if not each.exposure.is_shared] or found
    return [each for each in found if each.exposure.hostname == parts["name"]] or found


def find(federation: Federation, sources: Sequence[str], destination: str) -> dict[Place, Import]:
    """Return the import for each source (default: all calling datacenters), or raise UsageError.

    All have the same address. A source without a namespace is the mesh probe if that is admitted, or else the caller.
    """
    named = search(federation, destination)
    if not named:
        raise UsageError(f"{destination} is neither exposed nor exported", LIST)
    texts = sources or sorted({each.caller.datacenter for each in named})
    found = dict(_choose(federation, text, named) for text in texts)
    addresses = {(each.host, each.port.port) for each in found.values()}
    if len(addresses) > 1 or len({each.datacenter for each in found}) < len(found):
        origins = ", ".join(str(each.origin) for each in found.values())
        raise UsageError(f"one probe can't call {destination} from {origins}", "probe from each source separately")
    return found


def get_agent_namespace(federation: Federation, datacenter: str) -> str:
    """Return the namespace of a datacenter's mesh probe."""
    return next(dc.namespace for dc in federation.datacenters if dc.name == datacenter)


def create_refusal(federation: Federation, found: Import, namespace: str) -> UsageError:
    """Return the error for a namespace that an import doesn't admit, with the command that admits it."""
    exposure = found.exposure
    if exposure.is_shared:
        names = ",".join((*exposure.allowed[1:], namespace))
        words = f"annotate --overwrite serviceexport {exposure.service} {ALLOWED_ANNOTATION}={names}"
        contexts = (federation.contexts.get(name) or name for name in exposure.datacenters)
        command = " && ".join(f"{kubectl(each, exposure.namespace)} {words}" for each in contexts)
    else:
        alias = "" if exposure.hostname == exposure.service else f" --as {exposure.hostname}"
        command = f"meshkit expose create {exposure.servers[0]}/{exposure.service}{alias} --allow-namespace {namespace}"
    hint = f"let all pods in namespace {namespace} call it: {command}"
    if exposure.release:  # meshkit expose refuses to change it
        hint = (
            f"admit namespace {namespace} under expose in the release's app.yaml, then run: meshkit deploy -f app.yaml"
        )
    place = Place(found.caller.datacenter, namespace)
    is_agent = namespace == get_agent_namespace(federation, place.datacenter)
    source = f"the mesh probe in {place}" if is_agent else str(place)
    return UsageError(f"meshkit's NetworkPolicy for {exposure.full_name} doesn't admit {source}", hint)


def list_warnings(federation: Federation, spec: ProbeSpec) -> Iterator[str]:
    """Yield a warning for each mesh probe that would call the address of an import that doesn't admit it.

    This is no error, because the cluster may ignore policies, or another policy or a range may admit the pod.
    """
    if spec.kind in (LAYER_PROBES, SERVICE):
        return
    address = get_address(spec.create_target())
    for each in list_imports(federation):
        datacenter = each.caller.datacenter
        if spec.is_for(datacenter) and each.has_address(*address):
            namespace = get_agent_namespace(federation, datacenter)
            if not each.admits(namespace):
                error = create_refusal(federation, each, namespace)
                yield f"probe {spec.name} can fail while callers succeed, because {error.text}; {error.hint}"


def may_be_export(federation: Federation, spec: ProbeSpec) -> bool:
    """Return whether an entry's address may be that of an export. Only the clusters store the exports."""
    if not federation.service_exports or spec.kind in (LAYER_PROBES, SERVICE):
        return False
    host, _ = get_address(spec.create_target())
    return f".svc.{federation.zone}" in host.lower() or f".{SHARED_NAMESPACE}" in host.lower()


def _choose(federation: Federation, source: str, named: Sequence[Import]) -> tuple[Place, Import]:
    parts = _SOURCE.fullmatch(source)
    if not parts or source == LOCAL:
        raise UsageError(f"{source}: expected DATACENTER or DATACENTER/NAMESPACE", f"probe from {named[0].origin}")
    datacenter = parts["datacenter"]
    _check_datacenter(federation, datacenter)
    local = [each for each in named if each.caller.datacenter == datacenter]
    if not local:
        raise UsageError(f"{datacenter} doesn't import {named[0].name}", f"probe from {named[0].origin}")
    namespace = parts["namespace"] or get_agent_namespace(federation, datacenter)
    own = [each for each in local if each.origin.namespace == namespace]
    usable = own or [each for each in local if each.admits(namespace)]
    choices = sorted(set(map(_format, usable or local)))
    if len(choices) > 1:
        raise UsageError("the destination has several Services, members or ports", f"use one of: {', '.join(choices)}")
    if usable:
        return Place(datacenter, namespace), usable[0]
    if parts["namespace"]:
        raise create_refusal(federation, local[0], namespace)
    return local[0].origin, local[0]


def _format(found: Import) -> str:
    return f"{found.exposure.datacenters[0]}/{found.name}:{found.port.port}"


def _check_datacenter(federation: Federation, name: str) -> None:
    known = [dc.name for dc in federation.datacenters]
    if name not in known:
        raise UsageError(f"{name}: {describe_unknown(name, known, 'datacenter')}", LIST)
