"""Define protocols for the clients of Kubernetes, Helm and Consul, and for the clock.

``clusters.clients`` creates the real clients. Tests run the same contract tests on fakes and real clients.
All calls are thread-safe, have their own timeouts and raise errors from ``meshkit.base.errors``.
"""
