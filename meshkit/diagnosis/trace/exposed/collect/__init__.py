"""Read the evidence of paths through exposures from the clusters."""
