"""Serve a live view of all clusters on this machine.

``watch`` reads the clusters repeatedly, ``views`` renders the result, and ``server`` answers the browser.

May import: api, report, diagnosis, services, mesh, probes, provision, deploy, clusters, lab, base.
"""
