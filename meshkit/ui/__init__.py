"""Serve a live view of all clusters on this machine.

``watchers`` read the clusters into the ``world``, and ``live_overview`` evaluates a snapshot of it. ``views`` render
that overview, and ``live_server`` answers the browser.

May import: api, report, diagnosis, services, mesh, probes, provision, deploy, clusters, lab, base.
"""
