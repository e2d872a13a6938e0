"""Provide fakes of the protocols in ``meshkit.clusters.backends.client_protocols``.

The fakes have state and follow the rules of the real systems, so that tests can check results instead of calls. The
contract tests in ``contracts`` run on the fakes and on the real systems.
"""
