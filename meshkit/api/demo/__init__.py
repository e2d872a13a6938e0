"""Run a sample application across two clusters."""
