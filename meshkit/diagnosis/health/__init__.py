"""Decide whether clusters are healthy. Commands, the page, the Python API and support bundles all use ``evaluate``."""
