"""Install Helm releases, and roll changes out to one group of clusters after the other.

This package needs no mesh. ``services.rollouts`` adds the traffic of a federation.

May import: clusters, lab, base.
"""
