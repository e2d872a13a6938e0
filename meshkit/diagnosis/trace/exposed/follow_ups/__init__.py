"""Make the findings of a path to an exposed port more exact. ``table`` lists the steps of each cause."""
