"""Run health checks on a federation."""
