"""Add locks, guards and new connections to clients. Only ``composition`` puts these wrappers together."""
