"""Keep the junction's record of one site: its link, its last report, and the callbacks that it owes.

A site has one link. While that answers, the junction refuses a second process with the same file, which keeps trying
and so takes over when the first one ends.
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable

from meshkit.base.pod.log import log_event
from meshkit.services.expose.pod.relay import event_loop
from meshkit.services.expose.pod.relay.calling_lanes import CallingLane
from meshkit.services.expose.pod.relay.lane_pools import Pool
from meshkit.services.expose.pod.relay.relay_contract import PeerSettings
from meshkit.services.expose.pod.relay.relay_state import RelayState
from meshkit.services.sites.pod import site_contract
from meshkit.services.sites.pod.links import Link, Message, create_credentials
from meshkit.services.sites.pod.site_contract import KnownSite, SitePort, SiteReport, SiteSettings

CALLBACK_S = 10.0
"""The time for a callback. It needs three round trips, and perhaps a lookup and an HTTP proxy."""

TICKET_BYTES = 16
DUPLICATE = "another process is connected with the same file"


class Visitor:
    """A site in the junction. ``on_change`` is called when its state changes."""

    def __init__(self, state: RelayState, known: KnownSite, on_change: Callable[[], None]) -> None:
        self.name = known["name"]
        self.key_id = known["key_id"]
        self.uri = site_contract.get_site_uri(self.key_id)
        self.credentials = create_credentials(known["credentials"], known["certificate"])
        self.report: SiteReport | None = None
        self.since = 0.0
        self.settings: SiteSettings | None = None
        self._state = state
        self._on_change = on_change
        self._link: Link | None = None
        self._is_removed = False
        self._was_online = False
        self._renewals = 0
        self._callbacks: dict[str, CallingLane] = {}

    @property
    def is_online(self) -> bool:
        """Return whether the site has a link that answers."""
        return self._link is not None and not self._link.is_silent

    @property
    def is_current(self) -> bool:
        """Return whether the site has applied its latest settings."""
        return bool(self.report and self.settings and self.report["settings"] == self.settings["version"])

    def can_serve(self, port: SitePort) -> bool:
        """Return whether new connections to a port should go to this site."""
        found = self.report["offers"].get(port["name"]) if self.report else None
        return self.is_online and found is not None and not found["failure"]

    def describe_peer(self) -> PeerSettings:
        """Return the settings for the site's pool. After a new link, the old lanes may lead to an old address."""
        return PeerSettings(
            spiffe_id=self.uri,
            server_name="",
            addresses=[],
            timeout_s=CALLBACK_S,
            attempts=2,
            renewals=self._renewals,
            is_used=self.is_online,
        )

    def accept_link(self, connection: socket.socket, first: bytes) -> None:
        """Start the handshake of a link. The link counts from its first report."""
        Link(self, self._state, connection, self.credentials.accept(), self.uri).receive(memoryview(first))

    def call_back(self, pool: Pool) -> CallingLane | None:
        """Ask the site for a lane. Return None without a link."""
        if not (link := self._link):
            return None
        self._callbacks = {ticket: lane for ticket, lane in self._callbacks.items() if not lane.is_closed}
        ticket = os.urandom(TICKET_BYTES).hex()
        self._callbacks[ticket] = CallingLane(pool, event_loop.create_placeholder(), self.credentials.accept(), "")
        link.tell(callback=ticket)
        return self._callbacks[ticket]

    def accept_callback(self, ticket: str, connection: socket.socket, address: str, first: bytes) -> None:
        """Start the handshake of a callback. Without the ticket, strangers could make a site's lanes fail."""
        lane = self._callbacks.pop(ticket, None)
        if lane is None or lane.is_closed:
            connection.close()
            return
        lane.use_socket(connection, address)
        lane.receive(memoryview(first))

    def update(self, settings: SiteSettings) -> None:
        """Send the site its settings if they have changed."""
        if settings != self.settings:
            self.settings = settings
            self.tell(settings=settings)

    def tell(self, **message: object) -> None:
        """Send a message, unless the site has no link."""
        if self._link:
            self._link.tell(**message)

    def remove(self) -> None:
        """Close the link, and accept no other one."""
        self._is_removed = True
        if self._link:
            self._link.close()

    def take_message(self, link: Link, message: Message) -> None:
        """Apply a report. The first one on a link replaces the earlier link."""
        if "report" not in message:
            return
        report = site_contract.parse_report(message["report"])
        earlier = self._link
        if self._is_removed:
            link.close()
        elif earlier is link:
            self.report = report
        elif earlier and self.is_online and self.report and self.report["instance"] != report["instance"]:
            earlier.ping()
            link.tell(refusal=DUPLICATE)
            link.close()
        else:
            self._link = link
            self.report = report
            self._renewals += 1
            self.tell(settings=self.settings)
            if earlier:
                earlier.close()
        self.follow_link(link)

    def follow_link(self, link: Link) -> None:
        """Note a change of the current link."""
        if link is not self._link:
            return
        if link.is_closed:
            self._link = None
        if self.is_online != self._was_online:
            self._was_online = self.is_online
            self.since = time.time()
            log_event("site_online" if self.is_online else "site_offline", site=self.name)
        self._on_change()
