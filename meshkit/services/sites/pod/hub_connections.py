"""Open a site's connections to its hub, and keep one link open.

Each mesh gateway of the federation leads to the hub's junction. So while the hub's own gateway doesn't answer at the
known address, the site uses another one, through which it also learns a new address. It keeps trying to return.
"""

from __future__ import annotations

import random
import socket
from collections.abc import Sequence
from contextlib import closing
from functools import partial
from http.client import HTTPException
from typing import Protocol
from urllib.parse import urlsplit
from urllib.request import getproxies_environment, proxy_bypass_environment  # type: ignore[attr-defined]

from meshkit.base.pod.timed_http import Transport
from meshkit.services.expose.pod.relay import event_loop, frames
from meshkit.services.expose.pod.relay.ciphers import Tls
from meshkit.services.expose.pod.relay.event_loop import Address, Timer
from meshkit.services.expose.pod.relay.lanes import Lane
from meshkit.services.expose.pod.relay.relay_state import RelayState
from meshkit.services.sites.pod import site_contract
from meshkit.services.sites.pod.inbox import Inbox
from meshkit.services.sites.pod.links import Link, Message, create_credentials
from meshkit.services.sites.pod.site_files import SiteFile, format_address

CONNECT_S = 5.0
FIRST_RETRY_S = 0.25
MAX_RETRY_S = 8.0
RETURN_S = 60.0
"""The pause between the attempts to leave another cluster's gateway."""

TLS_ERRORS = {
    "TLSV1_ALERT_ACCESS_DENIED": "the hub doesn't know this file, because the site was removed or got a new file",
    "CERTIFICATE_VERIFY_FAILED": "another server has answered; exempt the gateway from the inspection of TLS",
}
NO_ANSWER = "the hub's junction doesn't answer, because it is down or the hub has no sites anymore"


class User(Protocol):
    """The site, as its connections use it."""

    def say(self, text: str) -> None:
        """Show a change to the site's owner."""

    def create_report(self) -> site_contract.SiteReport:
        """Return the site's state."""

    def take_message(self, message: Message) -> None:
        """Apply a message of the junction."""


class Hub:
    """A site's view of its hub. ``renewals`` counts the links, because each may have another address."""

    def __init__(self, user: User, state: RelayState, inbox: Inbox, file: SiteFile) -> None:
        self.gateway = file.gateways[0]
        """The gateway of the last link, which lanes use too."""
        self.renewals = 0
        self._user = user
        self._state = state
        self._inbox = inbox
        self._file = file
        self._credentials = create_credentials(file.credentials, file.junction)
        self._gateways: Sequence[Address] = file.gateways
        self._link: Link | None = None
        self._attempt: Link | None = None
        self._attempted = self.gateway
        self._failures = 0
        self._failure = ""
        self._said: set[str] = set()
        self._timer = Timer(state.loop, self._connect)
        self._timer.start(0)

    @property
    def is_online(self) -> bool:
        """Return whether the junction has accepted a link that is still open."""
        return self._link is not None

    def create_cipher(self, purpose: str) -> Tls:
        """Return the TLS client for a new connection."""
        offers = [frames.ALPN, site_contract.get_alpn(self._file.key_id, purpose)]
        return self._credentials.dial(self._file.server_name, offers)

    def dial(self, lane: Lane, gateway: Address | None = None) -> None:
        """Give a lane its connection, or close it."""
        address = gateway or self.gateway

        def finish(result: socket.socket | str) -> None:
            if isinstance(result, socket.socket):
                lane.use_socket(result, address[0])
                return
            if lane is self._attempt:
                self._failure = result
            lane.close()

        self._inbox.delegate(partial(_open, address), finish)

    def report(self) -> None:
        """Send the site's state."""
        if self._link:
            self._link.tell(report=self._user.create_report())

    def set_gateways(self, gateways: Sequence[Address]) -> None:
        """Use the federation's current gateways, and return to the hub's own one."""
        has_moved = gateways[0] != self._gateways[0]
        self._gateways = list(dict.fromkeys((*gateways, *self._file.gateways)))
        if self.gateway != gateways[0]:
            self._timer.start(0 if has_moved else RETURN_S)

    def take_message(self, link: Link, message: Message) -> None:
        """Apply a message. The first settings on a new link mean that the junction has accepted it."""
        if "refusal" in message:
            self._failure = site_contract.clean(message["refusal"])
            link.close()
            return
        if link is self._attempt:
            self._use_attempt()
        self._user.take_message(message)

    def follow_link(self, link: Link) -> None:
        """Report on a new link, and replace a closed one."""
        if link is self._attempt and not link.is_closed:
            link.tell(report=self._user.create_report())
        elif link is self._attempt:
            self._attempt = None
            self._count_failure(TLS_ERRORS.get(link.tls_error) or self._failure or NO_ANSWER)
        elif link is self._link and link.is_closed:
            self._link = None
            self._user.say(f"lost the connection to {self._file.hub}")
            self._timer.start(0)

    def _connect(self) -> None:
        if self._attempt or (self._link and self.gateway == self._gateways[0]):
            return
        self._attempted = self._gateways[0 if self._link else self._failures % len(self._gateways)]
        self._failure = ""
        cipher = self.create_cipher(site_contract.LINK)
        peer = site_contract.get_junction_uri(self._file.key_id)
        self._attempt = Link(self, self._state, event_loop.create_placeholder(), cipher, peer)
        self.dial(self._attempt, self._attempted)

    def _use_attempt(self) -> None:
        earlier = self._link
        self._link = self._attempt
        self._attempt = None
        self.gateway = self._attempted
        self.renewals += 1
        self._failures = 0
        self._said.clear()
        if earlier:
            earlier.close()
        self._user.say(f"connected to {self._file.hub} through the gateway at {format_address(self.gateway)}")

    def _count_failure(self, reason: str) -> None:
        if self._link:
            self._timer.start(RETURN_S)
            return
        text = f"can't connect through the gateway at {format_address(self._attempted)}: {reason}; trying again"
        if text not in self._said:
            self._said.add(text)
            self._user.say(text)
        self._failures += 1
        pause_s = min(FIRST_RETRY_S * self._failures, MAX_RETRY_S)
        self._timer.start(pause_s * random.uniform(0.5, 1))  # noqa: S311 - so that sites don't all return at once


def _open(address: Address) -> socket.socket | str:
    """Return a connection that doesn't block, or why there is none. Use the HTTP proxy in HTTPS_PROXY."""
    gateway = format_address(address)
    proxy = "" if proxy_bypass_environment(gateway) else getproxies_environment().get("https", "")
    try:
        with closing(Transport(urlsplit(f"http://{gateway}"), None, proxy)) as transport:
            transport.set_deadline(CONNECT_S)
            transport.connect()
            connection: socket.socket = transport.sock.dup()
    except OSError as error:
        return f"{'the HTTP proxy: ' if proxy else ''}{site_contract.clean(error.strerror or str(error))}"
    except (ValueError, HTTPException):  # their texts can contain the proxy's password
        return "HTTPS_PROXY doesn't name an HTTP proxy, as in http://proxy.example:3128"
    connection.setblocking(False)  # noqa: FBT003 - the method has no keyword
    for option in event_loop.TCP_OPTIONS:
        connection.setsockopt(*option)
    return connection
