"""Store which datacenters are drained, and the weights of services.

Each cluster has a copy, and the newest one applies. So rules can change without the primary and without its lease.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from functools import partial

from meshkit.base.errors import ConflictError, MeshkitError
from meshkit.base.files import formats
from meshkit.base.model.exposure import Place
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.federation import shared_state
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import documents, namespaces, proxy_config
from meshkit.services.expose.planning.objects import create_document
from meshkit.services.expose.pod.proxy_names import ALL, EXPORT_SEPARATOR, RULES


@dataclass(frozen=True)
class Rules:
    """Drained datacenters by service or for ``ALL``, and weights by service and datacenter.

    ``version`` is the API server's time of the change, so that the later of two changes during a partition applies.
    """

    version: int = 0
    drained: Mapping[str, Sequence[str]] = field(default_factory=dict)
    weights: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    shares: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    """The parts of ``WHOLE`` that datacenters get during a rollout, while another datacenter is ready for the rest."""

    def get_drained(self, name: str) -> list[str]:
        """Return the datacenters that must get no new requests for a service."""
        return sorted({*self.drained.get(ALL, ()), *self.drained.get(name, ())})

    def list_exports(self) -> list[str]:
        """Return the exported Services that have rules of their own."""
        return sorted(name for name in {*self.drained, *self.weights} if EXPORT_SEPARATOR in name)

    def limit_to(self, federation: Federation) -> Rules:
        """Return the rules without services and datacenters that no longer exist."""
        everywhere = tuple(dc.name for dc in federation.datacenters)
        known = {each.name: each.datacenters for each in federation.exposures} | {ALL: everywhere}
        if federation.service_exports:  # a team may re-create its export during a drain
            known |= dict.fromkeys(self.list_exports(), everywhere)
        drained = {name: [dc for dc in names if dc in known.get(name, ())] for name, names in self.drained.items()}

        def limit(parts: Mapping[str, Mapping[str, int]]) -> dict[str, dict[str, int]]:
            limited = {}
            for name, numbers in parts.items():
                kept = {dc: number for dc, number in numbers.items() if dc in known.get(name, ())}
                if kept:
                    limited[name] = kept
            return limited

        return Rules(self.version, {k: v for k, v in drained.items() if v}, limit(self.weights), limit(self.shares))


@dataclass(frozen=True)
class Copies:
    """The rules in the reachable clusters, with their resourceVersions, and the errors of the other clusters."""

    found: Mapping[str, tuple[Rules, str]]
    errors: Mapping[str, MeshkitError]

    @property
    def newest(self) -> Rules:
        """Return the rules that apply."""
        return max((rules for rules, _ in self.found.values()), key=lambda rules: rules.version)


def read(context: Context) -> Copies:
    """Read all copies. Raise MeshkitError if no cluster can be read."""
    calls = {dc.name: partial(documents.read, context, dc, RULES, Rules) for dc in context.clusters}
    found, errors = call_all(calls, shared_state.TIMEOUT_S)
    fatal = {name: error for name, error in errors.items() if not found or isinstance(error, formats.NewerVersionError)}
    context.raise_errors(fatal, len(calls))
    return Copies(found, errors)


def write(context: Context, copies: Copies, rules: Rules, required: Collection[Place] = ()) -> Rules:
    """Store rules, and pass them on. Raise the errors of namespaces that are ``required``, or whose rules change."""
    rules = store(context, copies, rules)
    errors = pass_on(context, copies, rules)
    before = replace(copies.newest, version=rules.version)
    changed = [place for place in errors if _select(context, before, place) != _select(context, rules, place)]
    raced = [place for place, error in errors.items() if isinstance(error, ConflictError)]
    namespaces.report(context, errors, {*required, *changed, *raced})
    return rules


def store(context: Context, copies: Copies, rules: Rules) -> Rules:
    """Store rules in the reachable clusters. Raise ConflictError if another run was faster."""
    first, *others = [context.get_cluster(name) for name in copies.found]
    if rules != copies.newest:
        rules = replace(
            rules, version=max(copies.newest.version + 1, int(context.kube[first.name].clock().timestamp()))
        )

    def store_in(dc: Datacenter) -> None:
        before, version = copies.found[dc.name]
        if before != rules:
            _replace(context.kube[dc.name], create_document(RULES, dc.namespace, asdict(rules)), version)

    try:
        store_in(first)  # of two simultaneous runs, only one passes this
    except ConflictError as error:
        raise ConflictError("another run changed the traffic rules in the meantime", "run the command again") from error
    context.each(store_in, others)
    return rules


def pass_on(context: Context, copies: Copies, rules: Rules) -> namespaces.Errors:
    """Give the proxies of the reachable clusters their rules, unless they have newer ones. Return the errors."""

    def update(place: Place) -> None:
        dc = context.get_cluster(place.datacenter)
        own = _select(context, rules, place)
        before, version = documents.read(context, replace(dc, namespace=place.namespace), RULES, Rules)
        if not version or (before != own and before.version <= own.version):
            _replace(context.kube[dc.name], create_document(RULES, place.namespace, asdict(own)), version)

    places = proxy_config.find_places(context.federation.all_exposures)
    return namespaces.try_each(context, update, [place for place in places if place.datacenter in copies.found])[1]


def _select(context: Context, rules: Rules, place: Place) -> Rules:
    """Return the rules for the services that a namespace serves or calls."""
    steered = [each for each in context.federation.exposures if not each.headless]
    names = [each.name for each in steered if place in (*each.servers, *each.callers)]
    if context.federation.is_shared(place):
        names = [ALL, *rules.list_exports()]
    return Rules(
        rules.version,
        {name: drained for name in names if (drained := rules.get_drained(name))},
        {name: rules.weights[name] for name in names if name in rules.weights},
        {name: rules.shares[name] for name in names if name in rules.shares},
    )


def _replace(kube: Kube, manifest: Manifest, version: str) -> None:
    if version:
        ref = Ref("ConfigMap", RULES, manifest["metadata"]["namespace"])
        kube.patch(ref, {"metadata": {"resourceVersion": version}, "data": manifest["data"]})
    else:
        kube.create(manifest)
