"""Test the names that callers use, the applications and the external hosts, also while there is no traffic.

No test sends a request. Servers on TCP ports may log or count connections, so they get one only after a connection of
this proxy or of a sibling has failed, and one before callers move to them from another datacenter. For the same reason,
only the external hosts that have an alternative are checked. A test leaves a server that speaks first as its protocol
expects.

The results reach the callers' proxies with their polls, which then prefer other datacenters.
"""

from __future__ import annotations

import random
import socket
import threading
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from meshkit.base.protocols import conversations, protocol_catalog
from meshkit.base.protocols.exchange_steps import Hello
from meshkit.services.expose.pod.agent_state import SharedState
from meshkit.services.expose.pod.proxy_names import AGENT_PORT, DRAINED, NOT_ADMITTED, PROXY, READY, REFUSED, UNRESOLVED
from meshkit.services.expose.pod.proxy_view import Address, Export, Import, View

PATTERN = r"^cluster\.app\..*\.upstream_cx_connect_fail$"

INTERVAL_S = 10.0
"""The time between two tests of a port that works, and before its first test. DNS would cache a missing new name."""

TIMEOUT_S = 2.0
CONCURRENT_TESTS = 16
URGENT_TESTS = 64
"""The routine tests in one round, and the further ones whose results may move traffic."""

MAX_ADDRESSES = 3

Test = Callable[[], str]
"""A function that returns why a port doesn't work, or an empty string."""


class Tests:
    """Repeats tests by port. A failed test is repeated at once, and counts only if it fails again."""

    def __init__(self) -> None:
        self.failures: Mapping[str, str] = {}
        self.doubts: Mapping[str, str] = {}
        """The ports whose last test has failed."""
        self._due: dict[str, float] = {}

    def run(self, tests: Mapping[str, Test], *, delay_s: float, urgent: Collection[str] = ()) -> Mapping[str, str]:
        """Run those tests that are due, and return all current failures. New ports wait for ``delay_s``."""
        now = time.monotonic()
        self._due = {key: self._due.get(key, now + delay_s) for key in tests}
        due = sorted((key for key in tests if self._due[key] <= now), key=lambda key: self._due[key])
        early = sorted((key for key in tests if key in urgent), key=lambda key: self._due[key])
        results = _run_at_once({key: tests[key] for key in (*early[:URGENT_TESTS], *due[:CONCURRENT_TESTS])})
        failures = {key: why for key, why in self.failures.items() if key in tests and key not in results}
        doubts = {key: why for key, why in self.doubts.items() if key in tests and key not in results}
        for key, why in results.items():
            self._due[key] = now if why else now + INTERVAL_S
            if why:
                doubts[key] = why
            if why and key in self.doubts:
                failures[key] = why
        self.failures = failures
        self.doubts = doubts
        return failures


class NameTester:
    """Resolves the name of each import, and connects to the proxies as a caller does."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._tests = Tests()

    def __call__(self) -> None:
        """Run the tests that are due. Skip missing Services, because DNS would cache that for callers too."""
        snapshot = self._state.get()
        if not snapshot.has_started:  # until then, the imported Services may have no endpoints
            return
        view = snapshot.view
        ports = [each for each in view.imports if view.has_entrance(each)]
        tests: dict[str, Test] = {each["key"]: partial(_test_name, each) for each in ports}
        if ports:
            tests[PROXY] = partial(_test_proxies, view)
        found = self._tests.run(tests, delay_s=INTERVAL_S)
        failures = {each["key"]: why for each in ports if (why := found.get(each["key"]) or found.get(PROXY))}
        self._state.record(name_failures=failures)


class Success(NamedTuple):
    """The address that has accepted a test connection, and the monotonic time."""

    address: Address
    at: float


class ApplicationTester:
    """Connects to the pods of HTTP ports, and to all other servers while it is unknown whether they accept."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._tests = Tests()
        self._tested_connections: Mapping[str, int] = {}
        self._successes: dict[str, Success] = {}

    def __call__(self) -> None:
        """Run the tests that are due."""
        snapshot = self._state.get()
        view = snapshot.view
        counts = snapshot.failed_connections
        suspects = {key for key, count in counts.items() if count > self._tested_connections.get(key, 0)}
        suspects |= self._tests.doubts.keys()
        suspects |= {each["key"] for each in view.exports if view.awaits_test(each)}
        suspects |= {key for key in snapshot.doubted if not self._has_just_connected(key)}
        self._state.record(doubted=())
        self._tested_connections = counts
        states = {each["key"]: view.get_state(each) for each in view.exports}
        tests: dict[str, Test] = {}
        for each in view.exports:
            is_harmless = each["protocol"] != "tcp" and not each["host"]
            if states[each["key"]] == READY and (is_harmless or each["key"] in suspects):
                tests[each["key"]] = partial(self._test, view, each)
        failures = self._tests.run(tests, delay_s=0, urgent=suspects - self._tests.failures.keys())
        self._successes = {
            key: each
            for key, each in self._successes.items()
            if states.get(key) in (READY, DRAINED) and key not in failures
        }
        self._state.update_view(failures=failures, tested=frozenset({*self._successes, *failures}))
        self._state.record(connected_at={key: each.at for key, each in self._successes.items()})

    def _has_just_connected(self, key: str) -> bool:
        return key in self._successes and time.monotonic() - self._successes[key].at < INTERVAL_S

    def _test(self, view: View, export: Export) -> str:
        """Return why no pod accepts a connection. Envoy tries other pods too, so one that accepts is enough."""
        addresses = [(export["host"], export["port"])] if export["host"] else view.find_endpoints(export)
        random.shuffle(addresses)
        if last := self._successes.get(export["key"]):
            addresses.sort(key=lambda each: each != last.address)
        deadline = time.monotonic() + MAX_ADDRESSES * TIMEOUT_S
        why = ""
        for address in addresses:
            why = _connect(address, may_greet=export["protocol"] == "tcp")
            if not why:
                self._successes[export["key"]] = Success(address, time.monotonic())
            if not why or time.monotonic() >= deadline:
                break
        return why


