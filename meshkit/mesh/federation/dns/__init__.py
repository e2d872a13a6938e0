"""Resolve names under ``.consul`` in all pods, by forwarding them from the cluster's DNS server to Consul."""
