"""Find out whether traffic works, and why it fails.

``health`` runs all checks for ``status``, ``check`` and the page. ``trace`` finds the first broken hop of one path.
``capture`` decodes a gateway's packets, and ``support`` collects bundles.

May import: services, mesh, probes, provision, deploy, clusters, lab, base.
"""
