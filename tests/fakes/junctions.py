"""Answer for the junctions of sites, from their Secrets in fake clusters."""

import json

from meshkit.base.kubernetes import secret_text
from meshkit.base.model.exposure import SITES_NAMESPACE
from meshkit.services.expose import proxy_status
from meshkit.services.expose.pod.denials import find_denials
from meshkit.services.expose.pod.proxy_names import CONFIG_KEY
from meshkit.services.sites.junction_installation import SECRET
from meshkit.services.sites.pod.site_contract import (
    JUNCTION,
    OFFLINE,
    ONLINE,
    JunctionStatus,
    Outcome,
    SiteReport,
    SiteStatus,
)


class FakeJunctions:
    """The junctions of a federation with ``FakeProxies``.

    ``offers`` has the failure of each offer by site, and a site without an entry is offline. ``taken`` has the sites
    that can't listen.
    """

    def __init__(self, world, proxies, monkeypatch):
        self._world, self._proxies = world, proxies
        self.offers, self.taken = {}, set()
        read_page = proxy_status.read_page

        def read(context, place, pod, path, *arguments, **options):
            if place.namespace == SITES_NAMESPACE and pod.startswith(JUNCTION):
                return self._answer(place.datacenter)
            return read_page(context, place, pod, path, *arguments, **options)

        monkeypatch.setattr(proxy_status, "read_page", read)

    def read_config(self, hub):
        return json.loads(secret_text(self._world.clusters[hub].find(SECRET), CONFIG_KEY))

    def _answer(self, hub):
        config = self.read_config(hub)
        denials = find_denials(self._proxies.read_intentions(hub, SITES_NAMESPACE))
        sites = {each["name"]: self._describe(config, each["name"]) for each in config["sites"]}
        return JunctionStatus(
            version=config["version"], started_at=1.7e9, clock_s=0, denials=list(map(tuple, denials)), sites=sites
        )

    def _describe(self, config, name):
        if name not in self.offers:
            return SiteStatus(state=OFFLINE, since=0, is_current=False, report=None, called={}, offered={})
        failure = "Address already in use" if name in self.taken else ""
        called = (each for each in config["called"] if name in each["sites"])
        report = SiteReport(
            instance="",
            meshkit="0.5.0",
            settings="",
            tests=[],
            offers={offer: Outcome(address="9100", failure=text) for offer, text in self.offers[name].items()},
            listeners={each["key"]: Outcome(address=f"127.0.0.1:{each['listen']}", failure=failure) for each in called},
        )
        return SiteStatus(state=ONLINE, since=1.7e9, is_current=True, report=report, called={}, offered={})
