"""Store a federation's state on this machine."""
