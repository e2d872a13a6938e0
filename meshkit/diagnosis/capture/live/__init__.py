"""Capture packets at the mesh gateways of a datacenter."""
