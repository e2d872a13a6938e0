"""Restore Consul's data from a backup."""
