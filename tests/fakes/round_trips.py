"""Count the requests that a command sends one after the other. Each one costs a round trip from a laptop."""

import heapq
import threading

from meshkit.clusters import concurrent_calls


class RoundTrips:
    """Counts the longest chain of calls to the backends that ``wrap`` returns. It can replace a ``Killer``."""

    def __init__(self, monkeypatch):
        self.requests = []
        self._own = threading.local()
        self._lengths = {}
        run_one = concurrent_calls._RunningCall._run
        run_all = concurrent_calls._run_calls

        def count_one(call, number, changed):
            self._own.chain = self._lengths[call] = [0]
            run_one(call, number, changed)

        def count_all(waiting, changed, timeout_s, limit):
            calls = list(waiting)
            run_all(waiting, changed, timeout_s, limit)
            lanes = [0] * limit
            for call in calls:
                heapq.heapreplace(lanes, lanes[0] + self._lengths[call][0])
            self._own.chain[0] += max(lanes)

        monkeypatch.setattr(concurrent_calls._RunningCall, "_run", count_one)
        monkeypatch.setattr(concurrent_calls, "_run_calls", count_all)

    def count(self, work):
        """Run work, and return the length of its longest chain."""
        self._own.chain = [0]
        self.requests.clear()
        work()
        return self._own.chain[0]

    def wrap(self, backend):
        return _Counted(backend, self)

    def add(self, request):
        self.requests.append(request)
        self._own.chain[0] += 1


class _Counted:
    def __init__(self, backend, counter):
        self._backend = backend
        self._counter = counter

    def __getattr__(self, name):
        found = getattr(self._backend, name)
        if not callable(found) or name == "clock":  # the real client takes the time from a recent response
            return found

        def call(*arguments, **options):
            self._counter.add((getattr(self._backend, "context", ""), name, repr(arguments), repr(options)))
            return found(*arguments, **options)

        return call
