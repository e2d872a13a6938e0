"""Describe the running process: its settings, operating system, limits and threads."""
