"""Detect the platform of a cluster and look up its settings."""
