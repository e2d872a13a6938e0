"""Find out whether the applications behind a site's offers accept connections.

The rules are those of the proxies. A server on a TCP port may log or count connections, so it gets a test only at
first, after a failure and on request. The site reports only changes, so the tests cause no traffic to the hub.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import partial

from meshkit.services.expose.pod import timed_calls
from meshkit.services.expose.pod.relay.event_loop import Loop, Timer
from meshkit.services.sites.pod.inbox import Inbox
from meshkit.services.sites.pod.site_contract import UNTESTED, Offer

HTTP_S = 10.0
FAILED_S = 2.0
"""The pause between the tests of an HTTP port, and between those of a port that fails."""

LISTEN_S = 0.25


class OfferTests:
    """The results of the tests. ``on_change`` is called with the name of an offer whose result has changed."""

    def __init__(self, loop: Loop, inbox: Inbox, offers: Mapping[str, Offer], on_change: Callable[[str], None]) -> None:
        self.failures = dict.fromkeys(offers, UNTESTED)
        self._inbox = inbox
        self._offers = offers
        self._on_change = on_change
        self._exposed: Mapping[str, bool] = {}
        self._waiting: dict[str, list[Callable[[], None]]] = {}
        self._timers = {name: Timer(loop, partial(self.test, name)) for name in offers}

    def update(self, exposed: Mapping[str, bool]) -> None:
        """Test the offers that are new among the exposed ones. The values tell whether they are for HTTP."""
        added = exposed.items() - self._exposed.items()
        self._exposed = exposed
        for name, _ in added:
            self.test(name)

    def test_all(self, names: Collection[str], finish: Callable[[], None]) -> None:
        """Test these offers now, and then call a function."""
        left = set(names)

        def count(name: str) -> None:
            left.remove(name)
            if not left:
                finish()

        if not left:
            finish()
        for name in set(names):
            self.test(name, partial(count, name))

    def test(self, name: str, finish: Callable[[], None] = lambda: None) -> None:
        """Test an offer, unless it is not exposed or a test is in progress."""
        if name not in self._exposed or name not in self._offers:
            finish()
        elif name in self._waiting:
            self._waiting[name].append(finish)
        else:
            self._waiting[name] = [finish]
            self._inbox.delegate(partial(_connect, self._offers[name]), partial(self._store, name))

    def _store(self, name: str, failure: str) -> None:
        if failure or self._exposed.get(name):
            self._timers[name].start(FAILED_S if failure else HTTP_S)
        if failure != self.failures[name]:
            self.failures[name] = failure
            self._on_change(name)
        for finish in self._waiting.pop(name):
            finish()


def _connect(offer: Offer) -> str:
    return str(timed_calls.connect(f"{offer.host}:{offer.port}", LISTEN_S)["error"])
