"""Install and operate the Consul federation.

``federation`` has the procedures and their state, and ``keeper`` works between commands. ``checks`` defines a healthy
Consul. ``consul`` and ``pki`` compute configurations and certificates without any I/O to clusters.

May import: probes, provision, deploy, clusters, lab, base.
"""
