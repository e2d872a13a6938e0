"""Trace a path from a caller's namespace to an exposed Service."""
