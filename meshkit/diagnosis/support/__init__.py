"""Collect the content of support bundles without changing the clusters, and redact its secrets."""
