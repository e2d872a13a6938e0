"""Expose the Services of releases, and move their traffic during rollouts."""
