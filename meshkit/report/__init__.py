"""Convert results to text, HTML and JSON-ready data.

Renderers take values, and never read a cluster.

May import: diagnosis, services, mesh, probes, provision, deploy, clusters, lab, base.
"""