def count_failed_connections(view: View, counters: Mapping[str, int]) -> dict[str, int]:
    """Return the number of failed connections to the application of each export."""
    keys = (each["key"] for each in view.exports)
    return {key: counters.get(f"cluster.app.{key}.upstream_cx_connect_fail", 0) for key in keys}


def _test_proxies(view: View) -> str:
    """Test the NetworkPolicy's rule for callers, because a connection through a Service may stay in this pod."""
    for address, _ in view.find_proxies()[:MAX_ADDRESSES]:
        if why := _connect((address, AGENT_PORT), may_greet=False):
            return f"{NOT_ADMITTED}{why}"
    return ""


def _test_name(port: Import) -> str:
    """Return why a name doesn't work. A connection to a TCP port would reach the application, so leave that out."""
    try:
        address = socket.gethostbyname(port["hostname"])
    except OSError as error:
        return f"{UNRESOLVED} ({error.strerror})"
    return "" if port["protocol"] == "tcp" else _connect((address, port["port"]), may_greet=False)


def _connect(address: Address, *, may_greet: bool) -> str:
    try:
        connection = socket.create_connection(address, TIMEOUT_S)
    except ConnectionRefusedError:
        return REFUSED
    except OSError as error:
        return error.strerror or str(error)
    if may_greet:  # the result must not wait for a greeting that may never come
        threading.Thread(target=_leave, args=(connection,), name="self-test", daemon=True).start()
    else:
        connection.close()
    return ""


def _leave(connection: socket.socket) -> None:
    with connection, suppress(OSError, EOFError):
        answer_greeting(connection, PATIENT_S)


def _run_at_once(tests: Mapping[str, Test]) -> dict[str, str]:
    results: dict[str, str] = {}

    def run(key: str) -> None:
        results[key] = tests[key]()

    threads = [threading.Thread(target=run, args=(key,), name="self-test", daemon=True) for key in tests]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return results


HOST_TIMEOUT_S = 5.0
LISTEN_S = 0.25
CAREFUL_S = 10.0
"""The pause between checks of a server that may count connections."""

PATIENT_CHECKS = 20
"""Each of this many checks waits longer for a greeting. MySQL may greet late, and blocks after 100 that don't wait."""

PATIENT_S = 3.0


class HostChecker:
    """Connects to hosts, and leaves as their protocols expect."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._counts: dict[str, int] = {}
        self._greeters: dict[str, float] = {}
        """The time of the next check of each server that has greeted."""

    def __call__(self) -> None:
        """Check each host that is due."""
        view = self._state.get().view
        failed = set()
        for each in view.exports:
            key = each["key"]
            if not (each["host"] and each["has_alternative"]):
                continue
            is_due = time.monotonic() >= self._greeters.get(key, 0)
            works = self._works(each) if is_due else key not in view.failed_hosts
            if not works:
                failed.add(key)
        self._state.update_view(failed_hosts=frozenset(failed))

    def _works(self, export: Export) -> bool:
        try:
            connection = socket.create_connection((export["host"], export["port"]), HOST_TIMEOUT_S)
        except OSError:
            return False
        with connection, suppress(OSError, EOFError):
            if export["protocol"] == "tcp":
                return answer_greeting(connection, self._get_patience_s(export), partial(self._spare, export["key"]))
        return True

    def _spare(self, key: str, protocol: str) -> None:
        if protocol in protocol_catalog.RISKS:
            self._greeters[key] = time.monotonic() + CAREFUL_S

    def _get_patience_s(self, export: Export) -> float:
        key = export["key"]
        if key in self._greeters or export["port"] in protocol_catalog.GREETING_PORTS:
            return CAREFUL_S
        self._counts[key] = self._counts.get(key, 0) + 1
        return PATIENT_S if self._counts[key] % PATIENT_CHECKS == 1 else LISTEN_S


def answer_greeting(connection: socket.socket, wait_s: float, notice: Callable[[str], None] = lambda _: None) -> bool:
    """Leave a server that speaks first, and pass its protocol to ``notice``. Return False if the server refuses."""
    if not (greeting := conversations.listen(connection, wait_s)):
        return True
    notice(protocol_catalog.recognize(greeting))
    _, answer = conversations.leave(connection, greeting, Hello(PROXY), HOST_TIMEOUT_S)
    return not (answer and answer.outcome == "refused")
