"""Probe exposures and exports by the names that ``meshkit trace`` takes, without changing who may call them."""
