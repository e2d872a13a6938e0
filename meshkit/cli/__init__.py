"""Parse the command line, run commands and print their results.

Each command has its own module, which makes one call to ``api``.

May import: ui, api, report, diagnosis, services, mesh, probes, provision, deploy, clusters, lab, base.
"""
