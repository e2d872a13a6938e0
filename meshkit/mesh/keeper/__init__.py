"""The keeper, which runs in each cluster and does what a federation needs between commands."""
