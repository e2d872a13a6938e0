"""Start the agents of all nodes for one run or for a schedule, and read their results."""
