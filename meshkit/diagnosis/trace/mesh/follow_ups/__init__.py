"""Make the findings of a path between two sidecars more exact. ``table`` lists the steps of each cause."""
