"""Trace a path between two services with Consul sidecars."""
