"""Provide the runtime of programs in pods: tasks, logs, pages, metrics, and clients for HTTP, Kubernetes and Consul.

This package imports only the standard library.
"""
