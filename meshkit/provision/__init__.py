"""Create and delete clusters, in clouds with OpenTofu or on this machine with the lab.

May import: deploy, clusters, lab, base.
"""
