"""Analyze the traffic of a mesh gateway from its TLS ClientHellos and TCP headers."""
