"""Trace a path from a pod to any destination, in clusters without a federation."""
