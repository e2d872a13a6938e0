"""Read the evidence of a path between two sidecars from all clusters at the same time."""
