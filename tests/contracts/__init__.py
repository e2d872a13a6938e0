"""Test that all implementations of the protocols for clients behave in the same way.

Subclasses provide the tested object as a fixture. ``tests/contract`` runs the tests on fakes, ``integration/contract``
on real clusters.
"""
