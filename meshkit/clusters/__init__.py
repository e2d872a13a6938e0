"""Select, reach, lock and wait for Kubernetes clusters.

A ``Session`` has the clusters and their clients. ``backends`` implements the clients for Kubernetes, Helm and Consul,
``wrappers`` guards them, and ``programs`` starts meshkit's code in pods. Nothing here needs a federation.

May import: lab, base.
"""
