"""Provide the values, errors and formats that all features share.

Code belongs here if several packages need it, and if it needs no kubeconfig.

May import: no other package.
"""
