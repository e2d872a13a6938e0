"""List the metrics and labels of earlier releases, which agents also serve."""

from __future__ import annotations

RENAMED = {
    "meshkit_agent_unhealthy": ("meshkit_agent_sick", {}),
    "meshkit_probes_resent_total": ("meshkit_packets_resent_total", {}),
    "meshkit_results_dropped_total": ("meshkit_results_left_out_total", {}),
    "meshkit_target_status": ("meshkit_probe_standing", {"state": "standing"}),
}
"""The old name of a metric, and the old names of its labels."""

LABELS = {"meshkit_agent_failures_total": ("task", "chore", {"peers": "views"})}
"""Metrics that kept their name: a label, its old name, and its old values."""

ZERO = {
    "meshkit_samples_dropped_total": "meshkit_prober_restarts_total",
    "meshkit_series_left_out": "meshkit_prober_up",
}
"""Metrics for losses that can't happen anymore, each with a metric that has the same type and labels."""
