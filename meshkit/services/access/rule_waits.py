"""Wait until the proxies, an export's calling controller and a site's junction apply a denial or its end."""

from __future__ import annotations

from meshkit.base.errors import MeshkitError
from meshkit.base.model.exposure import Place
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.user_intentions import TASK
from meshkit.services.access.rule_names import Rule
from meshkit.services.expose import proxy_config, proxy_namespaces, proxy_status
from meshkit.services.expose.pod.denials import Denial, create_identity
from meshkit.services.sites import junction_status

TIMEOUT_S = 45.0
HINT = "Consul has the change. Find the cause, and then run the command again: meshkit check"


def wait_for_proxies(context: Context, rule: Rule, *, is_denied: bool) -> None:
    """Wait for all namespaces at once. Raise their errors afterwards."""
    exposures = rule.list_exposures(context.federation)
    servers = {rule.places[1]} if rule.places else {place for each in exposures for place in each.servers}
    shared = {place for each in exposures if each.is_shared and rule.denial for place in each.callers}
    guarded = {each for each in shared if rule.source.startswith(f"{each.datacenter}/")}
    hubs = {site.place for each in exposures for site in each.calling_sites if site.name == rule.source}

    def wait(place: Place) -> None:
        def pending() -> str:
            reason = _find_old_proxy(context, rule, place, is_denied=is_denied)
            if place in guarded:
                return reason or _find_old_policy(context, rule, place, is_denied=is_denied)
            if place in hubs:
                return reason or _find_old_junction(context, rule, place, is_denied=is_denied)
            return reason

        context.wait(TASK, str(place), pending, timeout_s=min(TIMEOUT_S, context.timeout_s), hint=HINT)

    places = proxy_namespaces.list_present(context, servers | guarded | hubs)
    _, errors = proxy_namespaces.try_each(context, wait, places)
    proxy_namespaces.raise_all([*errors.values()])


def _find_old_proxy(context: Context, rule: Rule, place: Place, *, is_denied: bool) -> str:
    source = rule.denial.source if rule.denial else create_identity(rule.source)
    for pod, page in proxy_status.read_pods(context, place).items():
        if "denied" in page and ((source in page["denied"]) != is_denied or page["unapplied"]):
            return f"pod {pod} has not applied the change yet"
        if "denied" not in page and rule.denial and is_denied:
            hint = f"run meshkit federate, or deny a caller the whole namespace: meshkit deny CLUSTER/NAMESPACE {place}"
            raise MeshkitError(f"pod {pod} ignores denials of Services, because it is from meshkit 0.4.0", hint)
    return ""


def _find_old_policy(context: Context, rule: Rule, place: Place, *, is_denied: bool) -> str:
    """Return what the controller has not written yet. The proxies' configuration follows its NetworkPolicy."""
    applied = [Denial(*each) for each in proxy_config.read_config(context, place).get("denials", ())]
    return "" if (rule.denial in applied) == is_denied else "the controller has not applied the change yet"


def _find_old_junction(context: Context, rule: Rule, place: Place, *, is_denied: bool) -> str:
    applied = [Denial(*each) for each in junction_status.read(context, place.datacenter)["denials"] or ()]
    return "" if (rule.denial in applied) == is_denied else "the junction has not applied the change yet"
