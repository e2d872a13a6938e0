"""Store the traffic rules, and pass them on to the proxies.

The rules list the drained datacenters, the weights, the shares of rollouts and the switches of databases. Each cluster
has a copy, and the newest one applies. So rules can change without the primary and without its lease. Each namespace's
proxies get only the rules for their own services.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from typing import Any

from meshkit.base.errors import ConflictError, MeshkitError, UsageError
from meshkit.base.files import formats
from meshkit.base.model.exposure import Exposure, Place
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_all, call_each
from meshkit.mesh.federation import shared_state
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import proxy_config, proxy_namespaces, proxy_status
from meshkit.services.expose.planning.exposure_objects import create_document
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
    exclusive: Mapping[str, str] = field(default_factory=dict)
    """The only datacenter that may serve a service. The name is empty in the middle of a switch."""
    origins: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    """The weights to which an unfinished shift in steps would go back."""

    def to_json(self) -> dict[str, Any]:
        """Return the stored form. Earlier releases refuse the last two keys, so omit them if they are empty."""
        return {key: value for key, value in asdict(self).items() if value or key not in ("exclusive", "origins")}

    def with_weights(self, name: str, weights: Mapping[str, int]) -> Rules:
        """Return the rules with a service's weights. That ends its shift in steps, and its switch to one datacenter."""
        changed = {each: numbers for each, numbers in {**self.weights, name: dict(weights)}.items() if numbers}
        exclusive = {each: only for each, only in self.exclusive.items() if each != name}
        origins = {each: first for each, first in self.origins.items() if each != name}
        return replace(self, weights=changed, exclusive=exclusive, origins=origins)

    def get_drained(self, name: str) -> list[str]:
        """Return the datacenters that must get no new requests for a service."""
        return sorted({*self.drained.get(ALL, ()), *self.drained.get(name, ())})

    def may_serve(self, name: str, datacenter: str) -> bool:
        """Return whether a datacenter is neither drained nor switched off for a service."""
        return datacenter not in self.get_drained(name) and self.exclusive.get(name, datacenter) == datacenter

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

        return Rules(
            self.version,
            drained={name: names for name, names in drained.items() if names},
            weights=limit(self.weights),
            shares=limit(self.shares),
            # If that datacenter is removed, the others must still not serve.
            exclusive={name: only for name, only in self.exclusive.items() if name in known},
            origins={name: limit(self.origins).get(name, {}) for name in self.origins if name in known},
        )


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
    calls = {dc.name: partial(proxy_config.read_document, context, dc, RULES, Rules) for dc in context.clusters}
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
    proxy_namespaces.report(context, errors, {*required, *changed, *raced})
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
            _replace(context.kube[dc.name], create_document(RULES, dc.namespace, rules.to_json()), version)

    try:
        store_in(first)  # of two simultaneous runs, only one passes this
    except ConflictError as error:
        raise ConflictError("another run changed the traffic rules in the meantime", "run the command again") from error
    context.each(store_in, others)
    return rules


def pass_on(context: Context, copies: Copies, rules: Rules) -> proxy_namespaces.Errors:
    """Give the proxies of the reachable clusters their rules, unless they have newer ones. Return the errors."""

    def update(place: Place) -> None:
        dc = context.get_cluster(place.datacenter)
        own = _select(context, rules, place)
        before, version = proxy_config.read_document(context, replace(dc, namespace=place.namespace), RULES, Rules)
        if not version or (before != own and before.version <= own.version):
            _replace(context.kube[dc.name], create_document(RULES, place.namespace, own.to_json()), version)

    places = proxy_config.find_places(context.federation.all_exposures)
    return proxy_namespaces.try_each(context, update, [place for place in places if place.datacenter in copies.found])[
        1
    ]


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
        {name: rules.exclusive[name] for name in names if name in rules.exclusive},
    )


def _replace(kube: Kube, manifest: Manifest, version: str) -> None:
    if version:
        ref = Ref("ConfigMap", RULES, manifest["metadata"]["namespace"])
        kube.patch(ref, {"metadata": {"resourceVersion": version}, "data": manifest["data"]})
    else:
        kube.create(manifest)


MAX_WEIGHT = 10_000


def check_weights(exposure: Exposure, weights: Mapping[str, int], label: str) -> None:
    """Raise UsageError unless an exposure can have these weights."""
    known = exposure.datacenters
    if exposure.headless:
        text = f"weights don't apply to {label}, because a member's name leads only to that member"
        raise UsageError(text, "move the clients with the database's own tools")
    for site in (each for each in exposure.serving_sites if each.name in weights):
        raise UsageError(f"weights apply to hubs, and not to the site {site.name}", f"use its hub {site.hub}")
    for name in weights.keys() - known:
        raise UsageError(f"{name} doesn't serve {label}", hint=f"use these datacenters: {', '.join(known)}")
    are_in_range = all(type(each) is int and 0 <= each <= MAX_WEIGHT for each in weights.values())
    if weights and not (are_in_range and any(weights.values())):
        text = f"expected weights from 0 to {MAX_WEIGHT}, and one above 0"
        raise UsageError(text, f"use weights such as {known[0]}=90")


def require_shared(rules: Rules, exposure: Exposure) -> None:
    """Raise UsageError if only one datacenter may serve an exposure, as for a database."""
    if exposure.name in rules.exclusive:
        command = f"meshkit shift {exposure.full_name}"
        raise UsageError(
            f"{exposure.full_name} was switched at once, so that only one cluster may serve it",
            f"switch it again with --at-once, or let all clusters serve: {command} --reset",
        )


def wait_for_rules(context: Context, places: Sequence[Place], version: int) -> None:
    """Wait until the proxies of these namespaces use a version of the rules."""

    def pending() -> str:
        pages = (
            each for found in call_each(partial(proxy_status.read_pods, context), places) for each in found.items()
        )
        return next(
            (
                f"pod {pod} has not applied the rules yet"
                for pod, page in pages
                if page["rules"] < version or page["unapplied"]
            ),
            "",
        )

    context.wait("rules", "", pending, hint="find the cause: meshkit check")


def find_open(context: Context, exposed: Sequence[Exposure], places: Sequence[Place], datacenter: str) -> str:
    """Describe the requests that a datacenter has not answered yet, or return an empty string."""
    keys = [each.get_key(port) for each in exposed for port in each.ports]
    sent = 0
    served = 0
    for place, pages in zip(
        places, call_each(partial(proxy_status.read_pods, context, ending=True), places), strict=True
    ):
        for page in pages.values():
            sent += sum(page["open"].get(f"to.{key}.{datacenter}", 0) for key in keys)
            served += sum(page["open"].get(f"app.{key}", 0) for key in keys if place.datacenter == datacenter)
    return f"{max(sent, served)} requests or TCP connections still open" if sent or served else ""


def format_weights(weights: Mapping[str, int]) -> str:
    """Describe where requests go."""
    shares = (
        f"{name} ({weight / sum(weights.values()):.1%})".replace(".0%", "%")
        for name, weight in weights.items()
        if weight
    )
    return ", ".join(shares) or "the nearest healthy datacenter"
