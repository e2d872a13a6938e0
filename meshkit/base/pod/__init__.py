"""Serve pages and metrics, log, and reach the API server from a pod. This package imports only the standard library."""
