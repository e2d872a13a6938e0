"""Convert the modules of blackbox_exporter 0.28, and the targets that Prometheus gives them, to a probes.yaml."""
