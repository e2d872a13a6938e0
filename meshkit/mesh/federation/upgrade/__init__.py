"""Upgrade Consul in one or several datacenters at a time."""
