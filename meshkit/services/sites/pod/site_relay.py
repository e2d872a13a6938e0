"""Run a site: listen for its imports, and serve its offers, through the junction of its hub.

The hub decides which offers are exposed, but only the owner's options name addresses. So whoever controls the hub can
reach only those. Likewise, the hub can choose the port of an import only among the proxies' own, unprivileged ports.
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from meshkit.services.expose.pod.proxy_names import DEFAULT_LIMITS, IMPORT_PORTS
from meshkit.services.expose.pod.relay import event_loop
from meshkit.services.expose.pod.relay.calling_lanes import CallingLane
from meshkit.services.expose.pod.relay.event_loop import ABORTIVE, Address, Timer
from meshkit.services.expose.pod.relay.frames import Reason
from meshkit.services.expose.pod.relay.lane_pools import Pool
from meshkit.services.expose.pod.relay.mesh_port import ServingLane
from meshkit.services.expose.pod.relay.relay_contract import (
    CallingSettings,
    ExportSettings,
    ImportSettings,
    PeerSettings,
    ServingSettings,
)
from meshkit.services.expose.pod.relay.relay_core import Listeners, RelayCore
from meshkit.services.expose.pod.relay.relay_state import NOT_ACCEPTED
from meshkit.services.sites.pod import site_contract
from meshkit.services.sites.pod.hub_connections import Hub
from meshkit.services.sites.pod.inbox import Inbox
from meshkit.services.sites.pod.links import Message
from meshkit.services.sites.pod.offer_tests import OfferTests
from meshkit.services.sites.pod.site_contract import NAME, Outcome, SitePort, SiteReport, SiteSettings, clean
from meshkit.services.sites.pod.site_files import SiteFile, SiteOptions, format_address

MEMORY_BYTES = 512 << 20
DIAL_S = 10.0
BIND_S = 2.0
ENDINGS_S = 0.5

CALL_FAILURES = {
    Reason.DENIED: "the federation denies it",
    Reason.UNREACHABLE: "the hub is unreachable",
    Reason.CUT: "the connection to the hub was lost for too long",
    **dict.fromkeys(NOT_ACCEPTED, "the hub's proxies don't accept connections"),
}
"""The failures of calls that the site reports. A reset can also come from the application."""

NO_SETTINGS = SiteSettings(version="", gateways=[], called=[], offered=[])


class Site(RelayCore):
    """A site's relay. ``say`` shows a change to its owner."""

    def __init__(self, file: SiteFile, options: SiteOptions, version: str, say: Callable[[str], None]) -> None:
        super().__init__(MEMORY_BYTES)
        loop = self.state.loop
        self.inbox = Inbox(loop)
        self.say = say
        self.settings = NO_SETTINGS
        self._file = file
        self._options = options
        self._version = version
        self._instance = os.urandom(8).hex()
        self._junction = site_contract.get_junction_uri(file.key_id)
        self._hub = Hub(self, self.state, self.inbox, file)
        self._tests = OfferTests(loop, self.inbox, options.offers, self._follow_offer)
        self._finished_tests = deque[str](maxlen=site_contract.MAX_TESTS)
        self._outcomes: dict[str, Outcome] = {}
        self._name_failures: Mapping[str, str] = {}
        self._call_failures: dict[str, str] = {}
        self._binder = Timer(loop, self._listen)
        self._reader = Timer(loop, self._read_endings)
        self._reader.start(ENDINGS_S)

    def create_report(self) -> SiteReport:
        """Return the site's state."""
        offers = self._options.offers
        return SiteReport(
            instance=self._instance,
            meshkit=self._version,
            settings=self.settings["version"],
            tests=list(self._finished_tests),
            offers={
                name: Outcome(address=str(offers[name].port), failure=self._tests.failures[name]) for name in offers
            },
            listeners=self._outcomes,
        )

    def take_message(self, message: Message) -> None:
        """Apply a message of the junction."""
        if "settings" in message:
            self._apply(message["settings"])
        elif "callback" in message and not self.state.memory.is_exhausted:
            cipher = self._hub.create_cipher(clean(message["callback"]))
            self._hub.dial(ServingLane(self._mesh_port, event_loop.create_placeholder(), cipher, "", pod=b""))
        elif "test" in message:
            names = [each["name"] for each in self.settings["offered"] if each["key"] in message["keys"]]
            self._tests.test_all(names, partial(self._finish_test, clean(message["test"])))

    def set_name_failures(self, failures: Mapping[str, str]) -> None:
        """Note why the pods of a site's cluster can't call imports by these names."""
        self._name_failures = failures
        self._listen()

    def _apply(self, settings: SiteSettings) -> None:
        for port in (*settings["called"], *settings["offered"]):
            if (
                not NAME.fullmatch(port["name"])
                or port["listen"] not in IMPORT_PORTS
                or port["port"] not in range(65536)
            ):
                raise ValueError("invalid port")
        known = {each["name"] for each in (*self.settings["offered"], *self.settings["called"])}
        for name in sorted({each["name"] for each in settings["offered"]} - known - self._options.offers.keys()):
            self.say(f"{name} is exposed, but not offered; to offer it, add --offer {name}=HOST:PORT")
        if self.settings is NO_SETTINGS:
            self._report_unused_listeners(settings["called"])
        self.settings = settings
        if settings["gateways"]:
            self._hub.set_gateways([(clean(host), int(port)) for host, port in settings["gateways"]])
        self._update(self._create_calling(), self._create_serving())
        self._tests.update({each["name"]: each["is_http"] for each in settings["offered"]})
        self._listen()
        self._warm_pool()
        self._hub.report()

    def _create_calling(self) -> CallingSettings:
        hub = self._file.hub
        peer = PeerSettings(
            spiffe_id=self._junction,
            server_name=self._file.server_name,
            addresses=[self._hub.gateway],
            timeout_s=DIAL_S,
            attempts=2,
            renewals=self._hub.renewals,
            is_used=bool(self.settings["called"]),
        )
        imports = [
            ImportSettings(
                key=self._get_key(each),
                is_http=False,
                listen=each["listen"],
                peers={hub: hub},
                weights={hub: 1},
                lost=[],
                outage_s=float(each["outage_s"]),
                group="",
            )
            for each in self.settings["called"]
        ]
        return CallingSettings(
            spiffe_id="", connections=DEFAULT_LIMITS["connections"], peers={hub: peer}, imports=imports
        )

    def _create_serving(self) -> ServingSettings:
        exports = [
            ExportSettings(
                key=each["key"],
                is_http=False,
                callers=[self._junction],
                targets=[offer],
                is_host=True,
                is_distant=False,
                skips_pods=False,
                has_affinity=False,
            )
            for each in self.settings["offered"]
            if (offer := self._options.offers.get(each["name"]))
        ]
        return ServingSettings(intentions=[("*", "allow")], names={}, exports=exports)

    def _get_key(self, port: SitePort) -> str:
        return site_contract.get_site_key(self._file.name, port["key"])

    def _listen(self) -> None:
        """Open the listeners of the imports, and report their changes. Addresses that the owner has named go first."""
        wanted: Listeners = {}
        owners: dict[Address, SitePort] = {}
        ports = sorted(self.settings["called"], key=lambda each: self._find_chosen(each) is None)
        addresses = [self._find_chosen(each) or (self._options.host, each["listen"]) for each in ports]
        for port, address in zip(ports, addresses, strict=True):
            if owners.setdefault(address, port) is port:
                wanted[address] = (
                    partial(self._caller.accept, self._caller.imports[self._get_key(port)], ""),
                    ABORTIVE,
                )
        self._close_listeners(kept=wanted)
        if failures := self._open_listeners(wanted):
            self._binder.start(BIND_S)
        outcomes = {}
        for port, address in zip(ports, addresses, strict=True):
            failure = failures.get(address) or self._name_failures.get(port["name"], "")
            if owners[address] is not port:
                failure = f"{_get_title(owners[address])} has this address"
            outcomes[port["key"]] = Outcome(address=format_address(address), failure=failure)
            if outcomes[port["key"]] != self._outcomes.get(port["key"]):
                self.say(_describe_listener(port, outcomes[port["key"]]))
        if outcomes != self._outcomes:
            self._outcomes = outcomes
            self._hub.report()

    def _find_chosen(self, port: SitePort) -> Address | None:
        """Return the owner's address for an import. A name without a port stands only for an import with one port."""
        chosen = self._options.listeners
        is_single = [each["name"] for each in self.settings["called"]].count(port["name"]) == 1
        return chosen.get(_get_title(port)) or (chosen.get(port["name"]) if is_single else None)

    def _report_unused_listeners(self, called: Sequence[SitePort]) -> None:
        names = [each["name"] for each in called]
        titles = sorted(map(_get_title, called))
        for name in self._options.listeners:
            if name not in titles and names.count(name) != 1:
                self.say(f"--listen {name} has no effect yet, because the imports are: {', '.join(titles) or 'none'}")

    def _dial(self, pool: Pool, offers: list[str]) -> CallingLane | None:
        del offers  # the junction has no siblings
        lane = CallingLane(pool, event_loop.create_placeholder(), self._hub.create_cipher(site_contract.CALL), "")
        self._hub.dial(lane)
        return lane

    def _sweep(self) -> None:
        super()._sweep()
        self._warm_pool()

    def _warm_pool(self) -> None:
        for pool in self._caller.pools.values():
            pool.update(pool.peer | {"is_used": self._hub.is_online and bool(self.settings["called"])})
            pool.keep_warm()

    def _read_endings(self) -> None:
        """Test the offers whose connections have failed, and report each new failure of calls."""
        self._reader.start(ENDINGS_S)
        endings = self.state.ledger.endings
        if not endings:
            return
        failed = {each.key for each in endings if each.side == "serving" and each.reason in NOT_ACCEPTED}
        reasons = {each.key: each.reason for each in endings if each.side == "calling"}
        endings.clear()
        for port in self.settings["offered"]:
            if port["key"] in failed:
                self._tests.test(port["name"])
        for port in (each for each in self.settings["called"] if self._get_key(each) in reasons):
            failure = CALL_FAILURES.get(reasons[self._get_key(port)], "")  # type: ignore[call-overload]
            if failure and failure != self._call_failures.get(port["key"]):
                self.say(f"a call to {_get_title(port)} has failed, because {failure}")
            self._call_failures[port["key"]] = failure

    def _follow_offer(self, name: str) -> None:
        address = format_address(self._options.offers[name])
        failure = self._tests.failures[name]
        self.say(f"can't connect to {name} at {address}: {failure}" if failure else f"serving {name} from {address}")
        self._hub.report()

    def _finish_test(self, test: str) -> None:
        self._finished_tests.append(test)
        self._hub.report()


def _get_title(port: SitePort) -> str:
    return f"{port['name']}:{port['port']}"


def _describe_listener(port: SitePort, outcome: Outcome) -> str:
    title = _get_title(port)
    if outcome["failure"]:
        return f"can't listen for {title} at {outcome['address']}: {outcome['failure']}"
    return f"listening for {title} at {outcome['address']}"
